"""Sockets in a container's network namespace that receive its DNS queries in place of the engine. Blocking.

    table ip pswarm_dns { flags owner
      chain out   (nat, output) ip daddr 127.0.0.11 ip saddr != 127.0.0.11 dport 53: dnat to the socket's port

The flag ``owner`` ties the table to the netlink socket that made it. Nobody else can change the table. The kernel
removes it when that socket is closed, and then the engine's resolver answers again.
"""

import errno
import fcntl
import os
import secrets
import socket
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.linux.descriptors import with_high_descriptor
from pyswarm.overlay.linux.netfilter import NFGENMSG
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nftmessages import (
    CREATE,
    DIFFERENT,
    NAT_PORT_REGISTER,
    NETWORK_HEADER,
    NEW_TABLE,
    REGISTER,
    TABLE_FLAGS,
    TRANSPORT_HEADER,
    Message,
    NatHook,
    TableSocket,
    compare,
    dnat,
    expression,
    name,
    nat_chain,
    number,
    packed,
    payload,
    protocol,
    rule,
    value,
)
from pyswarm.overlay.linux.rtnetlink import RouteSocket, addr_bytes, attr
from pyswarm.overlay.types.flows import Flow, FlowSearch

TABLE = "pswarm_dns"
#: The name server that the engine writes into a container's resolv.conf, whichever IP versions the container has.
ENGINE_RESOLVER = ("127.0.0.11", 53)

_OWNER = 0x2
_GET_TABLE, _REQUEST = 0xA01, 0x1
_CHAIN = name("out")
#: The priority of the NAT chain. It comes before the engine's own rule, which has the priority -100.
_PRIORITY = -106
#: The netlink port IDs for the socket that owns the table. The kernel never chooses these by itself. It knows a
#: table's owner by this number, and frees the number of a closed socket before it removes that socket's tables.
#: With a reused number, it could remove the new table.
_PORT_IDS = range(1 << 30, 1 << 31)
_SIOCGSKNS = 0x894C
_BACKLOG = 32
_CLOSED = "the container's DNS sockets are closed"


class DnsRedirect(NamedTuple):
    """The sockets that redirect one container's DNS queries to pyswarm's resolver.

    ``udp`` and ``tcp`` receive the queries. ``table`` is the netlink socket that owns the nftables table with the
    redirection. It comes first, so that it is closed before the others.
    """

    table: socket.socket
    udp: socket.socket
    tcp: socket.socket

    def close(self) -> None:
        """Closes this process's descriptors of the UDP and TCP sockets for DNS, and of ``table``, the netlink
        socket that owns the redirecting nftables table. Closing the last descriptor of ``table`` takes some 15 ms.
        """
        for sock in self:
            sock.close()

    def has_table(self) -> bool:
        """Returns whether the nftables table that redirects the container's queries still exists."""
        body = NFGENMSG.pack(socket.AF_INET, 0, 0) + attr(1, name(TABLE))
        try:
            self.table.send(rtnetlink.message(_GET_TABLE, _REQUEST, 0, body))
            kind, *_ = next(rtnetlink.messages(self.table.recv(4096, socket.MSG_DONTWAIT)))
        except OSError:
            return False
        return kind != rtnetlink.NLMSG_ERROR

    def socket_to_engine(self, kind: socket.SocketKind) -> socket.socket:
        """Returns a new socket in the container's network namespace, from which queries reach the engine's own
        resolver without being redirected. Raises OSError.
        """
        with self._entered():
            return with_high_descriptor(_bound_socket(kind))

    def socket_to_network(self, family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
        """Returns a new socket that reaches the container's networks as the container does. Raises OSError."""
        with self._entered():
            return with_high_descriptor(socket.socket(family, kind))

    def forget_earlier_flows(self, *, to_engine: bool) -> None:
        """Deletes the conntrack entries of the container's earlier UDP queries, so that clients that keep one
        socket, as nginx does, are redirected too.

        The kernel sends a socket's queries wherever its first query went: to the closed port of an earlier daemon,
        or to the engine. Flows to the engine are deleted only with ``to_engine``, and lose the responses that are
        still due. Takes some 10 ms. Raises OSError.
        """
        own_port = self.udp.getsockname()[1]

        def is_stale(flow: Flow) -> bool:
            is_earlier = flow.sent_to_port == ENGINE_RESOLVER[1] and flow.routed_to_port != own_port
            return is_earlier and (to_engine or _is_closed(flow.routed_to_port))

        with self._entered():
            delete_flows(FlowSearch(is_stale, socket.IPPROTO_UDP, ENGINE_RESOLVER[0]))

    @contextmanager
    def _entered(self) -> Iterator[None]:
        """Runs the block in the container's network namespace. Raises OSError."""
        if (descriptor := self.udp.fileno()) < 0:
            raise OSError(errno.EBADF, _CLOSED)
        namespace = fcntl.ioctl(descriptor, _SIOCGSKNS)
        try:
            # The event loop may have closed the socket meanwhile, and a socket of the host or of another container
            # may have got its descriptor.
            if self.udp.fileno() < 0:
                raise OSError(errno.EBADF, _CLOSED)
            with entered(f"/proc/self/fd/{namespace}"):
                yield
        except OverlayError as exc:
            raise OSError(str(exc)) from exc
        finally:
            os.close(namespace)


def namespace_at(path: str) -> int:
    """Returns the inode that identifies the network namespace at ``path``; 0 if there is none."""
    try:
        return os.stat(path).st_ino
    except OSError:
        return 0


def redirect_queries(path: str, inode: int, addrs: Collection[str]) -> DnsRedirect:
    """Opens DNS sockets in a container's network namespace at ``path``, redirects the queries for the engine's
    resolver to them, and returns them.

    Raises OverlayError on failure, and also unless the namespace has this inode and one of the container's
    ``addrs``: the path may contain a process ID that was reused.
    """
    if inode == namespace_at("/proc/self/ns/net"):
        raise OverlayError(f"{path} is no network namespace of its own")
    try:
        with entered(path), ExitStack() as undo:
            with RouteSocket() as route:
                is_containers = any(addr in addrs for _, addr, _ in route.held_addresses())
            if not is_containers or namespace_at("/proc/thread-self/ns/net") != inode:
                raise OverlayError(f"{path} is not the container's network namespace")
            udp = undo.enter_context(with_high_descriptor(_bound_socket(socket.SOCK_DGRAM)))
            tcp = undo.enter_context(with_high_descriptor(_bound_socket(socket.SOCK_STREAM)))
            tcp.listen(_BACKLOG)
            with TableSocket(secrets.choice(_PORT_IDS)) as tables:
                tables.commit(packed(TABLE, list(_messages(udp.getsockname()[1], tcp.getsockname()[1]))))
                table = with_high_descriptor(tables.duplicate())
            undo.pop_all()
            return DnsRedirect(table, udp, tcp)
    except OSError as exc:
        raise OverlayError(f"cannot redirect a container's DNS queries: {exc.strerror or exc}") from exc


def _bound_socket(kind: socket.SocketKind) -> socket.socket:
    """Returns a new socket that is bound to a free port of 127.0.0.11. Like the engine, it avoids port 53, on
    which the container may run a name server.
    """
    with ExitStack() as undo:
        made = undo.enter_context(socket.socket(socket.AF_INET, kind))
        made.bind((ENGINE_RESOLVER[0], 0))
        undo.pop_all()
        return made


def _is_closed(udp_port: int) -> bool:
    """Returns whether no socket is bound to this UDP port of 127.0.0.11."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ENGINE_RESOLVER[0], udp_port))
        except OSError:
            return False
        return True


def _messages(udp_port: int, tcp_port: int) -> Iterator[Message]:
    """Yields the nftables messages that create the table which redirects DNS queries to these ports."""
    addr, port = addr_bytes(ENGINE_RESOLVER[0]), ENGINE_RESOLVER[1].to_bytes(2, "big")
    yield NEW_TABLE, CREATE, number(TABLE_FLAGS, _OWNER)
    yield nat_chain(_CHAIN, NatHook.OUTPUT, _PRIORITY)
    for transport, new_port in ((socket.IPPROTO_UDP, udp_port), (socket.IPPROTO_TCP, tcp_port)):
        yield rule(
            _CHAIN,
            *(payload(NETWORK_HEADER, offset=16, size=4), compare(addr)),
            *(payload(NETWORK_HEADER, offset=12, size=4), compare(addr, DIFFERENT)),
            *(protocol(), compare(bytes([transport]))),
            *(payload(TRANSPORT_HEADER, offset=2, size=2), compare(port)),
            expression("immediate", attr(1, REGISTER) + value(2, new_port.to_bytes(2, "big"))),
            dnat(NAT_PORT_REGISTER),
        )
