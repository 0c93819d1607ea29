"""Counts how many more tasks a service may have, if it has a maximum per node."""

from collections import Counter
from collections.abc import Iterable, Mapping

from pyswarm.common.types import Node, Service, Task
from pyswarm.manager.tasks.orchestrator.fitness import Fitness


class ServiceCapacity:
    """Counts how many more tasks of a service fit on the nodes under its ``--replicas-max-per-node``.

    ``left`` is None if the service has no such limit. ``left`` is negative if some wanted tasks cannot be placed.
    """

    def __init__(self, left: int | None = None) -> None:
        self.left = left

    @property
    def is_short(self) -> bool:
        """Whether the service has more tasks than fit, so that some task can be placed only once another task
        ends.
        """
        return self.left is not None and self.left < 0

    def take(self) -> bool:
        """Reserves room for a new task that runs beside the task it replaces. Returns False if no room is left."""
        if self.left is None:
            return True
        if self.left <= 0:
            return False
        self.left -= 1
        return True

    def give(self) -> None:
        """Frees the room of a task that ends."""
        if self.left is not None:
            self.left += 1


def count_room(
    service: Service, fitness: Fitness, nodes: Mapping[str, Node], wanted: Iterable[Task], created: int
) -> ServiceCapacity:
    """Returns how many more tasks of the service fit on the nodes under its maximum of replicas per node.

    ``nodes`` are all nodes, ``wanted`` are the service's tasks that are to keep running, and ``created`` is the
    number of tasks that the plan creates.
    """
    limit = service.spec.task_template.placement.max_replicas
    if not limit or service.spec.mode.is_global:
        return ServiceCapacity()
    taken = Counter(task.node_id for task in wanted if not task.status.state.ended)
    free = sum(max(limit - taken[node.id], 0) for node in nodes.values() if fitness.is_open(node))
    return ServiceCapacity(free - taken[""] - created)
