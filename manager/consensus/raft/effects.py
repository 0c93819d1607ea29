"""The effects that a Raft step hands to the applier, in order, once the journal is durable, and Raft's published
status.
"""

import msgspec

from pyswarm.manager.consensus.raft.entries import LogEntry, SnapshotInfo
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.raft.waiters import Waiter


class CommittedEntries(msgspec.Struct, gc=False):
    """Tells the applier to apply committed entries. ``waiters`` has the callers that proposed them, by index."""

    entries: list[LogEntry]
    waiters: dict[int, Waiter]


class Restore(msgspec.Struct):
    """Tells the applier to replace the state machine's state with a snapshot from the leader."""

    snapshot: SnapshotInfo
    data: bytes


class LeadershipGained(msgspec.Struct):
    """Tells the applier that this node leads in ``term``. The applier announces that once it has applied entry
    ``index``.
    """

    term: int
    index: int


class LeadershipLost(msgspec.Struct):
    """Tells the applier that this node no longer leads."""

    term: int


class ReadIndex(msgspec.Struct):
    """Tells the applier to release a reader once entry ``index`` is applied. A majority has confirmed the
    leadership for this read.
    """

    waiter: Waiter
    index: int


class Resolve(msgspec.Struct):
    """Tells the applier to give a waiting caller a result for which no log entry is needed."""

    waiter: Waiter
    result: object


class Fail(msgspec.Struct):
    """Tells the applier to raise an error in a waiting caller."""

    waiter: Waiter
    error: Exception


Effect = CommittedEntries | Restore | LeadershipGained | LeadershipLost | ReadIndex | Resolve | Fail


class RaftStatus(msgspec.Struct, frozen=True):
    """An immutable summary of a node's Raft state, which any thread may read. It is replaced only when a value
    changes.
    """

    term: int = 0
    leading: bool = False
    leader: Member | None = None
    members: tuple[Member, ...] = ()
    commit_index: int = 0
    last_index: int = 0
    elections: int = 0
    last_term: int = 0
