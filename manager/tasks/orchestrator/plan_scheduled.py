"""Plans a job service with a cron schedule: begins a run when it is due and the previous one is over. Pure."""

from collections.abc import Iterator, Sequence
from datetime import timedelta

from msgspec.structs import replace

from pyswarm.common.types import JobStatus, Task, TaskState, timestamp
from pyswarm.common.types.service import ScheduleStatus
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.actions import Plan, Step
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_jobs import by_run, retiring_steps, run_steps
from pyswarm.manager.tasks.orchestrator.schedule import next_iteration, next_run_of

#: The maximum of restarts if the restart policy sets none. Without a limit, a failing run would never end.
DEFAULT_MAX_ATTEMPTS = 2
#: The longest time between two readings of the wall clock, because timers do not notice when the clock is set.
CLOCK_CHECK_S = 60.0
#: A clock that is set back by more than this was wrong before, as cron also assumes, and the next run is computed
#: again. After a smaller step back, no run is repeated.
CLOCK_CORRECTION = timedelta(hours=3)


def plan_scheduled(
    planning: PlanContext, status: JobStatus, schedule: ScheduleStatus, tasks: Sequence[Task]
) -> Plan:
    """Returns the plan for a scheduled job: it advances or ends the current run, or begins the next run when
    due.
    """
    service = planning.service
    present, former = by_run(service, tasks)
    steps = tuple(retiring_steps(planning, former))
    if not schedule.is_running:
        changed = _when_idle(planning, status, schedule)
    else:
        planning.default_max_attempts = DEFAULT_MAX_ATTEMPTS
        outdated = tuple(Step(service, (action,)) for action in _replace_outdated(planning, present))
        steps += outdated or run_steps(planning, present, former)
        is_over = not steps and all(_is_over(planning, task) for task in tasks)
        changed = replace(status, schedule=replace(schedule, is_running=False)) if is_over else None
    if changed is not None:
        steps += (Step(service, (act.SetJobStatus(changed),)),)
    return Plan(steps, planning.wake_at_s)


def _when_idle(planning: PlanContext, status: JobStatus, schedule: ScheduleStatus) -> JobStatus | None:
    """Returns the new status of a scheduled job that is between runs, or None if the status stays as it is.

    The new status begins the run that is due, or corrects the time of the next run after the clock was set back
    far.
    """
    spec, now, due = planning.service.spec, timestamp(planning.now_s), schedule.next_run
    if due is None:
        return None
    if due <= now:
        return next_iteration(status, now, ScheduleStatus(next_run_of(spec, now), is_running=True))
    if due > (next_run_of(spec, now + CLOCK_CORRECTION) or due):
        return replace(status, schedule=ScheduleStatus(next_run_of(spec, now)))
    planning.wake_at(min(due.timestamp(), planning.now_s + CLOCK_CHECK_S))
    return None


def _replace_outdated(planning: PlanContext, present: Sequence[Task]) -> Iterator[act.ChangeTask]:
    """Yields the actions that stop those tasks of a scheduled job's current run that have an outdated spec, and
    have no node yet or are not allowed to start yet.

    The update of the job may have removed what these tasks wait for.
    """
    for task in present:
        is_waiting = not task.is_placed or task.desired_state is TaskState.READY
        if task.is_wanted and is_waiting and not planning.is_clean(task):
            yield act.ChangeTask(task, TaskState.SHUTDOWN, act.UPDATE)


def _is_over(planning: PlanContext, task: Task) -> bool:
    """Returns whether the task has completed, or was told to stop and need not be waited for any longer."""
    return task.status.state is TaskState.COMPLETE or (not task.is_wanted and planning.has_stopped(task))
