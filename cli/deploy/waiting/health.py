"""Decides from successive snapshots of a project's services and tasks whether the services are up, on their way,
or will never be up. Pure.

A service is up by the rules in ``common/services/readiness.py``. A scheduled job is up unless it was removed
or stopped. A slot is one replica, which successive tasks fill. A service has failed if:

- it was removed or stopped,
- its update is paused, or has begun to roll back since the deployment,
- a task has failed, and the restart policy gives its slot no other task,
- a new task has not listened for ``LISTEN_WAIT_S``, and the user has set no timeout,
- the tasks of one slot were rejected ``MAX_REJECTIONS`` times,
- a slot still crashes ``CRASH_TIMEOUT_S`` after its first crash and after the other services have started, or
  ``MAX_CRASH_TIMEOUT_S`` after its first crash, or
- a task has failed its health check while no other service was starting, or after the time for a slow start.

For the last three rules, tasks that had ended before the deployment or that it replaces do not count. The project
is stuck if a service is blocked (for example, its tasks are pending or wait for another service), and for
``BLOCKED_TIMEOUT_S`` no watched service has been starting or restarting, and no task has been stopping.
"""

from __future__ import annotations

import enum
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.causes import task_causes, update_facts
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.specs.mode import completions_of, is_job, mode_of
from pyswarm.cli.specs.schedule import has_schedule, is_scheduled, schedule_status
from pyswarm.cli.tasks.canaries import awaits_promotion, wait_text
from pyswarm.cli.tasks.replicas import SeenReplica, is_meant_to_end
from pyswarm.cli.tasks.states import (
    awaits_port,
    extras_of,
    has_ended,
    has_failed,
    has_process,
    is_being_removed,
    is_complete,
    is_overdue,
    is_running,
    is_stopped,
    is_wanted,
    name_of,
    obstacle_of,
    one_line,
    reason_to_stay_ended,
    slot_of,
    state_of,
)
from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import EXPOSE_LABEL
from pyswarm.common.services import readiness, update_messages
from pyswarm.common.services.readiness import CLIENT_STABLE_AFTER_FAILURE_S, CLIENT_STABLE_S
from pyswarm.common.services.task_texts import split_note, without_task_prefix
from pyswarm.common.types.status import ReplicaHealth

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task, UpdateStatus

#: How long a slot may go on crashing once the other services have started. Programs often exit until their
#: database answers, so earlier crashes do not count.
CRASH_TIMEOUT_S = 20.0
#: How long a slot may go on crashing even while other services are still starting.
MAX_CRASH_TIMEOUT_S = 120.0
#: How long tasks may be pending or held while nothing in the project moves.
BLOCKED_TIMEOUT_S = 15.0
#: How many rejected tasks of one slot make the service fail. The second attempt may be on another node.
MAX_REJECTIONS = 2
#: How long a new task may take to listen, if its predecessor has listened.
LISTEN_WAIT_S = 180.0

_PAUSED = {"paused": "its update is paused", "rollback_paused": "its rollback is paused"}
#: The states of a replica that gets on by itself, and of a replica whose task cannot.
_MOVING = {
    ReplicaHealth.STARTING,
    ReplicaHealth.UNREADY,
    ReplicaHealth.HELD,
    ReplicaHealth.RUNNING,
    ReplicaHealth.AWAITING_RESTART,
}
_BLOCKED = {ReplicaHealth.WAITING, ReplicaHealth.UNPLACED, ReplicaHealth.STRANDED, ReplicaHealth.PAUSED}


class Phase(enum.Enum):
    """How far a service has come while ``compose up`` waits for it."""

    UP = enum.auto()
    STARTING = enum.auto()
    #: A task has failed, and is tried again.
    RESTARTING = enum.auto()
    #: The service makes no progress, for example because its tasks are pending or wait for another service.
    BLOCKED = enum.auto()
    FAILED = enum.auto()


class ServiceProgress(NamedTuple):
    """A service's phase, such as ``STARTING`` or ``FAILED``, and a line that describes its progress. ``task`` is
    the task whose log may explain a failure. ``is_down`` says that a new container runs but is not ready,
    and that no other task serves meanwhile.
    """

    phase: Phase
    text: str
    task: Task | None = None
    is_down: bool = False


class ProjectHealth:
    """Tracks whether each of the services ``names`` is up, starting, restarting, blocked or has failed, over
    successive snapshots of the project's services and tasks.

    Tasks that have already failed in the snapshot ``before`` the deployment do not count, unless the managers
    refuse to restart them. ``has_timeout`` says that the user has chosen how long to wait.
    """

    def __init__(
        self, names: Iterable[str], before: ProjectSnapshot, now: datetime, *, has_timeout: bool = False
    ) -> None:
        listen_wait_s = math.inf if has_timeout else LISTEN_WAIT_S
        self._services = {name: _ServiceHealth(name, before, now, listen_wait_s) for name in names}
        self._moved_at = now
        self.statuses: dict[str, ServiceProgress] = {}

    def observe(self, snapshot: ProjectSnapshot, now: datetime) -> None:
        """Updates ``statuses``, which has each service's phase (such as ``STARTING``) and progress line, from a
        new snapshot of the project's services and tasks.
        """
        starting = {name for name, status in self.statuses.items() if status.phase is Phase.STARTING}
        self.statuses = {
            name: service.observe(snapshot, now, others_start=bool(starting - {name}))
            for name, service in self._services.items()
        }
        # A task that stops may hold the port or the volume that a pending one needs.
        stops = any(_is_stopping(task, snapshot) for tasks in snapshot.tasks.values() for task in tasks)
        if stops or self.in_phase(Phase.STARTING) or self.in_phase(Phase.RESTARTING):
            self._moved_at = now

    def note_outage(self, duration_s: float) -> None:
        """Extends the time after which waiting services count as stuck by the duration of an outage of the
        managers, as no task could make progress without a leader.
        """
        self._moved_at += timedelta(seconds=duration_s)

    def in_phase(self, phase: Phase) -> list[str]:
        """Returns the names of the services that are in this phase."""
        return [name for name, status in self.statuses.items() if status.phase is phase]

    def is_stuck(self, now: datetime) -> bool:
        """Returns whether a service is blocked (for example, its tasks are pending or wait for another service),
        and for ``BLOCKED_TIMEOUT_S`` no watched service has been starting or restarting, and no task has been
        stopping.
        """
        return bool(self.in_phase(Phase.BLOCKED)) and (now - self._moved_at).total_seconds() >= BLOCKED_TIMEOUT_S


def halted(service: Service, snapshot: ProjectSnapshot) -> str:
    """Returns why the swarm has stopped trying to run the service as specified: its update is paused, or a failed
    task is not restarted. The result is empty if the swarm still tries.
    """
    state = _update_state(service)
    if state in _PAUSED:
        return _PAUSED[state]
    task = _given_up(snapshot.replicas(service))
    return f"{_name(task, snapshot)} has failed" if task else ""


def awaits_former_ports(service: Service, snapshot: ProjectSnapshot, labels: Mapping[str, str]) -> str:
    """Returns why the service needs new tasks if a task waits to listen while the new ``labels`` change the
    service's ``expose``, or else "". A change of labels alone would not reach that task.
    """
    is_changed = service["Spec"].get("Labels", {}).get(EXPOSE_LABEL) != labels.get(EXPOSE_LABEL)
    is_waiting = any(map(awaits_port, snapshot.current_tasks(service)))
    return "a task waits for its former ports" if is_changed and is_waiting else ""


def is_complete_job(service: Service, snapshot: ProjectSnapshot) -> bool:
    """Returns whether the service is a job (``replicated-job`` or ``global-job``) whose present run has
    completed.
    """
    states = [replica.state for replica in snapshot.replicas(service)]
    return is_job(mode_of(service["Spec"])) and readiness.are_filled(states, _replica_count(service))


def wanted_count(service: Service, snapshot: ProjectSnapshot) -> int:
    """Returns how many of the service's tasks must run or complete."""
    return readiness.wanted_count([r.state for r in snapshot.replicas(service)], _replica_count(service))


def awaited_count(service: Service, snapshot: ProjectSnapshot) -> int:
    """Returns ``wanted_count`` without the stranded replicas, whose start is not waited for."""
    return readiness.awaited_count([r.state for r in snapshot.replicas(service)], _replica_count(service))


def has_health_check(task: Task) -> bool:
    """Returns whether the task's spec defines a health check. A health check of the image is not known here."""
    return bool(task["Spec"]["ContainerSpec"].get("Healthcheck", {}).get("Test", ["NONE"]) != ["NONE"])


class _ServiceHealth:
    """Tracks the failures and running times of one service's tasks, and derives the service's phase, such as
    ``STARTING`` or ``FAILED``, from each snapshot of the project.
    """

    def __init__(self, name: str, before: ProjectSnapshot, now: datetime, listen_wait_s: float) -> None:
        self._name = name
        self._listen_wait_s = listen_wait_s
        self._awaits_port_since: dict[str, datetime] = {}
        #: The IDs of the tasks that were seen to start more slowly than they should.
        self._overdue: set[str] = set()
        service = before.services.get(name)
        tasks = before.tasks_of(service) if service else []
        self._earlier_update = _update_of(service or {}).get("StartedAt")
        self._counted = {task["ID"] for task in _with_past_failures(tasks) if has_ended(task)}
        # The hosts' clocks may differ from this one, so they are trusted only for tasks that ran before.
        self._running_since = {
            task["ID"]: min(now, parse_time(task["Status"]["Timestamp"])) for task in tasks if is_running(task)
        }
        self._earlier_ids = {task["ID"] for task in tasks}
        self._rejections: Counter[str] = Counter()
        #: When each slot's first crash was seen, and when another service was last seen starting.
        self._crashed_at: dict[str, datetime] = {}
        self._excused_at = now
        self._last_failed: Task | None = None
        self._is_hopeless = False
        self._has_update_failed = False

    def observe(self, snapshot: ProjectSnapshot, now: datetime, *, others_start: bool) -> ServiceProgress:
        """Counts the service's new failures, and returns its phase, such as ``STARTING``, and its progress line.
        ``others_start`` says whether another service is starting, in which case crashes are tolerated for longer.
        """
        service = snapshot.services.get(self._name)
        if service is None:
            return ServiceProgress(Phase.FAILED, "it was removed")
        if is_stopped(service):
            return ServiceProgress(Phase.FAILED, "it was stopped")
        if is_scheduled(service):
            # A rollback holds a job back in the same way, though it has no schedule.
            return ServiceProgress(
                Phase.UP, schedule_status(service) if has_schedule(service["Spec"]) else "not run"
            )
        if others_start:
            self._excused_at = now
        for task in _with_past_failures(snapshot.tasks_of(service)):
            if task["ID"] in self._earlier_ids and task["ID"] not in snapshot.up_to_date and has_ended(task):
                self._counted.add(task["ID"])
            if task["ID"] not in self._counted and _counts_as_failure(task, service):
                self._count(task, now)
            if is_overdue(task):
                self._overdue.add(task["ID"])
        failure = self._failure(service, snapshot) or self._failure_to_listen(service, snapshot, now)
        return failure or self._progress(service, snapshot, now)

    def _failure_to_listen(
        self, service: Service, snapshot: ProjectSnapshot, now: datetime
    ) -> ServiceProgress | None:
        """Returns the progress of a service whose new task has not listened in time, or else None."""
        for task in snapshot.current_tasks(service):
            if is_wanted(task) and awaits_port(task):
                waited_s = (now - self._awaits_port_since.setdefault(task["ID"], now)).total_seconds()
                if waited_s >= self._listen_wait_s:
                    text = f"{_name(task, snapshot)} does not listen after {self._listen_wait_s:.0f}s"
                    return ServiceProgress(Phase.FAILED, text, task)
        return None

    def _count(self, task: Task, now: datetime) -> None:
        """Notes a newly failed task, and marks the service as failed for good if the tasks of that replica were
        rejected too often or have crashed for too long, or if the task was unhealthy while no other service was
        starting.
        """
        self._counted.add(task["ID"])
        self._last_failed = task
        slot = slot_of(task)
        if state_of(task) == "rejected":
            self._rejections[slot] += 1
            self._is_hopeless |= self._rejections[slot] >= MAX_REJECTIONS
            return
        first = self._crashed_at.setdefault(slot, now)
        self._is_hopeless |= (
            (now - max(first, self._excused_at)).total_seconds() >= CRASH_TIMEOUT_S
            or (now - first).total_seconds() >= MAX_CRASH_TIMEOUT_S
            # A health check has had its retries already.
            or (
                TaskCause.UNHEALTHY in task_causes(task)
                and (self._excused_at < now or task["ID"] in self._overdue)
            )
        )

    def _failure(self, service: Service, snapshot: ProjectSnapshot) -> ServiceProgress | None:
        """Returns the progress of a service that has failed, or None if the service may still come up.

        If an update has failed and no failed task is known yet, the first result is RESTARTING, so that the next
        snapshot can name the task. The same goes for a failed task whose update is still under way, so that the
        next snapshot can show whether the update is rolled back.
        """
        update, task = _update_of(service), self._last_failed
        state = _update_state(service)
        facts = update_facts(update)
        note = update_messages.from_note_on(facts)
        message = update.get("Message", "").removesuffix(note)
        if state == "rollback_started" and facts.reason:
            message = update_messages.reason_of(facts)
        cause = f"{_name(task, snapshot)}: {_error(task)}" if task else message
        if state in _PAUSED or (state.startswith("rollback") and update.get("StartedAt") != self._earlier_update):
            if task is None and not self._has_update_failed:
                # Tasks are read before services, so the one that failed may be only in the next snapshot.
                self._has_update_failed = True
                return ServiceProgress(Phase.RESTARTING, "its update has failed")
            outcome = _PAUSED.get(state, "its update was rolled back")
            if task is not None and task["ID"] == facts.described_task_id:
                return ServiceProgress(Phase.FAILED, f"{outcome}{note}", task)
            return ServiceProgress(Phase.FAILED, f"{outcome}: {cause}{note}", task)
        if self._is_hopeless and state == "updating" and not self._has_update_failed:
            self._has_update_failed = True
            return ServiceProgress(Phase.RESTARTING, "its update has failed", task)
        if last := _given_up(snapshot.replicas(service)):
            text = f"{_name(last, snapshot)}: {_error(last)}; {reason_to_stay_ended(last)}"
            return ServiceProgress(Phase.FAILED, text, last)
        return ServiceProgress(Phase.FAILED, cause, task) if self._is_hopeless else None

    def _progress(self, service: Service, snapshot: ProjectSnapshot, now: datetime) -> ServiceProgress:
        """Returns the phase and the progress line of a service that has not failed."""
        replicas, outdated = snapshot.replicas(service), snapshot.outdated_tasks(service)
        states, job = [replica.state for replica in replicas], is_job(mode_of(service["Spec"]))
        ran_s = [self._running_s(r.task, snapshot, now) for r in replicas if r.state is ReplicaHealth.SERVING]
        count = f"{readiness.filled_count(states)}/{readiness.wanted_count(states, _replica_count(service))}"
        if job or (ReplicaHealth.FINISHED in states and not ran_s):
            count += " completed"
        else:
            # "0/3 running" would read as an outage while the old tasks serve.
            count += " replaced" if any(map(is_running, outdated)) else " running"
        is_updating = _update_of(service).get("State") in ("updating", "rollback_started")
        if readiness.are_filled(states, _replica_count(service)) and not outdated:
            stable_s = CLIENT_STABLE_AFTER_FAILURE_S if self._last_failed else CLIENT_STABLE_S
            if is_updating or min(ran_s, default=stable_s) < stable_s:
                return ServiceProgress(self._moving_phase, f"{count}, verifying")
            return ServiceProgress(
                Phase.UP, f"{count}, {wait_text(service)}" if awaits_promotion(service) else count
            )
        is_served = job or bool(ran_s) or any(map(is_running, outdated))
        awaited = _MOVING | _BLOCKED - ({ReplicaHealth.STRANDED} if is_served else set())
        waiting = [replica for replica in replicas if replica.state in awaited]
        progress = self._incomplete_progress(service, waiting, count, is_updating=is_updating)
        return progress._replace(is_down=not is_served and any(has_process(replica.task) for replica in waiting))

    def _incomplete_progress(
        self, service: Service, waiting: list[SeenReplica], count: str, *, is_updating: bool
    ) -> ServiceProgress:
        """Returns the phase and the progress line of a service that lacks tasks, or still has outdated or surplus
        tasks.

        ``waiting`` are the replicas whose new tasks are awaited. The line begins with ``count``, such as
        "1/3 running".
        """
        if moving := next((replica.task for replica in waiting if replica.state in _MOVING), None):
            if self._last_failed and not is_overdue(moving):
                text = f"{count}, restarting after: {_error(self._last_failed)}"
                return ServiceProgress(Phase.RESTARTING, text, self._last_failed)
            return ServiceProgress(Phase.STARTING, f"{count}, {_activity(moving)}", moving)
        update = _update_of(service)
        # The message of an update that is held says what it waits for.
        held = update_facts(update).reason if update.get("State") == "updating" else ""
        if is_updating and not held and not waiting:
            return ServiceProgress(self._moving_phase, f"{count}, updating")
        reasons = filter(None, (held, *map(_obstacle, waiting)))
        return ServiceProgress(Phase.BLOCKED, f"{count}, {next(reasons, 'waiting')}")

    @property
    def _moving_phase(self) -> Phase:
        """The service's phase while it makes progress: RESTARTING once a task has failed, and else STARTING."""
        return Phase.RESTARTING if self._last_failed else Phase.STARTING

    def _running_s(self, task: Task, snapshot: ProjectSnapshot, now: datetime) -> float:
        """Returns for how long the task is known to have run. A task that is seen running for the first time
        counts from ``now``. The time since the snapshot was asked for does not count: the task may have ended.
        """
        return max(0.0, (snapshot.asked_at - self._running_since.setdefault(task["ID"], now)).total_seconds())


def _with_past_failures(tasks: list[Task]) -> Iterator[Task]:
    """Yields the tasks, each after a stand-in for the failed task that it follows if that task is deleted. With a
    short task history, a task can fail and be deleted between two snapshots.
    """
    stored_ids = {task["ID"] for task in tasks}
    for task in tasks:
        if (past := extras_of(task).get("PastFailure")) and past["ID"] not in stored_ids:
            yield task | past
        yield task


def _replica_count(service: Service) -> int | None:
    """Returns how many of the service's tasks must run or complete, or None if that depends on the nodes."""
    spec = service["Spec"]
    if mode_of(spec) == "replicated":
        return int(spec["Mode"]["Replicated"]["Replicas"])
    return completions_of(spec) if mode_of(spec) == "replicated-job" else None


def _given_up(replicas: list[SeenReplica]) -> Task | None:
    """Returns the task of a replica that has failed and is not restarted, or None if there is none."""
    return next((replica.task for replica in replicas if replica.state is ReplicaHealth.FAILED), None)


def _counts_as_failure(task: Task, service: Service) -> bool:
    """Returns whether the task has failed or was rejected. A task that has exited with 0 counts too, if it is
    meant to run for ever or is being removed.
    """
    if is_complete(task):
        return is_being_removed(task) or not is_meant_to_end(service["Spec"], task["Spec"])
    return has_failed(task)


def _is_stopping(task: Task, snapshot: ProjectSnapshot) -> bool:
    """Returns whether the task still runs on a node that is not down, although it was told to stop."""
    return not is_wanted(task) and is_running(task) and not snapshot.is_lost(task)


def _activity(task: Task) -> str:
    """Returns the words for what a task that makes progress is doing, such as "preparing the image"."""
    if task_causes(task) & {TaskCause.AWAITS_PORT, TaskCause.AWAITS_HEALTH}:
        return split_note(task["Status"]["Message"])[0]
    if state_of(task) == "starting" and (has_health_check(task) or is_overdue(task)):
        return "waiting for the health check"
    return {"preparing": "preparing the image", "running": "running"}.get(state_of(task), "starting")


def _obstacle(replica: SeenReplica) -> str:
    return "paused" if replica.state is ReplicaHealth.PAUSED else one_line(obstacle_of(replica.task))


def _error(task: Task) -> str:
    """Returns one line that says why a task counts as failed."""
    if is_complete(task):
        return "exited with 0, although it is meant to keep running"
    return without_task_prefix(one_line(task["Status"].get("Err") or state_of(task)))


def _name(task: Task, snapshot: ProjectSnapshot) -> str:
    name, host = name_of(task), snapshot.hostname(task)
    return f"task {name} on {host}" if host else f"task {name}"


def _update_of(service: Service) -> UpdateStatus:
    return service.get("UpdateStatus") or {}


def _update_state(service: Service) -> str:
    """Returns the state of the service's update, or "" while canaries wait, which the API also calls paused."""
    return "" if awaits_promotion(service) else _update_of(service).get("State", "")
