"""Counts how many tasks of a service run and should run, as lists of services show it. Pure."""

from pyswarm.common.types import Service, ServiceStatus, Task, TaskState
from pyswarm.manager.consensus.state.view import View


def status_of(view: View, service: Service) -> ServiceStatus:
    """Returns the numbers of a service's running, desired and completed tasks.

    Of a job service, only the current run counts. A task does not count as running if it is told to stop, is
    unhealthy or paused, or went down with its node.
    """
    tasks = view.tasks.by_service(service.id)
    if (run := service.job_run) is not None:
        tasks = [task for task in tasks if task.job_iteration == run]
    completed = sum(t.status.state is TaskState.COMPLETE for t in tasks) if service.spec.mode.is_job else 0
    return ServiceStatus(
        service_id=service.id,
        running_tasks=sum(task.is_serving and is_on_live_node(view, task) for task in tasks),
        desired_tasks=_desired(view, service, tasks),
        completed_tasks=completed,
    )


def is_on_live_node(view: View, task: Task) -> bool:
    """Returns whether the task's node exists and its containers still run, as far as the managers know."""
    node = view.nodes.get(task.node_id)
    return node is not None and node.is_live


def _desired(view: View, service: Service, tasks: list[Task]) -> int:
    if service.stopped is not None:
        return 0
    match service.spec.mode.kind:
        case "replicated":
            return service.spec.replicas
        case "replicated-job":
            return service.spec.max_concurrent
        case "global":
            return _desired_of_global(view, tasks)
        case _:
            return _desired_of_global(
                view, [task for task in tasks if task.status.state is not TaskState.COMPLETE]
            )


def _desired_of_global(view: View, tasks: list[Task]) -> int:
    """Returns the desired number of tasks of a global service or global job, counted from ``tasks``.

    A task that is held back, such as during its restart delay, counts unless another task is to run on its node
    meanwhile. A task on a node that is away may still run, but is not counted.
    """
    wanted = [task for task in tasks if task.is_wanted and not _is_away(view, task)]
    running = [task.node_id for task in wanted if task.desired_state is not TaskState.READY]
    return len(running) + len({task.node_id for task in wanted}.difference(running))


def _is_away(view: View, task: Task) -> bool:
    node = view.nodes.get(task.node_id)
    return node is not None and node.status.is_away
