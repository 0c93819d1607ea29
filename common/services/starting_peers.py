"""Decides which starting tasks the other tasks of their stack may reach while the service has no healthy task.
Members of a cluster such as etcd need that, as each is healthy only once it has reached the others. Pure.
"""

from pyswarm.common.docker.labels import PROJECT_LABEL, REACH_STARTING_LABEL
from pyswarm.common.types import Service, ServiceSpec, Task, TaskState


def lets_peers_in(spec: ServiceSpec) -> bool:
    """Returns whether the service follows Docker Compose's rule, and not Docker Swarm's."""
    default = "true" if PROJECT_LABEL in spec.labels else "false"
    return spec.labels.get(REACH_STARTING_LABEL, default) == "true"


def is_open_to_peers(task: Task, service: Service) -> bool:
    """Returns whether the task is starting, and may be reached by its peers. A task that has been healthy is in
    the state ``running``, so it never counts.
    """
    is_starting = task.status.state is TaskState.STARTING and task.is_wanted and not task.status.unhealthy
    return is_starting and lets_peers_in(service.spec) and not _is_of_failed_release(task, service)


def _is_of_failed_release(task: Task, service: Service) -> bool:
    """Returns whether the task has the settings of an update that is paused or is being rolled back."""
    state = service.update_status.state if service.update_status is not None else ""
    has_present_settings = task.spec == service.spec.task_template
    if state == "paused":
        return has_present_settings
    if state == "rollback_paused":
        return True
    return state == "rollback_started" and not has_present_settings
