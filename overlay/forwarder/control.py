"""The control socket of the forwarder, the process that does VXLAN in userspace. A connection carries one request
and its reply, both in JSON.

The socket's name is abstract, so it belongs to the network namespace as the devices do. Such a name has no file
permissions, so both ends check who the other is.
"""

import json
import os
import socket
import struct
from typing import Any, Final

ADDRESS: Final = "\0pyswarm-forwarder"
_CREDENTIALS = struct.Struct("=iII")  # pid, uid, gid


def trusted_pid(connection: socket.socket) -> int | None:
    """Returns the ID of the process at the other end of a Unix socket, or None if that process is not trusted.

    It is not trusted if it belongs to another user or to another PID namespace. A container may share the host's
    network, and could then reach the socket.
    """
    pid, uid, _ = _CREDENTIALS.unpack(
        connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    )
    try:
        is_trusted = uid == os.geteuid() and os.path.samefile(f"/proc/{pid}/ns/pid", "/proc/self/ns/pid")
    except OSError:
        return None
    return int(pid) if is_trusted else None


def send(connection: socket.socket, message: object) -> None:
    """Sends a message as JSON and shuts the connection down for writing, as each end sends only one message."""
    connection.sendall(json.dumps(message).encode())
    connection.shutdown(socket.SHUT_WR)


def receive(connection: socket.socket) -> Any:
    """Reads the peer's only message, and returns it decoded from JSON. Raises ValueError if it is incomplete."""
    with connection.makefile("rb") as stream:
        return json.load(stream)
