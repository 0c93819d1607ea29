"""The index and the tree choose what a search through every node would choose, whatever happened before."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from msgspec.structs import replace
from support.plans import planned

from pyswarm.common.types import (
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    PlacementPreference,
    PortConfig,
    ResourceRequirements,
    Resources,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    timestamp,
)
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.service import SpreadOver
from pyswarm.manager.tasks.scheduler import index
from pyswarm.manager.tasks.scheduler.choose import IndexChooser
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import requirements_of
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

pytestmark = pytest.mark.slow

NOW_S = 1_700_000_000.0
ZONES = ("a", "b", "c", "")
SPECS = (
    TaskSpec(),
    TaskSpec(resources=ResourceRequirements(reservations=Resources(memory_bytes=2))),
    TaskSpec(placement=Placement(constraints=("node.labels.zone != a",))),
    TaskSpec(placement=Placement(max_replicas=2)),
    TaskSpec(
        resources=ResourceRequirements(reservations=Resources(memory_bytes=1)),
        placement=Placement(constraints=("node.labels.zone == b",), max_replicas=1),
    ),
)
PORT = (PortConfig(target_port=80, published_port=8080, publish_mode="host"),)


def node(name: str, zone: str = "", ready: bool = True, memory_bytes: int = 8, rack: str = "") -> Node:
    labels = {key: value for key, value in (("zone", zone), ("rack", rack)) if value}
    return Node(
        id=name,
        spec=NodeSpec(labels=labels),
        description=NodeDescription(resources=Resources(memory_bytes=memory_bytes)),
        status=NodeStatus(state=NodeState.READY if ready else NodeState.DOWN),
    )


def by_search(task: Task, cluster: ClusterLoad) -> str:
    """The node that the index must find, from a search through all nodes."""
    filters = NodeFilters(requirements_of(task), Policy())
    avoided = cluster.failures.avoided(task, NOW_S)
    fit = [load for load in cluster.loads.values() if filters.failed(load) is None]

    def rank(load: NodeLoad) -> tuple[int, int, int, str]:
        own = load.by_service.get(task.service_id, 0) if task.service_id else 0
        return (avoided.get(load.node.id, 0), own, load.tasks, load.node.id)

    return min(fit, key=rank).node.id if fit else ""


class IndexMachine(RuleBasedStateMachine):
    """Adds, changes and removes nodes, places and ends tasks, and uses one snapshot and index for all of it."""

    def __init__(self) -> None:
        super().__init__()
        self.cluster = ClusterLoad([node(f"n{n}", ZONES[n % 4]) for n in range(5)])
        self.snapshot = SchedulerSnapshot(self.cluster)
        self.placed: dict[str, Task] = {}
        self.number = 0

    @rule(
        service=st.sampled_from(("", "s1", "s2", "s3")),
        spec=st.sampled_from(SPECS),
        port=st.sampled_from(((), (), PORT)),
        tasks=st.integers(1, 4),
    )
    def place(self, service: str, spec: TaskSpec, port: tuple[PortConfig, ...], tasks: int) -> None:
        made = []
        for _ in range(tasks):
            self.number += 1
            status = TaskStatus(state=TaskState.PENDING)
            made.append(Task(id=f"t{self.number}", service_id=service, spec=spec, ports=port, status=status))
        # The plan is made piece by piece, and the search says before each piece what it must be.
        plan = planned(made, self.snapshot)
        for task in made:
            expected = by_search(task, self.cluster)
            placement = next(plan)
            assert (placement.task.id, placement.node_id) == (task.id, expected)
            if placement.node_id:
                status = TaskStatus(state=TaskState.ASSIGNED)
                self.placed[task.id] = replace(task, node_id=placement.node_id, status=status)
                self.cluster.observe_task(task, self.placed[task.id])

    @rule(
        pick=st.integers(0, 10_000), state=st.sampled_from(("running", "failed", "complete", "gone", "stopping"))
    )
    def change(self, pick: int, state: str) -> None:
        if not self.placed:
            return
        old = list(self.placed.values())[pick % len(self.placed)]
        if state == "gone":
            self.cluster.observe_task(self.placed.pop(old.id), None)
            return
        if state == "stopping":
            new = replace(old, desired_state=TaskState.SHUTDOWN)
        else:
            new = replace(old, status=TaskStatus(state=TaskState(state)), updated_at=timestamp(NOW_S))
        if new.status.state.rank >= old.status.state.rank:
            self.placed[old.id] = new
            self.cluster.observe_task(old, new)

    @rule(
        name=st.sampled_from([f"n{n}" for n in range(8)]),
        zone=st.sampled_from(ZONES),
        ready=st.booleans(),
        memory_bytes=st.integers(0, 8),
    )
    def set_node(self, name: str, zone: str, ready: bool, memory_bytes: int) -> None:
        self.cluster.observe_node(name, node(name, zone, ready, memory_bytes))

    @rule(name=st.sampled_from([f"n{n}" for n in range(8)]))
    def remove_node(self, name: str) -> None:
        self.cluster.observe_node(name, None)

    @rule(times=st.integers(5, 7), name=st.sampled_from(["n1", "n2"]))
    def keep_failing(self, times: int, name: str) -> None:
        for _ in range(times):
            self.number += 1
            failed = Task(
                id=f"f{self.number}",
                service_id="s1",
                node_id=name,
                status=TaskStatus(state=TaskState.FAILED),
                updated_at=timestamp(NOW_S),
            )
            self.cluster.observe_task(None, failed)

    @invariant()
    def the_counts_are_those_of_the_tasks(self) -> None:
        fresh = ClusterLoad([load.node for load in self.cluster.loads.values()], self.placed.values())
        for node_id, load in self.cluster.loads.items():
            expected = fresh.loads[node_id]
            assert (load.tasks, load.by_service, load.free) == (expected.tasks, expected.by_service, expected.free)
            assert +load.host_ports == +expected.host_ports
        for service in ("s1", "s2", "s3"):
            assert self.cluster.of_service(service) == fresh.of_service(service)


class CrowdedMachine(IndexMachine):
    """The same, but every service has an order of its own, as services with tasks on many nodes do."""

    def __init__(self) -> None:
        super().__init__()
        self.few, IndexChooser.FEW = IndexChooser.FEW, 1

    def teardown(self) -> None:
        IndexChooser.FEW = self.few


IndexMachine.TestCase.settings = CrowdedMachine.TestCase.settings = settings(
    max_examples=60, stateful_step_count=40, deadline=None
)
TestIndex = IndexMachine.TestCase
TestCrowdedIndex = CrowdedMachine.TestCase


def test_an_outdated_order_looks_at_every_node_again() -> None:
    cluster = ClusterLoad([node(f"n{n}") for n in range(3)])
    order = index.NodeIndex(cluster, Policy()).order(requirements_of(Task(id="t")))
    for _ in range(100_000):
        cluster.touched.note("n1")
    cluster.observe_node("n0", None)
    found = order.take()
    assert found is not None
    assert found.node.id == "n1"
    assert order.fit == 2


def test_services_with_few_tasks_share_one_order() -> None:
    cluster = ClusterLoad([node(f"n{n}") for n in range(3)])
    snapshot = SchedulerSnapshot(cluster)
    tasks = [Task(id=f"t{n}", service_id=f"s{n}", status=TaskStatus(state=TaskState.PENDING)) for n in range(500)]
    assert len(list(planned(tasks, snapshot))) == 500
    assert Counter(load.tasks for load in cluster.loads.values()) == {167: 2, 166: 1}
    assert len(snapshot.index) == 1


Spread = list[tuple[str, str, int, bool]]


@settings(max_examples=200, deadline=None)
@given(
    nodes=st.lists(
        st.tuples(st.sampled_from(ZONES), st.sampled_from(("x", "y", "")), st.integers(0, 3), st.booleans()),
        min_size=1,
        max_size=8,
    ),
    tasks=st.integers(2, 12),
    levels=st.sampled_from((("zone",), ("zone", "rack"), ("rack", "zone"))),
    most=st.integers(0, 3),
)
def test_the_tree_makes_branches_even_level_by_level(
    nodes: Spread, tasks: int, levels: tuple[str, ...], most: int
) -> None:
    made = [node(f"n{n}", zone, ready, 8, rack) for n, (zone, rack, _, ready) in enumerate(nodes)]
    existing = [
        Task(id=f"e{n}-{m}", service_id="s", node_id=f"n{n}", status=TaskStatus(state=TaskState.RUNNING))
        for n, (_, _, number, _) in enumerate(nodes)
        for m in range(number)
    ]
    cluster = ClusterLoad(made, existing)
    preferences = tuple(
        PlacementPreference(spread=SpreadOver(spread_descriptor=f"node.labels.{level}")) for level in levels
    )
    spec = TaskSpec(placement=Placement(preferences=preferences, max_replicas=most))
    waiting = [
        Task(id=f"t{n}", service_id="s", spec=spec, status=TaskStatus(state=TaskState.PENDING))
        for n in range(tasks)
    ]
    filters = NodeFilters(requirements_of(waiting[0]), Policy())
    plan = planned(waiting, SchedulerSnapshot(cluster))
    for task in waiting:
        loads = list(cluster.loads.values())
        expected = _by_levels(loads, levels, filters)
        placement = next(plan)
        assert placement.task.id == task.id
        assert placement.node_id == (expected.node.id if expected is not None else "")


def _by_levels(loads: list[NodeLoad], levels: tuple[str, ...], filters: NodeFilters) -> NodeLoad | None:
    """The best node, found by counting the tasks of every branch."""
    if not levels:
        fit = [load for load in loads if filters.failed(load) is None]
        return min(fit, key=_rank, default=None)
    branches: dict[str, list[NodeLoad]] = {}
    for load in loads:
        branches.setdefault(load.node.spec.labels.get(levels[0], ""), []).append(load)
    found = []
    for value, members in branches.items():
        best = _by_levels(members, levels[1:], filters)
        if best is not None:
            found.append((sum(load.by_service.get("s", 0) for load in members), _rank(best), value, best))
    return min(found, key=lambda entry: entry[:3])[3] if found else None


def _rank(load: NodeLoad) -> tuple[int, int, str]:
    return load.by_service.get("s", 0), load.tasks, load.node.id


def test_the_first_task_of_a_service_goes_where_the_tree_would_send_it() -> None:
    cluster = ClusterLoad([node("n1", "a"), node("n2", "b"), node("n3", "b")])
    cluster.observe_task(
        None, Task(id="e", service_id="x", node_id="n1", status=TaskStatus(state=TaskState.RUNNING))
    )
    preferences = (PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone")),)
    spec = TaskSpec(placement=Placement(preferences=preferences))
    snapshot = SchedulerSnapshot(cluster)

    def where(task_id: str) -> str:
        task = Task(id=task_id, service_id="s", spec=spec, status=TaskStatus(state=TaskState.PENDING))
        (placement,) = planned([task], snapshot)
        return placement.node_id

    assert [where("1"), where("2"), where("3"), where("4")] == ["n2", "n1", "n3", "n1"]
