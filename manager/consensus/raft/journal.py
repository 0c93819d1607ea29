"""The durable Raft log: append-only segment files, with one write and one fdatasync per batch.

- The Raft library PySyncObj sees a list of entries. The first of them is a placeholder for everything before it.
- ``add`` changes only memory and a queue. ``sync`` makes the queue durable, and ``RaftCore`` acknowledges nothing
  before that.
- A record whose index is not above the previous record's replaces the entries from that index on. So truncation
  needs no record of its own: files are only appended to, and compaction removes them whole.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, overload

import pysyncobj.journal

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.cipher import FileCipher
from pyswarm.manager.consensus.raft import records
from pyswarm.manager.consensus.raft.disk import REMEDY, Disk, is_full, storage_error
from pyswarm.manager.consensus.raft.entries import MEMBERSHIP, NO_OP, LogEntry, SnapshotInfo, decode_members
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.meta import HardState
from pyswarm.manager.consensus.raft.types import Member, RaftInvariantError, RaftStorageError, StorageFullError

log = get_logger("raft")

#: The entry that a new log begins with. No record with its content is ever written.
GENESIS_INDEX, GENESIS_TERM = 1, 0
_NAME = re.compile(r"^journal-(\d{10})\.log$")
#: A record to be written: kind, index, term, payload.
JournalItem = tuple[int, int, int, bytes]


@contextmanager
def _fatal_on_error(path: Path) -> Iterator[None]:
    """Turns an OSError of a change that cannot be repeated into RaftStorageError, also if the disk is full."""
    try:
        yield
    except OSError as exc:
        raise RaftStorageError(f"cannot write {path}: {exc.strerror}") from exc


class _Segment:
    __slots__ = ("key_id", "max_index", "number", "path")

    def __init__(self, number: int, path: Path, key_id: bytes) -> None:
        self.number = number
        self.path = path
        #: The ID of the data key; empty for a segment of release 0.1, which is not encrypted.
        self.key_id = key_id
        self.max_index = 0


class RaftJournal(pysyncobj.journal.Journal):  # type: ignore[misc]  # untyped base
    """The Raft log of one node, in memory and in segment files. Open it with ``create`` or ``load``, and use it on
    one thread at a time.
    """

    def __init__(
        self,
        folder: Path,
        hard_state: HardState,
        disk: Disk,
        keys: Keyring,
        *,
        segment_bytes: int,
        on_sync: Callable[[int], None] = lambda _size: None,
    ) -> None:
        self._folder = folder
        self._hard_state = hard_state
        self._disk = disk
        self._keys = keys
        self._segment_bytes = segment_bytes
        self._on_sync = on_sync
        self._log: list[LogEntry] = [(NO_OP, GENESIS_INDEX, GENESIS_TERM)]
        self._configs: list[tuple[int, tuple[Member, ...]]] = []
        self._pending: list[JournalItem] = []
        self._segments: list[_Segment] = []
        self._fd = -1
        self._end = 0
        #: The cipher of the last segment, which ``create`` or ``load`` sets.
        self._cipher: FileCipher
        self._commit_floor = GENESIS_INDEX
        self.cut_bytes = 0

    # -- opening ---------------------------------------------------------------------------------------

    @staticmethod
    def segment_files(folder: Path, disk: Disk) -> list[tuple[int, Path]]:
        """Returns the number and path of each journal segment in a folder, sorted by number."""
        found = ((_NAME.match(p.name), p) for p in disk.files(folder))
        return sorted((int(m.group(1)), p) for m, p in found if m)

    def create(self, members: tuple[Member, ...]) -> None:
        """Creates an empty log, with ``members`` as its initial membership."""
        self._configs = [(0, members)]
        self._roll()

    def load(self, initial_members: tuple[Member, ...], snapshot: SnapshotInfo | None) -> None:
        """Reads the log from its segment files, cuts off an unfinished last write, and keeps the entries that fit
        ``snapshot``.

        Raises RaftStorageError if there is no segment, if a segment is damaged, or if there is a gap between the
        segments or after the snapshot. The loss of only the newest segments is not detected here.
        """
        files = self.segment_files(self._folder, self._disk)
        if not files:
            raise RaftStorageError(f"no journal segment in {self._folder}: {REMEDY}")
        base: tuple[int, int] | None = None
        entries: list[LogEntry] = []
        for position, (number, path) in enumerate(files):
            if number != files[0][0] + position:
                raise RaftStorageError(f"the journal segment before {path} is missing: {REMEDY}")
            data = self._disk.read(path)
            header = records.decode_segment_header(data, number, path)
            segment = _Segment(number, path, header.key_id)
            self._segments.append(segment)
            scan = records.SegmentScan(data, header, self._keys, path, is_last=position == len(files) - 1)
            for record in scan:
                segment.max_index = max(segment.max_index, record.index)
                if record.kind == records.RESET:
                    base, entries = (record.index, record.term), []
                elif not self._replay(entries, base, record):
                    raise RaftStorageError(
                        f"entries before {record.index} are missing in {path} (offset {scan.end}): {REMEDY}"
                    )
            self._end = scan.end
            self.cut_bytes = len(data) - scan.end
        self._fd = self._disk.open_rw(self._segments[-1].path)
        if self.cut_bytes:
            self._disk.truncate(self._fd, self._end)
        # This is needed even without a cut, as a killed process may have written without syncing.
        self._disk.sync(self._fd)
        follows = self._align(base, entries, initial_members, snapshot)
        # The log is rewritten if it does not fit the snapshot, or if a segment does not use the newest data key.
        # That includes the unencrypted segments of release 0.1.
        if follows and self.key_ids == {self._keys.newest_id}:
            self._cipher = header.cipher(self._keys)
        else:
            self._reset_to(self._commit_floor)

    @staticmethod
    def _replay(entries: list[LogEntry], base: tuple[int, int] | None, record: records.JournalRecord) -> bool:
        """Appends a record to ``entries``, replacing those from its index on. Returns False if it would leave a
        gap.
        """
        first = entries[0][1] if entries else record.index
        if not entries and base is not None and record.index != base[0] + 1:
            return False
        if entries and record.index > entries[-1][1] + 1:
            return False
        del entries[max(0, record.index - first) :]
        entries.append((record.payload, record.index, record.term))
        return True

    def _align(
        self,
        base: tuple[int, int] | None,
        entries: list[LogEntry],
        initial_members: tuple[Member, ...],
        snapshot: SnapshotInfo | None,
    ) -> bool:
        """Builds the in-memory log from the ``entries`` that were read from disk, if they continue the snapshot,
        and otherwise from the snapshot alone.

        Returns False if the segment files do not fit the snapshot and must be replaced. Raises RaftStorageError if
        entries are missing between the snapshot and the log.

        ``base`` is the index and term after which the files last restarted the log, or None.
        """
        follows = True
        if snapshot is None:
            snapshot = SnapshotInfo(GENESIS_INDEX, GENESIS_TERM, initial_members)
        if entries:
            first = entries[0][1]
        elif base:
            first = base[0] + 1
        else:
            first = snapshot.index + 1
        last = entries[-1][1] if entries else first - 1
        if first > snapshot.index + 1:
            raise RaftStorageError(
                f"the journal in {self._folder} starts at entry {first}, but no snapshot reaches it: {REMEDY}"
            )
        self._commit_floor = snapshot.index
        self._configs = [(snapshot.index, snapshot.members)]
        at = snapshot.index - first
        if entries and first == snapshot.index + 1:
            self._log = [(NO_OP, snapshot.index, snapshot.term), *entries]
        elif entries and last >= snapshot.index and entries[at][2] == snapshot.term:
            # Entries below the snapshot stay, for members slightly behind.
            self._log = [(NO_OP, first, entries[0][2]), *entries[1:]]
        else:
            self._log = [(NO_OP, snapshot.index, snapshot.term)]
            follows = not entries and base in (None, (snapshot.index, snapshot.term))
        for command, index, _ in self._log:
            if index > snapshot.index and command[:1] == MEMBERSHIP:
                self._configs.append((index, decode_members(command)))
        return follows

    # -- what PySyncObj calls --------------------------------------------------------------------------

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Appends one entry; durable after the next ``sync``."""
        last = self._log[-1]
        if idx != last[1] + 1 or term < last[2]:
            raise RaftInvariantError(f"entry {idx} of term {term} cannot follow entry {last[1]} of term {last[2]}")
        self._log.append((command, idx, term))
        self._pending.append((records.ENTRY, idx, term, command))
        if command[:1] == MEMBERSHIP:
            self._configs.append((idx, decode_members(command)))

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Removes the entries from list position ``entryFrom`` on. Raises RaftInvariantError if one of them is
        known to be committed.
        """
        index = self.base_index + entryFrom
        if index > self.last_index:
            return
        if entryFrom <= 0 or index <= self._commit_floor:
            raise RaftInvariantError(f"refused to remove entry {index}: up to {self._commit_floor} is committed")
        del self._log[entryFrom:]
        while self._configs[-1][0] >= index:
            self._configs.pop()

    def __len__(self) -> int:
        return len(self._log)

    @overload
    def __getitem__(self, item: int) -> LogEntry: ...
    @overload
    def __getitem__(self, item: slice) -> list[LogEntry]: ...
    def __getitem__(self, item: Any) -> Any:
        return self._log[item]

    def _destroy(self) -> None:
        self.close()

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Records the commit index, which protects the entries up to it from truncation.

        The index is kept in memory only; a node learns it again after a restart.
        """
        self._commit_floor = max(self._commit_floor, raftCommitIndex)

    def getRaftCommitIndex(self) -> int:
        """Returns the index of the newest entry known to be committed. After a start, that is the snapshot's last
        entry, or ``GENESIS_INDEX`` without a snapshot.
        """
        return self._commit_floor

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Changes the term and the vote; durable after the next ``sync``."""
        self._hard_state.set(term, votedForNodeId)

    def getCurrentTerm(self) -> int:
        return self._hard_state.term

    def getVotedForNodeId(self) -> str | None:
        """Returns the ID of the node that this node voted for in the current term, or None."""
        return self._hard_state.voted_for

    def onOneSecondTimer(self) -> None:
        """Does nothing: the journal needs no timer."""

    # -- what the rest of this package calls -------------------------------------------------------------

    @property
    def folder(self) -> Path:
        """The data folder."""
        return self._folder

    @property
    def key_ids(self) -> set[bytes]:
        """The IDs of the keys with which the log's segment files are encrypted. An unencrypted segment has an
        empty ID.
        """
        return {segment.key_id for segment in self._segments}

    @property
    def base_index(self) -> int:
        """The index at which the in-memory log starts. Of that entry only the term is kept; its content is in the
        snapshot.
        """
        return self._log[0][1]

    @property
    def last_index(self) -> int:
        """The index of the newest entry."""
        return self._log[-1][1]

    @property
    def last_term(self) -> int:
        """The term of the newest entry."""
        return self._log[-1][2]

    @property
    def durable_index(self) -> int:
        """The index of the last entry that is synced to disk."""
        return self._pending[0][1] - 1 if self._pending else self.last_index

    @property
    def term_is_pending(self) -> bool:
        """Whether term or vote changed since the last ``sync``."""
        return self._hard_state.dirty

    @property
    def is_pending(self) -> bool:
        """Whether the next ``sync`` has anything to write."""
        return bool(self._pending) or self._hard_state.dirty

    @property
    def config(self) -> tuple[int, tuple[Member, ...]]:
        """The index of the newest membership entry in the log, committed or not, and the members that it lists.

        If no such entry follows the snapshot that was last loaded or installed, the pair holds that snapshot's
        index and members. With neither an entry nor a snapshot, it holds the initial membership.
        """
        return self._configs[-1]

    def config_at(self, index: int) -> tuple[Member, ...]:
        """Returns the membership in effect at entry ``index``, or the oldest known membership if ``index`` is
        before it.
        """
        return next((members for at, members in reversed(self._configs) if at <= index), self._configs[0][1])

    def term_at(self, index: int) -> int:
        """Returns the term of entry ``index``, which must be between ``base_index`` and ``last_index``."""
        return self._log[index - self._log[0][1]][2]

    def first_of_term_at(self, index: int, floor: int) -> int:
        """Returns the index of the first entry above ``floor`` that has the same term as entry ``index``."""
        term = self.term_at(index)
        while index - 1 > floor and self.term_at(index - 1) == term:
            index -= 1
        return index

    def trailing_start(self, index: int, entries: int, size_bytes: int) -> int:
        """Returns the index at which the in-memory log should start, to keep some entries that the snapshot at
        ``index`` already covers, for members that are slightly behind.

        It goes back until it has passed ``entries`` entries or ``size_bytes`` bytes, or has reached the log's
        start.
        """
        while index > self.base_index and entries > 0 and size_bytes > 0:
            size_bytes -= len(self._log[index - self.base_index][0])
            entries -= 1
            index -= 1
        return index

    def slice(self, start: int, max_bytes: int) -> list[LogEntry]:
        """Returns entries from ``start`` on: at least one, and further ones while they fit into ``max_bytes``."""
        position = start - self._log[0][1]
        end, size = position, 0
        while end < len(self._log):
            size += len(self._log[end][0]) + 16
            if size > max_bytes and end > position:
                break
            end += 1
        return self._log[position:end]

    def sync(self) -> bool:
        """Makes the term, the vote and all added entries durable. Returns whether there were any entries to write.

        The entries take one write and one fdatasync. Raises StorageFullError for a full disk, after which the call
        can be repeated, and RaftStorageError for other failed writes.
        """
        self._hard_state.save()
        if not self._pending:
            return False
        try:
            if self._end >= self._segment_bytes:
                self._roll()
            data = records.encode_blocks(self._pending, self._end, self._cipher)
            self._disk.write(self._fd, data, self._end)
            self._disk.sync(self._fd)
        except OSError as exc:
            if is_full(exc):
                # The next ``sync`` writes all of it again; nobody relied on what is there now.
                with _fatal_on_error(self._segments[-1].path):
                    self._disk.truncate(self._fd, self._end)
                raise StorageFullError(str(exc)) from exc
            raise RaftStorageError(f"cannot write {self._segments[-1].path}: {exc.strerror}") from exc
        self._end += len(data)
        segment = self._segments[-1]
        segment.max_index = max(segment.max_index, max(item[1] for item in self._pending))
        self._pending.clear()
        self._on_sync(len(data))
        return True

    def _roll(self, first: Sequence[JournalItem] = ()) -> None:
        """Starts a new segment file that begins with the records ``first``. Later writes go to that file."""
        number = self._segments[-1].number + 1 if self._segments else 1
        key_id, header, cipher = records.new_segment(number, self._keys)
        segment = _Segment(number, self._folder / f"journal-{number:010d}.log", key_id)
        data = header + records.encode_blocks(first, len(header), cipher) if first else header
        temporary = segment.path.with_name(segment.path.name + ".tmp")
        fd = self._disk.create(temporary)
        try:
            self._disk.write(fd, data, 0)
            self._disk.sync(fd)
            self._disk.replace(temporary, segment.path)
        except OSError:
            self._disk.close(fd)
            self._disk.unlink(temporary)
            raise
        try:
            self._disk.sync_dir(self._folder)
        except OSError as exc:
            self._disk.close(fd)
            # It is unknown whether the new segment will exist after a restart, so neither it nor the old segment
            # can be continued.
            raise RaftStorageError(f"cannot write to {self._folder}: {exc.strerror}") from exc
        self.close()
        self._fd, self._end, self._cipher = fd, len(data), cipher
        segment.max_index = max((item[1] for item in first), default=0)
        self._segments.append(segment)

    def _reset_to(self, index: int) -> None:
        """Rewrites the entries after ``index`` into one new segment, and removes all older segments."""
        later = self._log[index - self.base_index + 1 :]
        reset = (records.RESET, index, self.term_at(index), b"")
        try:
            self._roll([reset, *((records.ENTRY, at, term, command) for command, at, term in later)])
        except OSError as exc:
            raise storage_error(exc, self._folder) from exc
        self._drop_segments(None)

    def compact(self, index: int) -> None:
        """Removes all entries up to ``index``, which a durable snapshot covers, from memory."""
        if index <= self.base_index:
            return
        position = index - self.base_index
        self._log = [(NO_OP, index, self._log[position][2]), *self._log[position + 1 :]]
        while len(self._configs) > 1 and self._configs[1][0] <= index:
            del self._configs[0]

    def shorten(self, index: int) -> None:
        """Removes the entries up to ``index``, which a durable snapshot covers, from the disk. All later entries
        must be durable.

        Afterwards no segment has anything that was removed from the cluster's state before the snapshot, such as a
        secret. If the disk is full, the rewrite is left to the next snapshot.
        """
        self._drop_segments(index)
        try:
            self._reset_to(index)
        except StorageFullError as exc:
            log.warning("no space to compact the journal; retrying at the next snapshot", reason=str(exc))

    def _drop_segments(self, index: int | None) -> None:
        """Removes the oldest segments as long as they have no entry above ``index``; with None, regardless of
        their entries.

        The last segment always stays.
        """
        while len(self._segments) > 1 and (index is None or self._segments[0].max_index <= index):
            with _fatal_on_error(self._folder):
                self._disk.unlink(self._segments.pop(0).path)
                # Each removal is synced before the next. A power cut may undo unsynced removals in any order, and
                # a gap between segments would count as damage.
                self._disk.sync_dir(self._folder)

    def install(self, snapshot: SnapshotInfo) -> None:
        """Restarts the log at a durable snapshot received from the leader. Later entries are kept if they continue
        the snapshot.
        """
        if self.base_index <= snapshot.index <= self.last_index and self.term_at(snapshot.index) == snapshot.term:
            self.compact(snapshot.index)
            self._drop_segments(snapshot.index)
            self._configs = [(snapshot.index, snapshot.members)] + [
                c for c in self._configs if c[0] > snapshot.index
            ]
        else:
            self._log = [(NO_OP, snapshot.index, snapshot.term)]
            self._configs = [(snapshot.index, snapshot.members)]
            self._pending = [(records.RESET, snapshot.index, snapshot.term, b"")]
        self._commit_floor = max(self._commit_floor, snapshot.index)

    def close(self) -> None:
        """Closes the segment file to which the log is being written."""
        # Linux frees the descriptor also if the close fails.
        fd, self._fd = self._fd, -1
        if fd >= 0:
            self._disk.close(fd)
