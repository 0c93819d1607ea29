"""Real managers and agents over loopback that answer questions about the volumes of fake engines."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.queries import QueryFeed
from pyswarm.common.clock import SystemClock
from pyswarm.common.tls import TLSIdentity
from pyswarm.common.types import (
    NodeState,
    NodeStatus,
    Service,
    ServiceSpec,
    VolumeInfo,
)
from support.fake_engine import FakeEngine
from support.managers import TestCluster, eventually, running_cluster

SERVICE = "s" * 25


class Host:
    """A worker with its engine and the part of its agent that handles volumes."""

    def __init__(self, identity: TLSIdentity) -> None:
        self.identity = identity
        self.engine = FakeEngine()
        self.feed = QueryFeed(self.engine, SystemClock())
        self.serving: asyncio.Task[None] | None = None

    def has(self, *names: str, **fields: Any) -> None:
        for name in names:
            self.engine.stored[name] = VolumeInfo(**{"name": name, "driver": "local", "scope": "local", **fields})

    def connect(self, addr: str) -> None:
        self.disconnect()
        self.serving = asyncio.ensure_future(self.feed.serve(self.identity, addr))

    def disconnect(self) -> None:
        if self.serving is not None:
            self.serving.cancel()


@asynccontextmanager
async def running(hosts: int, managers: int = 1) -> AsyncIterator[tuple[TestCluster, list[Host]]]:
    async with running_cluster(managers) as cluster:
        made: list[Host] = []

        def ready(tx: Any) -> None:
            for node in list(tx.view.nodes.values()):
                tx.update(replace(node, status=NodeStatus(state=NodeState.READY)))

        for number in range(1, hosts + 1):
            made.append(Host(await cluster.add_worker(f"h{number}")))
        await cluster.store.update(ready)

        def without_managers(tx: Any) -> None:
            # The managers' nodes are removed, as no agents of theirs run here.
            for node in tx.view.nodes.managers():
                tx.delete(node)
            tx.create(Service(id=SERVICE, spec=ServiceSpec(name="db")))

        await cluster.store.update(without_managers)
        for host in made:
            host.connect(cluster.managers[0].addr)
        listening = cluster.managers[0].queries.listening
        await eventually(lambda: len(listening()) == hosts, "all hosts listen")
        try:
            yield cluster, made
        finally:
            for host in made:
                host.disconnect()
