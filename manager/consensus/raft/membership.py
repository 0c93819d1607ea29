"""Adds and removes members of the Raft group, on the leader.

- Only one change is in progress at a time. It waits until the previous change, and an entry of the current
  leadership, are committed.
- A membership entry holds the whole new list, and is in effect as soon as it is in a node's log.
- A new member first receives the log as a learner, which does not vote. It is added once it has nearly caught up.
- A removed member goes on receiving the log until it knows of its removal, for two seconds at most.
- The leader never removes itself. It has to transfer the leadership first.
"""

from collections.abc import Callable
from typing import Any, Protocol

from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.engine import RaftEngine
from pyswarm.manager.consensus.raft.entries import encode_members
from pyswarm.manager.consensus.raft.types import Member
from pyswarm.manager.consensus.raft.waiters import MemberChange, Waiter

log = get_logger("raft")

#: How many entries a learner may still lack when it is made a voter. It may never have all of them while writes go
#: on.
_CLOSE_ENOUGH_ENTRIES = 256
#: How long a removed member still receives the log, so that it learns of its removal.
_DEPARTURE_TIMEOUT_S = 2.0


class _AwaitEntry(Protocol):
    def __call__(self, index: int, term: int, waiter: Waiter) -> None: ...


class _DepartingMember:
    """Tracks a removed member, which still receives the log until it knows that its removal is committed or a
    deadline passes.
    """

    def __init__(self, node_id: str, index: int, deadline: float) -> None:
        self.node_id = node_id
        self._index = index
        self._deadline = deadline
        self._seq: int | None = None

    def is_over(self, engine: RaftEngine, now: float) -> bool:
        """Returns whether the removed member has learned that its removal is committed, or the deadline has
        passed.

        Once the removal is committed and the member has the entry, this requests the heartbeat that tells the
        member.
        """
        if (
            self._seq is None
            and engine.commit_index >= self._index
            and engine.match_of(self.node_id) >= self._index
        ):
            self._seq = engine.want_answers()
            engine.send_soon(beat=True)
        told = self._seq is not None and engine.answered_since(self.node_id, self._seq)
        return told or now >= self._deadline


class MembershipChanges:
    """Carries out the leader's changes of the Raft membership, one at a time."""

    def __init__(
        self,
        engine: RaftEngine,
        fail: Callable[[Waiter, Exception], None],
        resolve: Callable[[Waiter, Any], None],
        await_entry: _AwaitEntry,
        forget: Callable[[str], None],
    ) -> None:
        self._engine = engine
        self._fail = fail
        self._resolve = resolve
        self._await_entry = await_entry
        self._forget = forget
        self._change: MemberChange | None = None
        self._departure: _DepartingMember | None = None

    @property
    def busy(self) -> bool:
        """Whether a membership change is in progress, or a removed member still has to be told of its removal, so
        that ``advance`` has to be called regularly.
        """
        return self._change is not None or self._departure is not None

    @property
    def departing(self) -> str | None:
        """The ID of the removed member that still receives the log, or None."""
        return self._departure.node_id if self._departure is not None else None

    @property
    def learner(self) -> Member | None:
        """The new member that is catching up with the log, or None."""
        return self._change.member if self._change is not None and self._change.learning else None

    def begin(self, change: MemberChange) -> None:
        """Accepts a membership change for ``advance`` to carry out. Fails it with Unavailable if another change is
        in progress.
        """
        if self._change is not None:
            self._fail(change, Unavailable("another change of the managers is in progress; try again"))
            return
        self._change = change

    def abandon(self, error: Exception) -> None:
        """Fails a change that has no log entry yet with ``error``, and stops replicating to a removed member. Call
        it when the leadership ends.
        """
        self._end_departure()
        if self._change is not None:
            self._fail(self._change, error)
            self._drop()

    def _drop(self) -> None:
        change, self._change = self._change, None
        if change is not None and change.learning:
            self._engine.drop_learner(change.member.node_id)

    def _end_departure(self) -> None:
        if self._departure is not None:
            node_id, self._departure = self._departure.node_id, None
            self._engine.drop_learner(node_id)
            self._forget(node_id)

    def advance(self, now: float) -> None:
        """Takes the next step of the membership change in progress, or fails the change if its deadline has
        passed.
        """
        change, engine = self._change, self._engine
        if self._departure is not None and self._departure.is_over(engine, now):
            self._end_departure()
        if change is None:
            return
        if now >= change.deadline:
            what = "did not catch up with the log" if change.learning else "could not be changed"
            self._fail(
                change, Unavailable(f"manager {change.member.node_id} ({change.member.addr}) {what} in time")
            )
            self._drop()
            return
        # A change waits until an entry of this leadership is committed, and the previous change, too.
        if engine.commit_index < engine.noop_index or engine.journal.config[0] > engine.commit_index:
            return
        if change.add:
            self._advance_add(change)
        else:
            self._remove(change, now)

    def _advance_add(self, change: MemberChange) -> None:
        """Takes the next step in adding a member: makes it a learner, which receives the log but does not vote,
        and a voter once it has caught up.

        For an existing member, only the address is updated.
        """
        engine, member = self._engine, change.member
        if change.learning:
            match = engine.match_of(member.node_id)
            if match >= max(change.catch_up_to, engine.journal.last_index - _CLOSE_ENOUGH_ENTRIES):
                self._append(change, (*engine.members, member))
            return
        if self.departing == member.node_id:
            self._end_departure()
        current = next((m for m in engine.members if m.node_id == member.node_id), None)
        if current == member:
            self._done(change)
        elif current is not None:
            self._append(change, tuple(member if m is current else m for m in engine.members))
        else:
            change.learning = True
            change.catch_up_to = engine.journal.last_index
            engine.add_learner(member.node_id)

    def _remove(self, change: MemberChange, now: float) -> None:
        engine = self._engine
        remaining = tuple(m for m in engine.members if m.node_id != change.member.node_id)
        if len(remaining) == len(engine.members):
            self._done(change)
        elif change.member.node_id == engine.config.node_id:
            # The commit rule counts the leader itself, so it may not lead a membership without it.
            self._fail(change, NotLeader())
            self._drop()
        else:
            self._end_departure()
            index = engine.journal.last_index + 1
            self._departure = _DepartingMember(change.member.node_id, index, now + _DEPARTURE_TIMEOUT_S)
            self._append(change, remaining)
            engine.add_learner(change.member.node_id)

    def _append(self, change: MemberChange, members: tuple[Member, ...]) -> None:
        """Appends the entry with the new membership, which takes effect at once. The caller is answered when the
        entry is applied.
        """
        engine = self._engine
        index, term = engine.append(encode_members(members))
        log.info("changing raft membership", index=index, members=[m.node_id for m in members])
        engine.adopt_membership()
        self._await_entry(index, term, change)
        self._change = None

    def _done(self, change: MemberChange) -> None:
        self._resolve(change, self._engine.members)
        self._change = None
