"""The durable log: append-only segments, one write and one fdatasync per batch.

PySyncObj sees a list of entries whose first stands for everything before it. ``add`` only changes memory
and a queue; ``sync`` makes the queue durable, and whoever drives the engine lets nothing leave the process
before that. A record whose index is not above the last one replaces what was there: truncation is
written as what comes after it, so files are only ever appended to, and removed whole by compaction.
"""

import re
from collections.abc import Callable, Sequence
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

#: The entry that every log begins with; it is never written.
GENESIS_INDEX, GENESIS_TERM = 1, 0
_NAME = re.compile(r"^journal-(\d{10})\.log$")
#: A record to be written: kind, index, term, payload.
JournalItem = tuple[int, int, int, bytes]


class _Segment:
    __slots__ = ("key_id", "max_index", "number", "path")

    def __init__(self, number: int, path: Path, key_id: bytes) -> None:
        self.number = number
        self.path = path
        #: The data key; empty for a segment of the first release, which is not encrypted.
        self.key_id = key_id
        self.max_index = 0


class RaftJournal(pysyncobj.journal.Journal):  # type: ignore[misc]  # untyped base
    """The log of one node. Open it with ``load``; used on one thread at a time."""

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
        self._cipher: FileCipher | None = None
        self._commit_floor = GENESIS_INDEX
        self.cut_bytes = 0

    # -- opening ---------------------------------------------------------------------------------------

    @staticmethod
    def segment_files(folder: Path, disk: Disk) -> list[tuple[int, Path]]:
        """Returns the segments in a folder, in order."""
        found = ((_NAME.match(p.name), p) for p in disk.files(folder))
        return sorted((int(m.group(1)), p) for m, p in found if m)

    def create(self, members: tuple[Member, ...]) -> None:
        """Starts the log of a node that never had one."""
        self._configs = [(0, members)]
        self._roll()

    def load(self, initial_members: tuple[Member, ...], snapshot: SnapshotInfo | None) -> None:
        """Reads all segments, cuts a torn tail, and lines the log up with the snapshot."""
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
        # Also without a cut: a process that was killed may have written without having synced.
        self._disk.sync(self._fd)
        follows = self._align(base, entries, initial_members, snapshot)
        # The files may need another data key, or none, as those of the first release.
        if follows and self.key_ids == {self._keys.newest_id}:
            self._cipher = header.cipher(self._keys) if header.key_id else None
        else:
            self._reset_to(self._commit_floor)

    @staticmethod
    def _replay(entries: list[LogEntry], base: tuple[int, int] | None, record: records.JournalRecord) -> bool:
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
        """Takes what was read as far as it continues the snapshot. Returns False if the files must be replaced."""
        follows = True
        if snapshot is None:
            snapshot = SnapshotInfo(GENESIS_INDEX, GENESIS_TERM, initial_members)
        first = entries[0][1] if entries else base[0] + 1 if base else snapshot.index + 1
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
        """Removes the entries from a position on, but refuses to remove what is committed."""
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
        """Protects the entries up to this one from removal. A node learns the index again after a restart."""
        self._commit_floor = max(self._commit_floor, raftCommitIndex)

    def getRaftCommitIndex(self) -> int:
        """The newest entry known to be committed; after a start, the one the snapshot ends with."""
        return self._commit_floor

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Changes the term and the vote; durable after the next ``sync``."""
        self._hard_state.set(term, votedForNodeId)

    def getCurrentTerm(self) -> int:
        """The current term."""
        return self._hard_state.term

    def getVotedForNodeId(self) -> str | None:
        """The node this one voted for in that term."""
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
        """The data keys that the log on the disk needs."""
        return {segment.key_id for segment in self._segments}

    @property
    def base_index(self) -> int:
        """The entry at which the log starts. Only its term is kept; its content is in the snapshot."""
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
        """The entry up to which the log is on disk."""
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
        """The index of the newest membership entry in the log, committed or not, and that membership."""
        return self._configs[-1]

    def config_at(self, index: int) -> tuple[Member, ...]:
        """The membership as of an entry that is still in the log, or of the log's start."""
        return next((members for at, members in reversed(self._configs) if at <= index), self._configs[0][1])

    def term_at(self, index: int) -> int:
        """The term of an entry between ``base_index`` and ``last_index``."""
        return self._log[index - self._log[0][1]][2]

    def first_of_term_at(self, index: int, floor: int) -> int:
        """Returns the lowest index above ``floor`` from which on all entries up to ``index`` are of one term."""
        term = self.term_at(index)
        while index - 1 > floor and self.term_at(index - 1) == term:
            index -= 1
        return index

    def trailing_start(self, index: int, entries: int, size_bytes: int) -> int:
        """Returns the entry below ``index`` from which on neither limit is exceeded."""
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
        """Makes term, vote and all added entries durable, with one write and one fdatasync for the entries."""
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
        """Begins a segment, with these records."""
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
            # The new segment may count after a restart, or not, so neither it nor the old one can be continued.
            raise RaftStorageError(f"cannot write to {self._folder}: {exc.strerror}") from exc
        if self._fd >= 0:
            self._disk.close(self._fd)
        self._fd, self._end, self._cipher = fd, len(data), cipher
        segment.max_index = max((item[1] for item in first), default=0)
        self._segments.append(segment)

    def _reset_to(self, index: int) -> None:
        """Puts the entries after ``index`` into one new segment, and removes all others."""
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
        """Removes all entries up to ``index``, which a durable snapshot covers, from the disk. All others must be
        durable.

        What was removed from the cluster's state before the snapshot, such as a secret, is then in no file.
        """
        self._drop_segments(index)
        try:
            self._reset_to(index)
        except StorageFullError as exc:
            log.warning("no space to compact the journal; retrying at the next snapshot", reason=str(exc))

    def _drop_segments(self, index: int | None) -> None:
        """Removes the segments that have only entries up to ``index``, or, for None, all but the last one."""
        while len(self._segments) > 1 and (index is None or self._segments[0].max_index <= index):
            self._disk.unlink(self._segments.pop(0).path)
            # One after the other: a power cut may undo changes of names in any order, and a gap means damage.
            self._disk.sync_dir(self._folder)

    def install(self, snapshot: SnapshotInfo) -> None:
        """Takes over a durable snapshot of the leader. Keeps the log's tail if it continues the snapshot."""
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
        """Closes the open segment."""
        if self._fd >= 0:
            self._disk.close(self._fd)
            self._fd = -1
