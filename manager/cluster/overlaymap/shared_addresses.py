"""Chooses which of the tasks that share a fixed address is listed in the overlay map. Pure.

Hosts learn of one task for each address, so they all reach the same task, whatever the network's transport is:

1. The task that is to run, even while a cut-off host still runs an earlier task.
2. Otherwise a task that has started. So a task that is stopping keeps the address from its prepared replacement.
3. Among equals, the newest task.
"""

from datetime import datetime

from pyswarm.common.types import Task, TaskState
from pyswarm.manager.consensus.state.view import View


def sharers_of(view: View, task: Task) -> list[Task]:
    """Returns the other tasks that hold an address which ``task`` has or had."""
    found = []
    for attached in task.networks:
        holders = view.tasks.sharing_address(attached.network_id, attached.addr)
        found += [holder for holder in holders if holder.id != task.id]
    return found


def is_outranked(view: View, task: Task) -> bool:
    """Returns whether another task is reached at one of this task's addresses."""
    return any(other.is_placed and _precedence(other) > _precedence(task) for other in sharers_of(view, task))


def _precedence(task: Task) -> tuple[bool, bool, datetime, str]:
    is_to_run = task.is_wanted and task.desired_state is not TaskState.READY
    return is_to_run, task.status.state.rank >= TaskState.STARTING.rank, task.created_at, task.id
