"""Long operations on volumes, such as backups and moves, and the jobs that nodes do for them."""

import enum
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version


class OperationState(enum.Enum):
    """``ABORTING``: it has failed or was cancelled, and nodes remove what it has left."""

    RUNNING = "running"
    ABORTING = "aborting"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"

    @property
    def ended(self) -> bool:
        """Whether nothing more happens."""
        return self not in (OperationState.RUNNING, OperationState.ABORTING)


class OperationSpec(Object, frozen=True):
    """What an operation is about. ``name`` is for people, as in ``h1/data``; ``labels`` have its stack."""

    kind: str = ""
    name: str = ""
    labels: dict[str, str] = {}
    #: The ids of the volumes that no other operation may use meanwhile. They need not exist.
    volumes: tuple[str, ...] = ()
    #: The id of the operation that this one is a part of.
    parent: str = ""
    #: Nobody has asked for it, so it is cancelled when anything else needs its volumes.
    is_preemptible: Annotated[bool, Since(4)] = False
    #: A backup before a deployment, whose end says nothing about the schedule of its volumes.
    is_for_deployment: Annotated[bool, Since(5)] = False


class Operation(Object, frozen=True):
    """An operation and how far it is. Whichever manager leads continues it from here."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: Annotated[OperationSpec, Since(3)] = OperationSpec()
    state: OperationState = OperationState.RUNNING
    #: What is being done, in words for the user.
    step: str = ""
    #: What its kind has to remember, in msgpack.
    data: bytes = b""
    #: Grows with each step and each repetition of one, so that nodes can tell a new order from one they have.
    sequence: int = 0
    #: How often the present step was repeated.
    retries: int = 0
    #: The ids of the volumes whose tasks are kept stopped.
    stops: tuple[str, ...] = ()
    #: Whether it is too late to cancel.
    is_committed: bool = False
    #: What it has made, such as the id of a backup.
    result: str = ""
    warnings: tuple[str, ...] = ()
    #: Why it has failed; empty if it was cancelled.
    error: str = ""


class OperationProgress(Object, frozen=True):
    """How far the present step of an operation is. Only the leader knows that. A total of 0 is unknown."""

    done_bytes: int = 0
    total_bytes: int = 0
    bytes_per_second: int = 0
    waits_for: str = ""


class OperationStatus(Object, frozen=True):
    """An operation as users are told of it. Not stored."""

    operation: Operation
    progress: OperationProgress = OperationProgress()


class StreamEnd(Object, frozen=True):
    """Where a node meets the node ``peer``: at the manager with the address ``addr``, under the same ``id``."""

    addr: str = ""
    id: str = ""
    peer: str = ""


#: A node's answer to an order with a lower sequence than its job has. Leaders recognize the text, so it must stay.
HAS_LATER_ORDER = "this node has a later order for the operation"


class JobOrder(Object, frozen=True):
    """Has a node start a job, unless it has the one with this ``key`` and ``sequence``, and say how far it is.

    It replaces the key's job with a lower sequence. Without an ``action`` it does nothing else.
    """

    key: str = ""
    sequence: int = 0
    action: str = ""
    body: bytes = b""
    stream: StreamEnd | None = None


class NodeJobStatus(Object, frozen=True):
    """How far a job is. Once it has ``ended``, it has a ``result`` or an error."""

    ended: bool = False
    result: bytes = b""
    error: str = ""
    error_code: str = ""
    done_bytes: int = 0
    total_bytes: int = 0
