"""The nodes' samples become an hour of usage on the leader, and users get the metrics of their own stacks."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from prometheus_client import CollectorRegistry, generate_latest
from support import virtual_clock
from support.feed_hosts import FeedHost, all_ready, query_feed
from support.managers import eventually
from support.state_objects import add
from support.usage import MIB, SampledHost, values
from support.user_api import UserApi, serving_users
from support.virtual_clock import VirtualClock

from pyswarm.agent.host.usage import sampler
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus, Version
from pyswarm.common.types.node import Resources
from pyswarm.common.types.service import (
    JobStatus,
    ReplicatedJob,
    ReplicatedMode,
    ResourceRequirements,
    ServiceMode,
    UpdateStatus,
)
from pyswarm.common.types.usage import STEP_S, STEPS, RequestCounts, Sample, SamplePage, Used
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.monitoring.usage.metrics import UsageMetrics

START_S = 1_700_000_010


class World:
    """Two workers, of which one has a wrong clock, and a worker of a release without samples."""

    def __init__(self, api: UserApi, folder: Path) -> None:
        self.api, self.store = api, api.cluster.store
        self.clocks = [VirtualClock(START_S + skew_s) for skew_s in (1, 0, -4000)]
        self.hosts = [SampledHost(folder / f"w{i}", self.clocks[i]) for i in (1, 2)]
        for host in self.hosts:
            host.set_container("b", "blog-id", 0)
            host.set_container("c", "removed-id", 0)
        self.node_ids: list[str] = []
        self._steps = 0

    def new_leader(self) -> UsageLoop:
        return UsageLoop(self.store, self.clocks[0], self.api.cluster.managers[0].queries)

    async def step(self) -> None:
        """On each host, shop uses half a core and gets two requests a second, of which a tenth fail."""
        self._steps += 1
        for clock in self.clocks:
            await clock.advance(STEP_S)
        for host in self.hosts:
            host.set_host(self._steps * STEP_S)
            host.set_container("a", "shop-id", self._steps * STEP_S / 2)
            host.requests["shop"] = RequestCounts(self._steps * 30, self._steps * 3)
            await host.sampler.sample()


def service(name: str, mode: ServiceMode | None = None, **fields: Any) -> Service:
    spec = ServiceSpec(name=name, labels={STACK_LABEL: name}, mode=mode or ServiceMode())
    return Service(id=f"{name}-id", spec=spec, **fields)


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    async with serving_users(tmp_path) as api:
        world, manager, feeds = World(api, tmp_path), api.cluster.managers[0], []
        for each in (*(host.sampler for host in world.hosts), None):
            identity = await api.cluster.add_worker("same-name")
            world.node_ids.append(identity.node_id)
            feeds.append(FeedHost(identity, query_feed(each.register_queries) if each else query_feed()))
            feeds[-1].connect(manager.addr)
        await world.store.update(all_ready)
        await add(world.store, service("shop"), service("blog"))
        await eventually(lambda: len(manager.queries.listening()) == len(feeds), "the hosts listen")
        try:
            yield world
        finally:
            for feed in feeds:
                feed.disconnect()


async def get(api: UserApi, user: Path, path: str) -> Any:
    with api.client(user) as client:
        return await asyncio.to_thread(client.get, f"{client.base_url}/pyswarm/{path}")


async def test_a_new_leader_gets_the_hour_and_counts_from_zero(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sampler, "PAGE_BYTES", 10_000)
    # Nothing sleeps on these clocks, and an hour of steps would take 90,000 rounds.
    monkeypatch.setattr(virtual_clock, "SETTLE_ROUNDS", 0)
    for _ in range(STEPS + 10):
        await world.step()
    leader = world.new_leader()
    await leader.collect()
    history = leader.ledger.of_services(["shop-id"], with_requests=True)
    assert history.start_s == START_S + 11 * STEP_S
    assert (history.cpu, history.memory_bytes) == ([1.0] * STEPS, [2 * MIB] * STEPS)
    assert (history.requests_per_second, history.errors_per_second) == ([4.0] * STEPS, [0.4] * STEPS)
    assert leader.ledger.service_cpu_s("shop-id") == 0
    assert set(leader.ledger.current.services) == {"shop-id", "blog-id"}
    assert set(leader.ledger.current.nodes) == set(world.node_ids[:2])

    await world.step()
    await leader.collect()
    await leader.collect()
    assert leader.ledger.service_cpu_s("shop-id") == STEP_S
    assert leader.ledger.of_node(world.node_ids[1]).cpu == [1.0] * STEPS

    world.clocks[0].set_back(20 * STEP_S)
    await leader.collect()
    assert leader.ledger.of_services(["shop-id"], with_requests=False).cpu == [1.0] * STEPS

    await world.store.update(lambda tx: tx.delete(tx.view.services.find("shop")))
    await world.clocks[0].advance(2 * STEP_S)
    leader.ledger.complete(world.store.view, int(world.clocks[0].now()) // STEP_S)
    assert leader.ledger.service_cpu_s("shop-id") is None
    assert leader.ledger.current.nodes == {}
    assert leader.ledger.of_node(world.node_ids[0]).cpu[-3:] == [1.0, None, None]


@pytest.mark.parametrize("amount", [float("nan"), float("inf"), -1.0])
def test_a_sample_that_would_spoil_the_sums_is_refused(amount: float) -> None:
    data = msgspec.msgpack.encode(SamplePage([(1, Sample(15, Used(cpu_s=amount)))]))
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(data, type=SamplePage[Sample])


async def test_a_limited_user_gets_only_their_own_stacks(world: World) -> None:
    for _ in range(3):
        await world.step()
    leader, api = world.new_leader(), world.api
    await leader.collect()
    api.cluster.managers[0].usage.ledger = leader.ledger
    ann = await api.new_user("ann", "viewer", "--stack", "shop")

    usage = (await get(api, ann, "usage")).json()
    assert usage["Services"] == {"shop-id": {"CPU": 1.0, "MemoryBytes": 2 * MIB, "RequestsPerSecond": 4.0}}
    assert usage["Nodes"][world.node_ids[0]]["MemoryBytes"] == 3 * MIB
    for query in ("service=shop", "stack=shop", f"node={world.node_ids[0]}"):
        history = (await get(api, ann, f"usage/history?{query}")).json()
        assert (history["StepSeconds"], history["CPU"][-3:]) == (STEP_S, [None, 1.0, 1.0])
    refused = {
        404: ("service=blog-id", "service=blo", "stack=blog", "node=%ff%00%0a", f"stack={'é' * 1000}"),
        400: ("", "service=", "stack=shop&node=x", "node=same-name"),
    }
    for status, queries in refused.items():
        for query in queries:
            assert (await get(api, ann, f"usage/history?{query}")).status_code == status, query
    text = (await get(api, ann, "metrics")).text
    assert values(text, service="shop", stack="shop")["service_memory_bytes"] == 2 * MIB
    assert "blog" not in text


async def test_metrics_follow_tasks_jobs_and_reservations(world: World) -> None:
    api, node_id = world.api, world.node_ids[2]
    spec = TaskSpec(resources=ResourceRequirements(reservations=Resources(nano_cpus=10**8, memory_bytes=MIB)))

    def task(name: str, slot: int, state: TaskState, **fields: Any) -> Task:
        fields |= {"service_id": f"{name}-id", "status": TaskStatus(state=state), "node_id": node_id}
        return Task(id=f"{name}{slot}{state}", slot=slot, spec=spec, **fields)

    job, three = ServiceMode(replicated_job=ReplicatedJob(1, 2)), ServiceMode(ReplicatedMode(3))
    loop = api.cluster.managers[0].usage
    api.cluster.owner.spawn(loop.run(), "usage")
    await add(world.store, *(service(name, job) for name in ("done", "half", "failing")))
    ann = await api.new_user("ann", "viewer")
    await add(
        world.store,
        service("again", job, job_status=JobStatus(job_iteration=Version(1))),
        *(task("again", slot, TaskState.COMPLETE, job_iteration=0) for slot in (1, 2)),
        service("web", three, update_status=UpdateStatus(state="paused")),
        *(task("web", 1, TaskState.RUNNING), task("web", 2, TaskState.FAILED)),
        task("web", 2, TaskState.STARTING, reason="restart"),
        *(task("done", 1, TaskState.FAILED), *(task("done", slot, TaskState.COMPLETE) for slot in (1, 2))),
        task("half", 1, TaskState.COMPLETE),
        *(task("failing", 1, TaskState.COMPLETE), task("failing", 2, TaskState.FAILED)),
    )
    text = (await get(api, ann, "metrics")).text
    assert values(text, service="web") == {
        "service_replicas_desired": 3,
        "service_replicas_running": 2,
        "service_replicas_healthy": 1,
        "service_replicas_excused": 1,
        "service_restarts_total": 1,
        "service_update_state": 1,
    }
    assert values(text, service="web", state="paused")
    results = {"done": 1, "half": None, "failing": 0, "again": None}
    assert {name: values(text, service=name).get("service_job_last_success") for name in results} == results
    node = values(text, node_id=node_id)
    assert [node[f"node_{name}"] for name in ("up", "cpu_reserved_cores")] == [1, 0.2]
    assert "node_memory_used_bytes" not in node


@pytest.mark.parametrize("is_leader", [True, False])
async def test_only_the_leader_reports_services_so_that_sums_count_them_once(
    world: World, is_leader: bool
) -> None:
    raft: Any = SimpleNamespace(is_leader=is_leader)
    UsageMetrics(world.store, raft, world.new_leader(), collectors := CollectorRegistry())
    assert (b'service="shop"' in generate_latest(collectors)) == is_leader
