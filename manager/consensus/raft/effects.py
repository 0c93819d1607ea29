"""The instructions ("effects") that a Raft step hands, in order, to the ``Applier``, which applies committed
entries and answers callers. They are handed over once the step's changes are on disk. Only ``Fail`` and
``LeadershipLost`` may be handed over without that, when the node stops or its disk is full or hangs.

Also has the summary of Raft's state that other threads may read.
"""

import msgspec

from pyswarm.manager.consensus.raft.entries import LogEntry, SnapshotInfo
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.raft.waiters import Waiter


class CommittedEntries(msgspec.Struct, gc=False):
    """An instruction from Raft to apply committed log entries to the state machine. ``waiters`` has the callers
    that proposed the entries, by log index.
    """

    entries: list[LogEntry]
    waiters: dict[int, Waiter]


class Restore(msgspec.Struct):
    """An instruction from Raft to replace the state machine's state with a snapshot from the leader."""

    snapshot: SnapshotInfo
    data: bytes


class LeadershipGained(msgspec.Struct):
    """A notification from Raft that this node leads in ``term``. The rest of the manager is told only once the log
    entry ``index``, the first of this leadership, is applied.
    """

    term: int
    index: int


class LeadershipLost(msgspec.Struct):
    """A notification from Raft that this node no longer leads, or must not act as the leader."""

    term: int


class ReadIndex(msgspec.Struct):
    """An instruction from Raft to answer a caller that waits for an up-to-date read, once the log entry ``index``
    is applied. A majority has confirmed this node's leadership for that read.
    """

    waiter: Waiter
    index: int


class Resolve(msgspec.Struct):
    """An instruction from Raft to give a waiting caller a result for which no log entry is needed."""

    waiter: Waiter
    result: object


class Fail(msgspec.Struct):
    """An instruction from Raft to raise ``error`` in a waiting caller."""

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
