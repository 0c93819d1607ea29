"""Remembers on which nodes tasks have failed recently, so that the scheduler uses these nodes last."""

from collections import deque
from collections.abc import Mapping

from pyswarm.common.types import Task

#: After this many failures of one version of a service within ``FAILURE_MEMORY_S``, a node is used last for that
#: version.
FAILURES_TO_AVOID = 5
FAILURE_MEMORY_S = 300.0
#: How many failures of one version on one node are remembered.
MAX_REMEMBERED = 100
#: The number of service versions above which the versions without a recent failure are forgotten.
MAX_VERSIONS = 1_000

Key = tuple[str, int]


class Failures:
    """Records recent task failures for each node, service and spec version, so that a corrected spec starts
    afresh.
    """

    def __init__(self) -> None:
        self._at_s: dict[Key, dict[str, deque[float]]] = {}

    def note(self, task: Task, at_s: float) -> None:
        """Records that a task failed on its node. A task without a service is ignored."""
        if not task.service_id:
            return
        by_node = self._at_s.setdefault((task.service_id, task.spec_version), {})
        by_node.setdefault(task.node_id, deque(maxlen=MAX_REMEMBERED)).append(at_s)
        if len(self._at_s) > MAX_VERSIONS:
            self._forget_older(at_s - FAILURE_MEMORY_S)

    def avoided(self, task: Task, now_s: float) -> Mapping[str, int]:
        """Returns the number of recent failures by node ID, for the nodes on which tasks with this task's service
        and spec version have failed at least ``FAILURES_TO_AVOID`` times within ``FAILURE_MEMORY_S``.
        """
        by_node = self._at_s.get((task.service_id, task.spec_version))
        if not by_node:
            return {}
        counts = {n: sum(1 for at_s in times if at_s >= now_s - FAILURE_MEMORY_S) for n, times in by_node.items()}
        return {node_id: count for node_id, count in counts.items() if count >= FAILURES_TO_AVOID}

    def forget_node(self, node_id: str) -> None:
        """Forgets the failures on a node that was removed."""
        for by_node in self._at_s.values():
            by_node.pop(node_id, None)

    def _forget_older(self, than_s: float) -> None:
        for key, by_node in list(self._at_s.items()):
            if all(max(times) < than_s for times in by_node.values()):
                del self._at_s[key]
