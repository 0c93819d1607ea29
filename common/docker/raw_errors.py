"""Builds error responses of Docker's API as raw bytes, for connections that are refused before an HTTP handler
sees their request. Pure.
"""

import json
from http import HTTPStatus

from pyswarm.common.version import VERSION

#: The value of the header ``Server``, by which the client knows that it has reached pyswarm.
SERVER = f"pyswarm/{VERSION} (linux)"


def raw_error(status: HTTPStatus, message: str) -> bytes:
    """Returns the bytes of a whole HTTP response with an error in Docker's JSON form, and with ``Connection:
    close``.
    """
    body = json.dumps({"message": message}) + "\n"
    return (
        f"HTTP/1.1 {status.value} {status.phrase}\r\nServer: {SERVER}\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}"
    ).encode()
