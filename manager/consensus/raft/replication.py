"""The leader's side of replication: what each member has, what is in flight, and what to send next.

Every ``Append`` carries a sequence number, which the answer repeats unless the message's term is outdated. That
has two uses:

- A rejection of a message that was sent before the leader last corrected its position is recognized as stale.
  Several batches in flight are all rejected, and the last rejection must not undo the correction made for the
  first.
- Answers from a majority prove that this node was still the leader when it sent the message.

Most heartbeats of an idle cluster are quiet: they ask for no answer. To the leader, that is the same as a lost
answer.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft.journal import GENESIS_INDEX, GENESIS_TERM, RaftJournal
from pyswarm.manager.consensus.raft.messages import Append, AppendAck, Message, SnapshotAck, SnapshotChunk
from pyswarm.manager.consensus.raft.snapshots import SnapshotReader, SnapshotStore
from pyswarm.manager.consensus.raft.types import RaftConfig

log = get_logger("raft")

#: The fraction of ``quorum_timeout_s`` after which a silent member is asked to answer every heartbeat.
_UNHEARD = 1 / 3


class Transfer:
    """The progress of sending one snapshot to one member: the bytes sent and acknowledged, and when it last
    advanced.
    """

    def __init__(self, reader: SnapshotReader, now: float) -> None:
        self.reader = reader
        self.acked = 0
        self.sent = 0
        self.moved_at = now

    def close(self) -> None:
        """Closes the snapshot file."""
        self.reader.close()


class FollowerProgress:
    """The leader's replication state for one member: messages in flight, the last acknowledgement, and any
    snapshot transfer.
    """

    def __init__(self, since: int) -> None:
        #: The last sequence number used before this record was created. Acknowledgements up to it belong to an
        #: earlier membership of the node.
        self.since = since
        self.loss_logged = False
        #: Whether it is still unknown where the two logs agree. Until the first success, one batch is in flight at
        #: a time.
        self.probing = True
        self.inflight: deque[tuple[int, int]] = deque()
        self.inflight_bytes = 0
        #: Rejections with a lower sequence number are ignored, because they answer messages sent before the last
        #: correction. A rejection with number 0 belongs to another leadership.
        self.ignore_before = 1
        #: The last sequence number that was used when ``match_index`` last rose.
        self.matched_at = 0
        self.acked_seq = 0
        self.transfer: Transfer | None = None

    def clear_inflight(self) -> None:
        """Forgets the unacknowledged messages, because they are lost or no longer matter."""
        self.inflight.clear()
        self.inflight_bytes = 0


class LogReplicator:
    """Sends the leader's log, or a snapshot, to members and learners (nodes that do not vote), and tracks their
    acknowledgements.

    ``next_index``, ``match_index`` and ``answered_at`` are the Raft library PySyncObj's own tables, keyed by its
    node objects. They hold the next index to send to each node, the index up to which its log matches, and when it
    last answered.
    """

    def __init__(
        self,
        config: RaftConfig,
        journal: RaftJournal,
        snapshots: SnapshotStore,
        next_index: dict[Any, int],
        match_index: dict[Any, int],
        answered_at: dict[Any, float],
        send: Callable[[str, Message], None],
    ) -> None:
        self._config = config
        self._journal = journal
        self._snapshots = snapshots
        self._send = send
        self._progress: dict[str, FollowerProgress] = {}
        self.next_index = next_index
        self.match_index = match_index
        self._answered_at = answered_at
        #: The sequence number of the last ``Append``. It rises over the life of the process, also across
        #: leaderships.
        self.seq = 0
        self._wanted_after = 0

    def reset(self) -> None:
        """Forgets the replication progress of all members. Call it when a leadership begins or ends."""
        for node_id in list(self._progress):
            self.drop(node_id)

    def drop(self, node_id: str) -> None:
        """Forgets a member's replication progress, and ends a snapshot transfer to the member."""
        progress = self._progress.pop(node_id, None)
        if progress is not None and progress.transfer is not None:
            progress.transfer.close()

    def reconnected(self, node_id: str) -> None:
        """Treats the unacknowledged messages to a member as lost. The next heartbeat finds out whether they
        were.
        """
        progress = self._progress.get(node_id)
        if progress is not None:
            progress.clear_inflight()

    def want_answers(self) -> int:
        """Makes the next messages to each member ask for an acknowledgement. Returns the sequence number of the
        last message sent so far.
        """
        self._wanted_after = self.seq
        return self.seq

    def answered_since(self, node_id: str, seq: int) -> bool:
        """Returns whether the member has answered a message with a sequence number above ``seq``."""
        progress = self._progress.get(node_id)
        return progress is not None and progress.acked_seq > seq

    def lowest_transfer(self) -> int | None:
        """Returns the index of the oldest snapshot that is being sent, or None. The entries after that index must
        stay in the log.
        """
        return min((p.transfer.reader.snapshot.index for p in self._progress.values() if p.transfer), default=None)

    def _progress_of(self, node_id: str) -> FollowerProgress:
        progress = self._progress.get(node_id)
        if progress is None:
            progress = self._progress[node_id] = FollowerProgress(self.seq)
        return progress

    def feed(self, node: Any, term: int, commit: int, now: float, beat: bool) -> None:
        """Sends a member the entries that it lacks, up to the limit on unacknowledged data, or a snapshot if the
        log no longer has them.

        With ``beat``, a member that gets no entries gets a heartbeat.
        """
        progress = self._progress_of(node.id)
        if progress.transfer is not None:
            self._send_chunks(node.id, progress.transfer, term, now)
            if beat:
                self._append(node.id, progress, term, commit, GENESIS_INDEX, GENESIS_TERM, [])
            return
        journal, sent = self._journal, False
        while self.next_index[node] <= journal.last_index and self._has_room(progress):
            start = self.next_index[node]
            if start <= journal.base_index:
                self._start_transfer(node.id, progress, term, now)
                break
            entries = journal.slice(start, self._config.append_batch_bytes)
            size = sum(len(e[0]) for e in entries)
            body = [(e[2], e[0]) for e in entries]
            self._append(node.id, progress, term, commit, start - 1, journal.term_at(start - 1), body)
            self.next_index[node] = entries[-1][1] + 1
            progress.inflight.append((self.seq, size))
            progress.inflight_bytes += size
            sent = True
        if beat and not sent:
            prev = self.next_index[node] - 1
            if prev >= journal.base_index:
                quiet = not self._needs_answer(node, progress, now)
                self._append(node.id, progress, term, commit, prev, journal.term_at(prev), [], quiet)
            else:
                self._append(node.id, progress, term, commit, GENESIS_INDEX, GENESIS_TERM, [])

    def _needs_answer(self, node: Any, progress: FollowerProgress, now: float) -> bool:
        """Returns whether a heartbeat must ask this member for an acknowledgement.

        It must if the member has not acknowledged the whole log, if ``want_answers`` asked for an answer, or if
        the member has been silent for a while.
        """
        return (
            self.match_index[node] < self._journal.last_index
            or progress.acked_seq <= self._wanted_after
            or now - self._answered_at[node] > self._config.quorum_timeout_s * _UNHEARD
        )

    def _has_room(self, progress: FollowerProgress) -> bool:
        if progress.probing:
            return not progress.inflight
        return progress.inflight_bytes < self._config.append_window_bytes

    def _append(
        self,
        node_id: str,
        progress: FollowerProgress,
        term: int,
        commit: int,
        prev: int,
        prev_term: int,
        entries: list[tuple[int, bytes]],
        quiet: bool = False,
    ) -> None:
        self.seq += 1
        self._send(node_id, Append(self._config.addr, term, self.seq, prev, prev_term, commit, entries, quiet))

    def acknowledged(self, node: Any, ack: AppendAck) -> bool:
        """Updates a member's progress from its answer to an ``Append`` of the current term. Returns True if there
        may be something to send now.
        """
        progress = self._progress_of(node.id)
        if ack.seq > self.seq or (ack.ok and ack.seq <= progress.since):
            return False
        progress.acked_seq = max(progress.acked_seq, ack.seq)
        if not ack.ok:
            return self._rejected(node, progress, ack)
        while progress.inflight and progress.inflight[0][0] <= ack.seq:
            progress.inflight_bytes -= progress.inflight.popleft()[1]
        # The index is capped, because a member cannot match entries that the leader does not have.
        match = min(ack.match, self._journal.last_index)
        if match > self.match_index[node]:
            self.match_index[node] = match
            progress.matched_at = self.seq
        self.next_index[node] = max(self.next_index[node], match + 1)
        if progress.transfer is None:
            progress.probing = False
        return self.next_index[node] <= self._journal.last_index

    def _rejected(self, node: Any, progress: FollowerProgress, ack: AppendAck) -> bool:
        """Sets the next index to send according to a member's rejection. Returns False if the rejection is stale
        or a snapshot is being sent.
        """
        if progress.transfer is not None or ack.seq < progress.ignore_before:
            return False
        match = self.match_index[node]
        # Only an answer to a message sent after the match was known proves a loss: others may have been overtaken
        # on their way. A low ``hint`` proves none: after a restart a member does not know up to where its log is
        # committed.
        if ack.match < match and ack.seq > progress.matched_at and not progress.loss_logged:
            progress.loss_logged = True
            log.error("member lost entries it had acknowledged", member=node.id, had=match, has=ack.match)
        self.next_index[node] = max(match + 1, min(ack.hint, self._journal.last_index + 1))
        progress.clear_inflight()
        progress.probing = True
        progress.ignore_before = self.seq + 1
        return True

    # -- snapshots ---------------------------------------------------------------------------------------

    def _start_transfer(self, node_id: str, progress: FollowerProgress, term: int, now: float) -> None:
        reader = self._snapshots.open_current()
        if reader is None:
            return
        log.info("sending a snapshot", member=node_id, index=reader.snapshot.index, size_bytes=reader.size)
        progress.clear_inflight()
        progress.transfer = Transfer(reader, now)
        self._send_chunks(node_id, progress.transfer, term, now)

    def _send_chunks(self, node_id: str, transfer: Transfer, term: int, now: float) -> None:
        """Sends the snapshot's next chunks up to the limit on unacknowledged chunks. Resends the unacknowledged
        chunks after a time without progress.
        """
        if transfer.sent > transfer.acked and now - transfer.moved_at > self._config.snapshot_resend_s:
            transfer.sent, transfer.moved_at = transfer.acked, now
        size = self._config.snapshot_chunk_bytes
        reader = transfer.reader
        while (
            transfer.sent < reader.size
            and transfer.sent - transfer.acked < size * self._config.snapshot_window_chunks
        ):
            data = reader.read(transfer.sent, size)
            meta = reader.snapshot
            self._send(
                node_id,
                SnapshotChunk(self._config.addr, term, meta.index, meta.term, reader.size, transfer.sent, data),
            )
            transfer.sent += len(data)

    def snapshot_acknowledged(self, node: Any, ack: SnapshotAck, term: int, now: float) -> bool:
        """Records how much of a snapshot a member has received, and sends further chunks.

        Returns True if the transfer is complete, so that entries can be sent again.
        """
        progress = self._progress.get(node.id)
        if progress is None or progress.transfer is None:
            return False
        transfer = progress.transfer
        snapshot = transfer.reader.snapshot
        if ack.index != snapshot.index:
            return False
        if ack.done:
            transfer.close()
            progress.transfer = None
            progress.probing = True
            self.match_index[node] = max(self.match_index[node], snapshot.index)
            progress.matched_at = self.seq
            self.next_index[node] = snapshot.index + 1
            return True
        if ack.offset > transfer.acked:
            transfer.acked, transfer.moved_at = ack.offset, now
            transfer.sent = max(transfer.sent, transfer.acked)
        elif ack.offset < transfer.acked:
            # The member started over.
            transfer.acked = transfer.sent = ack.offset
            transfer.moved_at = now
        self._send_chunks(node.id, transfer, term, now)
        return False
