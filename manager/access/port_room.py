"""Keeps a gRPC port below its connection limit by closing unauthenticated connections.

gRPC accepts connections itself, refuses further connections at its limit, and has no way to close a connection.
So:

- A connection counts as authenticated once it has carried a call, which needs a certificate of the swarm.
- While the process has many open files, its sockets are searched each second for the port's unauthenticated
  connections.
- Unauthenticated connections may stay up to an eighth of the limit, as they may be nodes in their TLS handshake.
  The rest is shut down: the longest silent connections of the addresses that have the most.
"""

import os
import socket
import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

import grpc
import grpc.aio

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.security.tls import MAX_SERVER_CONNECTIONS
from pyswarm.common.system.descriptors import as_socket
from pyswarm.proto.intercept import behind

INTERVAL_S = 1.0
_OWN_FILES = "/proc/self/fd"
#: The field ``tcpi_last_data_recv`` of the kernel's ``struct tcp_info``.
_SILENT_MS = struct.Struct("52xI")

if TYPE_CHECKING:
    _Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:  # generic only in the type stubs
    _Interceptor = grpc.aio.ServerInterceptor


class RemoteEnd(NamedTuple):
    """The address and port of a TCP connection's peer."""

    addr: str
    port: int


class AcceptedConnection(NamedTuple):
    """A TCP connection that gRPC has accepted. The file descriptor belongs to gRPC. ``silent_ms`` is the time
    since the connection last received data.
    """

    descriptor: int
    peer: RemoteEnd
    silent_ms: int


class PortRoom(_Interceptor):
    """Keeps a gRPC port below its connection limit. As an interceptor it records which connections have carried a
    call, and its loop ``run`` closes other connections until no more than an eighth of ``max_connections`` of
    those are left.

    The loop acts once the process has as many open files as three quarters of ``max_connections``, so that gRPC
    still accepts new connections between two of the loop's checks. The loop also acts once it has recorded
    ``max_connections`` callers, so as to forget those whose connections have ended.
    """

    def __init__(self, clock: Clock, max_connections: int = MAX_SERVER_CONNECTIONS) -> None:
        self._clock = clock
        self._max_connections = max_connections
        #: The peers that have called, as gRPC spells them.
        self._callers: set[str] = set()

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Wraps a call's handler, so that the call's connection is recorded as authenticated."""
        handler = await continuation(handler_call_details)
        return None if handler is None else behind(self._note_caller, handler)

    async def _note_caller(self, _request: Any, context: Any) -> None:
        self._callers.add(context.peer())

    async def run(self, port: int) -> None:
        """Checks each second, by the number of the process's open files and of recorded callers, whether the port
        may be near its connection limit. If so, closes surplus unauthenticated connections. Runs until it is
        cancelled.
        """
        crowded = self._max_connections * 3 // 4
        while True:
            await self._clock.sleep(INTERVAL_S)
            # Without a free file descriptor the files cannot be listed. Handshakes that time out free some.
            with suppress(OSError):
                # A round also forgets the callers whose connections have ended.
                if len(os.listdir(_OWN_FILES)) >= crowded or len(self._callers) >= self._max_connections:
                    await self._make_room(port)

    async def _make_room(self, port: int) -> None:
        earlier_callers = set(self._callers)
        connections = await run_in_own_thread(partial(_connections_on, port), "port-room")
        open_peers = {connection.peer for connection in connections}
        self._callers -= {caller for caller in earlier_callers if _peer_of(caller) not in open_peers}
        authenticated = set(map(_peer_of, self._callers))
        others = (connection for connection in connections if connection.peer not in authenticated)
        surplus = connections_to_close(others, keep=self._max_connections // 8)
        await run_in_own_thread(partial(_shut_down, surplus), "port-room")


def connections_to_close(connections: Iterable[AcceptedConnection], keep: int) -> list[AcceptedConnection]:
    """Returns the connections to close, which are all but ``keep`` of them. Each address keeps its most recently
    active connection before any address keeps a second.
    """
    counts: Counter[str] = Counter()
    ranked = []
    for connection in sorted(connections, key=lambda connection: connection.silent_ms):
        counts[connection.peer.addr] += 1
        ranked.append((counts[connection.peer.addr], connection))
    ranked.sort(key=lambda pair: pair[0])
    return [connection for _, connection in ranked[keep:]]


def _peer_of(caller: str) -> RemoteEnd:
    """Reads gRPC's name of a peer, such as ``ipv4:192.0.2.1:4000`` or ``ipv6:%5B::1%5D:4000``."""
    addr, _, port = unquote(caller).partition(":")[2].rpartition(":")
    return _peer(addr.strip("[]"), int(port) if port.isdecimal() else 0)


def _peer(addr: str, port: int) -> RemoteEnd:
    """Returns a peer's address and port, without an IPv6 zone and with an IPv4-mapped address written as IPv4.
    gRPC serves IPv4 on IPv6 sockets, whose peers have mapped addresses.
    """
    return RemoteEnd(addr.removeprefix("::ffff:").partition("%")[0], port)


def _connections_on(port: int) -> list[AcceptedConnection]:
    """Returns the open TCP connections that this process has accepted on the port."""
    connections = []
    for descriptor in map(int, os.listdir(_OWN_FILES)):
        with suppress(OSError):  # The file is no connected TCP socket, or has been closed.
            sock = socket.socket(fileno=descriptor)
            try:
                if sock.family in (socket.AF_INET, socket.AF_INET6) and sock.getsockname()[1] == port:
                    (silent_ms,) = _SILENT_MS.unpack(
                        sock.getsockopt(socket.SOL_TCP, socket.TCP_INFO, _SILENT_MS.size)
                    )
                    connections.append(AcceptedConnection(descriptor, _peer(*sock.getpeername()[:2]), silent_ms))
            finally:
                sock.detach()
    return connections


def _shut_down(connections: Iterable[AcceptedConnection]) -> None:
    """Ends the connections. gRPC then closes their file descriptors."""
    for connection in connections:
        # gRPC may have closed the descriptor, and its number may be in use again. So the peer is checked on a
        # duplicate of the descriptor, which cannot change.
        with suppress(OSError), as_socket(os.dup(connection.descriptor)) as sock:
            name = sock.getpeername()
            if isinstance(name, tuple) and _peer(*name[:2]) == connection.peer:
                sock.shutdown(socket.SHUT_RDWR)
