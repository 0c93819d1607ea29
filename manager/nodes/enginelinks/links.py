"""The nodes that listen to this manager, and the connections to their engines.

Each manager has links of its own, whoever leads. The leader is only asked to have a node listen here; so what runs
on a link continues when the leader is lost.
"""

import asyncio
import socket
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from typing import Any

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
#: A link that no connection has needed for so long is given up.
IDLE_S = 60.0
#: How many connections may be open at once, to all nodes together.
MAX_CONNECTIONS = 1000
_MAX_ERROR_CHARS = 300


class _Link:
    """A node that listens."""

    def __init__(self) -> None:
        self.orders: deque[pb.ConnectOrder] = deque()
        self.wakeup = asyncio.Event()
        self.replaced = False


class _Connection:
    """A connection that a user of this host opened. ``taken`` is set once the node carries it, with ``call``;
    ``lost`` when the node does no more, and ``ended`` when the connection is over."""

    def __init__(self, node_id: str, for_user: bool) -> None:
        self.node_id = node_id
        self.for_user = for_user
        self.call: Any = None
        self.taken = asyncio.Event()
        self.lost = asyncio.Event()
        self.ended = asyncio.Event()
        #: Why no data came; empty once some has.
        self.failure = "the connection broke"


class EngineLinks:
    """The links of one manager."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._links: dict[str, _Link] = {}
        self._connections: dict[str, _Connection] = {}

    @property
    def has_connections(self) -> bool:
        """Whether any user is connected."""
        return bool(self._connections)

    def close(self) -> None:
        """Tells the nodes that no further connections will be needed. Those that are open continue."""
        for link in self._links.values():
            link.replaced = True
            link.wakeup.set()

    def is_member(self, node_id: str) -> bool:
        """Whether the node is in the swarm."""
        return node_id in self._store.view.nodes

    def is_linked(self, node_id: str) -> bool:
        """Whether the node listens. If it does, it is not given up for a while."""
        link = self._links.get(node_id)
        if link is not None:
            link.wakeup.set()
        return link is not None

    async def connect(self, node_id: str, sock: socket.socket, *, for_user: bool) -> None:
        """Connects ``sock`` with the node's engine, and returns when both directions have ended. Raises
        Unavailable if nothing came back from there."""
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
                await until_first_ends(_carried(connection, sock), _until_lost(connection))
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
        """The connections that the node shall open, as they are needed. A node's later stream replaces an earlier
        one."""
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
                        # Those that the node carries already are not concerned.
                        connection.taken.set()

    def _is_used(self, node_id: str) -> bool:
        return any(connection.node_id == node_id for connection in self._connections.values())

    async def carry(self, node_id: str, call: Any) -> None:
        """Lets the node carry one connection. Raises SessionInvalid for one that it was not asked for."""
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


async def _carried(connection: _Connection, sock: socket.socket) -> None:
    """Passes data on until the engine has closed the connection, or the user."""

    async def from_user() -> None:
        await send_from(sock, connection.call)
        await _until_closed(sock)

    async def from_engine() -> None:
        first = await next_of(connection.call)
        if first is not None:
            connection.failure = ""
            await write_to(sock, first)
            await receive_into(sock, connection.call)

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
    """The EngineLinks service: takes the caller's node from its certificate.

    Agents call it. All nodes may (``proto.roles``).
    """

    def __init__(self, links: EngineLinks) -> None:
        self._links = links

    async def Listen(self, _request: pb.ListenEngineLinkRequest, context: Any) -> AsyncIterator[pb.ConnectOrder]:
        """The connections that the node shall open."""
        async with (
            errors_to_caller(context),
            aclosing(self._links.listen(peer_identity(context).node_id)) as orders,
        ):
            async for order in orders:
                yield order

    async def Carry(self, _messages: AsyncIterator[pb.EngineData], context: Any) -> None:
        """One connection to the node's engine."""
        async with errors_to_caller(context):
            await self._links.carry(peer_identity(context).node_id, context)
