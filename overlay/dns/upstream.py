"""Forwards queries for names outside the cluster to other name servers."""

import asyncio
import ipaddress
import os
import re
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.messages import DnsQuery

Server = tuple[str, int]
NewSocket = Callable[[socket.AddressFamily, socket.SocketKind], Awaitable[socket.socket]]

TRY_S = 1.5
MAX_SERVERS = 3
PORT = 53
#: The zone of an IPv6 address is a device. ``getaddrinfo`` raises UnicodeError for other names than these.
_ZONE = re.compile(r"(?=.{1,15}$)[\w-]+(?:\.[\w-]+)*", re.ASCII)
_TRY_NEXT = (messages.SERVFAIL, messages.NOTIMP, messages.REFUSED)


class ResolvConf:
    """A callable that returns the first three name servers in a ``resolv.conf``, not counting ``own_addr``. The
    file is read again when it changes.
    """

    def __init__(self, path: str, own_addr: str) -> None:
        self._path = path
        self._own_addr = own_addr
        self._seen: tuple[int, int, int] | None = None
        self._servers: tuple[Server, ...] = ()

    def __call__(self) -> Sequence[Server]:
        """Returns the address and port of the name servers in the ``resolv.conf``, in order and at most three;
        none if the file cannot be read.
        """
        try:
            found = os.stat(self._path)
            seen = (found.st_ino, found.st_mtime_ns, found.st_size)
            if seen != self._seen:
                self._servers = name_servers_in(Path(self._path).read_text(errors="replace"), self._own_addr)
                self._seen = seen
        except OSError:
            self._servers, self._seen = (), None
        return self._servers


def name_servers_in(text: str, own_addr: str) -> tuple[Server, ...]:
    """Returns the first three name servers in the text of a ``resolv.conf``, not counting ``own_addr``. Lines
    without a valid address are left out.
    """
    servers: list[Server] = []
    for line in text.split("\n"):
        words = line.split()
        if len(words) < 2 or words[0] != "nameserver" or words[1] == own_addr:
            continue
        _, has_zone, zone = words[1].partition("%")
        with suppress(ValueError):
            ipaddress.ip_address(words[1])
            if not has_zone or _ZONE.fullmatch(zone):
                servers.append((words[1], PORT))
    return tuple(servers[:MAX_SERVERS])


async def _host_socket(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
    return socket.socket(family, kind)


class Upstream:
    """Forwards DNS queries to upstream name servers, trying one after the other for at most ``try_s`` each.
    ``new_socket`` creates the sockets, and so decides from which network namespace the queries are sent.
    """

    def __init__(
        self,
        servers: Callable[[], Sequence[Server]],
        *,
        try_s: float = TRY_S,
        port: int = PORT,
        new_socket: NewSocket = _host_socket,
    ) -> None:
        self._new_socket = new_socket
        self._servers = servers
        self.try_s = try_s
        self.port = port

    async def ask(
        self,
        query: DnsQuery,
        *,
        tcp: bool,
        servers: Sequence[str] = (),
        sockets_for: Mapping[str, NewSocket] | None = None,
    ) -> bytes | None:
        """Forwards a query to the name servers in turn, and returns the first response that is not SERVFAIL,
        NOTIMP or REFUSED, or else the last response. Returns None if no server responds. If ``servers`` are given,
        the first three of them are asked instead of the default servers. ``sockets_for`` replaces ``new_socket``
        for the servers whose addresses it has.
        """
        last = None
        for server in [(addr, self.port) for addr in servers[:MAX_SERVERS]] or self._servers():
            query_id = secrets.token_bytes(2)
            request = query_id + query.packet[2:]
            new_socket = (sockets_for or {}).get(server[0], self._new_socket)
            try:
                async with asyncio.timeout(self.try_s):
                    packet = await _exchange(new_socket, server, request, query, tcp=tcp)
            except OSError:
                continue
            last = query.packet[:2] + packet[2:]
            if messages.rcode_of(packet) not in _TRY_NEXT:
                break
        return last


async def _exchange(new_socket: NewSocket, server: Server, request: bytes, query: DnsQuery, *, tcp: bool) -> bytes:
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in server[0] else socket.AF_INET
    # A socket for each query: its random port makes answers hard to forge.
    with await new_socket(family, socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        await loop.sock_connect(sock, server)
        await loop.sock_sendall(sock, struct.pack("!H", len(request)) + request if tcp else request)
        while True:
            packet = await (_receive_tcp(sock) if tcp else loop.sock_recv(sock, messages.MAX_TCP_BYTES))
            if messages.answers(packet, request[:2], query):
                return packet
            if tcp:
                raise OSError("the server's reply does not match the query")
            await asyncio.sleep(0)  # a flood of other packets must not keep the timeout from ending this


async def _receive_tcp(sock: socket.socket) -> bytes:
    """Reads one DNS message from a TCP connection, and returns it without its two-byte length prefix."""
    data = b""
    while len(data) < 2 or len(data) < 2 + int.from_bytes(data[:2], "big"):
        more = await asyncio.get_running_loop().sock_recv(sock, messages.MAX_TCP_BYTES)
        if not more:
            raise ConnectionError("the server closed the connection")
        data += more
    return data[2 : 2 + int.from_bytes(data[:2], "big")]
