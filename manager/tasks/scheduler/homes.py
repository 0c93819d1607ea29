"""Finds a replica's *home*, the node with its anonymous volumes or with the paths that it has written to. Pure.

The rules for placing a task there are at the top of ``plan.py``.
"""

from contextlib import ExitStack

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import Task, TaskState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.unnamed_volumes import gives_up_data, home_of
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot


def usable_home(view: View, cluster: ClusterLoad, now_s: float, task: Task) -> NodeLoad | None:
    """Returns the node with the unnamed data of the task's replica, or None. Crashes count against that node
    only if the task would start there without its data anyway.
    """
    home = cluster.loads.get(home_of(view, task))
    if home is None or not task.past_failures:
        return home
    last = task.past_failures[0].status
    has_not_run = last.state is TaskState.REJECTED or TaskCause.START_FAILED in last.causes
    is_avoided = home.id in cluster.failures.avoided(task, now_s)
    return None if is_avoided and (has_not_run or gives_up_data(view, task)) else home


def fits_after_stops(task: Task, home: NodeLoad, snapshot: SchedulerSnapshot) -> bool:
    """Returns whether a task fits on the node ``home`` once the tasks of its slot that are stopping there have
    ended. A task that hangs does not count.
    """
    with ExitStack() as stack:
        for other in home.placed.values():
            is_of_slot = (other.service_id, other.slot) == (task.service_id, task.slot)
            if is_of_slot and not other.is_wanted and not other.status.is_stuck:
                stack.enter_context(snapshot.cluster.without(other))
        return NodeFilters(snapshot.requirements_of(task), snapshot.policy).failed(home) is None
