"""The leader's loop that fetches the nodes' usage samples and clock times, and counts the restarts of tasks. The
results are kept only in memory.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from datetime import datetime

from pyswarm.common.errors import NotLeader, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Service, Task, timestamp
from pyswarm.common.types.usage import STEP_S, SampleQuery
from pyswarm.manager.consensus.state import Store, Watch
from pyswarm.manager.monitoring.usage.ledger import Ledger
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.queries.broker import FOLLOW_S
from pyswarm.manager.tasks.orchestrator.actions import RESTART
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison, versions_of_tasks
from pyswarm.proto.queries import READ_USAGE

log = get_logger("usage")

#: How long after the beginning of a step the nodes have their samples.
SAMPLING_S = 1.0
#: How many nodes are asked at once. After an election every node has up to an hour of samples to send, which must
#: not crowd out heartbeats.
_PARALLEL_QUERIES = 16


class UsageLoop:
    """Collects the nodes' samples of CPU, memory and requests into ``ledger``, which holds the last hour's usage.
    It also measures the nodes' clock offsets, and counts each service's restarts.

    Call ``run`` while this manager leads. On other managers the loop has no data.
    """

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        self._store = store
        self._clock = clock
        self._queries = queries
        #: The number of restarted tasks since this manager became the leader, by the ID of their service.
        self.restarts: Counter[str] = Counter()
        #: Each node's time minus this host's monotonic clock, by the node's ID. The difference stays right if the
        #: leader's wall clock is set.
        self._node_clocks_s: dict[str, float] = {}
        self._reset()

    def clock_offsets_s(self) -> dict[str, float]:
        """Returns by how many seconds each node's clock is ahead of this manager's clock, by node ID. Nodes that
        have not reported their time are left out.
        """
        own_s = self._clock.now() - self._clock.monotonic()
        return {node_id: node_s - own_s for node_id, node_s in self._node_clocks_s.items()}

    def comparison_of(self, service: Service) -> Comparison | None:
        """Returns the requests of the versions of a service with canaries, or None while they are not known."""
        return self.ledger.canaries.comparison_of(service)

    def now(self) -> datetime:
        """Returns the time on this manager's clock."""
        return timestamp(self._clock.now())

    def _reset(self) -> None:
        self.ledger = Ledger(self._step + 1)
        self._clock_offset_s = self._clock.now() - self._clock.monotonic()

    @property
    def _step(self) -> int:
        return int(self._clock.now() // STEP_S)

    async def run(self) -> None:
        """Collects usage samples and counts restarts until cancelled, and then discards the results."""
        self._reset()
        try:
            await until_first_ends(self._store.follow(self._count_restarts), self._collect_each_step())
        finally:
            self._reset()
            self.restarts.clear()
            self._node_clocks_s.clear()

    async def _count_restarts(self, watch: Watch) -> None:
        async for batch in watch:
            for event in batch:
                if event.old is None and isinstance(event.new, Task) and event.new.reason == RESTART:
                    self.restarts[event.new.service_id] += 1
                elif event.new is None and isinstance(event.old, Service):
                    del self.restarts[event.old.id]

    async def _collect_each_step(self) -> None:
        await self._clock.sleep(FOLLOW_S)
        while True:
            await self.collect()
            await self._clock.sleep(STEP_S - (self._clock.now() - SAMPLING_S) % STEP_S)

    async def collect(self) -> None:
        """Fetches the new samples of CPU, memory and requests from all connected nodes into ``ledger``, and marks
        the current sampling interval as complete.
        """
        if abs(self._clock.now() - self._clock.monotonic() - self._clock_offset_s) > STEP_S / 2:
            # The clock was set, so the nodes' samples now belong to other steps.
            self._reset()
        # A timer may fire a little early.
        step = int((self._clock.now() - SAMPLING_S / 2) // STEP_S)
        listening = dict.fromkeys(self._queries.listening())
        self._node_clocks_s = {key: known for key, known in self._node_clocks_s.items() if key in listening}
        node_ids, versions = iter(listening), versions_of_tasks(self._store.view)
        answered: set[str] = set()
        async with asyncio.TaskGroup() as group:
            for _ in range(_PARALLEL_QUERIES):
                group.create_task(self._fetch_each(node_ids, versions, answered), name="usage.fetch")
        self.ledger.complete(self._store.view, step)
        lacks_nodes = bool(listening.keys() - answered or self._queries.awaited(answered))
        self.ledger.canaries.complete(self._store.view.services.values(), lacks_nodes=lacks_nodes)

    async def _fetch_each(self, node_ids: Iterator[str], versions: dict[str, str], answered: set[str]) -> None:
        for node_id in node_ids:
            try:
                await self._fetch(node_id, versions)
                answered.add(node_id)
            except NotLeader:
                return
            except PyswarmError as exc:
                # The node sends what is missing the next time.
                log.debug("a node has not sent its usage", node=node_id, reason=str(exc))

    async def _fetch(self, node_id: str, versions: dict[str, str]) -> None:
        while True:
            after_step = self.ledger.last_step(node_id, self._step)
            query = SampleQuery(now_s=self._clock.now(), after_step=after_step, versions=versions)
            asked_s = self._clock.monotonic()
            page = await self._queries.ask(node_id, READ_USAGE, query)
            if page.now_s is not None:
                self._node_clocks_s[node_id] = page.now_s - (asked_s + self._clock.monotonic()) / 2
            self.ledger.add(self._store.view, node_id, page.samples, self._step)
            if not page.has_more or self.ledger.last_step(node_id, self._step) == after_step:
                return
