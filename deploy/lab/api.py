"""Docker's API on a host's socket, for the demo, tests and benchmarks. Takes and returns JSON."""

import http.client
import json
import socket
from typing import Any


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        """Connects to the socket file, which can be reached from every network namespace."""
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def request(
    socket_path: str, method: str, path: str, body: object = None, timeout_s: float = 20.0
) -> tuple[int, Any]:
    """Sends one request. Returns the status and the decoded JSON (None when there is no body). Raises OSError."""
    status, text = raw_request(socket_path, method, path, body, timeout_s)
    try:
        return status, json.loads(text) if text else None
    except json.JSONDecodeError:
        return status, text.decode(errors="replace")


def raw_request(socket_path: str, method: str, path: str, body: object, timeout_s: float) -> tuple[int, bytes]:
    """Sends one request, with ``body`` as JSON unless it is bytes. Returns the status and the response's bytes.
    Raises OSError.
    """
    connection = _UnixConnection(socket_path, timeout_s)
    try:
        payload = body if body is None or isinstance(body, bytes) else json.dumps(body)
        connection.request(method, path, payload, {"Content-Type": "application/json"} if payload else {})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()
