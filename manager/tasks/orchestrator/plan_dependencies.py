"""Decides how long a service's tasks are held for the services that it depends on. Pure.

Once everything that the service depends on was there, its tasks are never held again, whatever happens to the
other services later. Only an update waits when a job that the service depends on runs again, as that job often
prepares the update.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from pyswarm.common.types import Dependency, Service, Task, TaskState
from pyswarm.common.types.service import ScheduleStatus
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active, is_going_back

#: Returns the service of a name with all its tasks on record; None if there is none.
Find = Callable[[str], tuple[Service, Sequence[Task]] | None]


def is_gated(service: Service) -> bool:
    """Whether the service's new tasks are held until what it depends on is there."""
    return bool(service.spec.pyswarm.depends_on) and service.dependencies_met is None


def listens(service: Service) -> bool:
    """Whether the service has to be planned again when a service that it depends on changes."""
    return is_gated(service) or (is_active(service) and any(_runs_again(service)))


def waits_for(service: Service, find: Find) -> str:
    """Says what the tasks of a gated service are held for, or what the update of any other service waits for.
    Empty once everything is there."""
    dependencies = service.spec.pyswarm.depends_on
    if not is_gated(service):
        dependencies = tuple(d for d in _runs_again(service) if find(d.service) is not None)
    # The agent holds a sidecar for its owner, whose task may not run before the sidecar listens on its port.
    owner = service.spec.task_template.pyswarm.network_service
    missing = [text for text in (_missing(d, find) for d in dependencies if d.service != owner) if text]
    return f"waiting for {', '.join(missing)}" if missing else ""


def is_met(dependency: Dependency, service: Service, tasks: Sequence[Task]) -> bool:
    """Whether the service, with all its tasks on record, has reached the condition."""
    there, wanted = _count(dependency, service, tasks)
    return there >= wanted


def _runs_again(service: Service) -> Iterator[Dependency]:
    """The jobs for whose next run an update waits. A rollback does not wait: the previous spec did not need it."""
    if not is_going_back(service):
        yield from (d for d in service.spec.pyswarm.depends_on if d.condition == "completed")


def _missing(dependency: Dependency, find: Find) -> str:
    name = dependency.service
    found = find(name)
    if found is None:
        return f"{name}, which does not exist"
    service, tasks = found
    if dependency.condition == "completed" and not service.spec.mode.is_job:
        return f"{name} to be completed, which is no job"
    if dependency.condition != "completed" and service.schedule is not None:
        return ""  # it may not run for months
    there, wanted = _count(dependency, service, tasks)
    if there >= wanted:
        return ""
    return f"{name} to be {dependency.condition} ({there} of {wanted} tasks)"


def _count(dependency: Dependency, service: Service, tasks: Sequence[Task]) -> tuple[int, int]:
    """How many slots meet the condition, and how many have to."""
    iteration = service.job_status.job_iteration.index if service.job_status is not None else None
    if service.spec.mode.is_job:
        tasks = [t for t in tasks if t.job_iteration == iteration]
        if not tasks and service.schedule == ScheduleStatus():
            return 0, 0  # no run is to come, as after a rollback of its project
    if dependency.condition == "completed":
        there = _slots(t for t in tasks if t.status.state is TaskState.COMPLETE)
    elif dependency.condition == "healthy":
        # A task with a health check is running only once it is healthy.
        there = _slots(t for t in tasks if t.is_serving)
    else:
        there = _slots(t for t in tasks if t.status.state in (TaskState.RUNNING, TaskState.COMPLETE))
    if service.spec.mode.is_global:
        # The slots are known only from the tasks there are. With none yet, one is waited for.
        known = {t.slot_key for t in tasks if t.is_wanted or t.status.state is TaskState.COMPLETE}
        return len(there & known), max(len(known), 1)
    wanted = service.spec.replicas
    if service.spec.mode.is_job:
        all_at_once = min(service.spec.max_concurrent, service.spec.completions)
        wanted = service.spec.completions if dependency.condition == "completed" else all_at_once
    return min(len(there), wanted), wanted


def _slots(tasks: Iterable[Task]) -> set[int | str]:
    return {task.slot_key for task in tasks}
