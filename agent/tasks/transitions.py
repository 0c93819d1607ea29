"""Decides the next step of a task, and computes how its status changes. Pure.

A service's task is one attempt to run one container. On its node, its states are ACCEPTED, PREPARING, READY,
STARTING and RUNNING, and then one of the final states. The rules for such a task:

- A task passes through its states in order, may end in any of them, and never returns to an earlier state. Its
  desired state, which the managers set, decides how far it may go and when it has to end.
- No step is taken until the leader has sent the full list of this node's tasks.
- A READY task starts once its desired state is RUNNING or COMPLETE, the client that it awaits has attached, and
  the task whose network namespace it shares, if any, is up.
- A container with a health check counts as RUNNING once it has been healthy, which an early check
  (``early_checks.py``) may find before the engine does.
- A task that may start slowly does not count as unhealthy while it is STARTING, for up to ``SLOW_START_S``.
- A task that becomes unhealthy or loses a network is stopped. If it was RUNNING, it is marked as out of service,
  and the managers first get time to take it out of load balancing.
- A RUNNING task whose process has ended without a word from the engine is out of service too, so that it gets no
  traffic. It ends once the engine has said how the process ended.
- A container that is removed or loses a network before its start, as by a prune, is created again.
- A task that is found above its disk limit is stopped at once and fails, and its container is removed.
- A task is COMPLETE only if its container exited by itself with code 0. It is SHUTDOWN if it ends because it was
  told to, unless it was out of service. An error that ends it makes it REJECTED before STARTING, and FAILED from
  then on.
- Unless the task was stopped for its disk usage, its container is kept until the managers remove the task, mark it
  for removal, or mark its anonymous volumes as left behind.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum

import msgspec

from pyswarm.agent.engine import ContainerInfo
from pyswarm.common.causes import Caused, ErrorCause, TaskCause, caused
from pyswarm.common.errors import PyswarmError, causes_of
from pyswarm.common.services.start_times import SLOW_START_S
from pyswarm.common.services.task_texts import NOTE, TASK_PREFIX, quoted_health_output, split_note
from pyswarm.common.text import excerpt
from pyswarm.common.types import ContainerStatus, TaskState, TaskStatus
from pyswarm.common.values.sizes import human_bytes

_MESSAGES = {
    TaskState.ACCEPTED: "accepted",
    TaskState.PREPARING: "preparing",
    TaskState.READY: "prepared",
    TaskState.STARTING: "starting",
    TaskState.RUNNING: "started",
    TaskState.COMPLETE: "finished",
    TaskState.SHUTDOWN: "shutdown",
}
#: The engine's names for a container's health.
STARTING = "starting"
HEALTHY = "healthy"
UNHEALTHY = "unhealthy"
_UNHEALTHY = "dockerexec: unhealthy container"
_OUT_OF_MEMORY = "the container was out of memory"
_CAUSES_OF_ERRORS = {
    ErrorCause.NO_IMAGE: TaskCause.NO_IMAGE,
    ErrorCause.NO_ACCESS: TaskCause.NO_ACCESS,
    ErrorCause.START_FAILED: TaskCause.START_FAILED,
    ErrorCause.NO_HOST_ADDRESS: TaskCause.NO_HOST_ADDRESS,
}
_ADVANCES = {
    TaskState.ACCEPTED: TaskState.PREPARING,
    TaskState.READY: TaskState.STARTING,
}


class StepKind(StrEnum):
    """The kinds of steps that the agent can take for a task, such as preparing, starting or stopping its
    container.
    """

    WAIT = "wait"  # Wait until something changes.
    MARK = "mark"  # Enter another state, and do nothing else.
    PREPARE = "prepare"  # Get the image, set up the networks, and create the container.
    START = "start"
    DEFER = "defer"  # Give the managers time to take the task out of load balancing and tell it to end.
    STOP = "stop"
    EVICT = "evict"  # Stop the container, because it is above its disk limit.
    REMOVE = "remove"  # Remove the container.
    FORGET = "forget"  # Delete the task's record.


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """All facts about a task from which its next step is chosen.

    - ``allowed``: the leader has sent the full list of this node's tasks. Until then the only step is to wait.
    - ``dropped``: the managers no longer assign the task to this node.
    - ``removed``: the agent has removed the task's container.
    - ``started``: the container was running when it was last seen.
    - ``is_out_of_service``: the container was found unhealthy, or was disconnected from a network.
    - ``exited``: the container's process has ended, and the engine has not reported that.
    - ``overdue``: the time is over in which the managers could end such a task, or the engine could report.
    - ``pruned``: the container has to be created again, because it or its network was removed before its start.
    - ``evicted``: the container was found above its disk limit.
    - ``is_left_behind``: the container has volumes that are to go into the trash.
    - ``awaits_attach``: the task must not start yet, because no client has attached to its container.
    - ``awaits_network``: the task must not start, because the task whose network namespace it shares is not up.
    """

    state: TaskState
    desired: TaskState
    allowed: bool
    dropped: bool = False
    removed: bool = False
    started: bool = False
    is_out_of_service: bool = False
    exited: bool = False
    overdue: bool = False
    pruned: bool = False
    evicted: bool = False
    is_left_behind: bool = False
    awaits_attach: bool = False
    awaits_network: bool = False


class TaskStep(msgspec.Struct, frozen=True):
    """One step that the agent is to take for a task, such as starting its container. If ``kind`` is MARK, which
    only changes the task's state, ``state`` is the state to enter.
    """

    kind: StepKind
    state: TaskState = TaskState.NEW


def must_end(desired: TaskState, *, dropped: bool) -> bool:
    """Returns whether the managers want the task to end: they no longer assign it to this node (``dropped``), or
    its desired state is SHUTDOWN or later.
    """
    return dropped or desired.rank >= TaskState.SHUTDOWN.rank


def next_step(situation: Situation) -> TaskStep:
    """Returns the next step for a task, such as preparing, starting, stopping or removing its container, or
    waiting.
    """
    if not situation.allowed:
        return TaskStep(StepKind.WAIT)
    if situation.state.ended:
        return _cleanup_step(situation)
    if situation.evicted:
        return TaskStep(StepKind.EVICT)
    if situation.exited and not situation.overdue:
        # An engine that is only slow would record a stop signal, and a job that has succeeded would then fail.
        return TaskStep(StepKind.DEFER)
    if must_end(situation.desired, dropped=situation.dropped):
        if situation.state.rank < TaskState.STARTING.rank:
            return TaskStep(StepKind.MARK, TaskState.SHUTDOWN)
        return TaskStep(StepKind.STOP)
    if situation.is_out_of_service:
        # Only a RUNNING task gets traffic, so only then do the managers need time to take it out of load
        # balancing.
        gets_traffic = situation.state is TaskState.RUNNING
        return TaskStep(StepKind.DEFER if gets_traffic and not situation.overdue else StepKind.STOP)
    return _startup_step(situation)


def _cleanup_step(situation: Situation) -> TaskStep:
    """Returns the next step for a task that has ended: remove its container, forget the task, or wait."""
    unwanted = situation.dropped or situation.desired is TaskState.REMOVE
    # Only its removal frees the disk space of an evicted container, and the volumes that are left behind.
    if (unwanted or situation.evicted or situation.is_left_behind) and not situation.removed:
        return TaskStep(StepKind.REMOVE)
    return TaskStep(StepKind.FORGET if situation.dropped else StepKind.WAIT)


def _startup_step(situation: Situation) -> TaskStep:
    """Returns the next step towards RUNNING for a task that has no reason to end, or WAIT if none is due."""
    if situation.state.rank < TaskState.ACCEPTED.rank:
        return TaskStep(StepKind.MARK, TaskState.ACCEPTED)
    if situation.state is TaskState.PREPARING:
        return TaskStep(StepKind.PREPARE)
    if situation.state is TaskState.READY and situation.desired.rank < TaskState.RUNNING.rank:
        # The managers hold the task back, for example until its predecessor in the slot has ended.
        return TaskStep(StepKind.WAIT)
    if situation.state is TaskState.READY and situation.awaits_attach:
        return TaskStep(StepKind.WAIT)
    if situation.state is TaskState.READY and situation.awaits_network:
        return TaskStep(StepKind.WAIT)
    if situation.state in _ADVANCES:
        return TaskStep(StepKind.MARK, _ADVANCES[situation.state])
    if situation.state is TaskState.STARTING and not situation.started:
        return TaskStep(StepKind.PREPARE if situation.pruned else StepKind.START)
    return TaskStep(StepKind.WAIT)  # The task waits for its container to become healthy, or to end.


def entered(
    status: TaskStatus, state: TaskState, now: datetime, container: ContainerInfo | None = None
) -> TaskStatus:
    """Returns the status of a task that enters ``state``, or the unchanged status if the task has reached that
    state or a later one.
    """
    if state.rank <= status.state.rank:
        return status
    return TaskStatus(
        timestamp=now,
        state=state,
        message=_MESSAGES.get(state, state.value) + _note_of(status),
        container_status=status.container_status if container is None else _container_status(container),
        # Ports are only reported of a running container; afterwards they are of no use to anybody.
        port_status=container.ports if container is not None and state is TaskState.RUNNING else (),
    )


def _note_of(status: TaskStatus) -> str:
    """Returns the remark that was appended to a task's status message, such as where its image came from, with the
    separator ``"; "`` before it; empty if there is no remark.
    """
    note = split_note(status.message)[1]
    return NOTE + note if note else ""


def with_pause(status: TaskStatus, now: datetime, *, paused: bool) -> TaskStatus:
    """Returns the status of a starting or running task with its message and error updated to say whether its
    container is paused. The status of a task in any other state is unchanged.
    """
    if (
        status.state not in (TaskState.STARTING, TaskState.RUNNING)
        or (TaskCause.PAUSED in status.causes) == paused
    ):
        return status
    status = msgspec.structs.replace(status, timestamp=now)
    if not paused:
        return status.with_message(_MESSAGES[status.state] + _note_of(status)).with_error("")
    # Docker's client lists a task's error, but not its message.
    return status.with_message(f"paused{_note_of(status)}", TaskCause.PAUSED).with_error("the container is paused")


def noted(status: TaskStatus, note: str) -> TaskStatus:
    """Returns the status with ``note`` appended to its message, in place of an earlier note. The note is carried
    over to the task's later states, unless a failure replaces the whole message.
    """
    message = f"{split_note(status.message)[0]}{NOTE}{note}"
    return msgspec.structs.replace(status, message=message, causes=status.causes)


def awaiting_port(status: TaskStatus, port: str, container: ContainerInfo, *, is_overdue: bool) -> TaskStatus:
    """Returns the status of a starting task whose container does not listen on the described ``port`` yet."""
    status = status.with_message(
        f"waiting for it to listen on port {port}{_note_of(status)}", TaskCause.AWAITS_PORT
    )
    status = msgspec.structs.replace(status, container_status=_container_status(container))
    if not is_overdue:
        return status.with_error("")
    return status.with_error(f"does not listen on port {port}", TaskCause.NOT_LISTENING)


def awaiting_health(status: TaskStatus, container: ContainerInfo) -> TaskStatus:
    """Returns the status of a task that is starting slowly, with the last output of its health check. The status
    has an error once the engine calls the container unhealthy.
    """
    error = "not healthy yet"
    if container.complaint:
        printed = quoted_health_output(excerpt(container.complaint).replace(NOTE, ", "))
        status = status.with_message(f"waiting, as {printed}{_note_of(status)}", TaskCause.AWAITS_HEALTH)
        error = f"{error}: {printed}"
    else:
        status = status.with_message(_MESSAGES[TaskState.STARTING] + _note_of(status))
    return (
        status.with_error(error, TaskCause.NOT_HEALTHY) if container.health == UNHEALTHY else status.with_error("")
    )


def with_slow_start(container: ContainerInfo, starting_s: float) -> ContainerInfo:
    """Returns the container of a task that may start slowly, and has been starting for ``starting_s``, without the
    verdict "unhealthy" if that comes too soon. The engine goes on checking, and revises its verdict at a success.
    """
    is_excused = container.health == UNHEALTHY and starting_s < SLOW_START_S
    return msgspec.structs.replace(container, health=STARTING) if is_excused else container


def awaiting_network(status: TaskStatus, owner: str) -> TaskStatus:
    """Returns the status of a task that is to run in the network namespace of a task of the service ``owner``,
    with a message that it waits for that service to be healthy.
    """
    message = f"waiting for {owner}, whose network it uses, to be healthy{_note_of(status)}"
    return status.with_message(message, TaskCause.AWAITS_NETWORK)


def attached(status: TaskStatus, container: ContainerInfo, now: datetime) -> TaskStatus:
    """Returns the RUNNING status of the task that represents a standalone container's connection to an overlay
    network, with the container's ID and current name. The message says whether the container is stopped.
    """
    seen = ContainerStatus(container_id=container.id, name=container.name)
    status = msgspec.structs.replace(entered(status, TaskState.RUNNING, now), container_status=seen)
    if (container.started or container.error) and not container.running:
        return status.with_message("stopped", TaskCause.STOPPED)
    return status.with_message(_MESSAGES[TaskState.RUNNING])


def failed(
    status: TaskStatus, error: str, now: datetime, *causes: TaskCause, detail: str | Caused[TaskCause] = ""
) -> TaskStatus:
    """Returns the status of a task that has failed with ``error``, which has these causes: REJECTED before it has
    reached STARTING, and FAILED from then on. ``detail`` replaces the message. A task that has ended already keeps
    its status.
    """
    if status.state.ended:
        return status
    state = TaskState.FAILED if status.state.rank >= TaskState.STARTING.rank else TaskState.REJECTED
    message, cause = caused(detail)
    status = (
        status.with_message(message, *filter(None, [cause])) if message else with_pause(status, now, paused=False)
    )
    return msgspec.structs.replace(status.with_error(error, *causes), timestamp=now, state=state, port_status=())


def causes_of_failure(error: PyswarmError) -> list[TaskCause]:
    """Returns the causes that a task's status gets from the error that ends the task."""
    return [_CAUSES_OF_ERRORS[cause] for cause in causes_of(error) if cause in _CAUSES_OF_ERRORS]


def may_be_outdated(status: TaskStatus, listed: ContainerInfo | None) -> bool:
    """Returns whether a task's status may be outdated, so that its container has to be inspected. ``listed`` is
    the container's entry in the engine's list, or None.
    """
    if status.state is not TaskState.RUNNING:
        return status.state is TaskState.STARTING  # it may have become healthy
    if listed is None or not listed.running or listed.paused != status.is_paused:
        return True
    # The engine sends no event if a container fails its checks right after a pause.
    return listed.health == UNHEALTHY


def observed(status: TaskStatus, container: ContainerInfo | None, name: str, now: datetime) -> TaskStatus:
    """Returns a task's new status, given an inspection of its container; None means that the container is gone.

    Only a task in STARTING or RUNNING can have run or ended, so other states stay as they are. A container with a
    health check counts as running once it was found healthy. If it becomes unhealthy after that, the task stays
    unhealthy whatever is found later, because the managers were told so.
    """
    if status.state not in (TaskState.STARTING, TaskState.RUNNING):
        return status
    if container is None:
        return failed(status, f"No such container: {name}", now)
    if container.running and has_exited(status):
        return status
    if container.running:
        if container.health not in (STARTING, UNHEALTHY):
            status = entered(status, TaskState.RUNNING, now, container)
        elif status.state is TaskState.STARTING:
            # The PID tells clients that they can run commands in the container.
            status = msgspec.structs.replace(status, container_status=_container_status(container))
        status = with_pause(status, now, paused=container.paused)
        if container.health == UNHEALTHY and status.state is TaskState.RUNNING and not status.is_out_of_service:
            return msgspec.structs.replace(status, timestamp=now, is_out_of_service=True)
        return status
    return finished(status, container, now) if container.started else status


def disconnected(status: TaskStatus, networks: Sequence[str], now: datetime) -> TaskStatus:
    """Returns the status of a task whose container was disconnected from ``networks``. The task is then out
    of service, so it gets no more traffic and has to end.
    """
    if status.is_out_of_service or status.state.ended:
        return status
    error = f"it was disconnected from network {', '.join(networks)}"
    return msgspec.structs.replace(
        status.with_error(error, TaskCause.DISCONNECTED), timestamp=now, is_out_of_service=True
    )


def exited(status: TaskStatus, now: datetime) -> TaskStatus:
    """Returns the status of a task whose process has ended, although the engine has not reported that. A running
    task is then out of service, so the managers take it out of load balancing.
    """
    if status.is_out_of_service or status.state is not TaskState.RUNNING:
        return status
    error = "its process has ended, and the engine has not said why yet"
    status = with_pause(status, now, paused=False).with_error(error, TaskCause.EXIT_UNREPORTED)
    return msgspec.structs.replace(status, timestamp=now, is_out_of_service=True)


def hanging(status: TaskStatus, hang: str) -> TaskStatus:
    """Returns the status with ``hang``, which says what a step of the task waits for, added to its error. The
    status is unchanged if ``hang`` is empty or the task has ended.
    """
    if not hang or status.state.ended:
        return status
    error = f"{status.err}; {hang}" if status.err else hang
    return msgspec.structs.replace(status, err=error, causes=(*status.causes, TaskCause.STEP_HANGS))


def has_exited(status: TaskStatus) -> bool:
    """Returns whether ``exited`` has marked the status."""
    return TaskCause.EXIT_UNREPORTED in status.causes


def without_exit_mark(status: TaskStatus) -> TaskStatus:
    """Returns the status without the mark of ``exited``, which must not influence how the task ends."""
    return (
        msgspec.structs.replace(status.with_error(""), is_out_of_service=False) if has_exited(status) else status
    )


def finished(status: TaskStatus, container: ContainerInfo, now: datetime) -> TaskStatus:
    """Returns the final status of a task whose container exited by itself, or was stopped because it was unhealthy
    or disconnected from a network. The status is COMPLETE after a clean exit of a container that was neither, and
    otherwise FAILED with the reason.
    """
    if TaskCause.DISCONNECTED in status.causes:
        ended = failed(status, status.err, now, TaskCause.DISCONNECTED, detail=_interruption(status.err))
        return msgspec.structs.replace(ended, container_status=_container_status(container))
    unhealthy = status.unhealthy or container.health == UNHEALTHY
    if container.exit_code == 0 and not container.error and not unhealthy:
        return entered(status, TaskState.COMPLETE, now, container)
    error, causes = _exit_error(container)
    if unhealthy:
        error = f"{error}: {_UNHEALTHY}" if container.exit_code else _UNHEALTHY
        causes.append(TaskCause.UNHEALTHY)
    detail = ""
    if container.is_ended_by_oom:
        error, detail = f"{error}: {_OUT_OF_MEMORY}", f"killed: {_OUT_OF_MEMORY}"
        causes.append(TaskCause.OUT_OF_MEMORY)
    if unhealthy and container.complaint:
        error = f"{error}: {quoted_health_output(excerpt(container.complaint))}"
    ended = failed(status, error, now, *causes, detail=detail)
    return msgspec.structs.replace(ended, container_status=_container_status(container))


def _exit_error(container: ContainerInfo) -> tuple[str, list[TaskCause]]:
    """Returns the engine's error for an ended container, or else the error for its exit code, and the causes of
    that error. The error is empty after a clean exit.
    """
    if container.error or not container.exit_code:
        return container.error, []
    return f"{TASK_PREFIX}non-zero exit ({container.exit_code})", [TaskCause.NON_ZERO_EXIT]


def _interruption(reason: str) -> Caused[TaskCause]:
    return Caused(f"interrupted: {reason}", TaskCause.INTERRUPTED)


def needs_cause(status: TaskStatus, container: ContainerInfo) -> bool:
    """Returns whether the engine must be asked what stopped the container: it has exited, and was neither
    unhealthy nor killed for lack of memory.
    """
    out_of_memory = container.is_ended_by_oom and container.exit_code != 0
    explained = status.is_out_of_service or container.health == UNHEALTHY or out_of_memory
    return container.started and not container.running and not explained


def interrupted(status: TaskStatus, container: ContainerInfo, cause: str, now: datetime) -> TaskStatus:
    """Returns the status of a task whose container a user or the engine has stopped. The task has failed, whatever
    its exit code.
    """
    error, causes = _exit_error(container)
    ended = failed(status, error or cause, now, *causes, detail=_interruption(cause))
    return msgspec.structs.replace(ended, container_status=_container_status(container))


def evicted(status: TaskStatus, used_bytes: int, limit_bytes: int, now: datetime) -> TaskStatus:
    """Returns the failed status of a task whose container was stopped for exceeding its disk limit."""
    error = f"evicted: {human_bytes(used_bytes)} on disk exceeds --limit-disk {human_bytes(limit_bytes)}"
    return failed(status, error, now, TaskCause.EVICTED, detail="evicted")


def was_evicted(status: TaskStatus) -> bool:
    """Returns whether the task failed because it exceeded its disk limit."""
    return TaskCause.EVICTED in status.causes


def stopped(status: TaskStatus, container: ContainerInfo | None, now: datetime) -> TaskStatus:
    """Returns the SHUTDOWN status of a task whose container the agent has stopped on request. A status that is
    SHUTDOWN or later already is returned unchanged.
    """
    return entered(status, TaskState.SHUTDOWN, now, container)


def _container_status(container: ContainerInfo) -> ContainerStatus:
    return ContainerStatus(container_id=container.id, pid=container.pid, exit_code=container.exit_code)
