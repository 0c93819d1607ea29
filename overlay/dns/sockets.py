"""Opens the resolver's sockets on the host, or takes them over from a small process that holds them for some
seconds after the daemon ends.

Queries that arrive while the daemon restarts wait in these sockets, and the next daemon answers them. Without a
socket the kernel would refuse the queries, and clients would take the name for unknown.
"""

import contextlib
import socket
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.system.held_sockets import received_from, start_holder

_HOLDER = Path(__file__).with_name("holder.py")
_BACKLOG = 128


class ResolverSockets(NamedTuple):
    """The resolver's UDP and TCP sockets, which listen on the same address and port."""

    udp: socket.socket
    tcp: socket.socket
    #: The connection to the holder process, which keeps both sockets for this daemon while the connection is open.
    lease: socket.socket | None = None


def take_sockets(addr: str, port: int, holder_socket: Path | None) -> ResolverSockets:
    """Returns the DNS resolver's listening sockets. They are taken from the helper process at the Unix socket
    ``holder_socket``, which keeps them open while the daemon restarts. If no such process runs, they are opened
    and given to a new one.

    If ``holder_socket`` is None, no helper process is used. Port 0 takes any free port. Raises OSError if the
    address is unavailable. Blocks.
    """
    if holder_socket is None:
        return _bind(addr, port)
    held = _from_holder(holder_socket)
    if held is not None:
        return held
    made = _bind(addr, port)
    start_holder(_HOLDER, (made.udp, made.tcp), holder_socket)
    held = _from_holder(holder_socket)
    if held is None:
        return made
    made.udp.close()
    made.tcp.close()
    return held


def _bind(addr: str, port: int) -> ResolverSockets:
    with contextlib.ExitStack() as undo:
        tcp = undo.enter_context(socket.socket(type=socket.SOCK_STREAM))
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        tcp.bind((addr, port))
        udp = undo.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        udp.bind(tcp.getsockname())
        tcp.listen(_BACKLOG)
        undo.pop_all()
    return ResolverSockets(udp, tcp)


def _from_holder(holder_socket: Path) -> ResolverSockets | None:
    """Returns the sockets of the helper process at ``holder_socket``, or None if none runs there. Blocks."""
    lease = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    held = received_from(holder_socket, lease, 2)
    if not held:
        lease.close()
        return None
    udp, tcp = held
    return ResolverSockets(udp, tcp, lease)
