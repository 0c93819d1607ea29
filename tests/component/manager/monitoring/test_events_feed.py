"""Events that every manager makes from its own store."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.agents import until
from support.managers import Seat, TestCluster, running_cluster
from support.store import LocalProposer, local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.causes import TaskCause
from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.types import (
    ClusterEvent,
    ContainerStatus,
    Node,
    NodeDescription,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.monitoring.events import EventFeed
from pyswarm.manager.monitoring.events import feed as feed_module


class Raft:
    """The test decides who leads."""

    def __init__(self) -> None:
        self.is_leader = False
        self.leader: Seat | None = None

    async def read_barrier(self) -> None:
        """The feed does not use it."""


class Rig:
    """A feed of a store, in virtual time."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, self.proposer = local_store(self.clock)
        self.raft = Raft()
        self.current = True
        self.feed = EventFeed(
            self.store,
            self.raft,
            caught_up=lambda: self.current,
            clock=self.clock,
            collectors=CollectorRegistry(),
        )

    async def change(self, *changes: Any) -> None:
        """Stores each change in a transaction of its own."""
        for build in changes:
            await self.store.update(build)
        await self.clock.settle()

    async def remembered(self) -> list[str]:
        """All remembered events."""
        watching = self.feed.watch(1)
        found = await anext(watching)
        await watching.aclose()
        return [short(event) for event in found]


def short(event: ClusterEvent) -> str:
    extra = ",".join(f"{k}={v}" for k, v in sorted(event.attributes.items()) if k != "name")
    return f"{event.type} {event.action} {event.attributes['name']}" + (f" {extra}" if extra else "")


def put(name: str) -> Any:
    return lambda tx: tx.create(Service(id=name, spec=ServiceSpec(name=name)))


def remove(name: str) -> Any:
    return lambda tx: tx.delete(tx.view.services.find(name))


def state(name: str, update: str) -> Any:
    return lambda tx: tx.update(replace(tx.view.services.find(name), update_status=UpdateStatus(state=update)))


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    rig = Rig()
    running = asyncio.ensure_future(rig.feed.run())
    await rig.clock.settle()
    yield rig
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_events_are_sent_and_remembered(rig: Rig) -> None:
    watching = rig.feed.watch(0)
    assert await anext(watching) == []
    await rig.change(put("web"), state("web", "updating"), remove("web"))
    found = [short(event) for event in await anext(watching)]
    assert found == ["service create web", "service update web updatestate.new=updating", "service remove web"]
    assert await rig.remembered() == found
    await watching.aclose()


async def test_tasks_neither_reach_other_watchers_nor_displace_their_events(rig: Rig) -> None:
    watching = rig.feed.watch(0)
    await anext(watching)
    await rig.change(put("web"), *(_task(n) for n in range(feed_module.REMEMBERED + 1)), put("db"))
    found = [short(event) for event in await anext(watching)]
    assert found == await rig.remembered() == ["service create web", "service create db"]
    await watching.aclose()


async def test_changes_of_a_tasks_state_are_events_for_those_who_ask(rig: Rig) -> None:
    def report(**status: Any) -> Any:
        return lambda tx: tx.update(replace(tx.view.tasks.find("t0"), status=TaskStatus(**status)))

    labels = {"com.docker.stack.namespace": "shop"}
    await rig.change(lambda tx: tx.create(Service(id="web", spec=ServiceSpec(name="web", labels=labels))))
    watching = rig.feed.watch(0, with_tasks=True)
    await anext(watching)
    await rig.change(
        _task(0),
        report(state=TaskState.RUNNING),
        report(state=TaskState.RUNNING, message="no change of state"),
        report(state=TaskState.RUNNING, is_out_of_service=True),
        report(
            state=TaskState.FAILED,
            is_out_of_service=True,
            err="exit",
            container_status=ContainerStatus(exit_code=3),
        ),
        lambda tx: tx.delete(tx.view.tasks.find("t0")),
    )
    found = await anext(watching)
    assert [short(event).replace("service.id=web,service.name=web,", "") for event in found[:-1]] == [
        "task create web.1 desiredstate.new=running,state.new=new",
        "task update web.1 state.new=running,state.old=new",
        "task update web.1 unhealthy.new=true",
        "task update web.1 error=exit,exitCode=3,state.new=failed,state.old=running",
    ]
    assert found[-1].action == "remove"
    assert all(event.labels == labels for event in found)
    later = rig.feed.watch(1, with_tasks=True)
    assert (await anext(later))[1:] == found


@pytest.mark.parametrize("cause", [TaskCause.EXIT_UNREPORTED, TaskCause.DISCONNECTED])
async def test_only_a_health_check_makes_the_event_of_an_unhealthy_task(rig: Rig, cause: TaskCause) -> None:
    def report(status: TaskStatus) -> Any:
        return lambda tx: tx.update(replace(tx.view.tasks.find("t0"), status=status))

    watching = rig.feed.watch(0, with_tasks=True)
    await anext(watching)
    await rig.change(
        _task(0),
        report(TaskStatus(state=TaskState.RUNNING)),
        report(TaskStatus(state=TaskState.RUNNING, is_out_of_service=True).with_error("no traffic", cause)),
        report(TaskStatus(state=TaskState.FAILED)),
    )
    found = await anext(watching)
    assert [event.attributes.get("state.new") for event in found] == ["new", "running", "failed"]
    assert not any("unhealthy" in short(event) for event in found)


def _task(number: int) -> Any:
    return lambda tx: tx.create(Task(id=f"t{number}", service_id="web", service_name="web", slot=number + 1))


async def test_events_since_a_time_are_returned(rig: Rig) -> None:
    await rig.change(put("old"))
    await rig.clock.advance(10)
    since_ns = round(rig.clock.now() * 1e9)
    await rig.change(put("new"))
    watching = rig.feed.watch(since_ns)
    assert [short(event) for event in await anext(watching)] == ["service create new"]
    await watching.aclose()


async def test_changes_from_before_the_manager_was_current_make_no_events() -> None:
    rig = Rig()
    rig.current = False
    running = asyncio.ensure_future(rig.feed.run())
    await rig.change(put("old"), put("gone"), remove("gone"))
    rig.current = True
    await rig.clock.advance(1)
    await rig.change(put("new"))
    assert await rig.remembered() == ["service create new"]
    running.cancel()


async def test_after_a_gap_events_are_made_from_the_differences(rig: Rig) -> None:
    await rig.change(put("stays"), put("goes"), put("changes"))
    # Another manager's copy of the same store, which sees changes that this feed misses.
    other = Store(rig.clock)
    proposer = LocalProposer(other)
    other.bind(proposer.propose)
    for command in rig.proposer.log:
        await proposer.propose(command)
    for build in (remove("goes"), state("changes", "paused"), put("comes")):
        await other.update(build)
    rig.store.restore(other.snapshot()(), 99)
    await rig.clock.settle()
    assert sorted((await rig.remembered())[3:]) == [
        "service create comes",
        "service remove goes",
        "service update changes updatestate.new=paused",
    ]


async def test_a_change_of_the_leader_makes_events(rig: Rig) -> None:
    def nodes(tx: Transaction) -> None:
        for name in ("h1", "h2"):
            tx.create(Node(id=name, description=NodeDescription(hostname=name)))

    await rig.change(nodes)
    for leader in (Seat("h1", ""), None, Seat("h1", ""), Seat("h2", "")):
        rig.raft.leader = leader
        rig.feed.check_leader()
    assert (await rig.remembered())[2:] == [
        "node update h1 leader.new=true,leader.old=false",
        "node update h1 leader.new=false,leader.old=true",
        "node update h2 leader.new=true,leader.old=false",
    ]


async def test_a_watcher_that_is_too_slow_gets_an_error(rig: Rig) -> None:
    watching = rig.feed.watch(0)
    await anext(watching)
    await rig.change(*(put(f"s{n}") for n in range(feed_module.MAX_BEHIND + 5)))
    assert len(await anext(watching)) == feed_module.MAX_BEHIND
    with pytest.raises(Unavailable, match="too far behind"):
        await anext(watching)
    assert len(await rig.remembered()) == feed_module.REMEMBERED


async def test_the_number_of_watchers_is_limited(rig: Rig) -> None:
    watching = [rig.feed.watch(0) for _ in range(feed_module.MAX_WATCHERS)]
    for watch in watching:
        await anext(watch)
    with pytest.raises(Unavailable, match="as many as there may be"):
        await anext(rig.feed.watch(0))
    await watching[0].aclose()
    assert await anext(rig.feed.watch(0)) == []


async def test_any_manager_sends_events_over_grpc() -> None:
    async with running_cluster(2) as cluster:
        running = [asyncio.ensure_future(manager.events.run()) for manager in cluster.managers]
        found: list[list[str]] = [[], []]
        watchers = [asyncio.ensure_future(_watch(cluster, n, found[n])) for n in (0, 1)]
        await until(lambda: all("ready" in f for f in found), "both watch")
        await cluster.store.update(put("web"))
        await until(lambda: all("service create web" in f for f in found), "both tell")
        for task in (*running, *watchers):
            task.cancel()


async def test_a_removed_node_hears_nothing_more_from_any_manager_on_a_stream_that_it_has() -> None:
    async with running_cluster(2) as cluster:
        running = asyncio.ensure_future(cluster.managers[1].events.run())
        watching = cluster.client(1, cluster.pki.identity("manager", "lost")).watch_events(0)
        assert await anext(watching) == []

        def remove_node(tx: Transaction) -> None:
            assert tx.view.cluster is not None
            tx.update(replace(tx.view.cluster, removed_nodes={"lost": tx.now}))

        await cluster.store.update(remove_node)
        await cluster.store.update(put("web"))
        with pytest.raises(PermissionDenied, match="node lost was removed from the swarm"):
            await anext(watching)
        running.cancel()


async def _watch(cluster: TestCluster, manager: int, found: list[str]) -> None:
    async for events in cluster.client(manager).watch_events(0):
        found.extend(("ready", *(short(event) for event in events)))
