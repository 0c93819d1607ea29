"""The timeline: what has happened in a swarm, with one entry for each thing that a person cares about."""

from datetime import datetime, timedelta
from enum import StrEnum
from typing import Annotated, Final

from pyswarm.common.types.base import EPOCH, Object, Since

#: For how long the managers keep the timeline's entries, as long as they fit into ``MAX_TIMELINE_BYTES``.
TIMELINE_PERIOD: Final = timedelta(days=30)
MAX_TIMELINE_BYTES: Final = 4 * 1024**2


class TimelineKind(StrEnum):
    """What an entry of the timeline tells. The values are stored, so they never change."""

    #: A user has created, changed or removed something.
    CHANGE = "change"
    #: Several changes that a user has made to a stack at once. Only lines have this kind.
    DEPLOYMENT = "deployment"
    #: Tasks have ended by themselves, or could not start.
    CRASH = "crash"
    #: A task's container was stopped from outside the swarm, as by a host that reboots.
    INTERRUPTION = "interruption"
    #: The kernel has killed a process for lack of memory, and its task has lived on.
    MEMORY_KILL = "memory-kill"
    #: The swarm has paused an update, or rolled it back.
    FAILED_UPDATE = "failed-update"
    HOST_LOSS = "host-loss"
    #: A failover or a restore.
    RECOVERY = "recovery"
    FAILED_BACKUP = "failed-backup"
    #: A replica has gone on without an anonymous volume that has data.
    LEFT_DATA = "left-data"
    #: A spell in which many requests to a service's domains have got a 5xx status.
    FAILED_REQUESTS = "failed-requests"
    #: A problem of the status.
    PROBLEM = "problem"
    #: The leader's clock was set back. The entry only keeps the other entries in order, and has no line.
    CLOCK = "clock"


class TimelineEntry(Object, frozen=True):
    """The stored record of one thing that has happened, or of its repetitions. A later entry with the same ``id``
    replaces the entry.
    """

    id: str
    #: The value of a ``TimelineKind``.
    kind: str = ""
    #: What the entry is about: the kind of object, such as ``service`` or ``node``, and the object's name.
    type: str = ""
    name: str = ""
    text: str = ""
    #: The first time, and the last time or the end.
    at: datetime = EPOCH
    until: datetime | None = None
    #: Whether the outage, problem or operation has not ended yet.
    is_open: bool = False
    count: int = 1
    #: Has the same value in the entries that are repetitions of each other. For a change, it is ``create``,
    #: ``update`` or ``remove``.
    key: str = ""
    user: str = ""
    #: The stacks that a limited user needs, all of them, to see the entry.
    stacks: tuple[str, ...] = ()
    #: The names of the nodes on which it has happened.
    nodes: tuple[str, ...] = ()
    #: The stack of each service that it has affected, by the service's name.
    affected: dict[str, str] = {}
    #: The first task that has crashed, if that task had a container.
    task_id: str = ""
    #: The number of the deployment that a change is part of, if its client has announced one.
    deployment: int = 0
    #: Whether a problem is only a warning.
    is_warning: bool = False
    #: What an update has changed, and the deployment to which ``deployment`` is a rollback. These need no gate, as
    #: every manager keeps an entry as it was encoded.
    changes: Annotated[str, Since(11)] = ""
    rollback_to: Annotated[int, Since(11)] = 0

    @property
    def last_at(self) -> datetime:
        """The latest time that the entry has."""
        return self.until or self.at

    @property
    def is_dated_back(self) -> bool:
        """Whether ``last_at`` may lie before the entry's write, as for a problem or the beginning of an outage."""
        is_of_status = self.kind in (TimelineKind.PROBLEM, TimelineKind.FAILED_REQUESTS)
        return is_of_status or (self.is_open and self.until is None)


class TimelineLine(Object, frozen=True, omit_defaults=False):
    """One line of the timeline as clients get it. Not stored."""

    time: datetime
    #: The last repetition, or the end. None for something that has happened once, or has not ended.
    until: datetime | None = None
    is_ongoing: bool = False
    kind: str = ""
    type: str = ""
    name: str = ""
    #: Empty unless the line is about exactly one stack.
    stack: str = ""
    nodes: tuple[str, ...] = ()
    #: Empty unless the caller is an admin.
    user: str = ""
    text: str = ""
    count: int = 1
    #: The first task that has crashed, and the command that prints its log. Empty if no such log is kept.
    task_id: str = ""
    command: str = ""
