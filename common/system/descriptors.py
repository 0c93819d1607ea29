"""Makes sockets of file descriptors whose kind is not certain."""

import os
import socket


def as_socket(fd: int) -> socket.socket:
    """Returns a socket that owns the descriptor. If the descriptor is no socket, closes it and raises OSError.

    It is for the duplicate of a descriptor whose number may have passed to another file meanwhile. A duplicate
    that stayed open would keep the reader of a pipe waiting, or keep a file locked.
    """
    try:
        return socket.socket(fileno=fd)
    except OSError:
        os.close(fd)
        raise
