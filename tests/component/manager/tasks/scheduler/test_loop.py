"""The scheduler's loop in virtual time, and ``service why``."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.control import put_task, service_spec
from support.managers import running_cluster
from support.store import local_store
from support.swarm import Swarm
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import NotFound
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import (
    Node,
    NodeState,
    NodeStatus,
    Placement,
    ResourceRequirements,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.cluster import ClusterExtras, Policy
from pyswarm.common.types.node import DiscreteGenericResource, GenericResource
from pyswarm.common.types.task import TaskEvent
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.taskhistory import MAX_EVENTS
from pyswarm.manager.tasks.orchestrator.actions import ENDED
from pyswarm.manager.tasks.scheduler.scheduler import Scheduler


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    running = Swarm()
    await running.start(2)
    yield running
    await running.stop()


def gpus(number: int) -> tuple[GenericResource, ...]:
    return (GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu", value=number)),)


async def test_a_placed_task_has_its_resources_and_the_reason_for_its_node(swarm: Swarm) -> None:
    def give(tx: Transaction) -> None:
        node = tx.view.nodes.find("node-h2")
        resources = Resources(generic_resources=gpus(2))
        tx.update(replace(node, description=replace(node.description, resources=resources)))

    await swarm.store.update(give)
    needs = ResourceRequirements(reservations=Resources(generic_resources=gpus(2)))
    service = await swarm.create("web", resources=needs)
    await swarm.clock.advance(3)
    (task,) = swarm.running(service)
    assert (task.node_id, task.generic_resources) == ("node-h2", gpus(2))
    placed = next(event for event in task.history if event.event == "placed")
    assert placed.why == "1 of 2 nodes fit (insufficient resources on 1 node)"
    assert placed.detail == "it had 0 tasks of the service and 0 tasks in all"


async def test_a_preassigned_task_is_confirmed_on_its_node() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    owner = TaskGroupOwner("leader")
    status = TaskStatus(state=TaskState.PENDING)
    history = (TaskEvent(event="made"),) * MAX_EVENTS
    task = Task(id="g", service_id="x", node_id="n", status=status, history=history)
    await store.update(lambda tx: tx.create(Node(id="n", status=NodeStatus(state=NodeState.READY))))
    await store.update(lambda tx: tx.create(task))
    owner.spawn(Scheduler(store, clock).run(), "scheduler")
    await clock.advance(0.3)
    confirmed = store.view.tasks.find("g")
    assert confirmed.is_placed
    assert confirmed.status.message == "scheduler confirmed task can run on preassigned node"
    assert confirmed.history[-1].why == "a task of this service runs on each node that is fit"
    assert len(confirmed.history) == MAX_EVENTS
    await owner.stop()


async def test_a_waiting_task_is_placed_when_the_policy_is_loosened(swarm: Swarm) -> None:
    service = await swarm.create("web", networks=["host"])
    await swarm.clock.advance(3)
    (task,) = swarm.tasks(service)
    assert task.status.err == "no suitable node (not allowed by the swarm's policy on 2 nodes)"

    def allow(tx: Transaction) -> None:
        cluster = tx.view.clusters.find("cluster")
        extras = ClusterExtras(policy=Policy(allowed=("network-host",)))
        tx.update(replace(cluster, spec=replace(cluster.spec, pyswarm=extras)))

    await swarm.store.update(allow)
    await swarm.clock.advance(3)
    assert len(swarm.running(service)) == 1


async def test_a_waiting_task_is_placed_when_a_label_is_set(swarm: Swarm) -> None:
    service = await swarm.create("web", placement=Placement(constraints=("node.labels.disk == ssd",)))
    await swarm.clock.advance(3)
    assert swarm.tasks(service)[0].status.err == (
        "no suitable node (scheduling constraints not satisfied on 2 nodes)"
    )

    def label(tx: Transaction) -> None:
        node: Node = tx.view.nodes.find("node-h2")
        tx.update(replace(node, spec=replace(node.spec, labels={"disk": "ssd"})))

    await swarm.store.update(label)
    await swarm.clock.advance(3)
    assert [task.node_id for task in swarm.running(service)] == ["node-h2"]


async def test_why_can_be_asked_for_a_service_or_one_of_its_tasks() -> None:
    async with running_cluster() as cluster:
        client = cluster.client()
        service = await client.create_service(service_spec("web"))
        spec = TaskSpec(placement=Placement(constraints=("node.labels.disk == ssd",)))
        status = TaskStatus(state=TaskState.PENDING)
        for slot in range(11, 71):
            waiting = Task(id=f"t{slot}", service_id=service.id, service_name="web", slot=slot, status=status)
            await put_task(cluster, replace(waiting, spec=spec))
        why = await client.why("web", "12")
        assert (why.service_name, [task.name for task in why.tasks]) == ("web", ["web.12"])
        assert why.tasks[0].text.startswith("no suitable node")
        every = await client.why("web")
        assert len(every.tasks) == 50
        assert every.more >= 10
        with pytest.raises(NotFound, match="service web has no task in slot 99"):
            await client.why("web", "99")
        with pytest.raises(NotFound):
            await client.why("nothing")


async def test_why_names_failed_attempts_and_the_next_one() -> None:
    async with running_cluster() as cluster:
        client = cluster.client()
        service = await client.create_service(service_spec("web"))
        fields: dict[str, Any] = {"service_id": service.id, "service_name": "web", "slot": 11}
        failed = TaskStatus(state=TaskState.REJECTED, err="no such image")
        for number in (1, 2):
            old = Task(
                id=f"old{number}", status=failed, desired_state=TaskState.SHUTDOWN, **stopped_for(ENDED), **fields
            )
            await put_task(cluster, old)
        held = Task(id="new", reason="restart", desired_state=TaskState.READY, **fields)
        await put_task(cluster, replace(held, status=TaskStatus(state=TaskState.PENDING)))
        (one,) = (await client.why("web", "11")).tasks
        node = (await client.list_nodes())[0]
        assert (one.what, one.text) == (
            "waits",
            "no suitable node (1 node not available for new tasks); before it: rejected 2 times: no such image",
        )
        preparing = TaskStatus(state=TaskState.PREPARING, message="pulling")
        coming = Task(id="up", node_id=node.id, status=preparing, **{**fields, "slot": 12})
        await put_task(cluster, coming)
        (one,) = (await client.why("web", "12")).tasks
        assert (one.what.split()[0], one.text) == ("preparing", "pulling")
        up = next(task for task in (await client.why("web")).tasks if task.name == "web.12")
        assert up == one
