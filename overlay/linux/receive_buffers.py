"""Enlarges the receive buffers of sockets."""

import socket

_SO_RCVBUFFORCE = 33  # missing in the socket module


def enlarge_receive_buffer(sock: socket.socket, size_bytes: int) -> None:
    """Sets the size of a socket's receive buffer. Only a privileged process can exceed the host's limit."""
    try:
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size_bytes)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size_bytes)
