"""Finds a replica's *home*, the node with its anonymous volumes or with the paths that it has written to. Pure.

The rules for placing a task there are at the top of ``plan.py``.
"""

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import Task, TaskState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.unnamed_volumes import gives_up_data, home_of
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad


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
