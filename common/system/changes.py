"""Asks the kernel whether this host's network or mounts have changed, which costs less than reading them.

Each context manager yields a function that returns whether something may have changed since its last call. Call
that function before each reading, so that a change during the reading is reported next time.
"""

import select
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from pyswarm.common.system.mount_table import MOUNTINFO

#: RTMGRP_LINK, RTMGRP_IPV4_IFADDR and RTMGRP_IPV4_ROUTE, see rtnetlink(7).
_NETWORK_GROUPS = 0x1 | 0x10 | 0x40
#: More notifications than the smallest receive buffer holds.
_MAX_READS = 16


@contextmanager
def network_changes() -> Iterator[Callable[[], bool]]:
    """Watches the devices, IPv4 addresses and IPv4 routes. Lost notifications count as a change."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as sock:
        # One notification says as much as thousands, so the kernel may drop the rest.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        sock.bind((0, _NETWORK_GROUPS))
        poll = select.poll()
        poll.register(sock, select.POLLIN)

        def has_changed() -> bool:
            reads = 0
            while reads < _MAX_READS and poll.poll(0):
                reads += 1
                # The kernel reports dropped notifications as an error.
                with suppress(OSError):
                    sock.recv(1)
            return reads > 0

        yield has_changed


@contextmanager
def mount_changes() -> Iterator[Callable[[], bool]]:
    """Watches the table of mounts. See proc_pid_mounts(5)."""
    with MOUNTINFO.open("rb", buffering=0) as mounts:
        poll = select.poll()
        poll.register(mounts, select.POLLPRI)
        yield lambda: bool(poll.poll(0))
