"""Decides which starting tasks the other tasks of their stack may reach while the service has no healthy task.
Members of a cluster such as etcd need that, as each is healthy only once it has reached the others. Pure.
"""

from pyswarm.common.causes import TaskCause
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.starting_peers import lets_peers_in
from pyswarm.common.types import Node, Service, Task, TaskState
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.plan_rollback import PAUSED, ROLLBACK_PAUSED, ROLLBACK_STARTED


def is_open_to_peers(task: Task, service: Service, node: Node) -> bool:
    """Returns whether the task is starting on ``node``, and may be reached by its peers. A task that has been
    healthy is in the state ``running``, so it never counts.
    """
    status = task.status
    if status.state is not TaskState.STARTING or status.is_out_of_service or TaskCause.PAUSED in status.causes:
        return False
    spec = versions_of(service).for_slot(task.slot_key).spec
    return task.is_wanted and lets_peers_in(spec) and not _is_of_failed_release(task, service, node)


def _is_of_failed_release(task: Task, service: Service, node: Node) -> bool:
    """Returns whether the task has the spec and build of an update that is paused or is being rolled back."""
    state = service.update_state
    if state == PAUSED:
        return is_clean(versions_of(service).newest, task, node)
    if state == ROLLBACK_STARTED:
        return not is_clean(versions_of(service).newest, task, node)
    return state == ROLLBACK_PAUSED
