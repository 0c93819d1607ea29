"""Tunnels connections from this manager's host to the Docker engines of other nodes.

A *link* is a stream that a node opens to this manager. On it, the manager orders the node to open one more stream
for each connection to its engine.

Each manager has links of its own, whoever leads. The leader is only asked to tell a node to open its link here, so
connections survive the loss of the leader.
"""

import asyncio
import socket
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from typing import Any

import grpc.aio

from pyswarm.common.errors import InvalidArgument, PermissionDenied, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import until_first_ends, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.quotas import users_share
from pyswarm.common.security.tls import peer_identity
from pyswarm.common.system.hangup import Hangup
from pyswarm.common.text import one_line
from pyswarm.manager.consensus.state import Store
from pyswarm.proto.enginedata import next_of, receive_into, send_from, write_to
from pyswarm.proto.errors import SessionInvalid, errors_to_caller
from pyswarm.proto.v1 import enginelink_pb2 as pb
from pyswarm.proto.v1 import enginelink_pb2_grpc

#: How long a node has to open a connection that it was asked for. A hundred users may come at once.
CONNECT_TIMEOUT_S = 20.0
#: How long a link may be unused before it is closed.
IDLE_S = 60.0
#: How many connections may be open at once, to all nodes together.
MAX_CONNECTIONS = 1000
_MAX_ERROR_CHARS = 300


class _Link:
    """The state of the stream on which one node waits for orders to open connections to its engine."""

    def __init__(self) -> None:
        self.orders: deque[pb.ConnectOrder] = deque()
        self.wakeup = asyncio.Event()
        self.replaced = False


class _Connection:
    """The state of one tunnel from a local client to a node's Docker engine.

    ``call`` is the gRPC stream that the node has opened for the tunnel, or None. The event ``taken`` is set once
    the node has answered the request to open that stream, or has stopped listening for such requests. ``lost`` is
    set when the node's gRPC call is over, and ``ended`` when the tunnel is.
    """

    def __init__(self, node_id: str, for_user: bool) -> None:
        self.node_id = node_id
        self.for_user = for_user
        self.call: Any = None
        self.taken = asyncio.Event()
        self.lost = asyncio.Event()
        self.ended = asyncio.Event()
        #: Why no data has come from the engine; empty once some has.
        self.failure = "the connection broke"


class EngineLinks:
    """Tunnels local sockets to the Docker engines of other nodes, through streams that those nodes open to this
    manager.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._links: dict[str, _Link] = {}
        self._connections: dict[str, _Connection] = {}

    @property
    def has_connections(self) -> bool:
        """Whether any connection to a node's engine is open or being set up."""
        return bool(self._connections)

    def close(self) -> None:
        """Ends the streams on which nodes wait for this manager's requests to open a tunnel to their Docker
        engines. Connections that are already open continue.
        """
        for link in self._links.values():
            link.replaced = True
            link.wakeup.set()

    def is_member(self, node_id: str) -> bool:
        """Returns whether the node is in the swarm."""
        return node_id in self._store.view.nodes

    def is_linked(self, node_id: str) -> bool:
        """Returns whether the node has a stream open on which it takes this manager's requests to open a tunnel to
        its Docker engine. If so, that stream's idle timeout is restarted.
        """
        link = self._links.get(node_id)
        if link is not None:
            link.wakeup.set()
        return link is not None

    async def connect(self, node_id: str, sock: socket.socket, *, for_user: bool) -> None:
        """Tunnels ``sock`` to the node's Docker engine, and returns when the connection has ended.

        ``for_user`` marks the connection of an API user with a client certificate, as those have a lower limit.
        Raises Unavailable if the node has no stream open on which it takes requests for tunnels, if a limit on
        connections is reached, if the node does not answer, or if no data came back from the engine.
        """
        link, name = self._links.get(node_id), self._store.view.nodes.display_name(node_id)
        if link is None:
            raise Unavailable(f"the connection to node {name} has ended; try again")
        if len(self._connections) >= MAX_CONNECTIONS:
            raise Unavailable(
                f"{MAX_CONNECTIONS} connections to other nodes are open, which is as many as there may be"
            )
        share = users_share(MAX_CONNECTIONS)
        if for_user and sum(connection.for_user for connection in self._connections.values()) >= share:
            raise Unavailable(f"users have {share} connections to other nodes open, which is their limit")
        connection_id, connection = new_id(), _Connection(node_id, for_user)
        self._connections[connection_id] = connection
        link.orders.append(pb.ConnectOrder(connection_id=connection_id, for_user=for_user))
        link.wakeup.set()
        try:
            await wait_at_most(connection.taken, self._clock, CONNECT_TIMEOUT_S)
            if not connection.taken.is_set():
                raise Unavailable(f"node {name} does not answer")
            if connection.call is not None:
                await until_first_ends(_copy_both_ways(connection, sock), _until_lost(connection))
        except asyncio.CancelledError:
            # Reading from a call that the node has lost ends like this too.
            if not connection.lost.is_set():
                raise
        finally:
            connection.ended.set()
            del self._connections[connection_id]
        if connection.failure:
            raise Unavailable(f"node {name}: {connection.failure}")

    # --- what nodes call ---

    async def listen(self, node_id: str) -> AsyncGenerator[pb.ConnectOrder, None]:
        """Yields a message for each tunnel to its Docker engine that the node should open. The first message is
        empty, and only confirms that the node's stream is accepted.

        The stream ends when it has been idle for ``IDLE_S``, when a later stream of the node replaces it, or on
        ``close``. Raises PermissionDenied if the node is not in the swarm.
        """
        if not self.is_member(node_id):
            raise PermissionDenied(f"node {node_id} is not a member of this swarm")
        link = _Link()
        if (earlier := self._links.get(node_id)) is not None:
            link.orders = earlier.orders
            earlier.replaced = True
            earlier.wakeup.set()
        self._links[node_id] = link
        try:
            yield pb.ConnectOrder()
            while not link.replaced:
                link.wakeup.clear()
                while link.orders and not link.replaced:
                    yield link.orders.popleft()
                await wait_at_most(link.wakeup, self._clock, IDLE_S)
                if not link.wakeup.is_set() and not self._is_used(node_id):
                    return
        finally:
            if self._links.get(node_id) is link:
                del self._links[node_id]
                for connection in self._connections.values():
                    if connection.node_id == node_id:
                        # This wakes the connections that still wait for the node. Established connections are not
                        # affected.
                        connection.taken.set()

    def _is_used(self, node_id: str) -> bool:
        return any(connection.node_id == node_id for connection in self._connections.values())

    async def carry(self, node_id: str, call: Any) -> None:
        """Attaches a node's gRPC stream ``call`` to the pending tunnel to its Docker engine that the stream's
        first message names, and waits until that tunnel ends.

        Raises InvalidArgument if the stream names no tunnel, and SessionInvalid if this manager is not waiting for
        the node to open that tunnel.
        """
        first = await next_of(call)
        if first is None or not first.connection_id:
            raise InvalidArgument("the stream names no connection")
        connection = self._connections.get(first.connection_id)
        if connection is None or connection.node_id != node_id or connection.taken.is_set():
            raise SessionInvalid("no request is pending for this connection")
        if first.failure:
            connection.failure = one_line(first.failure, _MAX_ERROR_CHARS)
        else:
            connection.call = call
        connection.taken.set()
        try:
            await connection.ended.wait()
        finally:
            connection.lost.set()


async def _until_lost(connection: _Connection) -> None:
    await connection.lost.wait()


async def _copy_both_ways(connection: _Connection, sock: socket.socket) -> None:
    """Copies data between ``sock`` and the node's stream in both directions, until the engine or the client closes
    the connection.
    """

    async def from_user() -> None:
        await send_from(sock, connection.call)
        await _until_closed(sock)

    async def from_engine() -> None:
        first = await next_of(connection.call)
        if first is not None:
            connection.failure = ""
            await write_to(sock, first)
            await receive_into(sock, connection.call)

    # That is how gRPC refuses a write to a stream that the node has just ended.
    with suppress(grpc.aio.InternalError):
        await until_first_ends(from_user(), from_engine())


async def _until_closed(sock: socket.socket) -> None:
    closed = asyncio.Event()
    with suppress(OSError):
        hangup = Hangup(sock, closed.set)
        try:
            await closed.wait()
        finally:
            hangup.stop()


class EngineLinksServicer(enginelink_pb2_grpc.EngineLinksServicer):
    """The gRPC service through which agents offer tunnels to their Docker engines.

    The calling node is taken from its certificate. All nodes may call (``proto.roles``).
    """

    def __init__(self, links: EngineLinks) -> None:
        self._links = links

    async def Listen(self, _request: pb.ListenEngineLinkRequest, context: Any) -> AsyncIterator[pb.ConnectOrder]:
        """Streams to the calling node a request for each tunnel to its Docker engine that the node should open."""
        async with (
            errors_to_caller(context),
            aclosing(self._links.listen(peer_identity(context).node_id)) as orders,
        ):
            async for order in orders:
                yield order

    async def Carry(self, _messages: AsyncIterator[pb.EngineData], context: Any) -> None:
        """Carries the data of one connection to the calling node's engine, until that connection ends."""
        async with errors_to_caller(context):
            await self._links.carry(peer_identity(context).node_id, context)
