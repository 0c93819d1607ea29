"""Counts how many more tasks a service may have, if it has a maximum per node."""

from collections import Counter
from collections.abc import Iterable, Mapping

from pyswarm.common.types import Node, Service, Task
from pyswarm.manager.tasks.orchestrator.fitness import Fitness


class ServiceCapacity:
    """How many more tasks of a service the nodes take. ``left`` is None if the service has no maximum per node. It
    is below 0 if some wanted tasks cannot be placed."""

    def __init__(self, left: int | None = None) -> None:
        self.left = left

    @property
    def is_short(self) -> bool:
        """Whether some task can be placed only once another one ends."""
        return self.left is not None and self.left < 0

    def take(self) -> bool:
        """Takes room for a task that runs beside the one it replaces; returns False if there is none."""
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
    """``nodes`` are all nodes, ``wanted`` the service's tasks that go on, ``created`` the number of new ones."""
    limit = service.spec.task_template.placement.max_replicas
    if not limit or service.spec.mode.is_global:
        return ServiceCapacity()
    taken = Counter(task.node_id for task in wanted if not task.status.state.ended)
    free = sum(max(limit - taken[node.id], 0) for node in nodes.values() if fitness.is_open(node))
    return ServiceCapacity(free - taken[""] - created)
