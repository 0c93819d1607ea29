"""Forwards queries for names outside the cluster to other name servers."""

import asyncio
import ipaddress
import os
import re
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.messages import DnsQuery

Server = tuple[str, int]
NewSocket = Callable[[socket.AddressFamily, socket.SocketKind], Awaitable[socket.socket]]
_Attempt = Callable[[], Coroutine[None, None, bytes | None]]

#: How long a name server may take for its answer. Docker Engine's resolver waits as long.
TIMEOUT_S = 4.0
#: How long a silent name server delays the query to the next server.
NEXT_AFTER_S = 1.5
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


class ContainerServer(NamedTuple):
    """One of a container's own name servers.

    ``in_container`` creates sockets in the container's network namespace, from where the server is asked first. If
    that brings no answer within ``host_after_s``, or fails, the server is asked from the host too. With None,
    the server is never asked from the host. Without ``in_container``, it is asked only from the host.
    """

    addr: str
    in_container: NewSocket | None = None
    host_after_s: float | None = None


class Upstream:
    """Forwards DNS queries to upstream name servers. Each server has ``timeout_s`` for its answer, but the next
    server is asked too after ``next_after_s``. ``new_socket`` creates the sockets, and so decides from which
    network namespace the queries are sent.
    """

    def __init__(
        self,
        servers: Callable[[], Sequence[Server]],
        *,
        timeout_s: float = TIMEOUT_S,
        next_after_s: float = NEXT_AFTER_S,
        port: int = PORT,
        new_socket: NewSocket = _host_socket,
    ) -> None:
        self._new_socket = new_socket
        self._servers = servers
        self.timeout_s = timeout_s
        self.next_after_s = next_after_s
        self.port = port

    async def ask(self, query: DnsQuery, *, tcp: bool, servers: Sequence[ContainerServer] = ()) -> bytes | None:
        """Forwards a query to the name servers, and returns the first response that is not SERVFAIL, NOTIMP or
        REFUSED, or else the last response. Returns None if no server responds. If ``servers`` are given, the first
        three of them are asked instead of the default servers.
        """

        def attempt(server: Server, new_socket: NewSocket) -> _Attempt:
            return partial(self._ask_one, server, new_socket, query, tcp=tcp)

        def attempt_own(own: ContainerServer) -> _Attempt:
            server = own.addr, self.port
            first = attempt(server, own.in_container or self._new_socket)
            if own.in_container is None or own.host_after_s is None:
                return first
            return partial(_first_answer, [first, attempt(server, self._new_socket)], own.host_after_s)

        attempts = [attempt_own(own) for own in servers[:MAX_SERVERS]]
        attempts = attempts or [attempt(server, self._new_socket) for server in self._servers()]
        return await _first_answer(attempts, self.next_after_s)

    async def _ask_one(self, server: Server, new_socket: NewSocket, query: DnsQuery, *, tcp: bool) -> bytes | None:
        request = secrets.token_bytes(2) + query.packet[2:]
        try:
            async with asyncio.timeout(self.timeout_s):
                packet = await _exchange(new_socket, server, request, query, tcp=tcp)
        except OSError:
            return None
        return query.packet[:2] + packet[2:]


async def _first_answer(attempts: Sequence[_Attempt], next_after_s: float) -> bytes | None:
    """Returns the first response that is not a failure, or else the last response. Each attempt begins when an
    earlier one has failed, or ``next_after_s`` after the one before it. The earlier attempts go on meanwhile.
    """
    if len(attempts) == 1:
        return await attempts[0]()
    last = None
    waiting = list(attempts)
    running: set[asyncio.Task[bytes | None]] = set()
    async with asyncio.TaskGroup() as group:
        while waiting or running:
            if waiting:
                running.add(group.create_task(waiting.pop(0)()))
            timeout_s = next_after_s if waiting else None
            done, running = await asyncio.wait(running, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            for packet in filter(None, (task.result() for task in done)):
                if messages.rcode_of(packet) not in _TRY_NEXT:
                    for task in running:
                        task.cancel()
                    return packet
                last = packet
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
