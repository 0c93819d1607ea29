"""Errors for clients whose request never reaches the HTTP application. Pure."""

import json
from http import HTTPStatus


def raw_error(status: HTTPStatus, message: str) -> bytes:
    """A whole response with an error in Docker's form, after which the connection is closed."""
    body = json.dumps({"message": message}) + "\n"
    return (
        f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}"
    ).encode()
