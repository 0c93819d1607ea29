"""A real manager with its loop of operations, and agents over loopback that do jobs."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial

from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from pyswarm.agent.volumes.jobs import Handler, Jobs
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.watch import Watch
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.loop import OperationLoop
from pyswarm.manager.volume_data.operations.steps import Kind
from pyswarm.proto.jobs import JobKind
from support.fake_engine import FakeEngine
from support.feed_hosts import FeedHost, all_ready, query_feed
from support.managers import TestCluster, eventually, running_cluster


class JobHost(FeedHost):
    """A worker with the part of its agent that does jobs."""

    def __init__(self, identity: TLSIdentity) -> None:
        self.node_id = identity.node_id
        self.engine = FakeEngine()
        self.jobs = Jobs(SystemClock(), lambda: identity)
        super().__init__(identity, query_feed(self.jobs.register_queries))

    def on_job(self, action: str, handler: Handler[bytes, bytes]) -> None:
        """Registers a handler for the jobs named ``action``. It gets and returns raw bytes, as a node of any
        release sees them.
        """
        self.jobs.register(JobKind(action, bytes, bytes), handler)


class JobCluster:
    """A test cluster that runs the leader's loop of operations, with the hosts h1, h2, ... doing the jobs."""

    def __init__(self, cluster: TestCluster, hosts: list[JobHost], kinds: Mapping[str, Kind]) -> None:
        self.cluster, self.hosts, self.store = cluster, hosts, cluster.store
        self._kinds = kinds
        self._leading: asyncio.Task[None] | None = None
        self.lead()
        cluster.owner.spawn(self.store.follow(self._end_backups), "records")

    def lead(self) -> None:
        """Starts or replaces the loop of operations. The new loop knows only what is stored, as after an
        election.
        """
        if self._leading is not None:
            self._leading.cancel()
        manager, self.collectors = self.cluster.managers[0], CollectorRegistry()
        self.jobs = JobRunner(self.store, manager.queries, SystemClock(), manager.identity.node_id)
        self.loop = OperationLoop(self.store, SystemClock(), self.jobs, self._kinds, self.collectors)
        self._leading = self.cluster.owner.spawn(self.loop.run(), "operations")

    async def _end_backups(self, watch: Watch) -> None:
        """Finishes the operations that wait for their backup records to be written. It stands in for the catalog,
        as these hosts have no backup stores.
        """
        async for _ in watch:
            for operation_ids in records.awaiting_records(self.store.view).values():
                await self.store.update(partial(records.finish, operation_ids, ""))

    async def ended(self, op: Operation) -> Operation:
        """Waits until the operation has ended, and returns its stored state."""
        await eventually(lambda: self.store.view.operations.find(op.id).state.ended, "the operation ends")
        return self.store.view.operations.find(op.id)


@asynccontextmanager
async def running(hosts: int, kinds: Mapping[str, Kind]) -> AsyncIterator[JobCluster]:
    def upgraded(tx: Transaction) -> None:
        for node in list(tx.view.nodes.values()):
            tx.update(replace(node, description=with_format(node.description, NEWEST_FORMAT)))
        all_ready(tx)

    async with running_cluster() as cluster:
        made = [JobHost(await cluster.add_worker(f"h{number}")) for number in range(1, hosts + 1)]
        await cluster.store.update(upgraded)
        for host in made:
            host.connect(cluster.managers[0].addr)
        await eventually(lambda: len(cluster.managers[0].queries.listening()) == hosts, "all hosts listen")
        try:
            yield JobCluster(cluster, made, kinds)
        finally:
            for host in made:
                host.disconnect()
                await host.jobs.stop()
