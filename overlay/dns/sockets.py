"""The resolver's sockets. They outlive the daemon for some seconds, in a small process that holds them.

Queries that arrive while the daemon is replaced wait in these sockets, and the next daemon answers them. Without
a socket the kernel refuses them, and clients take the name for unknown.
"""

import contextlib
import socket
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.system.held_sockets import received_from, start_holder

_HOLDER = Path(__file__).with_name("holder.py")
_BACKLOG = 128


class ResolverSockets(NamedTuple):
    """Both listen on the same address and port."""

    udp: socket.socket
    tcp: socket.socket
    #: The connection to the process that holds the others. It holds them for this daemon while this is open.
    lease: socket.socket | None = None


def take_sockets(addr: str, port: int, holder_socket: Path | None) -> ResolverSockets:
    """Returns the sockets from the holder at ``holder_socket``, or new ones, which it holds from now on. With
    None nobody holds them. Port 0 takes any free one. Raises OSError if the address is unavailable. Blocks."""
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
    lease = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    held = received_from(holder_socket, lease, 2)
    if not held:
        lease.close()
        return None
    udp, tcp = held
    return ResolverSockets(udp, tcp, lease)
