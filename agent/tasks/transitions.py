"""What to do next for a task, and how its status changes. Pure: one step per call, never back to an earlier state.

A task is one attempt to run one container. It passes through its states in order; the state that the managers want
(its desired state) only decides how far it may go and when it has to end.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum

import msgspec

from pyswarm.agent.engine import ContainerInfo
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
#: What separates a message from a note.
NOTE = "; "
#: The engine's names for a container's health.
STARTING = "starting"
UNHEALTHY = "unhealthy"
_UNHEALTHY = "dockerexec: unhealthy container"
_OUT_OF_MEMORY = "the container was out of memory"
_EVICTED = "evicted"
_PAUSED = "the container is paused"
_DISCONNECTED = "it was disconnected from network "
_ADVANCES = {
    TaskState.ACCEPTED: TaskState.PREPARING,
    TaskState.READY: TaskState.STARTING,
}


class StepKind(StrEnum):
    """What the task manager does in one step."""

    WAIT = "wait"  # until something changes
    MARK = "mark"  # only take the next state
    PREPARE = "prepare"  # image, networks, container
    START = "start"
    DEFER = "defer"  # give the managers time to take the task out of service and then tell it to end
    STOP = "stop"
    EVICT = "evict"  # stop it, as it is above its disk limit
    REMOVE = "remove"  # the container
    FORGET = "forget"  # the task itself


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """All that the next step depends on.

    ``allowed`` is false until the current leader has said what this node shall run: until then containers are only
    watched. ``dropped``: the managers no longer know the task. ``removed``: its container is gone. ``started``:
    its container was seen to run. ``unhealthy``: the container was found unhealthy. ``overdue``: the managers had
    their time to end it for that. ``evicted``: it was found above its disk limit. ``awaits_attach``: it must
    not start yet, as no client has attached to it. ``awaits_network``: likewise, as the task whose network it
    uses is not up.
    """

    state: TaskState
    desired: TaskState
    allowed: bool
    dropped: bool = False
    removed: bool = False
    started: bool = False
    unhealthy: bool = False
    overdue: bool = False
    evicted: bool = False
    awaits_attach: bool = False
    awaits_network: bool = False


class TaskStep(msgspec.Struct, frozen=True):
    """One step of a task. For MARK, ``state`` is the state to take."""

    kind: StepKind
    state: TaskState = TaskState.NEW


def must_end(desired: TaskState, *, dropped: bool) -> bool:
    """Whether the managers want the task to end."""
    return dropped or desired.rank >= TaskState.SHUTDOWN.rank


def next_step(situation: Situation) -> TaskStep:
    """Decides the next step."""
    if not situation.allowed:
        return TaskStep(StepKind.WAIT)
    if situation.state.ended:
        # Only its removal frees the disk space of an evicted container.
        unwanted = situation.dropped or situation.desired is TaskState.REMOVE or situation.evicted
        if unwanted and not situation.removed:
            return TaskStep(StepKind.REMOVE)
        return TaskStep(StepKind.FORGET if situation.dropped else StepKind.WAIT)
    if situation.evicted:
        return TaskStep(StepKind.EVICT)
    if must_end(situation.desired, dropped=situation.dropped):
        if situation.state.rank < TaskState.STARTING.rank:
            return TaskStep(StepKind.MARK, TaskState.SHUTDOWN)
        return TaskStep(StepKind.STOP)
    if situation.unhealthy:
        # Traffic comes to a task only after it was found healthy once.
        found = situation.state is TaskState.RUNNING
        return TaskStep(StepKind.DEFER if found and not situation.overdue else StepKind.STOP)
    if situation.state.rank < TaskState.ACCEPTED.rank:
        return TaskStep(StepKind.MARK, TaskState.ACCEPTED)
    if situation.state is TaskState.PREPARING:
        return TaskStep(StepKind.PREPARE)
    if situation.state is TaskState.READY and situation.desired.rank < TaskState.RUNNING.rank:
        return TaskStep(StepKind.WAIT)  # until its predecessor in the slot has ended
    if situation.state is TaskState.READY and situation.awaits_attach:
        return TaskStep(StepKind.WAIT)
    if situation.state is TaskState.READY and situation.awaits_network:
        return TaskStep(StepKind.WAIT)
    if situation.state in _ADVANCES:
        return TaskStep(StepKind.MARK, _ADVANCES[situation.state])
    if situation.state is TaskState.STARTING and not situation.started:
        return TaskStep(StepKind.START)
    return TaskStep(StepKind.WAIT)  # for its end, or for a container that starts to become healthy


def entered(
    status: TaskStatus, state: TaskState, now: datetime, container: ContainerInfo | None = None
) -> TaskStatus:
    """The status on entering ``state``; unchanged if the task is beyond it already."""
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
    return "".join(status.message.partition(NOTE)[1:])


def _with_pause(status: TaskStatus, now: datetime, *, paused: bool) -> TaskStatus:
    """The status of a running task whose container is paused, or is not."""
    if status.state is not TaskState.RUNNING or status.is_paused == paused:
        return status
    message = TaskStatus.PAUSED if paused else _MESSAGES[TaskState.RUNNING]
    # Docker's client lists a task's error, but not its message.
    error = _PAUSED if paused else ""
    return msgspec.structs.replace(status, timestamp=now, message=message + _note_of(status), err=error)


def noted(status: TaskStatus, note: str) -> TaskStatus:
    """The status with a note in its message, which stays until the task's end."""
    return msgspec.structs.replace(status, message=f"{status.message.partition(NOTE)[0]}{NOTE}{note}")


def awaiting_port(status: TaskStatus, port: int, container: ContainerInfo) -> TaskStatus:
    """The status of a starting task whose container does not listen on its port yet."""
    message = f"waiting for it to listen on port {port}{_note_of(status)}"
    return msgspec.structs.replace(status, message=message, container_status=_container_status(container))


def awaiting_network(status: TaskStatus, owner: str) -> TaskStatus:
    """The status of a sidecar's task that waits for the task of the service ``owner``."""
    message = f"waiting for {owner}, whose network it uses, to be healthy{_note_of(status)}"
    return msgspec.structs.replace(status, message=message)


def attached(status: TaskStatus, container: ContainerInfo, now: datetime) -> TaskStatus:
    """The status of a user's own container on a network: its id, its current name, and whether it is stopped."""
    seen = ContainerStatus(container_id=container.id, name=container.name)
    message = TaskStatus.STOPPED if container.started and not container.running else _MESSAGES[TaskState.RUNNING]
    return msgspec.structs.replace(entered(status, TaskState.RUNNING, now), container_status=seen, message=message)


def failed(status: TaskStatus, error: str, now: datetime, *, detail: str = "") -> TaskStatus:
    """The status after an attempt that cannot succeed: REJECTED if nothing was started yet, else FAILED."""
    if status.state.ended:
        return status
    began = status.state.rank >= TaskState.STARTING.rank
    return msgspec.structs.replace(
        status,
        timestamp=now,
        state=TaskState.FAILED if began else TaskState.REJECTED,
        message=detail or _with_pause(status, now, paused=False).message,
        err=error,
        port_status=(),
    )


def may_be_outdated(status: TaskStatus, listed: ContainerInfo | None) -> bool:
    """Whether a task's container has to be inspected, given its entry in the engine's list of containers."""
    if status.state is not TaskState.RUNNING:
        return status.state is TaskState.STARTING  # it may have become healthy
    if listed is None or not listed.running or listed.paused != status.is_paused:
        return True
    # The engine sends no event if a container fails its checks right after a pause.
    return listed.health == UNHEALTHY


def observed(status: TaskStatus, container: ContainerInfo | None, name: str, now: datetime) -> TaskStatus:
    """The status after a look at the container; None stands for no container.

    Only a task that was told to start can have run or ended, so other states stay as they are. With a health
    check, a container counts as running once it was found healthy. One that becomes unhealthy after that stays so,
    whatever is found later, as the managers were told.
    """
    if status.state not in (TaskState.STARTING, TaskState.RUNNING):
        return status
    if container is None:
        return failed(status, f"No such container: {name}", now)
    if container.running:
        if container.health not in (STARTING, UNHEALTHY):
            status = entered(status, TaskState.RUNNING, now, container)
        elif status.state is TaskState.STARTING:
            # The process id tells clients that they can enter it.
            status = msgspec.structs.replace(status, container_status=_container_status(container))
        status = _with_pause(status, now, paused=container.paused)
        sickens = container.health == UNHEALTHY and status.state is TaskState.RUNNING and not status.unhealthy
        return msgspec.structs.replace(status, timestamp=now, unhealthy=True) if sickens else status
    return finished(status, container, now) if container.started else status


def disconnected(status: TaskStatus, networks: Sequence[str], now: datetime) -> TaskStatus:
    """The status of a task whose container has lost networks. It gets no more traffic and has to end, like a task
    that fails its health check."""
    if status.unhealthy or status.state.ended:
        return status
    error = _DISCONNECTED + ", ".join(networks)
    return msgspec.structs.replace(status, timestamp=now, unhealthy=True, err=error)


def finished(status: TaskStatus, container: ContainerInfo, now: datetime) -> TaskStatus:
    """The status after a container ended by itself, with its own exit code, or because it was unhealthy."""
    if status.err.startswith(_DISCONNECTED):
        ended = failed(status, status.err, now, detail=TaskStatus.INTERRUPTED + status.err)
        return msgspec.structs.replace(ended, container_status=_container_status(container))
    unhealthy = status.unhealthy or container.health == UNHEALTHY
    if container.exit_code == 0 and not container.error and not unhealthy:
        return entered(status, TaskState.COMPLETE, now, container)
    error = container.error or f"task: non-zero exit ({container.exit_code})"
    if unhealthy:
        error = f"{error}: {_UNHEALTHY}" if container.exit_code else _UNHEALTHY
    detail = ""
    if container.oom_killed:
        error, detail = f"{error}: {_OUT_OF_MEMORY}", f"killed: {_OUT_OF_MEMORY}"
    if unhealthy and container.complaint:
        error = f'{error}: the health check printed "{excerpt(container.complaint)}"'
    ended = failed(status, error, now, detail=detail)
    return msgspec.structs.replace(ended, container_status=_container_status(container))


def needs_cause(status: TaskStatus, container: ContainerInfo) -> bool:
    """Whether the container has ended, and neither its health nor its memory explains that."""
    out_of_memory = container.oom_killed and container.exit_code != 0
    explained = status.unhealthy or container.health == UNHEALTHY or out_of_memory
    return container.started and not container.running and not explained


def interrupted(status: TaskStatus, container: ContainerInfo, cause: str, now: datetime) -> TaskStatus:
    """The status after a user or the engine stopped the container. The task has failed, whatever its exit code."""
    error = container.error or (f"task: non-zero exit ({container.exit_code})" if container.exit_code else cause)
    ended = failed(status, error, now, detail=TaskStatus.INTERRUPTED + cause)
    return msgspec.structs.replace(ended, container_status=_container_status(container))


def evicted(status: TaskStatus, used_bytes: int, limit_bytes: int, now: datetime) -> TaskStatus:
    """The status after the container was stopped for exceeding its disk limit."""
    error = f"{_EVICTED}: {human_bytes(used_bytes)} on disk exceeds --limit-disk {human_bytes(limit_bytes)}"
    return failed(status, error, now, detail=_EVICTED)


def was_evicted(status: TaskStatus) -> bool:
    """Whether the task failed because it exceeded its disk limit."""
    return status.message == _EVICTED


def stopped(status: TaskStatus, container: ContainerInfo | None, now: datetime) -> TaskStatus:
    """The status after the container was made to end."""
    return entered(status, TaskState.SHUTDOWN, now, container)


def _container_status(container: ContainerInfo) -> ContainerStatus:
    return ContainerStatus(container_id=container.id, pid=container.pid, exit_code=container.exit_code)
