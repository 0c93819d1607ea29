"""The parts of a plan: each step is carried out as a whole or not at all."""

from typing import Final

import msgspec

from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.services import stop_reasons
from pyswarm.common.types import DomainTarget, JobStatus, Service, Task, TaskState, UpdateStatus
from pyswarm.common.types.task import MADE_BY_UPDATE

# Why a task was made.
SCALE: Final = "scale"
RESTART: Final = "restart"
UPDATE: Final = MADE_BY_UPDATE
NODE_FITS: Final = "node fits"
# What a task's history says, for people, when its slot had no task before.
CREATED: Final = "service created"
JOB_RUNS: Final = "job runs"
#: Why a held task goes on.
HELD_NO_MORE: Final = "nothing holds it any more"
# Why a task was told to end; those that begin with "node" are also why its replacement was made.
NODE_DOWN: Final = "node down"
NODE_DRAINED: Final = "node drained"
NODE_REMOVED: Final = "node removed"
NODE_UNFIT: Final = "node no longer meets the constraints"
NODE_TOO_SMALL: Final = "node no longer has the resources"
VOLUME_ADOPTED: Final = "another copy of its volume was adopted"
#: Follows the kind of an operation, as in "move of its volume".
OF_ITS_VOLUME: Final = " of its volume"
SCALED_DOWN: Final = "scaled down"
NEXT_RUN: Final = "the job runs again"
COMPLETED: Final = "another task of this slot completed"
SERVICE_REMOVED: Final = "service removed"
SERVICE_STOPPED: Final = "service stopped"
SERVICE_STARTED: Final = "service started again"
SURPLUS: Final = "another task has this slot"
ENDED: Final = "ended"
NOT_RESTARTED: Final = stop_reasons.NOT_RESTARTED


class CreateTask(msgspec.Struct, frozen=True):
    """Makes a task from the service's present spec. With ``desired`` READY it is held until it is told to run.

    For a global service ``slot`` is 0 and ``node_id`` is its node. ``detail`` adds to ``reason``, for people.
    ``held_for`` says what the task is held for; ``waiting_for`` repeats it if that is another service.
    ``restarts`` is how often the slot was restarted with this spec so far.
    """

    slot: int
    desired: TaskState
    reason: str
    node_id: str = ""
    detail: str = ""
    held_for: str = ""
    waiting_for: str = ""
    restarts: int = 0
    replaces: str = ""


class ChangeTask(msgspec.Struct, frozen=True):
    """Changes a task's desired state. ``task`` is as the plan saw it. ``grace_ns`` replaces its grace period."""

    task: Task
    desired: TaskState
    stop_reason: str = ""
    detail: str = ""
    grace_ns: int | None = None


class WaitFor(msgspec.Struct, frozen=True):
    """Records what a held task waits for now."""

    task: Task
    text: str


class SetDomainPort(msgspec.Struct, frozen=True):
    """Changes a task's ``domain_port`` and ``domain_target``."""

    task: Task
    port: int | None
    target: DomainTarget


class DeleteTask(msgspec.Struct, frozen=True):
    """Deletes the record of a task that has ended."""

    task: Task


class OrphanTask(msgspec.Struct, frozen=True):
    """Gives up a task whose node left the cluster, or has been down for long."""

    task: Task
    message: str


class SetUpdateStatus(msgspec.Struct, frozen=True):
    """Stores the status of the service's update; None removes it."""

    status: UpdateStatus | None


class SetJobStatus(msgspec.Struct, frozen=True):
    """Stores the status of a scheduled job. A run that begins gets the newest secrets and configs."""

    status: JobStatus


class RollBack(msgspec.Struct, frozen=True):
    """Gives the service its previous spec back, without a user asking for it. ``message`` says why. ``is_noted``:
    the versions of secrets and configs that it goes back from know of it."""

    message: str
    is_noted: bool = False


class NoteVersion(msgspec.Struct, frozen=True):
    """Notes with a version of one secret or config that the service is about to go back from it."""

    file: FileKey
    message: str


class MeetDependencies(msgspec.Struct, frozen=True):
    """Records that everything the service depends on is there, so that its tasks are no longer held."""


TaskAction = ChangeTask | WaitFor | SetDomainPort | DeleteTask | OrphanTask
ServiceAction = SetUpdateStatus | SetJobStatus | RollBack | NoteVersion | MeetDependencies
Action = CreateTask | TaskAction | ServiceAction


class Step(msgspec.Struct, frozen=True):
    """Actions that are carried out together, unless anything they build on has changed since."""

    service: Service | None
    actions: tuple[Action, ...]


class Plan(msgspec.Struct, frozen=True):
    """What to do now, and when to plan again even if nothing changes. ``calm`` says that the service is as it
    should be: from now on only the slots in which something happens have to be planned."""

    steps: tuple[Step, ...]
    wake_at_s: float | None = None
    calm: bool = False
