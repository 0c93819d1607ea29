"""The types for long operations on volumes, such as backups and moves, and for their jobs. A job is the work that
one node does for one step of an operation.
"""

import enum
from datetime import datetime

import msgspec

from pyswarm.common.causes import ErrorCause, Stage
from pyswarm.common.types.base import EPOCH, Object, Version

#: The kinds of operations that bring back lost data, or give a volume the data of a backup.
RECOVERY_KINDS = frozenset({"failover", "node-failover", "project-restore", "replacement", "restore"})


class OperationState(enum.Enum):
    """Whether a long operation on volumes, such as a backup or a move, is still running, or how it has ended."""

    RUNNING = "running"
    #: The operation has failed or was cancelled, and nodes are removing what it has left behind.
    ABORTING = "aborting"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"

    @property
    def ended(self) -> bool:
        """Whether the operation is over, including any cleanup."""
        return self not in (OperationState.RUNNING, OperationState.ABORTING)


class OperationSpec(Object, frozen=True):
    """Says what kind of long work on volumes an operation is, such as a backup or a move, and which volumes it
    uses.
    """

    kind: str = ""
    #: What the operation works on, for people, as in ``h1/data``.
    name: str = ""
    #: Labels, among them the label of the stack to which the operation belongs.
    labels: dict[str, str] = {}
    #: The ids of the volumes that no other operation may use meanwhile. They need not exist.
    volumes: tuple[str, ...] = ()
    #: The id of the operation that this one is a part of.
    parent: str = ""
    #: Whether the operation gives way when its volumes are needed, for example by another operation or for their
    #: removal. That is meant for automatic backups, which no user has asked for.
    is_preemptible: bool = False
    #: Whether it is a backup before a deployment, whose outcome says nothing about the schedule of its volumes.
    is_for_deployment: bool = False
    #: Whether it is a large backup, or the copy of one to a second host. No other backup or copy waits for it.
    is_large: bool = False


class Operation(Object, frozen=True):
    """The stored record of long work on volumes, such as a backup or a move, and of its progress. Whichever
    manager leads continues the work from this record.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: OperationSpec = OperationSpec()
    state: OperationState = OperationState.RUNNING
    #: What is being done, in words for the user.
    step: str = ""
    #: The state that this kind of operation has to remember, in MessagePack.
    data: bytes = b""
    #: Grows with each step and each retry, so that a node can tell a new order from an order that it already has.
    sequence: int = 0
    #: How often the present step was retried.
    retries: int = 0
    #: The ids of the volumes whose tasks are kept stopped.
    stops: tuple[str, ...] = ()
    #: Whether it is too late to cancel.
    is_committed: bool = False
    #: What the operation has made, such as the ID of a backup.
    result: str = ""
    warnings: tuple[str, ...] = ()
    #: Why the operation has failed; empty if it was cancelled.
    error: str = ""
    #: What ``error`` says.
    causes: tuple[ErrorCause, ...] = msgspec.field(default=(), name="NotedCauses")
    #: What ``step`` says.
    stage: Stage | None = msgspec.field(default=None, name="NotedStage")


class OperationProgress(Object, frozen=True, omit_defaults=False):
    """The progress in bytes of the present step of a long operation on volumes, such as a backup or a move. Only
    the leader knows it.
    """

    done_bytes: int = 0
    #: 0 if it is not known.
    total_bytes: int = 0
    bytes_per_second: int = 0
    #: What the step is waiting for, in words for the user.
    waits_for: str = ""


class OperationStatus(Object, frozen=True):
    """A long operation on volumes, such as a backup or a move, with its progress, as clients get it. Not
    stored.
    """

    operation: Operation
    progress: OperationProgress = OperationProgress()
    #: The operation's name, in which anonymous volumes are called by their service and mount.
    display_name: str = ""


class StreamEnd(Object, frozen=True):
    """Tells a node how to open a byte stream to the node ``peer``: both connect to the manager at ``addr``, and
    give the same ``id``.
    """

    addr: str = ""
    id: str = ""
    peer: str = ""


class JobOrder(Object, frozen=True):
    """The leader's order for a node to run a job and to report its progress. A job is the node's part in work on
    volumes, usually in one step of a long operation such as a backup or a move.

    ``key`` identifies the job, and ``sequence`` rises with each step and each retry. If the node already has a job
    with this ``key``, an order with the same ``sequence`` only asks for its progress, an order with a higher
    ``sequence`` replaces the job, and an order with a lower ``sequence`` is refused.
    """

    key: str = ""
    sequence: int = 0
    #: What the job does. Without an action, the order only ends the key's earlier job.
    action: str = ""
    #: The encoded arguments of the action.
    body: bytes = b""
    stream: StreamEnd | None = None


class NodeJobStatus(Object, frozen=True):
    """A node's report of the progress of its part in a long operation on volumes, such as a backup or a move. Once
    the work has ``ended``, the report has a ``result`` or an error.
    """

    ended: bool = False
    result: bytes = b""
    error: str = ""
    #: The ``code`` of the ``PyswarmError``.
    error_code: str = ""
    #: What ``error`` says.
    causes: tuple[ErrorCause, ...] = msgspec.field(default=(), name="NotedCauses")
    done_bytes: int = 0
    total_bytes: int = 0
    #: What the job is waiting for, in words for the user that follow "waiting for".
    waits_for: str = ""
