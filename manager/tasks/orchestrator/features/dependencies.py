"""Decides how long a service's tasks wait for the services that it depends on. Pure.

- New tasks are prepared but not started until all dependencies meet their conditions. Until then the service is
  *gated*.
- After that its tasks do not wait again if one of the other services fails or stops. The service can become gated
  again, for example when it gets other dependencies, is started after a stop, or is a job that runs again. A
  recovery gates it too, but only for some of its dependencies (``recovery_order.py``).
- An update of a service that is not gated still waits while a job that the service depends on runs again, because
  that job often prepares the update. A rollback does not wait for a job. ``changed_dependencies.py`` has the
  wait for a dependency that is being updated too.
- ``started`` asks only that containers have started. Their tasks are still awaited until they run, because only
  then do they get traffic. But a task may need the waiting service to become healthy or to listen. So this extra
  wait ends at most ``MAX_EXTRA_WAIT`` after the first container has started or crashed. It also ends at the third
  crash in a row, because the first crash will soon be gone from the task history.
- ``healthy`` waits for all replicas. Replicas for which no node has room get the same extra wait, from when the
  first replica is healthy.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime, timedelta

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.start_times import MAX_EXTRA_WAIT, extra_wait_s
from pyswarm.common.types import SECOND_NS, Dependency, HealthConfig, Service, Task, TaskState
from pyswarm.common.types.service import ScheduleStatus
from pyswarm.manager.tasks.orchestrator.gates import is_gated
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active, is_going_back

#: A function that returns the service with a name and all its stored tasks, or None if there is no such service.
Find = Callable[[str], tuple[Service, Sequence[Task]] | None]
_CRASH_LOOP = 3


def watches_dependencies(service: Service) -> bool:
    """Returns whether the service has to be planned again when a service that it depends on changes: its tasks
    still wait for their dependencies, or it is being updated or rolled back.
    """
    return is_gated(service) or is_active(service)


def waits_for(service: Service, find: Find, now: datetime) -> str:
    """Returns a text such as ``waiting for db to be healthy (0 of 1 tasks)``, or an empty string if the service
    waits for none of its dependencies.

    Until the dependencies have been met once, each of them counts. Later only jobs that must complete count,
    because an update waits for them to run again. The service whose network namespace this service uses
    counts only if it has to be healthy. ``find`` returns a service and its tasks by name.
    """
    dependencies = service.spec.pyswarm.depends_on
    if not is_gated(service):
        dependencies = tuple(d for d in _awaited_jobs(service) if find(d.service) is not None)
    # The agent holds a sidecar for its owner, whose task may not run before the sidecar listens on its port.
    owner = versions_of(service).newest.template.pyswarm.network_service
    missing = []
    for dependency in dependencies:
        if dependency.service == owner and dependency.condition != "healthy":
            continue
        if (found := find(dependency.service)) is None:
            missing.append(f"{dependency.service}, which does not exist")
        elif text := describe_unmet(dependency, *found, now):
            missing.append(text)
    return f"waiting for {', '.join(missing)}" if missing else ""


def next_extra_wait_end(service: Service, find: Find, now: datetime) -> datetime | None:
    """Returns the next time at which a gated service stops waiting for more than one of its dependencies asks, or
    None if there is no such time.
    """
    if not is_gated(service):
        return None
    ends = []
    for dependency in service.spec.pyswarm.depends_on:
        if (found := find(dependency.service)) is not None:
            end = extra_wait_end(dependency, *found)
            if end is not None and end > now:
                ends.append(end)
    return min(ends, default=None)


def is_met(dependency: Dependency, service: Service, tasks: Sequence[Task]) -> bool:
    """Returns whether ``service``, which is depended on, has reached the dependency's condition.

    ``tasks`` are all stored tasks of that service.
    """
    reached, wanted = _count(dependency, service, tasks)
    return reached >= wanted


def _awaited_jobs(service: Service) -> Iterator[Dependency]:
    """Yields the dependencies on jobs that must complete, for which an update of the service waits.

    Yields none during a rollback, because the previous spec did not need the jobs' new runs.
    """
    if not is_going_back(service):
        yield from (d for d in service.spec.pyswarm.depends_on if d.condition == "completed")


def describe_unmet(dependency: Dependency, service: Service, tasks: Sequence[Task], now: datetime) -> str:
    """Describes an unmet dependency on another service, as in ``db to be healthy (0 of 1 tasks)``; returns an
    empty string if it is met.

    A dependency on a scheduled job counts as met, unless it asks for the job's completion. ``tasks`` are all
    stored tasks of ``service``, which is depended on.
    """
    name = dependency.service
    if dependency.condition == "completed" and not service.spec.mode.is_job:
        return f"{name} to be completed, which is no job"
    if dependency.condition != "completed" and service.schedule is not None:
        return ""  # it may not run for months
    reached, wanted = _count(dependency, service, tasks)
    if reached >= wanted:
        return ""
    end = extra_wait_end(dependency, service, tasks)
    is_extra_wait = dependency.condition == "started" or reached + len(_unplaced_slots(tasks)) >= wanted
    if is_extra_wait and end is not None and now >= end:
        return ""
    return f"{name} to be {dependency.condition} ({reached} of {wanted} tasks)"


def extra_wait_end(dependency: Dependency, service: Service, tasks: Sequence[Task]) -> datetime | None:
    """Returns when the wait for more than the dependency asks is over, or None if that wait has not begun."""
    if dependency.condition == "started":
        begun = [task for task in tasks if task.is_wanted and task.status.has_process]
        for crashes in _latest_crashes(tasks).values():
            begun += crashes
        # The engine's defaults stand in for the image's settings, which the managers do not know.
        check = versions_of(service).newest.template.container_spec.healthcheck or HealthConfig()
        wait_s = extra_wait_s(check.start_period_ns / SECOND_NS, check.interval_ns / SECOND_NS, check.retries)
        longest = timedelta(seconds=wait_s)
    elif dependency.condition == "healthy":
        begun, longest = [task for task in tasks if task.is_serving], MAX_EXTRA_WAIT
    else:
        return None
    if not begun:
        return None
    # The report of its process or of its crash is usually the last change of a task that does not run.
    return min(task.status.running_since or task.updated_at for task in begun) + longest


def _unplaced_slots(tasks: Sequence[Task]) -> set[int | str]:
    """Returns the slots in which none of the wanted tasks has a node."""
    wanted = [task for task in tasks if task.is_wanted]
    return _slots(wanted) - _slots(task for task in wanted if task.is_placed)


def _latest_crashes(tasks: Sequence[Task]) -> dict[int | str, list[Task]]:
    """Returns, by slot, the tasks whose containers have exited with an error since the slot last had a task that
    runs, has completed or was stopped.
    """
    crashes: dict[int | str, list[Task]] = {}
    for task in sorted(tasks, key=lambda task: task.created_at):
        status = task.status
        if status.state is TaskState.FAILED and status.container_status and status.container_status.exit_code:
            crashes.setdefault(task.slot_key, []).append(task)
        elif status.state.rank > TaskState.STARTING.rank:
            crashes.pop(task.slot_key, None)
    return crashes


def _is_crash_loop(crashes: Sequence[Task]) -> bool:
    """Returns whether a slot with these latest crashes keeps crashing."""
    # A short task history holds fewer crashes than the slot has had.
    return max(len(crashes), crashes[-1].restarts + 1) >= _CRASH_LOOP


def _count(dependency: Dependency, service: Service, tasks: Sequence[Task]) -> tuple[int, int]:
    """Returns how many replicas of ``service`` meet the condition of a dependency on it (started, healthy or
    completed), and how many must meet it.
    """
    iteration = service.job_run
    if service.spec.mode.is_job:
        tasks = [t for t in tasks if t.job_iteration == iteration]
        if not tasks and service.schedule == ScheduleStatus():
            return 0, 0  # no run is to come, as after a rollback of its project
    if dependency.condition == "completed":
        reached = _slots(t for t in tasks if t.status.state is TaskState.COMPLETE)
    elif dependency.condition == "healthy":
        # A task with a health check is running only once it is healthy.
        reached = _slots(t for t in tasks if t.is_serving)
    else:
        reached = _slots(t for t in tasks if t.status.state in (TaskState.RUNNING, TaskState.COMPLETE))
        reached |= {slot for slot, crashes in _latest_crashes(tasks).items() if _is_crash_loop(crashes)}
    if service.spec.mode.is_global:
        # A global service's slots are known only from its tasks. If it has no task yet, one task is awaited.
        known = {t.slot_key for t in tasks if t.is_wanted or t.status.state is TaskState.COMPLETE}
        return len(reached & known), max(len(known), 1)
    wanted = service.spec.replicas
    if service.spec.mode.is_job:
        all_at_once = min(service.spec.max_concurrent, service.spec.completions)
        wanted = service.spec.completions if dependency.condition == "completed" else all_at_once
    return min(len(reached), wanted), wanted


def _slots(tasks: Iterable[Task]) -> set[int | str]:
    return {task.slot_key for task in tasks}
