"""Lists the TCP sockets of this host, and aborts connections, by netlink (sock_diag).

Reading ``/proc/net/tcp`` would take thirty times as long, as the kernel walks through its whole connection table.
"""

import errno
import os
import socket
import struct
import sys
from collections.abc import Iterable
from typing import NamedTuple

from pyswarm.overlay.linux import rtnetlink

_NETLINK_SOCK_DIAG, _BY_FAMILY, _DESTROY = 4, 20, 21
_SO_COOKIE = 57  # missing in the socket module
_ESTABLISHED, _LISTEN = 1 << 1, 1 << 10
#: A request has the address family, the protocol, the states, and a socket's ID, in which zeros mean any.
_REQUEST = struct.Struct("=BBxxI48s")
#: An answer has the socket's ID, the length of its receive queue, its owner and its inode.
_ANSWER = struct.Struct("=4x48s4xI4xII")
#: The ID of an IPv4 socket has the local and the peer's port, the local and the peer's address, and the cookie: a
#: number that the kernel gives to no other socket.
_SOCKET_ID = struct.Struct("!HH4s12x4s12x4x8s")
#: In the ID of an IPv6 socket, the local address also fills the padding behind the IPv4 address.
_LOCAL_IPV6_ADDR = slice(4, 20)
#: The cookie in a socket's ID is two words, with the lower half first.
_COOKIE = struct.Struct("=II")


class TcpListener(NamedTuple):
    """A listening TCP socket of this host, with its owner and inode."""

    addr: str
    port: int
    uid: int
    inode: int
    #: How many connections wait to be accepted.
    waiting: int = 0


class TcpConnection(NamedTuple):
    """An established IPv4 connection of this host. ``socket_id`` is the kernel's name for its socket, which never
    matches a later connection between the same addresses and ports.
    """

    local_addr: str
    local_port: int
    peer_addr: str
    peer_port: int
    socket_id: bytes


def tcp_listeners(family: int) -> list[TcpListener]:
    """Returns the listening TCP sockets of one address family, in the network namespace of the calling thread.
    Raises OSError where the kernel cannot be asked."""
    listeners = []
    for socket_id, waiting, uid, inode in _dump(family, _LISTEN):
        port, _, addr, _, _ = _SOCKET_ID.unpack(socket_id)
        addr_text = rtnetlink.addr_text(addr if family == socket.AF_INET else socket_id[_LOCAL_IPV6_ADDR])
        listeners.append(TcpListener(addr_text, port, uid, inode, waiting))
    return listeners


def tcp_connections(uid: int) -> list[TcpConnection]:
    """Returns the established IPv4 connections whose sockets belong to the user ``uid``, in the network namespace
    of the calling thread. Raises OSError where the kernel cannot be asked.
    """
    connections = []
    for socket_id, _, owner, _ in _dump(socket.AF_INET, _ESTABLISHED):
        if owner == uid:
            local_port, peer_port, local, peer, _ = _SOCKET_ID.unpack(socket_id)
            local_addr, peer_addr = rtnetlink.addr_text(local), rtnetlink.addr_text(peer)
            connections.append(TcpConnection(local_addr, local_port, peer_addr, peer_port, socket_id))
    return connections


def abort_connections(connections: Iterable[TcpConnection]) -> None:
    """Aborts these connections: their owner gets the error ECONNABORTED, and their peer a reset. A connection that
    has ended meanwhile is skipped. Raises OSError if the kernel refuses.
    """
    for code in _destroy(connection.socket_id for connection in connections):
        if code not in (errno.ENOENT, errno.ESTALE):
            raise OSError(code, os.strerror(code))


def can_abort_connections() -> bool:
    """Returns whether `abort_connections` works here, which takes a kernel with ``CONFIG_INET_DIAG_DESTROY`` and
    the capability ``CAP_NET_ADMIN``. It finds out by aborting a socket that it opens for this purpose.
    """
    try:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            addr, port = probe.getsockname()
            number = int.from_bytes(probe.getsockopt(socket.SOL_SOCKET, _SO_COOKIE, _COOKIE.size), sys.byteorder)
            high, low = divmod(number, 2**32)
            socket_id = _SOCKET_ID.pack(port, 0, rtnetlink.addr_bytes(addr), b"", _COOKIE.pack(low, high))
            return not _destroy([socket_id])
    except OSError:
        return False


def _dump(family: int, states: int) -> list[tuple[bytes, int, int, int]]:
    """Returns the ID, the length of the receive queue, the owner and the inode of each TCP socket that is in one
    of these states.
    """
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, states, b"")
    with rtnetlink.RouteSocket(_NETLINK_SOCK_DIAG) as sockets:
        return [_ANSWER.unpack_from(data) for data in sockets.dump(_BY_FAMILY, _BY_FAMILY, request)]


def _destroy(socket_ids: Iterable[bytes]) -> list[int]:
    """Asks the kernel to abort these IPv4 sockets, and returns the error code of each refusal."""
    requests = [
        rtnetlink.request(_DESTROY, _REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, 0, socket_id), put=False)
        for socket_id in socket_ids
    ]
    with rtnetlink.RouteSocket(_NETLINK_SOCK_DIAG) as sockets:
        return [code for _, code in sockets.send(requests)]
