"""Accepts connections from joining hosts. Anybody on the network can open one, so this limits what they cost the
manager: how many are open, for how long, and how many new ones come in a second."""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.connection_limit import ConnectionLimit
from pyswarm.common.runtime.http_runner import HttpLimits
from pyswarm.common.runtime.log import get_logger
from pyswarm.proto.callbudget import CallBudget

log = get_logger("joining")

#: The most connections in total, and from one address. Connections before and after the end of their TLS handshake
#: are counted separately. A host that joins opens at least two, one after the other, and many hosts may share an
#: address.
MAX_OPEN = 1000
MAX_OPEN_EACH = 250
#: The estimated cost of a connection, in seconds of processor time. All hosts that join have one budget together:
#: about 330 connections at once, and about 33 a second in the long run. More wait.
CONNECTION_S = 0.003
HANDSHAKE_LIMIT_S = 10.0
#: The limits for connections after their TLS handshake. The server works on one request for 20 s at most.
HTTP_LIMITS = HttpLimits(
    MAX_OPEN, request_timeout_s=10.0, idle_timeout_s=60.0, has_streams=False, max_open_each=MAX_OPEN_EACH
)
_BACKLOG = 1024
#: How long to wait when the process has no file descriptor left for another connection.
_ACCEPT_RETRY_S = 1.0


class JoinListener:
    """Accepts TCP connections of joining hosts, and limits the number and rate of their TLS handshakes.

    After its handshake, each connection is served by a protocol that ``make`` returns.
    """

    def __init__(self, make: Callable[[], asyncio.Protocol], context: ssl.SSLContext, clock: Clock) -> None:
        self._make = make
        self._context = context
        self._clock = clock
        self._tasks = TaskGroupOwner("join-listener")
        self._listener: socket.socket | None = None
        self._budget = CallBudget()
        self._rate_limit_lock = asyncio.Lock()
        self._handshakes = ConnectionLimit(MAX_OPEN, MAX_OPEN_EACH)

    def listen(self, host: str, port: int) -> None:
        """Binds the port and starts to accept connections in the background. Raises OSError if the port is
        taken.
        """
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._listener = socket.create_server((host, port), family=family, backlog=_BACKLOG)
        self._listener.setblocking(False)
        self._tasks.keep(partial(self._accept, self._listener), "accept")

    async def close(self) -> None:
        """Stops accepting connections, and cancels unfinished handshakes."""
        await self._tasks.stop()
        if self._listener is not None:
            self._listener.close()

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, peer = await loop.sock_accept(listener)
            except OSError as exc:
                log.warning("cannot accept a connection from a joining host", reason=exc.strerror)
                await self._clock.sleep(_ACCEPT_RETRY_S)
                continue
            self._admit(connection, str(peer[0]))

    def _admit(self, connection: socket.socket, host: str) -> None:
        """Starts a new connection's TLS handshake in an asyncio task, which may be cancelled if too many
        handshakes are open.
        """
        # The transport gets a duplicate of the socket, so the original can be closed however the task ends.
        task = self._tasks.spawn(self._handshake(connection), "greet")
        task.add_done_callback(lambda _task: connection.close())
        task.add_done_callback(self._handshakes.release)
        self._handshakes.admit(task, host, task.cancel)

    async def _handshake(self, connection: socket.socket) -> None:
        """Waits for the client's first byte and for the rate limit, then performs the TLS handshake and hands the
        connection to a new asyncio protocol, which serves it.
        """
        # Errors are ignored: the client is silent, does not speak TLS, does not trust this manager, or is gone.
        with suppress(OSError, EOFError):
            # A silent connection costs nothing, and so must not make others wait.
            async with asyncio.timeout(HANDSHAKE_LIMIT_S):
                await _readable(connection)
            if not connection.recv(1, socket.MSG_PEEK):
                return
            async with self._rate_limit_lock:
                if wait_s := self._budget.wait_s(CONNECTION_S, self._clock.monotonic()):
                    await self._clock.sleep(wait_s)
            await asyncio.get_running_loop().connect_accepted_socket(
                self._make, connection.dup(), ssl=self._context, ssl_handshake_timeout=HANDSHAKE_LIMIT_S
            )


async def _readable(connection: socket.socket) -> None:
    loop, has_data = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(connection, has_data.set)
    try:
        await has_data.wait()
    finally:
        loop.remove_reader(connection)
