"""Opens the proxy's listening sockets. If a port is in use, the error names the program that holds it, if that
program can be found.
"""

import errno
import functools
import glob
import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pyswarm.common.domains.labels import PROXY_LABEL
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.tcp_sockets import tcp_listeners
from pyswarm.overlay.types.proxy import PROXY_UID

#: The kernel lowers this to ``net.core.somaxconn``.
_BACKLOG = 65535


def listeners(address: str, port: int) -> Iterator[socket.socket]:
    """Yields the TCP sockets that listen on ``port``: one for ``address`` or, if that is empty, one for each
    address family of the host.

    A single socket for both families would show IPv4 clients as ``::ffff:a.b.c.d``. Raises OverlayError if the
    port is in use, and OSError for other failures.
    """
    for family in (socket.AF_INET,) if address else (socket.AF_INET, socket.AF_INET6):
        try:
            yield _listen(family, address, port)
        except OSError as exc:
            if exc.errno == errno.EADDRINUSE:
                raise OverlayError(
                    f"port {port} is in use by {_port_owner(port)}: stop that, or give the node the label "
                    f"{PROXY_LABEL}=false"
                ) from exc
            if family != socket.AF_INET6 or exc.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                raise


def _listen(family: socket.AddressFamily, address: str, port: int) -> socket.socket:
    with socket.socket(family) as listener:
        # The agent recognizes this socket by its owner, to tell it from those of the host's own programs.
        os.fchown(listener.fileno(), PROXY_UID, PROXY_UID)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((address, port))
        listener.listen(_BACKLOG)
        return listener.dup()


def _port_owner(port: int) -> str:
    """Returns the name and pid of the program that listens on ``port``, or "another program" if that cannot be
    found.
    """
    with suppress(OSError, OverlayError):  # a kernel that cannot list its sockets
        for found in (*tcp_listeners(socket.AF_INET), *tcp_listeners(socket.AF_INET6)):
            if found.port == port and found.uid != PROXY_UID and (program := _program_with(found.inode)):
                return program
    return "another program"


@functools.lru_cache(maxsize=8)  # the start is tried every few seconds, and this reads all processes
def _program_with(inode: int) -> str:
    for link in glob.iglob("/proc/[0-9]*/fd/*"):
        with suppress(OSError):  # it was closed meanwhile
            if os.readlink(link) == f"socket:[{inode}]":
                process = Path(link).parents[1]
                return f"{(process / 'comm').read_text(errors='replace').strip()} (pid {process.name})"
    return ""
