"""Connects readers of container logs, such as ``service logs``, with the nodes that have the logs.

The broker only buffers lines in memory. When the leadership ends, all streams end. A reader can then ask the next
leader, and say how far it had read.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.quotas import LOG_READERS, Quota
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import NodeState
from pyswarm.manager.consensus.leading.leadership import RaftLeadership, not_leader
from pyswarm.manager.consensus.state import Event, Store, Watch
from pyswarm.manager.nodes.logs.nodefeed import NodeFeed
from pyswarm.manager.nodes.logs.subscription import LogSubscription
from pyswarm.manager.nodes.logs.target import FoundLogs
from pyswarm.manager.nodes.queries.nodestreams import NodeStreams
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.v1 import logs_pb2 as pb

#: How soon a node that still listens is asked again after its stream broke or, for a followed log, was given up.
TELL_AGAIN_S = 0.5
#: The time within which an agent must name the subscription, after it has opened a stream of logs.
FIRST_WORD_S = 10.0


class LogBroker:
    """Relays container logs from nodes to readers, on the leader. Unless ``run`` is running, every call raises
    NotLeader. ``find_saved`` returns the saved logs that a reader asks for and may see.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        find_saved: Callable[[pb.ReadLogsRequest], Awaitable[FoundLogs]],
        *,
        clock: Clock,
        collectors: CollectorRegistry,
    ) -> None:
        self._store = store
        self._raft = raft
        self._find_saved = find_saved
        self._clock = clock
        self._subscriptions: dict[str, LogSubscription] = {}
        self._readers = Quota(LOG_READERS)
        self._reading = asyncio.Event()
        self._streams = NodeStreams(store, raft)
        #: For each node that listens, the closed subscriptions of which it has not been told yet.
        self._closed: dict[str, set[str]] = {}
        self._readers_gauge = Gauge("pyswarm_log_readers", "Readers of logs", registry=collectors)
        self._readers_gauge.set_function(lambda: len(self._subscriptions))
        self._bytes = Counter("pyswarm_log_bytes_total", "Bytes of logs taken from nodes", registry=collectors)

    async def run(self) -> None:
        """Serves container logs on the leader, until cancelled. It lets readers and nodes connect, updates the
        readers' subscriptions when tasks or nodes change, and asks a node for its logs again if its stream broke.

        At the end, all subscriptions fail with NotLeader.
        """
        try:
            with self._streams.leading():
                async with asyncio.TaskGroup() as group:
                    group.create_task(self._store.follow(self._follow), name="logs.follow")
                    group.create_task(self._retry_interrupted_feeds(), name="logs.tell-again")
        finally:
            error = not_leader(self._raft)
            for subscription in self._subscriptions.values():
                subscription.end(error)
            self._subscriptions.clear()

    # --- following the store ---

    async def _follow(self, watch: Watch) -> None:
        for subscription in self._subscriptions.values():
            subscription.sync()
        async for batch in watch:
            self._route(batch + watch.drain())

    def _route(self, events: tuple[Event, ...]) -> None:
        for subscription in self._subscriptions.values():
            if any(subscription.target.concerns(event.obj) for event in events):
                subscription.sync()

    async def _retry_interrupted_feeds(self) -> None:
        """Periodically asks nodes again for logs whose stream was interrupted, as long as there are readers."""
        while True:
            await self._reading.wait()
            await self._clock.sleep(TELL_AGAIN_S)
            for node_id in self._streams.node_ids():
                node = self._store.view.nodes.get(node_id)
                if node is None or node.status.state is NodeState.DOWN:
                    continue
                for feed in self._feeds_of(node_id):
                    if feed.is_interrupted:
                        feed.restart()
            if not self._subscriptions:
                self._reading.clear()

    def _feeds_of(self, node_id: str) -> list[NodeFeed]:
        found = (subscription.target.feeds.get(node_id) for subscription in self._subscriptions.values())
        return [feed for feed in found if feed is not None]

    # --- who reads ---

    async def read(self, request: pb.ReadLogsRequest) -> AsyncGenerator[pb.ReadLogsMessage, None]:
        """Yields the messages with the log lines that a reader has requested, until no more lines can come."""
        self._streams.require_leading()
        _check_options(request.options)
        await self._raft.read_barrier()
        self._streams.require_leading()
        with self._readers.slot(ORIGIN.get()):
            saved = await self._find_saved(request)
            subscription = LogSubscription(
                request, lambda: self._store.view, saved=saved, clock=self._clock, notify=self._streams.notify
            )
            self._subscriptions[subscription.id] = subscription
            self._reading.set()
            for node_id in subscription.target.feeds:
                self._streams.notify(node_id)
            try:
                async for message in subscription.messages():
                    yield message
            finally:
                self._close(subscription)

    def _close(self, subscription: LogSubscription) -> None:
        if self._subscriptions.pop(subscription.id, None) is None:
            return
        subscription.end()
        for node_id in subscription.target.feeds:
            closed = self._closed.get(node_id)
            if closed is not None:
                closed.add(subscription.id)
                self._streams.notify(node_id)

    # --- what agents call ---

    async def listen(self, node_id: str) -> AsyncGenerator[pb.LogOrder, None]:
        """Yields the messages that tell a node which tasks' logs to send, and which readers' subscriptions are
        closed, as the messages arise.
        """
        self._streams.require_member(node_id)
        closed = self._closed[node_id] = set()
        for feed in self._feeds_of(node_id):
            feed.restart()
        try:
            async with aclosing(self._streams.listen(node_id, lambda: self._orders(node_id, closed))) as orders:
                async for order in orders:
                    yield order
        finally:
            if self._closed.get(node_id) is closed:
                del self._closed[node_id]

    def _orders(self, node_id: str, closed: set[str]) -> list[pb.LogOrder]:
        orders = [pb.LogOrder(subscription_id=gone, close=True) for gone in sorted(closed)]
        closed.clear()
        for subscription in self._subscriptions.values():
            feed = subscription.target.feeds.get(node_id)
            order = feed.next_order(subscription.id) if feed is not None else None
            if order is not None:
                orders.append(order)
        return orders

    async def publish(self, node_id: str, messages: AsyncIterator[pb.PublishLogsMessage]) -> None:
        """Passes the logs on a node's stream to the reader's subscription that the stream's first message names.

        Raises NotLeader unless this manager leads, InvalidArgument for a malformed stream, SessionInvalid if that
        subscription expects nothing from the node, and PermissionDenied for the log of a task that was not
        requested.
        """
        self._streams.require_leading()
        try:
            async with asyncio.timeout(FIRST_WORD_S):
                first = await anext(messages)
        except (TimeoutError, StopAsyncIteration) as exc:
            raise InvalidArgument("the stream names no subscription") from exc
        subscription = self._subscriptions.get(first.subscription_id)
        feed = subscription.target.feeds.get(node_id) if subscription is not None else None
        if feed is None:
            # The subscription may just have been closed. The answer does not reveal which subscriptions exist.
            raise SessionInvalid("no request is pending for these logs")
        stream = feed.open()
        try:
            async for message in messages:
                await feed.put(stream, message)
                self._bytes.inc(sum(len(chunk.frames) for chunk in message.chunks))
            feed.finish(stream)
        finally:
            feed.broke(stream)


def _check_options(options: pb.LogOptions) -> None:
    if not (options.stdout or options.stderr):
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
