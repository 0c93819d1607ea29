"""Which changes of a large service's tasks the leader writes to etcd at once, in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.fake_etcd import FakeEtcd
from support.state_objects import add, network, service
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Node, NodeState, NodeStatus, Task, TaskNetwork, TaskState, TaskStatus
from pyswarm.manager.cluster.overlaymap.bursts import MIN_READY_TASKS, MIN_UNREADY_TASKS
from pyswarm.manager.cluster.overlaymap.sync import MAX_BURST_WAIT_S, OverlaySync, OverlaySyncMetrics
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.etcd.watcher import EtcdWatcher

AT_ONCE_S = 0.05
RUNNING = TaskStatus(state=TaskState.RUNNING)
#: The slots up to this one are starting, and the later slots serve.
LAST_STARTING = MIN_UNREADY_TASKS + 2
SERVING = LAST_STARTING + 1


def task(slot: int, state: TaskState) -> Task:
    attached = TaskNetwork(network_id="net", addr=f"10.1.0.{slot + 1}/24", mac=f"02:00:00:00:00:{slot:02x}")
    return Task(
        id=f"t{slot}",
        service_id="web",
        slot=slot,
        node_id="h1",
        networks=(attached,),
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=state),
    )


class Burst:
    """A leader's store with a service of many tasks, and what a host has read from etcd."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.states: list[OverlayState] = []
        #: What the host raises instead of taking the next states.
        self.errors: list[Exception] = []

    def take(self, state: OverlayState) -> None:
        if self.errors:
            raise self.errors.pop()
        self.states.append(state)

    async def change(self, slot: int, **fields: Any) -> None:
        await self.store.update(lambda tx: tx.update(replace(tx.view.tasks.find(f"t{slot}"), **fields)))
        await self.clock.advance(AT_ONCE_S)

    @property
    def readiness(self) -> dict[int, bool]:
        return {endpoint.slot: endpoint.ready for endpoint in self.states[-1].endpoints.values()}


@pytest.fixture
async def burst() -> AsyncIterator[Burst]:
    made, etcd = Burst(), FakeEtcd()
    await add(
        made.store,
        Node(id="h1", underlay_addr="192.0.2.1", status=NodeStatus(state=NodeState.READY)),
        network("net", "net", "10.1.0.0/24", 4097, "10.1.0.1"),
        service("web", "web"),
        *(task(slot, TaskState.STARTING) for slot in range(1, SERVING)),
        *(task(slot, TaskState.RUNNING) for slot in range(SERVING, SERVING + MIN_READY_TASKS + 1)),
    )
    watcher = EtcdWatcher(etcd.client(), made.take, clock=made.clock, collectors=CollectorRegistry())
    metrics = OverlaySyncMetrics(CollectorRegistry())
    sync = OverlaySync(made.store, etcd.client(), lambda: (1, made.store.view.index), made.clock, metrics)
    watcher.start()
    syncing = asyncio.create_task(sync.run())
    await made.clock.advance(1)
    yield made
    syncing.cancel()
    await asyncio.gather(syncing, return_exceptions=True)
    await watcher.stop()


async def test_ready_tasks_and_ended_tasks_share_one_write(burst: Burst) -> None:
    await burst.change(SERVING, desired_state=TaskState.SHUTDOWN)
    writes = len(burst.states)
    await burst.change(1, status=RUNNING)
    await burst.change(SERVING, status=TaskStatus(state=TaskState.SHUTDOWN))
    await burst.change(2, status=RUNNING)
    assert len(burst.states) == writes
    await burst.clock.advance(MAX_BURST_WAIT_S - 2 * AT_ONCE_S)
    assert len(burst.states) == writes + 1
    assert [burst.readiness.get(slot) for slot in (1, 2, SERVING)] == [True, True, None]


@pytest.mark.parametrize(
    "fields", [{"desired_state": TaskState.SHUTDOWN}, {"status": TaskStatus(state=TaskState.FAILED)}]
)
async def test_a_withdrawal_is_written_at_once_with_the_replacement(burst: Burst, fields: dict[str, Any]) -> None:
    await burst.change(1, status=RUNNING)
    await burst.change(SERVING, **fields)
    assert burst.readiness[1]
    assert not burst.readiness.get(SERVING)


async def test_the_address_and_the_names_of_a_new_task_are_written_at_once(burst: Burst) -> None:
    await add(burst.store, task(100, TaskState.ASSIGNED))
    await burst.clock.advance(AT_ONCE_S)
    assert 100 in burst.readiness
    await burst.change(100, status=TaskStatus(state=TaskState.STARTING))
    assert burst.states[-1].endpoints["net", "t100"].started


async def test_the_last_tasks_of_a_burst_do_not_wait(burst: Burst) -> None:
    for slot in range(1, SERVING):
        await burst.change(slot, status=RUNNING)
    assert all(burst.readiness.values())


async def test_a_task_of_a_service_with_few_ready_tasks_does_not_wait(burst: Burst) -> None:
    for slot in (SERVING, SERVING + 1):
        await burst.change(slot, desired_state=TaskState.SHUTDOWN)
    await burst.change(1, status=RUNNING)
    assert burst.readiness[1]


@pytest.mark.usefixtures("failures")
async def test_a_state_that_could_not_be_taken_is_delivered_again(burst: Burst) -> None:
    burst.errors.append(KeyError("a bug"))
    await burst.change(SERVING, desired_state=TaskState.SHUTDOWN)
    assert (burst.errors, burst.readiness[SERVING]) == ([], True)
    async with asyncio.timeout(10):
        while burst.readiness.get(SERVING):
            await burst.clock.advance(AT_ONCE_S)
