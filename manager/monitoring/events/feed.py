"""Follows the store, remembers the last events, and passes new events on to the clients that watch.

Every manager has its own feed, leader or not. A manager that starts makes no events from the changes it catches up
with. If the feed has missed changes of the store, it compares services, nodes, networks, secrets and configs with
their last known state, and makes events from the differences. The missed events of other objects, such as tasks,
are lost.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from contextlib import aclosing
from heapq import merge
from itertools import chain
from typing import Any, cast

import msgspec
from prometheus_client import CollectorRegistry, Gauge

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.quotas import EVENT_WATCHERS
from pyswarm.common.security.origin import Origin, origin_in
from pyswarm.common.types import ClusterEvent, Task
from pyswarm.manager.access.users import require_caller, sees_event
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View, Watch
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.monitoring.events.changes import EventSubject, event_for_change, leader_changed, task_changed
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import events_pb2 as pb
from pyswarm.proto.v1 import events_pb2_grpc

REMEMBERED = 1000
MAX_WATCHERS = EVENT_WATCHERS.total
#: A watcher that is this many events behind has to ask again, from the time of the last event that it got.
MAX_BEHIND = 1000
START_POLL_S = 0.05


class EventFeed:
    """Turns the changes of one manager's store into events, and streams the events to the clients that watch.

    Call ``run`` for as long as the manager runs, and ``check_leader`` when the leader may have changed.
    ``caught_up`` returns whether the store is current.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        *,
        caught_up: Callable[[], bool],
        clock: Clock,
        collectors: CollectorRegistry,
    ) -> None:
        self._store = store
        self._raft = raft
        self._caught_up = caught_up
        self._clock = clock
        self._ring: deque[ClusterEvent] = deque(maxlen=REMEMBERED)
        #: The last events of tasks. They are kept apart, so that one large deployment does not displace all other
        #: events.
        self._task_ring: deque[ClusterEvent] = deque(maxlen=REMEMBERED)
        self._watchers: set[_Watcher] = set()
        self._known: dict[str, EventSubject] = {}
        #: The ID of the last known leader. It is None until this manager's store has caught up.
        self._leader_id: str | None = None
        gauge = Gauge("pyswarm_event_watchers", "Clients that watch events", registry=collectors)
        gauge.set_function(lambda: len(self._watchers))

    async def run(self) -> None:
        """Waits until the store has caught up, and then makes events from its changes until cancelled."""
        while not self._caught_up():
            await self._clock.sleep(START_POLL_S)
        self._leader_id = self._present_leader()
        self._known = _objects(self._store.view)
        await self._store.follow(self._follow)

    # --- what happens ---

    async def _follow(self, watch: Watch) -> None:
        self._publish_differences(self._store.view)
        async for batch in watch:
            for event in batch:
                if isinstance(task := event.obj, Task):
                    old, new = cast(Task | None, event.old), cast(Task | None, event.new)
                    service = self._store.view.services.get(task.service_id)
                    self._publish(task_changed(old, new, service, self._now_ns()))
                else:
                    self._changed(event.obj.id, event.old, event.new)

    def _publish_differences(self, view: View) -> None:
        """Makes events for the services, nodes, networks, secrets and configs in ``view`` that were created,
        changed or removed since their last known state.
        """
        present = _objects(view)
        for object_id in self._known.keys() | present.keys():
            old, new = self._known.get(object_id), present.get(object_id)
            if old is not new:
                self._changed(object_id, old, new)

    def _changed(self, object_id: str, old: Stored | None, new: Stored | None) -> None:
        event = event_for_change(old, new, self._now_ns())
        if new is None:
            self._known.pop(object_id, None)
        elif isinstance(new, EventSubject):
            self._known[object_id] = new
        self._publish(event)

    def check_leader(self) -> None:
        """Makes an event for the old and for the new leader, if the leader has changed since the last call."""
        old_id, leader_id = self._leader_id, self._present_leader()
        if old_id is None or not leader_id or leader_id == old_id:
            return
        nodes = self._store.view.nodes
        for node_id, leads in ((old_id, False), (leader_id, True)):
            node = nodes.get(node_id)
            if node is not None:
                self._publish(leader_changed(node, leads=leads, now_ns=self._now_ns()))
        self._leader_id = leader_id

    def _present_leader(self) -> str:
        leader = self._raft.leader
        return leader.node_id if leader is not None else ""

    def _now_ns(self) -> int:
        return round(self._clock.now() * 1_000_000) * 1000

    def _publish(self, event: ClusterEvent | None) -> None:
        """Remembers an event, and queues it for every client that watches. An event of a task goes only to the
        clients that have asked for those. Does nothing for None.
        """
        if event is None:
            return
        is_of_task = event.type == "task"
        (self._task_ring if is_of_task else self._ring).append(event)
        for watcher in self._watchers:
            if watcher.with_tasks or not is_of_task:
                watcher.put(event)

    # --- who watches ---

    async def watch(
        self, since_ns: int, origin: Origin | None = None, *, with_tasks: bool = False
    ) -> AsyncGenerator[list[ClusterEvent], None]:
        """Yields a list of the remembered events since ``since_ns``, and then lists of new events as they happen.
        The events of tasks are included only with ``with_tasks``.

        The first list may be empty, and is always empty if ``since_ns`` is 0. A user gets only the events of
        objects that the user may see. Raises Unavailable if too many clients watch, or if this client falls too
        far behind.
        """
        if len(self._watchers) >= MAX_WATCHERS:
            raise Unavailable(f"{MAX_WATCHERS} clients watch events already, which is as many as there may be")
        watcher = _Watcher(with_tasks)
        self._watchers.add(watcher)
        try:
            past = merge(self._ring, self._task_ring if with_tasks else (), key=lambda event: event.time_ns)
            yield self._seen_by(origin, [event for event in past if since_ns and event.time_ns >= since_ns])
            while True:
                if events := self._seen_by(origin, await watcher.get()):
                    yield events
        finally:
            self._watchers.discard(watcher)

    def _seen_by(self, origin: Origin | None, events: list[ClusterEvent]) -> list[ClusterEvent]:
        user = require_caller(self._store.view, origin)
        return events if user is None else [event for event in events if sees_event(user, event)]


class _Watcher:
    """A bounded queue of the events that have not been sent to one client yet."""

    def __init__(self, with_tasks: bool) -> None:
        self.with_tasks = with_tasks
        self._waiting: list[ClusterEvent] = []
        self._wakeup = asyncio.Event()
        self._lost = False

    def put(self, event: ClusterEvent) -> None:
        """Adds an event, or notes that the client missed one because it is too far behind."""
        if len(self._waiting) >= MAX_BEHIND:
            self._lost = True
        else:
            self._waiting.append(event)
        self._wakeup.set()

    async def get(self) -> list[ClusterEvent]:
        """Waits for events, and returns all that are queued. If the queue has overflowed, raises Unavailable once
        the queued events have been returned.
        """
        while not self._waiting and not self._lost:
            self._wakeup.clear()
            await self._wakeup.wait()
        if not self._waiting:
            raise Unavailable("the client fell too far behind; request the events since the last one received")
        events, self._waiting = self._waiting, []
        return events


def _objects(view: View) -> dict[str, EventSubject]:
    """Returns all services, nodes, networks, secrets and configs, by ID."""
    objects: Iterable[EventSubject] = chain(
        view.services.values(),
        view.nodes.values(),
        view.networks.values(),
        view.secrets.values(),
        view.configs.values(),
    )
    return {obj.id: obj for obj in objects}


class EventsServicer(events_pb2_grpc.EventsServicer):
    """Implements the gRPC service Events. Calls are not forwarded to the leader, as every manager has the events.
    Only manager nodes may call it, as ``proto.roles`` lays down.
    """

    def __init__(self, feed: EventFeed) -> None:
        self._feed = feed

    async def Watch(self, request: pb.WatchEventsRequest, context: Any) -> AsyncIterator[pb.WatchEventsMessage]:
        """Streams the events of the objects that the caller may see, as the events happen."""
        origin = origin_in(context.invocation_metadata() or ())
        batches = self._feed.watch(request.since_ns, origin, with_tasks=request.with_tasks)
        async with errors_to_caller(context), aclosing(batches):
            async for batch in batches:
                yield pb.WatchEventsMessage(events=[msgspec.msgpack.encode(event) for event in batch])
