"""The move of a slot to another node, which ``swarm rebalance`` has started. Pure.

The old task stops once the new one runs. A new task that fails is not restarted, so the old one stays.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from pyswarm.common.types import SECOND_NS, Service, Task
from pyswarm.common.types.task import MADE_BY_REBALANCE

#: Why the old task is told to end, and why the new one is.
MOVED: Final = "moved to a node with fewer tasks"
NOT_MOVED: Final = "the move was given up"
#: The node had room a moment ago, so a task that is not placed by then has lost it.
PLACEMENT_TIMEOUT_S = 10.0


class SlotMove(NamedTuple):
    """Two tasks of one slot."""

    old: Task
    new: Task

    def timeout_s(self, service: Service) -> float | None:
        """How long after its creation the new task has to run; None if there is no limit."""
        if not self.new.is_placed:
            return PLACEMENT_TIMEOUT_S
        return service.spec.pyswarm.progress_deadline_ns / SECOND_NS or None


def move_among(wanted: Sequence[Task]) -> SlotMove | None:
    """The move of which a slot's wanted tasks consist."""
    for new in wanted if len(wanted) == 2 else ():
        for old in wanted:
            if new.reason == MADE_BY_REBALANCE and new.replaces == old.id:
                return SlotMove(old, new)
    return None
