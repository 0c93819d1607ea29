"""What one step hands to the applier, in order, once the journal is durable."""

import msgspec

from pyswarm.manager.consensus.raft.entries import LogEntry, SnapshotInfo
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.raft.waiters import Waiter


class CommittedEntries(msgspec.Struct, gc=False):
    """Entries to apply, and the callers that wait for them, by index."""

    entries: list[LogEntry]
    waiters: dict[int, Waiter]


class Restore(msgspec.Struct):
    """The state machine starts over from a snapshot."""

    snapshot: SnapshotInfo
    data: bytes


class LeadershipGained(msgspec.Struct):
    """This node leads, and announces it once the loop has applied ``index``."""

    term: int
    index: int


class LeadershipLost(msgspec.Struct):
    """This node no longer leads."""

    term: int


class ReadIndex(msgspec.Struct):
    """Leadership is confirmed; the reader goes on once the loop has applied ``index``."""

    waiter: Waiter
    index: int


class Resolve(msgspec.Struct):
    """A caller gets a result that needs no entry."""

    waiter: Waiter
    result: object


class Fail(msgspec.Struct):
    """A caller gets an error."""

    waiter: Waiter
    error: Exception


Effect = CommittedEntries | Restore | LeadershipGained | LeadershipLost | ReadIndex | Resolve | Fail


class RaftStatus(msgspec.Struct, frozen=True):
    """Raft's state, for anybody to read at any time. The object stays the same for as long as nothing changes."""

    term: int = 0
    leading: bool = False
    leader: Member | None = None
    members: tuple[Member, ...] = ()
    commit_index: int = 0
    last_index: int = 0
    elections: int = 0
    last_term: int = 0
