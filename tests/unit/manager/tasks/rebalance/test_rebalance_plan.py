"""Properties of the plan that evens out the nodes."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from pyswarm.common.types import (
    Node,
    NodeDescription,
    NodeSpec,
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
from pyswarm.common.types.rebalance import TaskMove
from pyswarm.common.types.service import PlacementPreference, SpreadOver
from pyswarm.manager.tasks.rebalance.plan import plan_moves
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

ZONES = {"n0": "a", "n1": "a", "n2": "b", "n3": "c"}
MEMORY_BYTES = 3
NODES = [
    Node(
        id=name,
        spec=NodeSpec(labels={"zone": zone}),
        description=NodeDescription(resources=Resources(memory_bytes=MEMORY_BYTES)),
        status=NodeStatus(state=NodeState.READY),
    )
    for name, zone in ZONES.items()
]
BY_ZONE = PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))
SPECS = {
    "web": TaskSpec(),
    "api": TaskSpec(),
    "data": TaskSpec(),
    "constrained": TaskSpec(placement=Placement(constraints=("node.labels.zone==a",))),
    "limited": TaskSpec(placement=Placement(max_replicas=1)),
    "spread": TaskSpec(placement=Placement(preferences=(BY_ZONE,))),
    "large": TaskSpec(resources=ResourceRequirements(reservations=Resources(memory_bytes=2))),
}
RUNNING = TaskStatus(state=TaskState.RUNNING)


def swarms(*services: str) -> st.SearchStrategy[list[Task]]:
    def task(slot: int, name: str, node_id: str) -> Task:
        placed = Task(id=str(slot), slot=slot, node_id=node_id, spec=SPECS[name], status=RUNNING)
        return replace(placed, service_id=name, service_name=name)

    places = st.lists(st.tuples(st.sampled_from(services), st.sampled_from(sorted(ZONES))), max_size=24)
    return places.map(lambda found: [task(slot, *place) for slot, place in enumerate(found, 1)])


def planned(tasks: list[Task]) -> list[TaskMove]:
    movable = [task for task in tasks if task.service_id != "data"]
    return list(filter(None, plan_moves(movable, SchedulerSnapshot(ClusterLoad(NODES, tasks)))))


def after(tasks: list[Task], *moves: TaskMove) -> list[Task]:
    targets = {move.slot: move.target_id for move in moves}
    return [replace(task, node_id=targets.get(task.slot, task.node_id)) for task in tasks]


def crowding(tasks: list[Task], service: str, *, by_zone: bool) -> int:
    places = Counter(ZONES[t.node_id] if by_zone else t.node_id for t in tasks if t.service_id == service)
    return sum(number**2 for number in places.values())


@given(swarms("web", "api"))
def test_the_fewest_moves_even_out_the_nodes(tasks: list[Task]) -> None:
    moves = planned(tasks)
    before, now = ([sum(t.node_id == n for t in state) for n in ZONES] for state in (tasks, after(tasks, *moves)))
    assert max(now) - min(now) <= 1
    # The busiest nodes keep the remainder, and every other task above the share has to leave.
    share, remainder = divmod(len(tasks), len(ZONES))
    busiest_first = enumerate(sorted(before, reverse=True))
    assert len(moves) == sum(max(number - share - (rank < remainder), 0) for rank, number in busiest_first)


@given(swarms(*SPECS))
def test_each_move_keeps_the_rules_and_a_second_plan_is_empty(tasks: list[Task]) -> None:
    for move in planned(tasks):
        service, moved = move.service_id, after(tasks, move)
        there = [task.service_id for task in moved if task.node_id == move.target_id]
        assert service != "data"
        assert tasks[move.slot - 1].node_id == move.source
        assert len(there) < sum(task.node_id == move.source for task in tasks)
        assert service != "constrained" or ZONES[move.target_id] == "a"
        assert service != "limited" or there.count(service) == 1
        assert service != "large" or 2 * there.count(service) <= MEMORY_BYTES
        for by_zone in {False, service == "spread"}:
            assert crowding(moved, service, by_zone=by_zone) <= crowding(tasks, service, by_zone=by_zone)
        tasks = moved
    assert not planned(tasks)
