"""Gives each replica of a service its state. The status, the history of deployments and the clients that wait all
use this verdict, and add only their own timeouts. Pure.

- A replica is a slot, such as ``web.3``, that successive tasks fill. A global service has one on each node.
- A replica serves if any of its tasks serves. Otherwise its newest task decides, and a task that is to run is
  preferred.
- A replica whose tasks were all told to stop is left out. So is a global service's replica on a node that is away,
  unless it has finished. Of a job, only the present run counts.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from pyswarm.common.causes import OVERDUE_CAUSES, DecisionCause, TaskCause
from pyswarm.common.docker.update_order import is_published, serves_clients
from pyswarm.common.types import EPOCH, Node, Service, Task, TaskSpec, TaskState
from pyswarm.common.types.status import ReplicaHealth
from pyswarm.common.types.task import MADE_BY_RESTART, MADE_BY_UPDATE, STOPPED_EVENT

#: The time that a task gets for its next step after a wait has ended.
STEP_TIME: Final = timedelta(seconds=15)

NodeOf = Callable[[str], Node | None]


class ServiceReplica(NamedTuple):
    """The state of one replica, the task that decides it, and all of the replica's tasks, the oldest first.

    ``since`` is when the replica began to serve, or else since when it has had no ready task. A restart delay
    after an exit with 0 does not count, so the time may lie ahead.
    """

    state: ReplicaHealth
    since: datetime
    task: Task
    tasks: Sequence[Task]


def replicas_of(
    service: Service,
    tasks: Iterable[Task],
    node_of: NodeOf,
    now: datetime,
    is_current: Callable[[Task], bool] | None = None,
) -> list[ServiceReplica]:
    """Returns the replicas that the service's ``tasks`` fill. With ``is_current``, only the tasks of the wanted
    version count, and a replica that is left with a task of another version is ``OUTDATED``.
    """
    run = service.job_run
    by_slot: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in tasks:
        if task.job_iteration == run and task.desired_state is not TaskState.REMOVE:
            by_slot[task.slot_key].append(task)
    replicas = []
    for in_slot in by_slot.values():
        if len(in_slot) > 1:
            in_slot.sort(key=lambda task: task.created_at)
        replica = _replica(service, list(filter(is_current, in_slot)), node_of, now)
        is_decided = replica is not None and (replica.task.is_wanted or replica.task is in_slot[-1])
        if is_current is not None and not is_decided:
            old = _replica(service, [task for task in in_slot if task.is_wanted], node_of, now)
            replica = old._replace(state=ReplicaHealth.OUTDATED) if old is not None else replica
        if replica is not None:
            replicas.append(replica)
    return replicas


def state_of(service: Service, task: Task, node: Node | None) -> ReplicaHealth:
    """Returns the state that one task, which is to run or is not restarted, gives its replica."""
    status = task.status
    if status.state is TaskState.COMPLETE and is_meant_to_end(service, task.spec):
        return ReplicaHealth.FINISHED
    if status.state.ended or status.is_out_of_service or (task.is_placed and (node is None or not node.is_live)):
        return ReplicaHealth.FAILED if has_given_up(task) else ReplicaHealth.FAILING
    if status.state is TaskState.RUNNING:
        running = ReplicaHealth.SERVING if task.job_iteration is None else ReplicaHealth.RUNNING
        return ReplicaHealth.PAUSED if status.is_paused else running
    if TaskCause.HELD in status.causes:
        return ReplicaHealth.HELD
    if task.is_stranded and task.job_iteration is None:
        return ReplicaHealth.STRANDED
    if not task.is_placed:
        return ReplicaHealth.UNPLACED if status.err and not task.waiting_for else ReplicaHealth.WAITING
    if status.state is task.desired_state is TaskState.READY:
        is_delayed = task.reason == MADE_BY_RESTART and not task.waiting_for
        return ReplicaHealth.STARTING if is_delayed else ReplicaHealth.WAITING
    return ReplicaHealth.STARTING if OVERDUE_CAUSES.isdisjoint(status.causes) else ReplicaHealth.UNREADY


def is_meant_to_end(owner: Service | Task, spec: TaskSpec) -> bool:
    """Returns whether a task with ``spec`` has done its work when it exits with 0. That is so in a job, and if the
    task is not restarted then and is no server. ``expose`` does not count if the task is never restarted.
    ``owner`` is the task's service, or the task itself.
    """
    is_job = owner.job_iteration is not None if isinstance(owner, Task) else owner.spec.mode.is_job
    if is_job or spec.restart_policy.condition == "any":
        return is_job
    # A migration often inherits ``expose`` from its server, through ``extends`` or a YAML anchor.
    return not (is_published(owner) if spec.restart_policy.condition == "none" else serves_clients(owner))


def has_given_up(task: Task) -> bool:
    """Returns whether the task has ended, and the restart policy does not replace it."""
    return task.stop_cause is DecisionCause.NOT_RESTARTED


def ended_at(task: Task) -> datetime:
    """Returns when the task ended, by a leader's clock."""
    return task.status.ended_at or task.updated_at


def event_at(task: Task, event: str) -> datetime | None:
    """Returns the time of the first such event in the task's history, or None if there is none."""
    return next((entry.at for entry in task.history if entry.event == event), None)


def has_run(task: Task) -> bool:
    """Returns whether the task was ready at some time, or has completed."""
    return task.status.running_since is not None or task.status.state is TaskState.COMPLETE


def ready_until(task: Task, node: Node | None, in_slot: Iterable[Task]) -> datetime:
    """Returns when a task that has run, and is no longer ready, ceased to be ready. ``in_slot`` are the tasks of
    its replica.
    """
    lost_at = node.status.since if node is not None and not node.is_live else None
    if lost_at is not None and task.is_serving:
        return lost_at  # The task itself has not changed since it started.
    if lost_at is None and _was_stopped_while_away(task, node):
        # A task on a lost node may be stopped long after the loss, and a node that has returned or was removed no
        # longer says when it was lost. The task's replacements have waited for a node since then.
        later = (other for other in in_slot if other.created_at > task.created_at)
        lost_at = min(filter(None, map(_needed_for_lost_task, later)), default=None)
    return min(filter(None, (task.status.ended_at, event_at(task, STOPPED_EVENT), lost_at, task.updated_at)))


def _needed_for_lost_task(later: Task) -> datetime | None:
    """Returns since when a later task of the replica has been needed in place of a lost task. Returns None for
    the task of an update, a restart or a rebalancing, which may have been created while the lost task served.
    """
    is_replacement = later.reason not in (MADE_BY_UPDATE, MADE_BY_RESTART) and not later.replaces
    return later.needed_since or (later.created_at if is_replacement else None)


def _was_stopped_while_away(task: Task, node: Node | None) -> bool:
    """Returns whether the task had not ended when its node was removed, or was told to stop before its live node
    returned and had not ended by then.
    """
    if node is None:
        return task.status.state is TaskState.ORPHANED
    told_at, returned_at = event_at(task, STOPPED_EVENT), node.status.since
    if told_at is None or returned_at is None:
        return False
    return told_at < returned_at and (not task.status.state.ended or returned_at <= ended_at(task))


def _replica(service: Service, tasks: Sequence[Task], node_of: NodeOf, now: datetime) -> ServiceReplica | None:
    """Returns the replica that has these tasks, which are sorted by age, or None if it is left out."""
    for task in tasks:
        # A job's task counts although it has completed after it was told to stop, as on a drained node.
        if task.job_iteration is not None and task.status.state is TaskState.COMPLETE:
            return ServiceReplica(ReplicaHealth.FINISHED, ended_at(task), task, tasks)
    newest = tasks[-1] if tasks and has_given_up(tasks[-1]) else None
    for task in tasks:
        if task.is_wanted:
            newest, state = task, state_of(service, task, node_of(task.node_id))
            if state is ReplicaHealth.SERVING or state is ReplicaHealth.RUNNING:
                return ServiceReplica(state, task.status.running_since or EPOCH, task, tasks)
    if newest is None:
        return None
    node = node_of(newest.node_id)
    state = state_of(service, newest, node)
    if not newest.slot and (node is None or node.status.is_away) and state is not ReplicaHealth.FINISHED:
        return None
    restart_at = _restart_after_success(newest, tasks)
    since = max(lacking_since(newest, tasks, node_of), restart_at)
    is_resting = now < restart_at and not newest.status.state.ended
    return ServiceReplica(ReplicaHealth.AWAITING_RESTART if is_resting else state, since, newest, tasks)


def _restart_after_success(task: Task, in_slot: Sequence[Task]) -> datetime:
    """Returns the end of the task's restart delay if the task before it has exited with 0, or else ``EPOCH``."""
    if task.reason != MADE_BY_RESTART:
        return EPOCH
    earlier = [other.status for other in in_slot if other.created_at < task.created_at]
    before = task.past_failures[0].status if task.past_failures else next(reversed(earlier), None)
    if before is None or before.state is not TaskState.COMPLETE:
        return EPOCH
    return task.created_at + timedelta(seconds=task.spec.restart_policy.effective_delay_s)


def lacking_since(newest: Task, in_slot: Sequence[Task], node_of: NodeOf) -> datetime:
    """Returns since when a replica has needed a ready task and has had none. ``in_slot`` is sorted by age."""
    if has_run(newest):
        return ready_until(newest, node_of(newest.node_id), in_slot)
    since = newest.needed_since or newest.created_at
    for task in reversed(in_slot):
        if task.status.state.ended and ended_at(task) + STEP_TIME < since:
            break  # In between the replica needed no task, as when its service was stopped.
        if has_run(task):
            return ready_until(task, node_of(task.node_id), in_slot)
        since = min(since, task.needed_since or task.created_at)
    return since
