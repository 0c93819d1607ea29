"""Checks whether a program answers on a unix socket."""

import http.client
import socket
from pathlib import Path

from . import api

_LIMIT_S = 2.0


def accepts(path: Path) -> bool:
    """Returns whether the unix socket accepts connections."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(_LIMIT_S)
        try:
            connection.connect(str(path))
        except OSError:
            return False
        return True


def pings(path: Path) -> bool:
    """Returns whether the unix socket answers GET /_ping with 200, as a running engine or daemon does."""
    try:
        return api.request(str(path), "GET", "/_ping", timeout_s=_LIMIT_S)[0] == 200
    except (OSError, http.client.HTTPException):
        return False
