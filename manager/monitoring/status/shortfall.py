"""Decides from what runs whether a service is down or lacks replicas, whatever the cause. Pure.

- A service that has had no ready task for ``OUTAGE_GRACE`` is down. A service that has lacked a replica for
  ``PROGRESS_GRACE``, and has gained no other replica in that time, lacks replicas. Both are errors.
- Only the excuses in this module put the error off, and each excuse ends: a start within its terms, an old task
  within its stop grace period, a wait for a service that has such an excuse, a wait of up to ``START_GRACE``
  for a running job, and a restart delay after an exit with 0. So a cause that nobody has foreseen is an error too.
- A replica that has waited for a node until that was an error has no excuse until it is ready, unless it is new.
- An excuse only puts off the error. A server that has served before, and has had no ready task for
  ``OUTAGE_GRACE``, has an outage, which is at least a warning.
- A replica needs no task if its service is stopped, or if it has finished (``common/services/replicas.py``). Jobs
  are not judged here.

All times come from the store, so a new leader comes to the same verdict at once.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from pyswarm.common.causes import OVERDUE_CAUSES
from pyswarm.common.docker.update_order import serves_clients
from pyswarm.common.services.replicas import (
    STEP_TIME,
    ServiceReplica,
    ended_at,
    event_at,
    has_run,
    is_meant_to_end,
    lacking_since,
    ready_until,
    replicas_of,
)
from pyswarm.common.services.start_times import START_GRACE
from pyswarm.common.types import EPOCH, Service, ServiceStatus, Task, TaskState
from pyswarm.common.types.status import Condition, ReplicaHealth
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.statuses import is_on_live_node
from pyswarm.manager.consensus.state.taskhistory import PLACED, RELEASED, STOPPED
from pyswarm.manager.resources.domains.tasks import is_stopped
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback

OUTAGE_GRACE = timedelta(seconds=30)
PROGRESS_GRACE = timedelta(minutes=2)
#: A replica's first task takes nothing away from visitors, and usually has to pull the image.
FIRST_IMAGE_GRACE = timedelta(minutes=1)
_RESTING = {ReplicaHealth.FINISHED: Condition.FINISHED, ReplicaHealth.AWAITING_RESTART: Condition.AWAITING_RESTART}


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
    #: All replicas that lack a ready task, with or without an excuse.
    gaps: Sequence[Gap] = ()


_NONE = Shortfall()


def shortfall_of(view: View, service: Service, counts: ServiceStatus, now: datetime) -> Shortfall:
    """Returns what the service lacks. ``counts`` are its present numbers of tasks."""
    if is_stopped(view, service):
        return Shortfall(resting=counts.desired_tasks, condition=Condition.STOPPED)
    if service.spec.mode.is_job:
        live = (task for task in view.tasks.by_service(service.id) if not task.status.state.ended)
        is_done = counts.completed_tasks and not any(task.is_wanted for task in live)
        return Shortfall(condition=Condition.FINISHED) if is_done else _NONE
    updating = Condition.UPDATING if rollback.is_active(service) else None
    if counts.running_tasks >= max(counts.desired_tasks, 1):
        return Shortfall(condition=updating) if updating else _NONE
    if starting := _count_if_only_starting(view, service, counts, now):
        return Shortfall(excused=starting, condition=updating or Condition.STARTING)
    tasks, waits = view.tasks.by_service(service.id), _Waits(view)
    # Leaving out the replicas that ``counts`` has as running keeps the status of a large service quick.
    serving = [task for task in tasks if task.is_serving]
    counted_slots = {task.slot_key for task in serving if is_on_live_node(view, task)}
    lacking = replicas_of(service, (t for t in tasks if t.slot_key not in counted_slots), view.nodes.get, now)
    resting = [_RESTING[replica.state] for replica in lacking if replica.state in _RESTING]
    is_down = not counts.running_tasks and now - _lost_at(view, tasks) > OUTAGE_GRACE
    grace = OUTAGE_GRACE if is_down else PROGRESS_GRACE
    gaps = [waits.gap(service, replica, grace) for replica in lacking if replica.state not in _RESTING]
    if (taskless := max(counts.desired_tasks, 1) - counts.running_tasks - len(lacking)) > 0:
        gaps += [Gap(None, max([service.updated_at, *(task.updated_at for task in tasks)]))] * taskless
    unexcused = [gap for gap in gaps if now > gap.excused_until]
    overdue = [gap for gap in unexcused if now - gap.since > grace]
    if overdue and counts.running_tasks and now - _last_gain(serving) <= PROGRESS_GRACE:
        overdue = []
    condition = updating or (Condition.STARTING if gaps else min(resting, default=None))
    # A global service does not count the nodes on which it has finished.
    counted = [each for each in resting if not (service.spec.mode.is_global and each is Condition.FINISHED)]
    overdue.sort(key=lambda gap: gap.since)
    return Shortfall(overdue, len(counted), len(gaps) - len(unexcused), condition, gaps)


def outage_of(view: View, service: Service, counts: ServiceStatus, now: datetime) -> Gap | None:
    """Returns the replica that a server with an outage has lacked longest, and since when the server has had no
    ready task. Returns None for any other service.
    """
    if counts.running_tasks or not serves_clients(service) or is_meant_to_end(service, service.spec.task_template):
        return None
    tasks = view.tasks.by_service(service.id)
    if is_stopped(view, service) or not any(map(_shows_past_service, tasks)):
        return None
    gaps = [
        Gap(replica.task, lacking_since(replica.task, replica.tasks, view.nodes.get))
        for replica in replicas_of(service, tasks, view.nodes.get, now)
        if replica.state is not ReplicaHealth.FINISHED
    ]
    if not gaps:
        return None
    oldest = min(gaps, key=lambda gap: gap.since)
    since = max(oldest.since, _lost_at(view, tasks))
    return Gap(oldest.task, since) if now - since > OUTAGE_GRACE else None


def _shows_past_service(task: Task) -> bool:
    """Returns whether the task was ready at some time, or remembers an earlier task that was ready."""
    statuses = (task.status, *(failure.status for failure in task.past_failures))
    return bool(task.replaces) or any(status.running_since is not None for status in statuses)


def _lost_at(view: View, tasks: Sequence[Task]) -> datetime:
    """Returns when the last of these tasks, none of which is ready, ceased to be ready."""
    ends = (
        ready_until(task, view.nodes.get(task.node_id), view.tasks.by_slot(task.service_id, task.slot_key))
        for task in filter(has_run, tasks)
    )
    return max(ends, default=EPOCH)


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
    tasks = view.tasks.by_service(service.id)
    if not any(task.status.state is TaskState.STARTING for task in tasks) or any(map(_placed_late_at, tasks)):
        return 0
    wanted = [task for task in tasks if task.is_wanted]
    starting = sum(now <= starts_until(task) for task in wanted)
    slots = {task.slot_key for task in wanted}
    return starting if starting + counts.running_tasks == len(wanted) == len(slots) == counts.desired_tasks else 0


def _placed_late_at(task: Task) -> datetime | None:
    """Returns when the task got its node, if its replica had to wait for that node."""
    placed_at = event_at(task, PLACED)
    return placed_at if placed_at and placed_at - (task.needed_since or task.created_at) > STEP_TIME else None


def _last_gain(serving: Sequence[Task]) -> datetime:
    """Returns when the service with these serving tasks last gained a ready task. A restart is no gain."""
    return max((task.status.running_since or EPOCH for task in serving if not task.restarts), default=EPOCH)


def _stops_until(view: View, task: Task, since: datetime) -> datetime:
    """Returns until when the stop of an old task excuses its replica, which has had no ready task ``since``."""
    told_at, has_stopped = event_at(task, STOPPED), task.status.state is TaskState.SHUTDOWN
    if told_at is None or not (has_stopped or is_stopping(view, task)):
        return EPOCH
    has_waited_too_long = (_placed_late_at(task) or since) - since > OUTAGE_GRACE
    has_only_waited = has_waited_too_long or (has_stopped and task.status.container_status is None)
    if told_at - since > OUTAGE_GRACE and (has_run(task) or has_only_waited):
        # The replica was down long before the stop. Only a container whose slow start is cut short gets its time.
        return EPOCH
    deadline = told_at + timedelta(seconds=task.stop_timeout_s)
    return (min(deadline, ended_at(task)) if has_stopped else deadline) + STEP_TIME


class _Waits:
    """Works out for how long tasks that are on their way are excused, following their waits for other services."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._by_awaited: dict[tuple[str, bool], datetime] = {}

    def gap(self, service: Service, replica: ServiceReplica, grace: timedelta) -> Gap:
        """Returns the gap of a replica that should have a ready task and has none. Without an excuse, the gap is
        an error after ``grace``.
        """
        task = replica.task
        is_first = not (task.restarts or task.replaces or any(map(has_run, replica.tasks)))
        stops = [_stops_until(self._view, old, replica.since) for old in replica.tasks if old is not task]
        error_at = max([replica.since + grace, *stops])
        if not is_first and any(at > error_at for at in filter(None, map(_placed_late_at, replica.tasks))):
            return Gap(task, replica.since)
        # The store forgets the task that has run, so repeated updates must not renew the time for the first image.
        first_at = replica.since if is_first else None
        return Gap(task, replica.since, max([self.until(service, task, first_at), *stops]))

    def until(self, service: Service, task: Task, first_at: datetime | None) -> datetime:
        """Returns until when a task that is not ready is excused. ``first_at`` is when its replica got its first
        task, or None if the replica has run before.
        """
        if task.status.state.rank >= TaskState.RUNNING.rank:
            return EPOCH
        times = [starts_until(task)]
        if task.is_placed:
            times += [(event_at(task, RELEASED) or EPOCH) + STEP_TIME, (first_at or EPOCH) + FIRST_IMAGE_GRACE]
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
            self._by_awaited[key] = until + STEP_TIME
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
        return max(task.created_at + STEP_TIME, self.until(service, task, first_at))
