"""Decides from what runs whether a service is down or lacks replicas, whatever the cause. Pure.

- A service that has had no ready task for ``OUTAGE_GRACE`` is down. A service that has lacked a replica for
  ``PROGRESS_GRACE``, and has gained no other replica in that time, lacks replicas. Both are errors.
- Only the excuses in this module put the error off, and each excuse ends: a start within its terms, an old task
  within its stop grace period, a wait for a service that has such an excuse, a wait of up to ``START_GRACE``
  for a running job, and a restart delay after an exit with 0. So a cause that nobody has foreseen is an error too.
- A replica needs no task if its service is stopped, or if it has finished: it has no ports or domains, has exited
  with 0, and is not to be restarted. Jobs are not judged here.

All times come from the store, so a new leader comes to the same verdict at once.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from pyswarm.common.causes import OVERDUE_CAUSES, DecisionCause
from pyswarm.common.docker.update_order import declared_ports
from pyswarm.common.services.start_times import START_GRACE
from pyswarm.common.types import EPOCH, Service, ServiceStatus, Task, TaskState
from pyswarm.common.types.status import Condition
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.consensus.state.taskhistory import RELEASED, STOPPED
from pyswarm.manager.resources.domains.tasks import is_stopped
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.actions import RESTART

OUTAGE_GRACE = timedelta(seconds=30)
PROGRESS_GRACE = timedelta(minutes=2)
#: A replica's first task takes nothing away from visitors, and usually has to pull the image.
FIRST_IMAGE_GRACE = timedelta(minutes=1)
#: The time that a task gets for its next step after a wait has ended.
_STEP_TIME = timedelta(seconds=15)


class Gap(NamedTuple):
    """A replica that has had no ready task ``since`` a time. ``task`` is its newest task, if it has any."""

    task: Task | None
    since: datetime
    excused_until: datetime = EPOCH


class Shortfall(NamedTuple):
    """How a service's ready tasks compare with the tasks that it should have."""

    #: The replicas whose lack is an error, the oldest first.
    overdue: Sequence[Gap] = ()
    #: How many replicas need no task at present, and how many others lack a ready task with an excuse.
    resting: int = 0
    excused: int = 0
    #: What the service is doing, if it lacks tasks or is being updated.
    condition: Condition | None = None


_NONE = Shortfall()


def shortfall_of(view: View, service: Service, counts: ServiceStatus, now: datetime) -> Shortfall:
    """Returns what the service lacks. ``counts`` are its present numbers of tasks."""
    if is_stopped(view, service):
        return Shortfall(resting=counts.desired_tasks, condition=Condition.STOPPED)
    if service.spec.mode.is_job:
        is_done = counts.completed_tasks and not any(t.is_wanted for t in _unended(view, service))
        return Shortfall(condition=Condition.FINISHED) if is_done else _NONE
    updating = Condition.UPDATING if rollback.is_active(service) else None
    if counts.running_tasks >= max(counts.desired_tasks, 1):
        return Shortfall(condition=updating) if updating else _NONE
    if starting := _count_if_only_starting(view, service, counts, now):
        return Shortfall(excused=starting, condition=updating or Condition.STARTING)
    gaps, resting = _gaps(view, service, counts, now)
    unexcused = [gap for gap in gaps if now > gap.excused_until]
    if counts.running_tasks:
        overdue = [gap for gap in unexcused if now - gap.since > PROGRESS_GRACE]
        if overdue and now - _last_gain(view, service) <= PROGRESS_GRACE:
            overdue = []
    else:
        ran = (task for task in view.tasks.by_service(service.id) if _has_run(task))
        lost_at = max((_ready_until(view, task) for task in ran), default=EPOCH)
        grace = OUTAGE_GRACE if now - lost_at > OUTAGE_GRACE else PROGRESS_GRACE
        overdue = [gap for gap in unexcused if now - gap.since > grace]
    condition = updating or (Condition.STARTING if gaps else min(resting, default=None))
    # A global service does not count the nodes on which it has finished.
    counted = [each for each in resting if not (service.spec.mode.is_global and each is Condition.FINISHED)]
    return Shortfall(
        sorted(overdue, key=lambda gap: gap.since), len(counted), len(gaps) - len(unexcused), condition
    )


def is_server(service: Service) -> bool:
    """Returns whether the service has ports or domains, so that clients expect it to run."""
    return bool(service.endpoint.domains or declared_ports(service.endpoint.ports, service.spec.labels))


def has_given_up(task: Task) -> bool:
    """Returns whether the task has ended, and the restart policy does not replace it."""
    return task.stop_cause is DecisionCause.NOT_RESTARTED


def ended_at(task: Task) -> datetime:
    """Returns when the task ended, by a leader's clock."""
    return task.status.ended_at or task.updated_at


def is_stopping(view: View, task: Task) -> bool:
    """Returns whether the task was told to stop, and its container still runs on a node that reports."""
    return not task.is_wanted and task.status.has_process and not is_gone(view, task.node_id)


def starts_until(task: Task) -> datetime:
    """Returns until when a task whose container runs may take to become ready, or ``EPOCH`` for any other task."""
    status, check = task.status, task.spec.container_spec.healthcheck
    is_overdue = status.is_stuck or not OVERDUE_CAUSES.isdisjoint(status.causes)
    if status.state is not TaskState.STARTING or not status.has_process or is_overdue:
        return EPOCH
    start_period = timedelta(microseconds=check.start_period_ns // 1000 if check is not None else 0)
    # The node's clock may be wrong, so the time of the task's state counts only between two times of the leader.
    return max(task.created_at, min(status.timestamp, task.updated_at)) + START_GRACE + start_period


def _count_if_only_starting(view: View, service: Service, counts: ServiceStatus, now: datetime) -> int:
    """Returns how many replicas start within their terms if all other replicas are ready, and otherwise 0. This
    quick test spares a closer look when a whole swarm starts.
    """
    wanted = [task for task in view.tasks.by_service(service.id) if task.is_wanted]
    starting = sum(now <= starts_until(task) for task in wanted)
    slots = {task.slot_key for task in wanted}
    return starting if starting + counts.running_tasks == len(wanted) == len(slots) == counts.desired_tasks else 0


def _gaps(view: View, service: Service, counts: ServiceStatus, now: datetime) -> tuple[list[Gap], list[Condition]]:
    """Returns the replicas that should have a ready task and have none, and the conditions of those that rest."""
    every = view.tasks.by_service(service.id)
    ready_slots = {task.slot_key for task in every if task.is_serving and is_on_live_node(view, task)}
    by_slot: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in every:
        if (key := task.slot_key) not in ready_slots:
            by_slot[key].append(task)
    gaps: list[Gap] = []
    resting: list[Condition] = []
    waits = _Waits(view)
    for tasks in by_slot.values():
        tasks.sort(key=lambda task: task.created_at)
        newest = next((task for task in reversed(tasks) if task.is_wanted), tasks[-1])
        is_removed = not newest.is_wanted and not has_given_up(newest)
        if is_removed or (not newest.slot and is_gone(view, newest.node_id)):
            continue
        if newest.status.state is TaskState.COMPLETE and has_given_up(newest) and not is_server(service):
            resting.append(Condition.FINISHED)
            continue
        if now < (restart_at := _restart_after_success(newest, tasks)):
            resting.append(Condition.AWAITING_RESTART)
            continue
        stops = (_stops_until(view, task) for task in tasks if task is not newest)
        since = max(_lacking_since(view, newest, tasks), restart_at)
        is_first = not (newest.restarts or newest.replaces or any(map(_has_run, tasks)))
        # The store forgets the task that has run, so repeated updates must not renew the time for the first image.
        first_at = since if is_first else None
        gaps.append(Gap(newest, since, max([waits.until(service, newest, first_at), *stops])))
    taskless = max(counts.desired_tasks, 1) - counts.running_tasks - len(gaps) - len(resting)
    if taskless > 0:
        changed_at = max([service.updated_at, *(task.updated_at for task in every)])
        gaps += [Gap(None, changed_at)] * taskless
    return gaps, resting


def _restart_after_success(task: Task, in_slot: Sequence[Task]) -> datetime:
    """Returns the end of the task's restart delay if the task before it has exited with 0, or else ``EPOCH``."""
    earlier = [other.status for other in in_slot if other.created_at < task.created_at]
    before = task.past_failures[0].status if task.past_failures else next(reversed(earlier), None)
    if task.reason != RESTART or before is None or before.state is not TaskState.COMPLETE:
        return EPOCH
    return task.created_at + timedelta(seconds=task.spec.restart_policy.effective_delay_s)


def _lacking_since(view: View, newest: Task, in_slot: Sequence[Task]) -> datetime:
    """Returns since when a replica has needed a ready task and has had none. ``in_slot`` is sorted by age."""
    if _has_run(newest):
        return _ready_until(view, newest)
    since = newest.needed_since or newest.created_at
    for task in reversed(in_slot):
        if task.status.state.ended and ended_at(task) + _STEP_TIME < since:
            break  # In between the replica needed no task, as when its service was stopped.
        if _has_run(task):
            return _ready_until(view, task)
        since = min(since, task.needed_since or task.created_at)
    return since


def _has_run(task: Task) -> bool:
    return task.status.running_since is not None or task.status.state is TaskState.COMPLETE


def _ready_until(view: View, task: Task) -> datetime:
    """Returns when a task that has run, and is no longer ready, ceased to be ready."""
    node = view.nodes.get(task.node_id)
    lost_at = node.status.since if node is not None and not is_on_live_node(view, task) else None
    return min(filter(None, (task.status.ended_at, _event_at(task, STOPPED), lost_at, task.updated_at)))


def _last_gain(view: View, service: Service) -> datetime:
    """Returns when the service last gained a ready task. A restart is no gain."""
    tasks = (task for task in view.tasks.by_service(service.id) if task.is_serving and not task.restarts)
    return max((task.status.running_since or EPOCH for task in tasks), default=EPOCH)


def _stops_until(view: View, task: Task) -> datetime:
    """Returns until when the stop of an old task excuses its replica."""
    told_at, has_stopped = _event_at(task, STOPPED), task.status.state is TaskState.SHUTDOWN
    if told_at is None or not (has_stopped or is_stopping(view, task)):
        return EPOCH
    deadline = told_at + timedelta(seconds=task.stop_timeout_s)
    return (min(deadline, ended_at(task)) if has_stopped else deadline) + _STEP_TIME


def _event_at(task: Task, event: str) -> datetime | None:
    return next((each.at for each in task.history if each.event == event), None)


def _unended(view: View, service: Service) -> Iterable[Task]:
    return (task for task in view.tasks.by_service(service.id) if not task.status.state.ended)


class _Waits:
    """Works out for how long tasks that are on their way are excused, following their waits for other services."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._by_awaited: dict[tuple[str, bool], datetime] = {}

    def until(self, service: Service, task: Task, first_at: datetime | None) -> datetime:
        """Returns until when a task that is not ready is excused. ``first_at`` is when its replica got its first
        task, or None if the replica has run before.
        """
        if task.status.state.rank >= TaskState.RUNNING.rank:
            return EPOCH
        times = [starts_until(task), (_event_at(task, RELEASED) or EPOCH) + _STEP_TIME]
        if first_at is not None and task.is_placed:
            times.append(first_at + FIRST_IMAGE_GRACE)
        times += (self._awaited_until(other, must_end) for other, must_end in self._awaited(service, task))
        return max(times)

    def _awaited(self, service: Service, task: Task) -> Iterator[tuple[Service, bool]]:
        """Yields the services for which the task may be waiting, and whether it waits for their end."""
        for dependency in service.spec.pyswarm.depends_on if task.waiting_for else ():
            if (other := find_dependency(self._view, service.spec, dependency.service)) is not None:
                yield other, dependency.condition == "completed"
        owner_name = task.spec.pyswarm.network_service
        if owner_name and (owner := self._view.services.by_name(owner_name)) is not None:
            yield owner, False

    def _awaited_until(self, service: Service, must_end: bool) -> datetime:
        key = (service.id, must_end)
        if key not in self._by_awaited:
            self._by_awaited[key] = EPOCH  # Services that wait for each other have no excuse.
            tasks = self._view.tasks.by_service(service.id)
            until = max((self._task_until(service, task, must_end) for task in tasks), default=EPOCH)
            if rollback.is_active(service) and not service.awaits_promotion:
                # The task may wait for the whole update, which goes on as long as it creates tasks in time.
                patience_ns = rollback.config_of(service).delay_ns + service.spec.pyswarm.progress_deadline_ns
                created_at = max((task.created_at for task in tasks), default=EPOCH)
                until = max(until, created_at + timedelta(microseconds=patience_ns // 1000))
            self._by_awaited[key] = until + _STEP_TIME
        return self._by_awaited[key]

    def _task_until(self, service: Service, task: Task, must_end: bool) -> datetime:
        """Returns until when a task of an awaited service is, or was, on its way to what is awaited."""
        if task.status.state is TaskState.COMPLETE and must_end:
            return ended_at(task)
        if not task.is_wanted or task.restarts > 1:
            return EPOCH
        if task.is_serving:
            running_since = task.status.running_since or task.created_at
            return running_since + START_GRACE if must_end else running_since
        first_at = None if task.restarts else task.created_at
        return max(task.created_at + _STEP_TIME, self.until(service, task, first_at))
