"""Plans the moves that even out the number of tasks on the nodes. Pure.

- Each move takes a task from the busiest node that can give one to the idlest node that can take it.
- The target must have at least two tasks fewer than the source. So each move lowers the sum of the squared numbers
  of tasks, and the plan ends.
- The target must pass the scheduler's filters, and have fewer tasks of the same service than the source.
- No move makes the spread over a service's placement preferences less even.
- Like the scheduler's ranking of nodes, the plan counts tasks and not their size.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from pyswarm.common.nodes.engine_support import ignores_memory_limit, lacks_memory_cgroup
from pyswarm.common.types import NodeAvailability, Task
from pyswarm.common.types.rebalance import TaskMove
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import generic_of
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.tasks.scheduler.spread import levels_of, value_of

#: How many tasks more the source must have than the target. With a smaller difference, a move would only swap the
#: two nodes' numbers.
MIN_DIFFERENCE = 2


def is_even(snapshot: SchedulerSnapshot) -> bool:
    """Returns whether no active node has so few tasks that any task could move there."""
    loads = snapshot.cluster.loads.values()
    most = max((load.tasks for load in loads), default=0)
    active = (load for load in loads if load.node.spec.availability is NodeAvailability.ACTIVE)
    return all(most - load.tasks < MIN_DIFFERENCE for load in active)


def plan_moves(movable: Iterable[Task], snapshot: SchedulerSnapshot) -> Iterator[TaskMove | None]:
    """Yields the moves of ``movable`` tasks that even out the number of tasks on the nodes, and applies each move
    to the scheduler's ``snapshot`` of the nodes at once.

    Also yields None between moves, so that the caller can give way to the event loop.
    """
    on_node: dict[str, list[Task]] = {}
    for task in sorted(movable, key=lambda task: (task.service_name, -task.slot)):
        on_node.setdefault(task.node_id, []).append(task)
    loads, filters = snapshot.cluster.loads, dict[str, NodeFilters]()
    while True:
        idlest_first = sorted(loads.values(), key=lambda load: (load.tasks, load.id))
        for source, target in _uneven_pairs(idlest_first):
            if task_to_move := _best_task(on_node.get(source.id, ()), source, target, snapshot, filters):
                break
            yield None
        else:
            return
        on_node[source.id].remove(task_to_move)
        on_node.setdefault(target.id, []).append(_count_move(task_to_move, target, snapshot))
        old, new = (load.node.display_name for load in (source, target))
        yield TaskMove(task_to_move.service_id, task_to_move.slot, task_to_move.name, old, new, target.id)


def _uneven_pairs(idlest_first: list[NodeLoad]) -> Iterator[tuple[NodeLoad, NodeLoad]]:
    """Yields the pairs of a source node and a target node with at least ``MIN_DIFFERENCE`` fewer tasks: the
    busiest source and the idlest target first.
    """
    for source in reversed(idlest_first):
        for target in idlest_first:
            if source.tasks - target.tasks < MIN_DIFFERENCE:
                break
            yield source, target


def _best_task(
    tasks: Iterable[Task],
    source: NodeLoad,
    target: NodeLoad,
    snapshot: SchedulerSnapshot,
    filters: dict[str, NodeFilters],
) -> Task | None:
    """Returns the task to move from the node ``source`` to the node ``target``, or None if none of ``tasks``
    should move there.

    The task must pass the scheduler's filters on the target, and keep its service's spread and its memory limit.
    Its service must have more tasks on the source than on the target, and the service with the largest difference
    is preferred. ``filters`` caches each service's filters.
    """
    first_of = {task.service_id: task for task in reversed(list(tasks))}
    gains = {key: source.by_service[key] - target.by_service.get(key, 0) for key in first_of}
    for task in sorted(first_of.values(), key=lambda task: (-gains[task.service_id], task.service_name)):
        if gains[task.service_id] <= 0:
            break
        if ignores_memory_limit(task.spec, target.node.description) and not lacks_memory_cgroup(
            source.node.description
        ):
            continue
        if task.service_id not in filters:
            filters[task.service_id] = NodeFilters(snapshot.requirements_of(task), snapshot.policy)
        if filters[task.service_id].failed(target) is None and _keeps_spread(task, source, target, snapshot):
            return task
    return None


def _keeps_spread(task: Task, source: NodeLoad, target: NodeLoad, snapshot: SchedulerSnapshot) -> bool:
    """Returns whether moving the task keeps its service at least as evenly spread over its placement
    preferences.
    """
    levels, cluster = levels_of(task.spec.placement), snapshot.cluster
    for depth in range(1, len(levels) + 1):
        counts = Counter[tuple[str, ...]]()
        for node_id, number in cluster.of_service(task.service_id).items():
            counts[_branch(cluster.loads[node_id], levels[:depth])] += number
        old, new = _branch(source, levels[:depth]), _branch(target, levels[:depth])
        if old != new and counts[new] >= counts[old]:
            return False
    return True


def _branch(load: NodeLoad, levels: Iterable[str]) -> tuple[str, ...]:
    """Returns the node's value of each label in ``levels``, such as ``node.labels.zone``. A label that the node
    lacks gives an empty string.
    """
    return tuple(value_of(load, level) for level in levels)


def _count_move(task: Task, target: NodeLoad, snapshot: SchedulerSnapshot) -> Task:
    """Moves the task to the node ``target`` in the scheduler's in-memory ``snapshot`` only, and returns the task
    with its new node.
    """
    moved = replace(task, node_id=target.id, generic_resources=target.claim(generic_of(task.spec)))
    snapshot.cluster.unplace(task.id, task.node_id)
    snapshot.cluster.place(moved, target.id)
    return moved
