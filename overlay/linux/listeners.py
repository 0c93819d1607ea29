"""Lists the listening sockets of this host by netlink.

Reading ``/proc/net/tcp`` would take thirty times as long, as the kernel walks through its whole connection table.
"""

import socket
import struct
from typing import NamedTuple

from pyswarm.overlay.linux import rtnetlink

_NETLINK_SOCK_DIAG, _BY_FAMILY = 4, 20
_LISTEN = 1 << 10
#: Address family, protocol, states, and the socket, where zeros mean any.
_REQUEST = struct.Struct("=BBxxI48x")
#: Parts of an answer: the port, the address, and the owner and the inode at its end.
_PORT, _ADDR, _UID_INODE = struct.Struct("!H"), slice(8, 12), struct.Struct("=II")
_PORT_AT, _UID_AT = 4, 64


class TcpListener(NamedTuple):
    """A listening TCP socket of this host, with its owner and inode. ``addr`` is empty for IPv6."""

    addr: str
    port: int
    uid: int
    inode: int


def tcp_listeners(family: int) -> list[TcpListener]:
    """Returns the listening TCP sockets of one address family, in the network namespace of the calling thread.
    Raises OSError where the kernel cannot be asked."""
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _LISTEN)
    with rtnetlink.RouteSocket(_NETLINK_SOCK_DIAG) as sockets:
        return [
            TcpListener(
                rtnetlink.addr_text(data[_ADDR]) if family == socket.AF_INET else "",
                _PORT.unpack_from(data, _PORT_AT)[0],
                *_UID_INODE.unpack_from(data, _UID_AT),
            )
            for data in sockets.dump(_BY_FAMILY, _BY_FAMILY, request)
        ]
