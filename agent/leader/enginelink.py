"""Lets managers connect to this node's engine, for example for users who run commands in containers here or attach
to them.

An agent accepts no connections from managers. So the leader names a manager, and this node opens a gRPC stream to
that manager, called a link, on which the manager orders connections to the engine. A link is not part of the
session with the leader, so its connections continue when the leader changes.
"""

import asyncio
import socket
from collections.abc import Callable
from typing import Any

import grpc.aio

from pyswarm.agent.engine import Engine
from pyswarm.agent.leader.containerports import requested_port, serve_port
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.quotas import users_share
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto import queries
from pyswarm.proto.enginedata import next_of, receive_into, send_from, write_to
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import enginelink_pb2 as pb
from pyswarm.proto.v1 import enginelink_pb2_grpc

log = get_logger("agent")

#: The timeout for opening a link to a manager. The leader waits a little longer for this node's answer.
CONNECT_TIMEOUT_S = 4.0
#: The limit of connections to the engine over all links. Each needs a file descriptor of the daemon, which must
#: not run out of them.
MAX_CONNECTIONS = 256


class ManagerLinks:
    """Keeps this node's links to managers: gRPC streams that the node opens, and on which a manager orders
    connections to the node's Docker Engine. ``identity`` returns the node's current certificate.
    """

    def __init__(self, engine: Engine, identity: Callable[[], TLSIdentity]) -> None:
        self._engine = engine
        self._identity = identity
        self._tasks = TaskGroupOwner("engine-links")
        self._open = 0
        self._open_for_users = 0

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler of the leader's query that has this node open a gRPC stream to a manager, on which
        that manager can order connections to the node's engine.
        """
        handlers.register(queries.LINK_ENGINE, self.open)

    async def open(self, addr: str) -> None:
        """Opens a gRPC stream to the manager at ``addr``, on which that manager can order connections to this
        node's engine, and returns once the manager has confirmed it. The stream is served in the background.
        Raises Unavailable if the manager is not reached.
        """
        ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        serving = self._tasks.spawn(self._serve(addr, ready), "link")
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await ready
        except TimeoutError as exc:
            serving.cancel()
            raise Unavailable(f"it does not reach the manager at {addr}") from exc

    async def stop(self) -> None:
        """Closes all streams on which managers order connections to this node's engine, and those connections."""
        await self._tasks.stop()

    async def _serve(self, addr: str, ready: "asyncio.Future[None]") -> None:
        """Opens a gRPC stream to the manager at ``addr``, and opens a connection to this node's engine for each
        order that arrives on it. ``ready`` is resolved when the manager confirms the stream. When the manager
        closes the stream normally, the open connections go on.
        """
        connections = TaskGroupOwner("engine-connections")
        async with self._identity().channel(addr) as channel:
            stub: Any = enginelink_pb2_grpc.EngineLinksStub(channel)
            try:
                async for order in stub.Listen(pb.ListenEngineLinkRequest()):
                    if order.connection_id:
                        connections.spawn(self._connect(stub, order), "connection")
                    elif not ready.done():
                        ready.set_result(None)
                await connections.ended()
            except grpc.aio.AioRpcError as exc:
                error = error_from_rpc(exc, addr)
                log.debug("a manager is not linked with this node's engine any more", reason=str(error))
                if not ready.done():
                    ready.set_exception(Unavailable(f"it does not reach the manager at {addr}: {error}"))
            finally:
                await connections.stop()

    async def _connect(self, stub: Any, order: pb.ConnectOrder) -> None:
        """Opens one connection to the engine, and relays it to the manager until the engine or the user closes it.
        If the first request is for port forwarding, the manager is connected to that port of the container
        instead. Above a limit of connections, or if the engine cannot be reached, the manager is sent an error.
        """
        first, call = pb.EngineData(connection_id=order.connection_id), stub.Carry()
        self._open += 1
        self._open_for_users += order.for_user
        try:
            try:
                if self._open > MAX_CONNECTIONS:
                    raise Unavailable(f"{MAX_CONNECTIONS} connections to its engine are open, which is the limit")
                if order.for_user and self._open_for_users > (share := users_share(MAX_CONNECTIONS)):
                    raise Unavailable(f"users have {share} connections to its engine open, which is their limit")
                sock = await self._engine.connect()
            except PyswarmError as exc:
                first.failure = str(exc)
                await call.write(first)
                await call.done_writing()
                await call.read()
                return
            with sock:
                await call.write(first)
                port = await _relay_engine(sock, call)
            if port is not None:
                await serve_port(self._engine, *port, call)
        except grpc.aio.AioRpcError as exc:
            log.debug("a connection to the engine ended", reason=str(error_from_rpc(exc)))
        except asyncio.InvalidStateError:
            log.debug("a connection to the engine ended", reason="the call has ended")
        finally:
            self._open -= 1
            self._open_for_users -= order.for_user
            call.cancel()


async def _relay_engine(sock: socket.socket, call: Any) -> tuple[str, int] | None:
    """Relays data between the engine's socket and the manager's stream until the connection ends, and returns
    None. If the first request is for port forwarding, it returns the container and the port instead.
    """
    port = None

    async def from_user() -> None:
        nonlocal port
        request = await next_of(call)
        if request is not None and (port := requested_port(request.data)) is None:
            await write_to(sock, request)
            await receive_into(sock, call)

    await until_first_ends(_from_engine(sock, call), from_user())
    return port


async def _from_engine(sock: socket.socket, call: Any) -> None:
    """Sends the engine's output to the manager, closes the stream for writing, and then waits until it is
    cancelled. The manager ends the call once it has passed everything on.
    """
    await send_from(sock, call)
    await call.done_writing()
    await asyncio.Event().wait()
