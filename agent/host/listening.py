"""Finds the ports on which the host's own programs listen, which would collide with published ports, and the ports
on which a container listens.

For the host, the kernel is asked in the network namespace of this process. A process of the engine holds the ports
that this node's tasks publish in mode ``host``, so these ports do not count as the host's own. The ports of
pyswarm's DNS resolver, HTTPS proxy and IPv6 relays, and of DRBD, are left out too.
"""

import asyncio
import re
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

import msgspec

from pyswarm.agent.engine import Engine
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.drbd.replication_network import REPLICATION_SUBNET
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.types.domain_status import ListeningPort
from pyswarm.common.types.node import MAX_LISTENING, MAX_LISTENING_ADDRS
from pyswarm.overlay.api import PROXY_UID, RELAY_UID, RESOLVER_ADDR, OverlayError, tcp_listeners
from pyswarm.proto import queries

#: How long a UDP socket on an ephemeral port must exist before it counts as a server.
LASTING_S = 30.0
_LISTEN, _UNCONNECTED = "0A", "07"
#: The sockets of the HTTPS proxy and of the IPv6 relays belong to the swarm, not to the host's own programs.
_OUR_UIDS = (PROXY_UID, RELAY_UID)
_PROC = Path("/proc/net")
_PORT_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
#: 127.0.0.0/8, also mapped into IPv6, and ::1.
_LOOPBACK = re.compile(r"(0{16}FFFF0000)?.{6}7F|0{24}01000000")
#: Captures a socket's local address and port, state, user ID and inode in a line of a table in ``/proc/net``.
_ROW = re.compile(
    r" *\d+: ([0-9A-F]{32}|[0-9A-F]{8}):([0-9A-F]{4}) \S+ ([0-9A-F]{2})(?: +\S+){3} +(\d{1,10}) +\S+ +(\d+)",
    re.ASCII,
)


class BoundSocket(msgspec.Struct, frozen=True):
    """A listening TCP socket or an unconnected UDP socket. ``inode`` distinguishes it from an earlier socket on
    the same port.
    """

    protocol: str
    port: int
    inode: str
    addr: str = "::"


def bound_sockets(protocol: str, lines: Iterable[str]) -> Iterator[BoundSocket]:
    """Yields the listening sockets in the lines of ``/proc/net/tcp`` or ``udp`` (or tcp6, udp6), except those of
    pyswarm's DNS resolver, its HTTPS proxy, its relays that serve published ports over IPv6, and DRBD. Pure.
    """
    for addr, port, uid, inode in _rows(protocol, lines):
        yield from _unless_ours(protocol, _ip_address(addr), port, uid, inode)


def _unless_ours(
    protocol: str, addr: IPv4Address | IPv6Address, port: int, uid: int, inode: str
) -> Iterator[BoundSocket]:
    """Yields the socket, unless it is one of pyswarm's or DRBD's."""
    if isinstance(addr, IPv6Address):
        addr = addr.ipv4_mapped or addr
    # The resolver and DRBD listen on addresses of the host that no published port uses.
    if str(addr) != RESOLVER_ADDR and uid not in _OUR_UIDS and addr not in REPLICATION_SUBNET:
        yield BoundSocket(protocol, port, inode, str(addr))


def _ip_address(addr: str) -> IPv4Address | IPv6Address:
    """Converts an address from the kernel's hexadecimal form, words of four bytes in the host's order."""
    words = (int(addr[at : at + 8], 16) for at in range(0, len(addr), 8))
    return ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))


def _rows(protocol: str, lines: Iterable[str]) -> Iterator[tuple[str, int, int, str]]:
    """Yields the address (in the kernel's hexadecimal form), port, user ID and inode of each listening socket in
    the lines of a table in ``/proc/net``. For UDP, unconnected sockets count as listening.

    In TCP's table the listening sockets come first, so a host's many connections need not be read.
    """
    wanted = _LISTEN if protocol == "tcp" else _UNCONNECTED
    for line in lines:
        if (row := _ROW.match(line)) is None:
            continue  # such as the heading
        addr, port, state, uid, inode = row.groups()
        if state == wanted:
            yield addr, int(port, 16), int(uid), inode
        elif protocol == "tcp":
            return


class SocketAges:
    """Tells UDP servers from short-lived UDP clients by remembering how long each socket has existed. The caller
    passes in the time.
    """

    def __init__(self) -> None:
        self._since_s: dict[BoundSocket, float] = {}

    def servers(self, sockets: Iterable[BoundSocket], client_ports: range, now_s: float) -> Iterator[BoundSocket]:
        """Yields the sockets that count as servers: all except the UDP sockets on an ephemeral port
        (``client_ports``) that were first seen less than ``LASTING_S`` ago.
        """
        seen: dict[BoundSocket, float] = {}
        for found in sockets:
            if found.protocol == "udp" and found.port in client_ports:
                seen[found] = self._since_s.get(found, now_s)
                if now_s - seen[found] < LASTING_S:
                    continue
            yield found
        self._since_s = seen


class OwnPorts(msgspec.Struct, frozen=True):
    """The ports of a host's own programs, as the fields ``listening`` and ``listening_addrs`` of a node's
    description have them.
    """

    names: tuple[str, ...] = ()
    addrs: dict[str, tuple[str, ...]] = {}


def format_ports(sockets: Iterable[BoundSocket], ours: Iterable[HostPort]) -> OwnPorts:
    """Returns the sockets' ports as the node reports them to the leader: in numerical order, at most
    ``MAX_LISTENING``, and without the ports in ``ours``, which this node's tasks publish in mode ``host``. Pure.
    """
    published = {_any_wildcard(port) for port in ours}
    ports: dict[HostPort, set[str]] = {}
    for found in sorted(sockets, key=lambda found: (found.port, found.protocol)):
        if found.port and _any_wildcard(HostPort(found.protocol, found.port, found.addr)) not in published:
            ports.setdefault(HostPort(found.protocol, found.port), set()).add(found.addr)
    reported = list(ports)[:MAX_LISTENING]
    addrs, room = {}, MAX_LISTENING_ADDRS
    for port in reported:
        # A socket on all IPv6 addresses usually takes the IPv4 addresses too.
        if "::" not in ports[port] and len(ports[port]) <= room:
            addrs[port.name] = tuple(sorted(ports[port]))
            room -= len(ports[port])
    return OwnPorts(tuple(port.name for port in reported), addrs)


def _any_wildcard(port: HostPort) -> HostPort:
    """Returns the port with one spelling for all wildcard addresses, which the engine does not report apart."""
    return port._replace(addr="") if port.is_wildcard else port


def read_sockets() -> tuple[list[BoundSocket], range]:
    """Returns the host's listening TCP and UDP sockets, and the kernel's range of ephemeral ports. The sockets of
    pyswarm's DNS resolver, HTTPS proxy and IPv6 relays, and of DRBD, are left out. Blocks.
    """
    found = [*_read_list("udp", "udp"), *_read_list("udp", "udp6")]
    for family, name in ((socket.AF_INET, "tcp"), (socket.AF_INET6, "tcp6")):
        try:
            listeners = tcp_listeners(family)
        except (OSError, OverlayError):  # a kernel without this interface
            found += _read_list("tcp", name)
            continue
        for listener in listeners:
            addr = ip_address(listener.addr)
            found += _unless_ours("tcp", addr, listener.port, listener.uid, str(listener.inode))
    low, high = _PORT_RANGE.read_text().split()
    return found, range(int(low), int(high) + 1)


def _read_list(protocol: str, name: str) -> list[BoundSocket]:
    return list(bound_sockets(protocol, _lines(_PROC / name)))


def container_listeners(pid: int) -> set[ListeningPort]:
    """Returns the listening TCP ports in the network namespace of a process. Blocks."""
    return set(_listeners(pid, "tcp"))


def reachable_ports(pid: int, protocols: Iterable[str]) -> set[tuple[str, int]]:
    """Returns the ports, as (protocol, number), that listen on an address other than loopback in the network
    namespace of a process. Blocks.
    """
    known = {"tcp", "udp"}.intersection(protocols)
    ports = set()
    for protocol in known:
        for listener in _listeners(pid, protocol):
            if not listener.is_loopback:
                ports.add((protocol, listener.port))
    return ports


def listening_addrs(pid: int, port: int) -> list[IPv4Address | IPv6Address]:
    """Returns the addresses on which a TCP port listens in the network namespace of a process. Blocks."""
    return [_ip_address(addr) for addr, number in _sockets_of(pid, "tcp") if number == port]


def _listeners(pid: int, protocol: str) -> Iterator[ListeningPort]:
    for addr, port in _sockets_of(pid, protocol):
        yield ListeningPort(port, bool(_LOOPBACK.fullmatch(addr)))


def _sockets_of(pid: int, protocol: str) -> Iterator[tuple[str, int]]:
    for name in (protocol, f"{protocol}6"):
        for addr, port, _uid, _inode in _rows(protocol, _lines(Path(f"/proc/{pid}/net/{name}"))):
            yield addr, port


def _lines(path: Path) -> Iterator[str]:
    try:
        with open(path, encoding="ascii") as lines:
            yield from lines
    except FileNotFoundError:
        return  # a kernel without IPv6, or a process that has ended


class ListeningPorts:
    """Finds the ports on which the host's own programs listen. ``ours`` returns the ports
    that this node's tasks publish in mode ``host``, which are left out.
    """

    def __init__(
        self,
        clock: Clock,
        ours: Callable[[], Iterable[HostPort]],
        read: Callable[[], tuple[list[BoundSocket], range]] = read_sockets,
    ) -> None:
        self._clock = clock
        self._read = read
        self._ours = ours
        self._lasting = SocketAges()

    async def now(self) -> OwnPorts:
        """Returns at most ``MAX_LISTENING`` of the ports on which the host's own programs listen now, such as
        ``tcp/22``. A UDP socket on an ephemeral port counts only once it has been seen for ``LASTING_S``. Raises
        OSError or ValueError when the ports cannot be read.
        """
        sockets, client_ports = await asyncio.to_thread(self._read)
        return format_ports(self._lasting.servers(sockets, client_ports, self._clock.monotonic()), self._ours())


def register_listeners_query(handlers: QueryHandlers, engine: Engine) -> None:
    """Registers the handler of the leader's query for the TCP ports on which a container listens."""

    async def listeners(container_id: str) -> list[ListeningPort]:
        container = await engine.inspect(container_id)
        if not container.running:
            raise Unavailable("the container does not run")
        return list(await asyncio.to_thread(container_listeners, container.pid))

    handlers.register(queries.CONTAINER_LISTENERS, listeners)
