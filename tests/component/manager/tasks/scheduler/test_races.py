"""The store changes while the scheduler plans: void placements are undone and planned again."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace
from support.auditor import Auditor
from support.fake_agents import FakeAgents
from support.store import local_store
from support.swarm import Swarm
from support.virtual_clock import VirtualClock

from pyswarm.common.types import (
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.service import ResourceRequirements
from pyswarm.manager.consensus.state import MAX_CHANGES, StoreLoop, Transaction
from pyswarm.manager.tasks.orchestrator import Orchestrator
from pyswarm.manager.tasks.scheduler.scheduler import MAX_DEBOUNCE_S, Scheduler

PENDING = TaskStatus(state=TaskState.PENDING)


def node(name: str = "n1", memory_bytes: int = 1, **labels: str) -> Node:
    resources = Resources(memory_bytes=memory_bytes)
    return Node(
        id=name,
        spec=NodeSpec(labels=labels),
        description=NodeDescription(resources=resources),
        status=NodeStatus(state=NodeState.READY),
    )


def waiting(name: str, memory_bytes: int = 0, *constraints: str, **fields: Any) -> Task:
    needs = ResourceRequirements(reservations=Resources(memory_bytes=memory_bytes))
    spec = TaskSpec(resources=needs, placement=Placement(constraints=constraints))
    return Task(id=name, service_id="s", spec=spec, status=PENDING, **fields)


class Stepped:
    """A scheduler that gets the store's changes when the test says so."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.scheduler = Scheduler(self.store, self.clock)
        self._watch = self.store.watch()

    async def begin(self, *objects: Node | Task) -> None:
        for obj in objects:
            await self.store.update(lambda tx, obj=obj: tx.create(obj))  # type: ignore[misc]
        self._watch.drain()
        await self.scheduler.begin(self.store.view)

    async def change(self, obj_id: str, **fields: Any) -> None:
        """Changes a node or a task without the scheduler noticing yet."""

        def build(tx: Transaction) -> None:
            found = tx.view.nodes.get(obj_id) or tx.view.tasks.get(obj_id)
            assert found is not None
            tx.update(replace(found, **fields))

        await self.store.update(build)

    async def remove(self, obj_id: str) -> None:
        await self.store.update(lambda tx: tx.delete(tx.view.nodes.get(obj_id) or tx.view.tasks.find(obj_id)))

    async def tick(self) -> None:
        """Lets enough time pass for the scheduler to plan."""
        await self.clock.advance(MAX_DEBOUNCE_S)
        await self.scheduler.tick()

    def hear(self) -> None:
        for event in self._watch.drain():
            self.scheduler.handle(event)

    def place_of(self, task_id: str) -> str:
        return self.store.view.tasks.find(task_id).node_id


@pytest.fixture
def stepped() -> Stepped:
    return Stepped()


async def test_a_task_that_changed_meanwhile_is_planned_again(stepped: Stepped) -> None:
    await stepped.begin(node(), waiting("t"))
    await stepped.change("t", desired_state=TaskState.SHUTDOWN)
    await stepped.tick()
    assert not stepped.place_of("t")
    await stepped.begin(waiting("u"))
    await stepped.change("u", spec=waiting("u", 2).spec)
    await stepped.tick()
    assert not stepped.place_of("u"), "it needs more than the plan knew of"
    stepped.hear()
    await stepped.tick()
    assert stepped.store.view.tasks.find("u").status.err == "no suitable node (insufficient resources on 1 node)"


CHANGES: list[Callable[[Node], Node]] = [
    lambda n: replace(n, spec=replace(n.spec, labels={})),
    lambda n: replace(n, spec=replace(n.spec, availability=NodeAvailability.PAUSE)),
    lambda n: replace(n, description=replace(n.description, engine_error="gone")),
    lambda n: replace(n, description=replace(n.description, resources=Resources())),
    lambda n: replace(n, status=replace(n.status, state=NodeState.DOWN)),
    lambda n: replace(n, status=replace(n.status, addr="10.0.0.9")),
]


@pytest.mark.parametrize("change", CHANGES)
async def test_a_node_that_changed_meanwhile_gets_no_task(
    stepped: Stepped, change: Callable[[Node], Node]
) -> None:
    limits = ("node.labels.zone == a", "node.ip != 10.0.0.9")
    await stepped.begin(node(zone="a"), waiting("t", 1, *limits))
    await stepped.store.update(lambda tx: tx.update(change(tx.view.nodes.find("n1"))))
    await stepped.tick()
    assert not stepped.place_of("t")
    stepped.hear()
    await stepped.tick()
    task = stepped.store.view.tasks.find("t")
    assert not task.node_id
    assert task.status.err.startswith("no suitable node (")


async def test_a_node_that_is_gone_gets_no_task(stepped: Stepped) -> None:
    await stepped.begin(node(), waiting("t"))
    await stepped.remove("n1")
    await stepped.tick()
    assert not stepped.place_of("t")


async def test_a_change_that_no_filter_uses_does_not_invalidate_a_placement(stepped: Stepped) -> None:
    await stepped.begin(node(), waiting("t"))
    await stepped.change("n1", underlay_addr="10.0.0.5", status=NodeStatus(state=NodeState.READY, message="heard"))
    await stepped.tick()
    assert stepped.place_of("t") == "n1"


async def test_an_invalid_placement_frees_its_resources_and_is_repeated(stepped: Stepped) -> None:
    await stepped.begin(node(memory_bytes=1), waiting("t", 1))
    # A new error alone does not make the scheduler plan again, as it mostly wrote that itself.
    await stepped.change("t", status=replace(PENDING, err="no suitable node"))
    await stepped.tick()
    assert not stepped.place_of("t")
    stepped.hear()
    await stepped.tick()
    assert stepped.place_of("t") == "n1"


async def test_planning_starts_again_after_the_first_invalid_placement(stepped: Stepped) -> None:
    crowd = [waiting(f"a{n}", 0, "node.labels.zone == a") for n in range(MAX_CHANGES)]
    await stepped.begin(node(zone="a"), *crowd, replace(waiting("b", 0, "node.labels.zone == b"), service_id="x"))
    await stepped.change("n1", spec=NodeSpec(labels={"zone": "b"}))
    await stepped.tick()
    assert not stepped.store.view.tasks.by_node("n1")
    assert not stepped.store.view.tasks.find("b").status.err, "the node has become fit for it"
    stepped.hear()
    await stepped.tick()
    assert [task.id for task in stepped.store.view.tasks.by_node("n1")] == ["b"]


@pytest.mark.parametrize("end", ["removed", "ended", "told to stop"])
async def test_a_waiting_task_is_placed_when_another_makes_room(stepped: Stepped, end: str) -> None:
    # A task that is told to stop keeps its reservations until it has stopped, but no longer counts for the maximum
    # per node.
    placement = Placement(max_replicas=1)
    blocker = Task(id="old", service_id="s", node_id="n1", status=TaskStatus(state=TaskState.RUNNING))
    spec = TaskSpec(placement=placement)
    await stepped.begin(node(), replace(blocker, spec=spec), replace(waiting("t"), spec=spec))
    await stepped.tick()
    stepped.hear()
    await stepped.tick()
    assert stepped.store.view.tasks.find("t").status.err == "no suitable node (max replicas per node limit exceed)"
    stepped.hear()
    if end == "removed":
        await stepped.remove("old")
    elif end == "ended":
        await stepped.change("old", status=TaskStatus(state=TaskState.FAILED))
    else:
        await stepped.change("old", desired_state=TaskState.SHUTDOWN)
    stepped.hear()
    await stepped.tick()
    assert stepped.place_of("t") == "n1"


class Unscheduled(Swarm):
    """The test places the tasks itself, sometimes wrongly."""

    def others(self) -> list[FakeAgents | Auditor]:
        return [self.agents]

    def loops(self) -> list[StoreLoop]:
        return [Orchestrator(self.store, self.clock)]


@pytest.mark.parametrize(
    ("availability", "stays"),
    [(NodeAvailability.ACTIVE, False), (NodeAvailability.DRAIN, False), (NodeAvailability.PAUSE, True)],
)
async def test_a_task_is_moved_if_its_node_changed_during_the_placement(
    availability: NodeAvailability, stays: bool
) -> None:
    swarm = Unscheduled()
    await swarm.start(nodes=1)
    web = await swarm.create("web", placement=Placement(constraints=("node.labels.zone == a",)))
    await swarm.agents.set_availability("node-h1", availability)
    await swarm.clock.advance(1)
    (made,) = swarm.tasks(web)

    def place(tx: Transaction) -> None:
        status = TaskStatus(state=TaskState.ASSIGNED)
        tx.update(replace(tx.view.tasks.find(made.id), node_id="node-h1", status=status))

    await swarm.store.update(place)
    await swarm.clock.advance(1)
    assert [task.is_wanted for task in swarm.tasks(web)] == ([True] if stays else [False, True])
    await swarm.stop()


async def test_a_node_that_is_paused_during_planning_gets_no_further_tasks() -> None:
    swarm = Swarm()
    await swarm.start(nodes=2)
    watch = swarm.store.watch()
    web = await swarm.create("web", 1_500, placement=Placement(constraints=("node.hostname == h1",)))
    for _ in range(200):
        await swarm.clock.advance(0.01)
        if any(isinstance(event.new, Task) and event.new.is_placed for event in watch.drain()):
            break
    else:
        raise AssertionError("nothing was placed")
    before = sum(task.is_placed for task in swarm.tasks(web))
    await swarm.agents.set_availability("node-h1", NodeAvailability.PAUSE)
    await swarm.clock.advance(5)
    after = sum(task.is_placed for task in swarm.tasks(web))
    assert before <= after <= before + 2 * MAX_CHANGES
    watch.close()
    await swarm.stop()
