"""Keeps long-lived sockets away from the low file descriptors.

libnftables works only with descriptors below 1024, and running the program ``nft`` instead is slower.
"""

import fcntl
import socket

_FIRST_HIGH_DESCRIPTOR = 1024


def with_high_descriptor(low: socket.socket) -> socket.socket:
    """Moves a socket to a file descriptor of at least 1024, and returns the moved socket. ``low`` is closed."""
    with low:
        return socket.socket(fileno=fcntl.fcntl(low.fileno(), fcntl.F_DUPFD_CLOEXEC, _FIRST_HIGH_DESCRIPTOR))
