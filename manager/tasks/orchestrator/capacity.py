"""Counts how many more tasks a service may have, if it has a maximum per node."""

from collections import Counter
from collections.abc import Iterable, Mapping

from pyswarm.common.services.service_versions import ServiceVersion
from pyswarm.common.types import Node, Task
from pyswarm.manager.tasks.orchestrator.fitness import Fitness


class ServiceCapacity:
    """Counts how many more tasks of a service fit on the nodes under its ``--replicas-max-per-node``.

    ``left`` is that number, or None if the service has no such limit or is global. It is negative if some tasks
    that are to run cannot get a node.
    """

    left: int | None = None

    @property
    def is_short(self) -> bool:
        """Whether the service has more tasks than fit, so that some task can be placed only once another task
        ends.
        """
        return self.left is not None and self.left < 0

    def take(self) -> bool:
        """Counts one more task, which is to run beside the task that it replaces, against the service's maximum of
        replicas per node, and returns True. Returns False, and counts nothing, if no further task fits.
        """
        if self.left is None:
            return True
        if self.left <= 0:
            return False
        self.left -= 1
        return True

    def give(self) -> None:
        """Counts one more free place under the service's maximum of replicas per node, because a task ends."""
        if self.left is not None:
            self.left += 1


def count_room(
    version: ServiceVersion, fitness: Fitness, nodes: Mapping[str, Node], wanted: Iterable[Task], created: int
) -> int | None:
    """Returns how many more tasks of the version fit on the nodes under its maximum of replicas per node, or None
    if the version has no such maximum.

    ``nodes`` are all nodes, ``wanted`` are the service's tasks that are to keep running, and ``created`` is the
    number of tasks that the plan creates.
    """
    limit = version.template.placement.max_replicas
    if not limit or version.spec.mode.is_global:
        return None
    taken = Counter(task.node_id for task in wanted if not task.status.state.ended)
    free = sum(max(limit - taken[node.id], 0) for node in nodes.values() if fitness.is_open(node))
    return free - taken[""] - created
