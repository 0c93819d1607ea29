"""Records in each task that is created during an update what the update has to know about the slot's old task. The
old task may be deleted before the update asks. Pure.

- The new task *may lack a node* if the old task had no node either, or required the same of a node. Then the new
  version is not the reason why the slot is empty. The task loses that excuse if the update stops a task for it.
- The new task *may complete* if the old task has completed, or if there was none. Tasks that never ran do not
  count, and neither do earlier attempts of the same version, or a failed run of what might have completed, or
  the retry of such a run that has just begun.
- Outside an update, only the replacement of a task whose node has left may lack a node.
- The new task is *needed since* the time at which the old task began to wait for a node. So an update does not
  make a service that is down look as if it had only just begun to start.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.types import NodeAvailability, NodeState, Service, Task, TaskState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.taskhistory import may_have_run
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished
from pyswarm.manager.tasks.scheduler.requirements import requirements_of

#: How long the restart of a failed task has to run until it is taken for a server that has recovered.
_RECOVERED_AFTER_S = 60.0


def with_facts_of_predecessor(view: View, service: Service, task: Task, earlier: Sequence[Task]) -> Task:
    """Returns a new task with ``may_lack_node``, ``may_complete`` and ``needed_since``. ``earlier`` are the other
    tasks of its slot, the newest first.
    """
    is_served = any(other.is_serving for other in earlier)
    if earlier and not is_served and _has_waited_until(earlier[0], task.status.timestamp):
        task = replace(task, needed_since=earlier[0].needed_since or earlier[0].created_at)
    if not is_unfinished(service):
        return replace(task, may_lack_node=bool(earlier) and _has_lost_node(view, earlier[0]))
    if not earlier:
        return replace(task, may_lack_node=True, may_complete=True)
    old = [other for other in earlier if other.spec_version != task.spec_version]
    ran = next(filter(may_have_run, old), None)
    return replace(
        task,
        may_lack_node=_has_same_chances(task, old) if old else earlier[0].may_lack_node,
        may_complete=earlier[0].may_complete if ran is None else _was_meant_to_end(ran, task.status.timestamp),
    )


def _has_waited_until(task: Task, now: datetime) -> bool:
    """Returns whether a task has found no node, and has been wanted until the transaction of the time ``now``."""
    return task.lacks_node and (task.is_wanted or task.updated_at == now)


def _has_lost_node(view: View, task: Task) -> bool:
    """Returns whether the node of a replica's task is down, drained or removed."""
    if not task.is_placed or task.desired_state is TaskState.REMOVE:
        return False
    node = view.nodes.get(task.node_id)
    return node is None or node.status.state is NodeState.DOWN or node.spec.availability is NodeAvailability.DRAIN


def _was_meant_to_end(task: Task, now: datetime) -> bool:
    """Returns whether a task has completed, or is failing where its exit with 0 would have been accepted."""
    status = task.status
    if status.state is TaskState.COMPLETE:
        return True
    has_just_begun = (now - (status.running_since or now)).total_seconds() < _RECOVERED_AFTER_S
    if status.state is not TaskState.FAILED and not (task.restarts and has_just_begun):
        return False
    return task.may_complete or task.spec_version == 0


def _has_same_chances(task: Task, old: Sequence[Task]) -> bool:
    """Returns whether the slot's old version would find no node if the new task finds none."""
    if old[0].lacks_node and not any(other.is_serving for other in old):
        return True
    new, former = requirements_of(task), requirements_of(old[0])
    # Each image has a mark of its own, which says nothing about the nodes that can run it.
    return replace(new, platform=new.platform._replace(image_mark=former.platform.image_mark)) == former


def without_excuse(in_slot: Sequence[Task]) -> list[Task]:
    """Returns the slot's tasks that have no node yet, without ``may_lack_node``. Call it when the update has
    stopped a task of the slot, because the update must not go on emptying slots that it cannot fill.
    """
    waiting = (task for task in in_slot if task.may_lack_node and task.is_wanted and not task.is_placed)
    return [replace(task, may_lack_node=False) for task in waiting]
