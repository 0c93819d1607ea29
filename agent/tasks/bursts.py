"""Decides whether tasks' status reports may wait for each other in a *burst*, in which a host starts or replaces
several tasks of a large service at once. Pure.

Each message to the leader leads to writes to Raft and etcd, and to work on every host. Tasks that are reported
together share that cost, and also take their next step together. Reports wait only if all of this is true:

- Each report says that a task is being prepared, is prepared, serves, or has stopped as it was told to. A failure,
  a new MAC address and data in an image's volume do not wait. Neither does the state STARTING, because it makes
  the task's own names resolve.
- The engine is still working on another task of the same service, whose report is worth waiting for.
- At least ``MIN_NEW_TASKS`` tasks of the service are new on this host, so a small update does not wait.
- At least ``MIN_SERVING_TASKS`` other tasks of the service serve on this host, so no client needs the new tasks.
- The host has no processor time to spare, so it could not take the next steps sooner. The caller checks that.

The leader acts only on what it has stored. So it withdraws no task for a replacement whose report still waits, and
a change of leader loses nothing.
"""

from collections.abc import Sequence, Set

from pyswarm.common.types import Task, TaskState, TaskStatus

MIN_NEW_TASKS = 3
MIN_SERVING_TASKS = 8

_PREPARING = frozenset({TaskState.ACCEPTED, TaskState.PREPARING})

#: A task as the leader has assigned it, and its status as this host has observed it.
LocalTask = tuple[Task, TaskStatus]


def is_routine(task: Task, status: TaskStatus) -> bool:
    """Returns whether the task's status is of a kind whose report may wait in a burst."""
    if task.is_attachment or status.image_volumes:
        return False
    if not task.is_wanted:
        return status.state is TaskState.SHUTDOWN
    return status.state in _PREPARING or status.state is TaskState.READY or status.can_serve


def are_in_burst(unreported_ids: Set[str], tasks: Sequence[LocalTask]) -> bool:
    """Returns whether each of the tasks ``unreported_ids`` belongs to a service that has a burst on this host.
    ``tasks`` are all tasks of the host.
    """
    by_service: dict[str, list[LocalTask]] = {
        task.service_id: [] for task, _ in tasks if task.id in unreported_ids
    }
    for task, status in tasks:
        if task.service_id in by_service and not status.state.ended:
            by_service[task.service_id].append((task, status))
    return all(_has_burst(service_tasks, unreported_ids) for service_tasks in by_service.values())


def _has_burst(service_tasks: Sequence[LocalTask], unreported_ids: Set[str]) -> bool:
    new_count = serving_count = 0
    for task, status in service_tasks:
        if not task.is_wanted:
            continue
        if task.id in unreported_ids or status.state is not TaskState.RUNNING:
            new_count += 1
        elif status.can_serve:
            serving_count += 1
    is_large = new_count >= MIN_NEW_TASKS and serving_count >= MIN_SERVING_TASKS
    return is_large and any(_occupies_engine(task, status) for task, status in service_tasks)


def _occupies_engine(task: Task, status: TaskStatus) -> bool:
    """Returns whether the container of a task that has not ended is being created, started or stopped."""
    is_starting = status.state is TaskState.STARTING and not status.has_process
    return status.state in _PREPARING or is_starting or not task.is_wanted
