"""Failures of pyswarm's own processes and loops, as a node reports them to the leader."""

from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from pyswarm.common.types.base import EPOCH, Object

#: The most failures that a node reports.
MAX_FAILURES = 16
#: The time within which the crashes of a process are counted.
CRASH_WINDOW_S = 600.0
#: The part under which a node reports that it cannot remove the container of an ended task. The task's status
#: cannot say that, because it is final, and the managers may have forgotten the task.
REMOVAL_PART = "agent.task-removal"


class FailureKind(StrEnum):
    """What has failed."""

    #: A part of a process, such as a loop, fails and is tried again.
    PART = "part"
    #: A process keeps crashing.
    CRASHES = "crashes"
    #: A process cannot run, and is not started again.
    STOPPED = "stopped"


class FailedObject(NamedTuple):
    """The object for which a part fails, while the part goes on with all other objects. ``kind`` is, for example,
    ``service``, ``task``, ``network`` or ``volume``. A host gives a volume's name as its ``id``.
    """

    kind: str
    id: str


class Failure(Object, frozen=True):
    """A part of pyswarm that fails on a host, or a process that keeps crashing or has stopped for good."""

    kind: FailureKind = FailureKind.PART
    #: ``daemon``, ``manager`` or ``gateway``.
    process: str = ""
    #: The name of the part, such as ``overlay.mesh``. It is empty for the failure of a whole process.
    part: str = ""
    #: The kind and the ID of the only object that is concerned. Both are empty if the whole part fails.
    object_kind: str = ""
    object_id: str = ""
    #: The last error, in a form that may leave the swarm in notifications and metrics.
    error: str = ""
    #: The message of an unexpected exception. It may quote a spec, so only the status shows it.
    detail: str = ""
    since: datetime = EPOCH
    #: Whether the failure has lasted long enough to be a problem. The host decides that, by a clock that cannot be
    #: set.
    is_lasting: bool = True
    #: How often the process has crashed lately.
    crashes: int = 0
