"""The follower's side of replication: checks a leader's entries, heartbeats and snapshots against the log before
the Raft library PySyncObj sees them.

Left alone, PySyncObj removes whatever follows ``prevLogIdx``, even if it matches what is being sent. It also
trusts the commit index of a snapshot message, and acknowledges without a term. So this module drops entries that
the log already has from a message, which leaves truncation to real conflicts, and sends its own acknowledgements.
"""

from collections.abc import Callable

from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.disk import REJOIN_HINT
from pyswarm.manager.consensus.raft.entries import LogEntry, SnapshotInfo
from pyswarm.manager.consensus.raft.messages import Append, AppendAck, Message, SnapshotAck, SnapshotChunk
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore
from pyswarm.manager.consensus.raft.stock import LEADER, StockEngine
from pyswarm.manager.consensus.raft.types import RaftInvariantError

log = get_logger("raft")


def _diverged(leader: str, index: int) -> RaftInvariantError:
    return RaftInvariantError(
        f"the leader {leader} disagrees about committed entry {index}: the logs have diverged; {REJOIN_HINT}"
    )


class Follower:
    """Handles what a leader sends: entries and snapshots."""

    def __init__(
        self, engine: StockEngine, snapshots: SnapshotStore, send: Callable[[str, Message], None]
    ) -> None:
        self._engine = engine
        self._snapshots = snapshots
        self._send = send
        self._installed: list[tuple[SnapshotInfo, bytes]] = []

    def accepts(self, sender: str, message: Append | SnapshotChunk) -> bool:
        """Returns whether a leader's message should be handled.

        It is refused if it has an older term, in which case the sender is told the current term, or if this node
        leads the same term itself.
        """
        engine = self._engine
        if message.term < engine.term:
            # The newer term makes a leader that was cut off step down. The answer does not repeat the message's
            # ``seq``: that may be from an earlier leadership or process of the sender, and would prove too much.
            self._send(sender, AppendAck(engine.term, 0, False, 0, 0))
            return False
        if message.term == engine.term and engine.state == LEADER:
            log.error("another leader in the same term; its message is dropped", other=sender, term=engine.term)
            return False
        return True

    def receive(self, sender: str, message: Append | SnapshotChunk) -> None:
        """Handles entries or a snapshot chunk from a leader, after ``accepts`` has returned True for the
        message.
        """
        if isinstance(message, Append):
            self._append(sender, message)
        else:
            self._chunk(sender, message)

    def _append(self, sender: str, m: Append) -> None:
        """Appends the message's new entries to the log and, unless the message is ``quiet``, acknowledges the
        message. Rejects a message that does not fit the log.

        Raises RaftInvariantError if the leader contradicts a committed entry that is still in the log.
        """
        engine, journal = self._engine, self._engine.journal
        last, base = journal.last_index, journal.base_index
        if m.prev_index > last:
            self._reject(sender, m, last + 1)
            return
        if m.prev_index >= base and journal.term_at(m.prev_index) != m.prev_term:
            floor = max(base, engine.commit_index)
            if m.prev_index <= floor:
                raise _diverged(sender, m.prev_index)
            self._reject(sender, m, journal.first_of_term_at(m.prev_index, floor))
            return
        matched = 0
        for term, _ in m.entries:
            index = m.prev_index + 1 + matched
            if index > base and (index > last or journal.term_at(index) != term):
                if index <= min(last, engine.commit_index):
                    raise _diverged(sender, index)
                break
            matched += 1
        end = max(m.prev_index + len(m.entries), base)
        new: list[LogEntry] = [
            (data, m.prev_index + 1 + matched + i, term) for i, (term, data) in enumerate(m.entries[matched:])
        ]
        # Without new entries, the engine is shown a heartbeat at the very end of the log, so that it truncates
        # nothing.
        prev = m.prev_index + matched if new else last
        # The leader's commit index applies only to the entries that this message has shown to match.
        engine.follow(sender, m.term, prev, new, min(m.commit, end))
        if not m.quiet:
            self._send(sender, AppendAck(m.term, m.seq, True, end, 0))

    def _reject(self, sender: str, m: Append, hint: int) -> None:
        """Recognizes the sender as leader, but refuses its entries and asks it to resend from index ``hint``."""
        engine = self._engine
        engine.follow(sender, m.term, engine.journal.last_index, [], 0)
        self._send(sender, AppendAck(m.term, m.seq, False, engine.journal.last_index, hint))

    # -- snapshots -------------------------------------------------------------------------------------------

    def _chunk(self, sender: str, m: SnapshotChunk) -> None:
        """Stores and acknowledges one chunk of a snapshot, and installs the snapshot once it is complete and
        intact. If this node has already committed everything in the snapshot, it only tells the leader that the
        snapshot is not needed.
        """
        engine = self._engine
        engine.follow(sender, m.term, engine.journal.last_index, [], 0)
        if m.index <= engine.commit_index:
            # This node has committed everything in the snapshot, and an older state must never replace a newer
            # state.
            self._send(sender, SnapshotAck(m.term, m.index, m.size, True))
            return
        incoming = self._snapshots.receive(m.index, m.snapshot_term, m.size)
        incoming.add(m.offset, m.data)
        if not incoming.complete:
            self._send(sender, SnapshotAck(m.term, m.index, incoming.received, False))
            return
        loaded = self._snapshots.finish(incoming)
        if loaded is None:
            log.warning("received a corrupt snapshot; requesting it again", leader=sender, index=m.index)
            self._send(sender, SnapshotAck(m.term, m.index, 0, False))
            return
        snapshot, _ = loaded
        engine.journal.install(snapshot)
        engine.set_installed(snapshot.index)
        self._installed.append(loaded)
        log.info("installed a snapshot", leader=sender, index=snapshot.index)
        self._send(sender, SnapshotAck(m.term, m.index, m.size, True))

    def take_installed(self) -> list[tuple[SnapshotInfo, bytes]]:
        """Returns (description, data) for each snapshot that was received from a leader and installed since the
        last call.
        """
        taken, self._installed = self._installed, []
        return taken
