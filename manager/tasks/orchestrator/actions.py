"""The parts of the plans by which the orchestrator creates, stops and updates the tasks of services.

An action is one change of a task or service. A step is a group of actions that is stored as a whole or not at all,
unless it is too large for one transaction. A plan is a list of steps.
"""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final

import msgspec

from pyswarm.common.causes import Caused, DecisionCause, UpdateFacts
from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.services.replicas import has_given_up
from pyswarm.common.types import DomainTarget, JobStatus, Service, Task, TaskState, UpdateStatus
from pyswarm.common.types.task import MADE_BY_RESTART, MADE_BY_UPDATE

#: The reason for creating or stopping a task. It has a cause if a later decision depends on it.
Reason = str | Caused[DecisionCause]

# These are the reasons for creating a task. The first three are keywords, which are stored and never change.
SCALE: Final = "scale"
RESTART: Final = MADE_BY_RESTART
UPDATE: Final = MADE_BY_UPDATE
NODE_FITS: Final = Caused("node fits", DecisionCause.NODE_FITS)
# A task's history shows these texts in place of SCALE for a new service and for a job.
CREATED: Final = "service created"
JOB_RUNS: Final = "job runs"
#: The reason in a task's history when a held task is allowed to run.
HELD_NO_MORE: Final = "nothing holds it any more"
# These are the reasons for stopping a task. A reason that begins with "node" is also the reason for creating the
# replacement.
NODE_DOWN: Final = "node down"
NODE_DRAINED: Final = "node drained"
NODE_REMOVED: Final = "node removed"
NODE_UNFIT: Final = "node no longer meets the constraints"
NODE_TOO_SMALL: Final = "node no longer has the resources"
VOLUME_ADOPTED: Final = Caused("another copy of its volume was adopted", DecisionCause.VOLUME_ADOPTED)
#: Follows the kind of an operation, as in "move of its volume".
OF_ITS_VOLUME: Final = " of its volume"
#: The count of restarts begins again with a task that was created for this reason.
DEPENDENCY_RECOVERED: Final = Caused("recovery of a dependency", DecisionCause.DEPENDENCY_RECOVERED)
SCALED_DOWN: Final = "scaled down"
NEXT_RUN: Final = "the job runs again"
COMPLETED: Final = "another task of this slot completed"
SERVICE_REMOVED: Final = "service removed"
SERVICE_STOPPED: Final = Caused("service stopped", DecisionCause.SERVICE_STOPPED)
SERVICE_STARTED: Final = Caused("service started again", DecisionCause.SERVICE_STARTED)
UPDATE_PAUSED: Final = "the update is paused, and the old task has to be replaced"
CANARY_GIVES_WAY: Final = "another replica becomes the canary, as this one has no node"
SURPLUS: Final = "another task has this slot"
ENDED: Final = Caused("ended", DecisionCause.ENDED)
#: The reason of a sidecar's task that is replaced together with its owner's.
NETWORK_ENDED: Final = "the task whose network it used has ended"


def not_restarted(refusal: str) -> Caused[DecisionCause]:
    """Returns the stop reason of a task that has ended, and that the restart policy does not replace."""
    return Caused(f"not restarted: {refusal}", DecisionCause.NOT_RESTARTED)


def stop_reason_or(task: Task, reason: Reason) -> Reason:
    """Returns the reason for which the task was told to stop, or ``reason`` if it was not."""
    return Caused(task.stop_reason, task.stop_cause) if task.stop_cause else task.stop_reason or reason


def is_given_up(task: Task) -> bool:
    """Returns whether the task's stop reason says that the restart policy does not replace the task."""
    return task.desired_state is TaskState.SHUTDOWN and has_given_up(task)


class CreateTask(msgspec.Struct, frozen=True):
    """An action that creates a task from the service's current spec, or during a paused update from the spec of
    the task that it replaces (``old_settings.py``). Beside canaries it gets the stable version (``canaries.py``).

    With ``desired`` READY the task is held: its node prepares it, but does not start it until a later action says
    so. For a global service ``slot`` is 0 and ``node_id`` is the task's node. ``detail`` explains ``reason`` to
    users. ``held_for`` says why the task is held; ``waiting_for`` repeats that text if the task waits for another
    service. ``restarts`` is how often the slot was restarted with this spec so far. ``replaces`` is the ID of the
    running task from which the new task takes over.
    """

    slot: int
    desired: TaskState
    reason: Reason
    node_id: str = ""
    detail: str = ""
    held_for: str = ""
    waiting_for: str = ""
    restarts: int = 0
    replaces: str = ""


def held_successor(task: Task, reason: Reason, held_for: str, restarts: int = 0) -> CreateTask:
    """Returns the action that creates a held task in the slot of ``task``."""
    node_id = "" if task.slot else task.node_id
    return CreateTask(task.slot, TaskState.READY, reason, node_id, held_for=held_for, restarts=restarts)


class ChangeTask(msgspec.Struct, frozen=True):
    """An action that changes a task's desired state.

    ``task`` is the task as the planner saw it. ``grace_ns`` overrides the task's stop grace period.
    """

    task: Task
    desired: TaskState
    stop_reason: Reason = ""
    detail: str = ""
    grace_ns: int | None = None


class WaitFor(msgspec.Struct, frozen=True):
    """An action that stores ``text``, such as ``waiting for db to be healthy``, on a task that must not start
    until other services are ready.
    """

    task: Task
    text: str


class SetDomainPort(msgspec.Struct, frozen=True):
    """An action that changes how the swarm's HTTPS proxy reaches a task, without replacing the task.

    ``port`` is the task's HTTP port: 0 stands for the image's port, and None for a task without domains.
    ``target`` has the ports of single domains, and the protocol.
    """

    task: Task
    port: int | None
    target: DomainTarget


class DeleteTask(msgspec.Struct, frozen=True):
    """An action that deletes a task from the store, because the task has ended or was never assigned to a node."""

    task: Task


class OrphanTask(msgspec.Struct, frozen=True):
    """An action that marks a task as orphaned, because its node was removed or has been down for a long time."""

    task: Task
    message: str


class SetUpdateStatus(msgspec.Struct, frozen=True):
    """An action that stores the status of the service's rolling update. A status of None removes the stored
    status.
    """

    status: UpdateStatus | None


class SetCanaries(msgspec.Struct, frozen=True):
    """An action that stores which slots are the canaries of the service's update."""

    slots: tuple[str, ...]


class SetJobStatus(msgspec.Struct, frozen=True):
    """An action that stores the status of a scheduled job.

    If the status begins a new run, the job also gets the newest versions of its secrets and configs.
    """

    status: JobStatus


class RollBack(msgspec.Struct, frozen=True):
    """An action that automatically rolls the service back to its previous spec.

    ``facts`` say why. Each version of a secret or config that the service gives up for an older version gets a
    note, so that the service is not updated to it again. ``is_noted`` says that separate ``NoteVersion`` actions
    have already written these notes.
    """

    facts: UpdateFacts
    is_noted: bool = False


class NoteVersion(msgspec.Struct, frozen=True):
    """An action that records, on the version that the service uses of one secret or config, that the service is
    being rolled back from it to an older version. The service then is not updated to that version again
    automatically.

    ``file`` has the kind and ID of the secret or config, and ``facts`` say why the service is rolled back.
    Nothing is recorded unless the previous spec has an older version.
    """

    file: FileKey
    facts: UpdateFacts


class MeetDependencies(msgspec.Struct, frozen=True):
    """An action that records that the services on which a service depends have met their conditions, such as being
    healthy, so that its tasks may start.
    """


TaskAction = ChangeTask | WaitFor | SetDomainPort | DeleteTask | OrphanTask
ServiceAction = SetUpdateStatus | SetCanaries | SetJobStatus | RollBack | NoteVersion | MeetDependencies
Action = CreateTask | TaskAction | ServiceAction


class Step(msgspec.Struct, frozen=True):
    """A group of planned changes to a service and its tasks, which are stored together if they fit into one
    transaction. The group is skipped if one of its tasks, or for example the service's spec, has changed since
    planning.
    """

    service: Service | None
    actions: tuple[Action, ...]


class SlotState(Enum):
    """How far a rolling update has come in one slot. Unless the slot is busy, exactly one of its tasks is meant to
    run, and that task runs.
    """

    BUSY = auto()  # the next plan has to cover the slot
    OUTDATED = auto()  # the task waits for its turn
    UPDATED = auto()  # the update has replaced the task, and no longer waits for the slot
    UNAFFECTED = auto()  # the task was up to date without the update


class Plan(msgspec.Struct, frozen=True):
    """The changes to make now to a service and its tasks (``steps``), and the time at which to plan again even if
    nothing changes (``wake_at_s``).

    ``calm`` says that the service matches its spec, so that from now on only the slots that change have to be
    planned. ``slot_states`` has the state of each planned slot by its number, if a rolling update is under way
    whose next plan need not cover the whole service (see ``update_progress.py``).
    """

    steps: tuple[Step, ...]
    wake_at_s: float | None = None
    calm: bool = False
    slot_states: Mapping[int, SlotState] | None = None
