"""The typed causes by which code decides. A message is for people, and its cause stands beside it. Pure.

- A cause is set where its text is made, and is replaced together with that text.
- The values are stored and sent, so they never change.
- Stored texts of earlier releases get their causes when the data is opened (``compatibility/old_causes.py``).
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Generic, NamedTuple, TypeVar

CauseT = TypeVar("CauseT", bound=StrEnum)


class Caused(NamedTuple, Generic[CauseT]):
    """A text and its cause, on their way to the place that stores both."""

    text: str
    cause: CauseT | None = None


def caused(reason: str | Caused[CauseT]) -> Caused[CauseT]:
    """Returns a reason as its text and its cause. A plain text has no cause."""
    return Caused(reason) if isinstance(reason, str) else reason


class _ReportedCause(StrEnum):
    """The base of the causes that other hosts report. A value that a later release has added is read as
    ``UNKNOWN``, so that the rest of the report is not lost.
    """

    @classmethod
    def _missing_(cls, _value: object) -> "_ReportedCause":
        return cls["UNKNOWN"]


class TaskCause(_ReportedCause):
    """What the message or the error of a task's status says."""

    # These belong to the message.
    PAUSED = "paused"
    #: A user's standalone container is stopped, and keeps its address.
    STOPPED = "stopped"
    #: A user or the engine has stopped the container, or it was disconnected from a network.
    INTERRUPTED = "interrupted"
    AWAITS_PORT = "awaits-port"
    #: The message quotes the health check of a container that starts slowly.
    AWAITS_HEALTH = "awaits-health"
    #: The node waits for the task whose network namespace this task is to use.
    AWAITS_NETWORK = "awaits-network"

    # These belong to the error.
    NO_SUITABLE_NODE = "no-suitable-node"
    #: An operation on a volume, or an outdated copy, keeps the task from starting.
    HELD = "held"
    #: The task whose network namespace this task is to use is held.
    OWNER_HELD = "owner-held"
    NO_IMAGE = "no-image"
    #: The registry has refused the pull for lack of credentials.
    NO_ACCESS = "no-access"
    START_FAILED = "start-failed"
    #: The start has failed because the host lacks the address of a published port.
    NO_HOST_ADDRESS = "no-host-address"
    #: In these two, the container runs and should have been ready by now. The task is not stopped for that.
    NOT_LISTENING = "not-listening"
    NOT_HEALTHY = "not-healthy"
    DISCONNECTED = "disconnected"
    #: The container's process has ended, and the engine has not reported that.
    EXIT_UNREPORTED = "exit-unreported"
    #: A step on the task's node, such as the stop of its container, takes too long. The node keeps trying.
    STEP_HANGS = "step-hangs"
    NON_ZERO_EXIT = "non-zero-exit"
    UNHEALTHY = "unhealthy"
    OUT_OF_MEMORY = "out-of-memory"
    #: The container was above its disk limit.
    EVICTED = "evicted"
    UNKNOWN = "unknown"


#: The causes of a status's message. All others are causes of its error.
MESSAGE_CAUSES = frozenset(
    {
        *(TaskCause.PAUSED, TaskCause.STOPPED, TaskCause.INTERRUPTED),
        *(TaskCause.AWAITS_PORT, TaskCause.AWAITS_HEALTH, TaskCause.AWAITS_NETWORK),
    }
)
#: The causes of a task whose container runs, and should have been ready by now.
OVERDUE_CAUSES = frozenset({TaskCause.NOT_LISTENING, TaskCause.NOT_HEALTHY})


class PortFault(_ReportedCause):
    """Why clients get no answer from a task that runs. The task is not stopped for that."""

    #: The task has listened on its published TCP ports, and listens on none of them.
    CLOSED = "closed"
    #: Connections wait in the kernel's queue, and the task accepts none.
    STALLED = "stalled"
    UNKNOWN = "unknown"


class DecisionCause(StrEnum):
    """Why the leader has created, placed or stopped a task, if a later decision depends on that."""

    NODE_FITS = "node-fits"
    DEPENDENCY_RECOVERED = "dependency-recovered"
    #: The task fits on its node only once the task that it replaces has ended.
    TAKES_ROOM = "takes-room"
    #: The task has ended by itself. In the second case, the restart policy does not replace it.
    ENDED = "ended"
    NOT_RESTARTED = "not-restarted"
    SERVICE_STOPPED = "service-stopped"
    SERVICE_STARTED = "service-started"
    VOLUME_ADOPTED = "volume-adopted"
    SIDECAR_UNFIT = "sidecar-unfit"
    GROUP_ELSEWHERE = "group-elsewhere"


class NodeCause(_ReportedCause):
    """Why a node is not ready, or starts no tasks."""

    #: The agent is silent, and it is not known yet whether its host is slow or lost.
    SUSPECT = "suspect"
    SILENT = "silent"
    LEFT = "left"
    #: The node has not been seen since the swarm was restored from a backup.
    NOT_RESTORED = "not-restored"
    DISK_NOT_WRITABLE = "disk-not-writable"
    UNKNOWN = "unknown"


class UpdateCause(_ReportedCause):
    """Why a rolling update waits, is paused or is rolled back."""

    AWAITS_SERVICES = "awaits-services"
    #: The update waits for a service whose own update is paused.
    AWAITS_PAUSED_UPDATE = "awaits-paused-update"
    #: The canaries have started, and the other replicas wait until the update is promoted. A reason says that the
    #: canaries are clearly worse, which the failure action ``continue`` tolerates.
    AWAITS_PROMOTION = "awaits-promotion"
    TASK_FAILED = "task-failed"
    #: The canaries have answered clearly more requests with a 5xx status than the stable replicas.
    WORSE_CANARIES = "worse-canaries"
    #: The progress deadline has passed.
    NO_PROGRESS = "no-progress"
    DEPENDENCY_WENT_BACK = "dependency-went-back"
    #: A user has requested the rollback.
    REQUESTED = "requested"
    #: The rollback was paused, and goes on.
    RESUMED = "resumed"
    #: The previous spec cannot be restored.
    IMPOSSIBLE = "impossible"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class UpdateFacts:
    """The facts from which ``services/update_messages.py`` makes the message of a rolling update's status."""

    cause: UpdateCause | None = None
    #: The cause in words, such as ``waiting for db to be updated``. Empty if the cause says it all.
    reason: str = ""
    #: The task whose failure has ended the update.
    task_id: str = ""
    #: The task that an update without progress waits for, and what keeps that task.
    obstacle: str = ""
    #: What the service keeps after an automatic rollback, such as an older version of a secret.
    kept: str = ""
    #: The task whose end ``kept`` describes.
    described_task_id: str = ""
    #: How many tasks fail although the update has completed.
    failing: int = 0
    #: How many replicas waited for a node when the update completed.
    unplaced: int = 0


NO_FACTS = UpdateFacts()


class Stage(StrEnum):
    """The step of a long operation, such as a move, for the kinds of operations that choose their work by it."""

    CHOOSING_STORE = "choosing-store"
    #: The first step of a copy to a repository that has no backups yet.
    CREATING_REPOSITORY = "creating-repository"
    CAPTURING = "capturing"
    COPYING = "copying"
    COPYING_BACKUPS = "copying-backups"
    RECORDING = "recording"
    SETTING_ASIDE = "setting-aside"
    RESTORING = "restoring"
    CHECKING_VOLUME = "checking-volume"
    RESTORING_BESIDE = "restoring-beside"
    #: In these two, a part of a project's restore waits for the other parts.
    STAGED = "staged"
    CHECKED = "checked"
    STOPPING_TASKS = "stopping-tasks"
    SWAPPING = "swapping"
    CLEARING_STANDBY = "clearing-standby"
    STARTING_TASKS = "starting-tasks"
    RESTORING_PARTS = "restoring-parts"
    STOPPING_SERVICES = "stopping-services"
    CHECKING_PARTS = "checking-parts"
    STARTING_SERVICES = "starting-services"
    CATCHING_UP = "catching-up"
    MEASURING = "measuring"
    PREPARING_TARGET = "preparing-target"
    FINISHING = "finishing"
    PROMOTING = "promoting"
    SWITCHING_TO_COPY = "switching-to-copy"
    STARTING_ON_TARGET = "starting-on-target"
    REMOVING_SOURCE = "removing-source"
    RECEIVING = "receiving"
    WRITING = "writing"
    PREPARING = "preparing"
    SWITCHING = "switching"


class SyncCause(StrEnum):
    """Why the host of a volume cannot unmount it, in order to add or remove DRBD."""

    TASKS_STOPPING = "tasks-stopping"
    #: A container that is no task uses the volume.
    FOREIGN_USE = "foreign-use"


class ErrorCause(_ReportedCause):
    """What an error says beyond its class. The ``code`` of the class cannot say it, because an earlier release
    takes an unknown code for an internal error.
    """

    #: The gateway lacks the requested route.
    UNKNOWN_ROUTE = "unknown-route"
    #: The leader, another manager or a node needs an upgrade for the request.
    RELEASE_TOO_OLD = "release-too-old"
    UNREADABLE_SPEC = "unreadable-spec"
    #: The manager that was called does not know the calling node to be a member.
    UNKNOWN_CALLER = "unknown-caller"
    #: The caller is a worker, and only managers may make the call.
    CALLER_IS_WORKER = "caller-is-worker"
    #: The node has a job with a higher sequence number than the order.
    LATER_ORDER = "later-order"
    #: The same request would succeed with ``--force``.
    NEEDS_FORCE = "needs-force"
    #: A backup of the swarm is encrypted, and the host has no key for it.
    NEEDS_KEY = "needs-key"
    #: A bucket holds the backups of another swarm, and none of this swarm.
    OTHER_SWARM = "other-swarm"
    NO_ROOM = "no-room"
    NO_ANSWER = "no-answer"
    #: A backup needs a pause of containers, and none is allowed.
    NO_PAUSE = "no-pause"
    #: A backup needs a longer pause of containers than is allowed.
    SHORT_PAUSE = "short-pause"
    #: An automatic backup cannot take a volume, because its data needs a large backup or too large a copy.
    TOO_LARGE = "too-large"
    #: A file of a backup repository is corrupt or missing.
    DAMAGE = "damage"
    NO_IMAGE = "no-image"
    NO_ACCESS = "no-access"
    START_FAILED = "start-failed"
    NO_HOST_ADDRESS = "no-host-address"
    UNKNOWN = "unknown"
