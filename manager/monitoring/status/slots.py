"""Decides which slots of a service are in trouble, as opposed to on their way to running. Pure.

A slot is a numbered replica, such as ``web.3``, that successive tasks fill. As a rule, a slot is in trouble if:

- its tasks fail, until a new task runs. After repeated failures, the new task must also have run for a while;
- the scheduler has found no node for its task for some seconds, or the task waits for a database on a node that is
  down;
- its task is paused;
- its task's container runs, and is overdue to listen or to pass its health check;
- its task is slow to start, beyond its terms;
- it belongs to a scheduled job, and still runs well after the next run was due.

These rules report a failure early, and explain it. Whatever they miss or excuse, ``shortfall.py`` finds a replica
that stays without a ready task.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from enum import IntEnum
from itertools import takewhile
from typing import NamedTuple

from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.update_order import serves_clients
from pyswarm.common.services.replicas import ended_at, has_given_up, state_of
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.services.start_times import START_GRACE
from pyswarm.common.types import RestartPolicy, Service, Task, TaskState
from pyswarm.common.types.status import ReplicaHealth
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.shortfall import is_stopping, starts_until
from pyswarm.manager.resources.domains.tasks import is_stopped
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.former_writers import FormerWriters
from pyswarm.manager.resources.volume_records.moved_paths import moved_since_restore
from pyswarm.manager.tasks.orchestrator.details import ended_unasked
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.past_failures import deleted_failures
from pyswarm.manager.tasks.orchestrator.schedule import next_run_of

#: A task may lack a node for a moment, for example until a node has reported that another task has ended.
PLACEMENT_GRACE = timedelta(seconds=5)
#: After repeated failures, a task has recovered once it has run for twice as long as the last failed task, but
#: within these bounds.
MIN_RECOVERY, MAX_RECOVERY = timedelta(seconds=30), timedelta(minutes=10)
#: The time that is allowed for a node to report a task's end.
_REPORT_TIME = timedelta(seconds=2)
#: A task that exits with 0 sooner than this has not started properly, unless it is meant to run periodically.
_PROPER_START = timedelta(seconds=10)
_WITHOUT_NODE = (ReplicaHealth.UNPLACED, ReplicaHealth.STRANDED, ReplicaHealth.HELD)
_DEFAULT_DELAY_S = RestartPolicy().effective_delay_s


class Symptom(IntEnum):
    """The kinds of trouble that a service replica (slot) can have. A lower value explains more, and is reported
    first.
    """

    FAILING = 1
    UNPLACED = 2
    PAUSED = 3
    #: The container runs, but does not listen or has not been healthy yet.
    UNREADY = 4
    #: The replica has had no ready task for too long, and no other symptom explains that.
    MISSING = 5
    SLOW = 6
    OVERDUE = 7


class SlotTrouble(NamedTuple):
    """Describes what is wrong with one slot of a service, and since when.

    ``task`` is the slot's present task, or for a scheduled job possibly the task that has failed in the previous
    run. With the symptom ``FAILING``, ``failures`` are the slot's tasks that have failed in a row, the newest
    first. Otherwise ``failures`` is empty.
    """

    symptom: Symptom
    task: Task
    since: datetime
    failures: Sequence[Task] = ()


def slot_troubles(view: View, service: Service, now: datetime) -> list[SlotTrouble]:
    """Returns what is wrong with a service's slots, such as tasks that fail or find no node. The result is sorted
    by the kind of trouble, and then with the oldest first. For a job, only its present run counts.
    """
    run = service.job_run
    tasks = view.tasks.by_service(service.id)
    suspects = [task for task in tasks if task.job_iteration == run and _is_suspect(task, now)]
    if not suspects:
        return []
    with_history = {task.slot_key for task in tasks if task.status.state.ended}
    suspects = [task for task in suspects if not _starts_well(task, now) or task.slot_key in with_history]
    found = list(filter(None, (_trouble(view, service, task, now) for task in suspects)))
    # A stopping task still has its ports and reservations, which a new one may be waiting for.
    if found and any(is_stopping(view, task) for task in tasks):
        found = [trouble for trouble in found if trouble.symptom is not Symptom.UNPLACED]
    return sorted(found, key=trouble_order)


def schedule_troubles(view: View, service: Service, now: datetime) -> list[SlotTrouble]:
    """Returns the troubles of a job service that runs on a schedule and is running now: the replicas (slots) that
    have failed for good in the previous run and not yet completed in this run, and the tasks that still run well
    after the next run was due.
    """
    schedule, job = service.schedule, service.job_status
    if schedule is None or job is None or not schedule.is_running:
        return []
    tasks, run = view.tasks.by_service(service.id), job.job_iteration.index
    present = [task for task in tasks if task.job_iteration == run]
    completed = {task.slot_key for task in present if task.status.state is TaskState.COMPLETE}
    found = []
    for task in tasks:
        if task.job_iteration != run - 1 or task.slot_key in completed or not has_given_up(task):
            continue
        if failures := _consecutive_failures(view, service, task):
            found.append(SlotTrouble(Symptom.FAILING, task, ended_at(failures[-1]), failures))
    due = schedule.next_run
    if due is not None and now >= min(due + START_GRACE, next_run_of(service.spec, due) or due):
        running = (task for task in present if task.status.state is TaskState.RUNNING)
        found += [SlotTrouble(Symptom.OVERDUE, task, due) for task in running]
    return sorted(found, key=trouble_order)


def trouble_order(trouble: SlotTrouble) -> tuple[Symptom, datetime, str]:
    """Returns the key that sorts troubles by their kind, and then with the oldest first."""
    return trouble.symptom, trouble.since, trouble.task.id


def is_recovering(trouble: SlotTrouble, repaired_at: datetime, now: datetime) -> bool:
    """Returns whether a service replica (slot) whose tasks kept failing now has a running task that is not
    expected to fail too.

    That is so if the task is healthy and has run for over twice as long as the last failed task, plus
    ``_REPORT_TIME``. A healthy task also counts if ``repaired_at``, the latest start of the service's
    dependencies, is after the last failed task was created.
    """
    task, failures = trouble.task, trouble.failures
    if trouble.symptom is not Symptom.FAILING or not task.is_serving:
        return False
    has_outlived = now - (task.status.running_since or now) > 2 * _run_time(failures[0]) + _REPORT_TIME
    return has_outlived or repaired_at > failures[0].created_at


def _is_suspect(task: Task, now: datetime) -> bool:
    """Returns whether a task may be in trouble and needs a closer look. This quick test rules out nearly all tasks
    of a large swarm.
    """
    if not task.is_serving:
        return task.is_wanted or has_given_up(task)
    return task.restarts > 1 and now - (task.status.running_since or now) < MAX_RECOVERY


def _starts_well(task: Task, now: datetime) -> bool:
    """Returns whether a task that is no restart has lately begun to start, and has nothing to report."""
    status = task.status
    is_plain = status.state is TaskState.STARTING and not status.causes and not task.restarts
    return is_plain and now - task.created_at <= START_GRACE


def _trouble(view: View, service: Service, task: Task, now: datetime) -> SlotTrouble | None:
    status, state = task.status, state_of(service, task, view.nodes.get(task.node_id))
    if task.node_id and not task.slot and is_gone(view, task.node_id):
        return None  # a global service has no task on such a node
    if state is ReplicaHealth.PAUSED:
        return SlotTrouble(Symptom.PAUSED, task, status.timestamp)
    if state is ReplicaHealth.HELD and not _has_outdated_volume(view, task):
        return None  # an operation on its volume shows its own progress
    is_refused = state in _WITHOUT_NODE and not task.waiting_for
    if is_refused or FormerWriters(view).silent_writer(task) is not None:
        is_late = now - task.created_at > PLACEMENT_GRACE
        return SlotTrouble(Symptom.UNPLACED, task, task.created_at) if is_late else None
    failures = _consecutive_failures(view, service, task)
    if state is ReplicaHealth.UNREADY and (not failures or _has_outlived(task, failures[0], now)):
        return SlotTrouble(Symptom.UNREADY, task, task.created_at)
    if failures and not (task.is_serving and _has_recovered(task, failures, now)):
        return SlotTrouble(Symptom.FAILING, task, ended_at(failures[-1]), failures)
    is_starting = task.is_wanted and status.state.rank < TaskState.RUNNING.rank
    delay = timedelta(seconds=task.spec.restart_policy.effective_delay_s)
    is_late = now > max(task.created_at + START_GRACE + delay, starts_until(task))
    if is_starting and is_late and not task.is_successor and not task.waiting_for:
        return SlotTrouble(Symptom.SLOW, task, task.created_at)
    return None


def _has_outlived(task: Task, failed: Task, now: datetime) -> bool:
    """Returns whether a task has lasted twice as long as the ``failed`` task before it, so that this failure no
    longer explains why the task is not ready.
    """
    return now - task.created_at > 2 * (ended_at(failed) - failed.created_at)


def _has_outdated_volume(view: View, task: Task) -> bool:
    """Returns whether the task's service replica (slot) has a volume of which another node has a newer copy. Such
    a task is kept stopped, usually until a user chooses between the copies.
    """
    outdated = [volume for volume in view.volumes.values() if volume.replication.newer_node_id]
    outdated += [volume for volume, _ in moved_since_restore(view)]
    claims = (claim for volume in outdated for claim in volume.claims)
    return any((claim.service_id, claim.slot) == (task.service_id, task.slot) for claim in claims)


def _consecutive_failures(view: View, service: Service, task: Task) -> list[Task]:
    """Returns the tasks of the same service replica (slot) that have failed in a row before ``task``, or up to and
    including it if it has ended, the newest first. Tasks with another spec or image do not count, nor do those
    before a task that ran for long.

    The list is empty if ``task`` has ended and was replaced already, or no longer matches the service's spec.
    """
    in_slot = list(view.tasks.by_slot(service.id, task.slot_key))
    # Only the failures that have counted as restarts had the task's spec.
    in_slot += deleted_failures(task, in_slot, limit=task.restarts)
    earlier = sorted(
        (
            other
            for other in in_slot
            if other.created_at < task.created_at and other.job_iteration == task.job_iteration
        ),
        key=lambda other: other.created_at,
        reverse=True,
    )
    if task.status.state.ended:
        is_replaced = len(earlier) + 1 < sum(other.job_iteration == task.job_iteration for other in in_slot)
        if is_replaced or not is_clean(
            versions_of(service).for_slot(task.slot_key), task, view.nodes.get(task.node_id)
        ):
            return []
        if _has_left_site_down(view, service, task):
            return [task]
        earlier.insert(0, task)
    failed = list(
        takewhile(lambda other: _has_failed(service, other) and _has_same_spec_and_image(other, task), earlier)
    )
    # A task that ran for long did not fail for the same reason as the one before it.
    for position, failure in enumerate(failed):
        if _run_time(failure) > MAX_RECOVERY:
            return failed[: position + 1]
    return failed


def _has_left_site_down(view: View, service: Service, task: Task) -> bool:
    """Returns whether the task has exited with code 0 for good, and no other task answers the service's domains.

    A service without domains may end like that, but the visitors of a domain get the status 503.
    """
    if not service.endpoint.domains or service.spec.mode.is_job or is_stopped(view, service):
        return False
    has_exited = task.status.state is TaskState.COMPLETE and has_given_up(task)
    return has_exited and not any(other.is_serving for other in view.tasks.by_service(service.id))


def _has_same_spec_and_image(task: Task, other: Task) -> bool:
    return task.image_key == other.image_key and (
        task.spec is other.spec or without_volumes(task.spec) == without_volumes(other.spec)
    )


def _has_failed(service: Service, task: Task) -> bool:
    if task.status.state is not TaskState.COMPLETE:
        return ended_unasked(task)
    policy = task.spec.restart_policy
    is_periodic = policy.effective_delay_s > _DEFAULT_DELAY_S and not serves_clients(service)
    should_stay = policy.condition == "any" and not is_periodic and _run_time(task) < _PROPER_START
    return should_stay and not service.spec.mode.is_job and ended_unasked(task)


def _has_recovered(task: Task, failures: Sequence[Task], now: datetime) -> bool:
    """Returns whether a running task shows that its service replica has recovered from the ``failures`` of earlier
    tasks: at once after a single failure, and after repeated failures only once it has run for long enough.

    A task in a crash loop runs for a moment each time, which must not hide the problem.
    """
    needed = min(max(2 * _run_time(failures[0]), MIN_RECOVERY), MAX_RECOVERY)
    return len(failures) < 2 or now - (task.status.running_since or now) >= needed


def _run_time(task: Task) -> timedelta:
    return ended_at(task) - (task.status.running_since or ended_at(task))
