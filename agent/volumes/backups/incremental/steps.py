"""The steps of a backup that work on single files. ``python -m`` runs one step: it reads the ``Workspace``, the
step's name and its arguments from standard input, and prints the result, both in MessagePack. A line
with the length of the input comes first.
"""

import enum
import filecmp
import gc
import os
import sys
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import TypeVar, get_type_hints

import msgspec

from pyswarm.agent.volumes.backups.incremental.file_list import (
    TOP_NAME,
    FileList,
    Parent,
    Report,
    in_doubt,
    maybe_mistaken,
    reported_name,
    targets_without,
    with_hard_links,
)
from pyswarm.agent.volumes.backups.incremental.staging import Staging, outdated
from pyswarm.agent.volumes.backups.incremental.tree import (
    MAX_TIME_NS,
    MIN_TIME_NS,
    Entries,
    LiveTree,
    Source,
    devices_without_change_times,
    disk_bytes_of,
    tolerating_changes,
)
from pyswarm.agent.volumes.backups.rereads import read_note
from pyswarm.common.system.attributes import remove_acls
from pyswarm.common.system.boot import read_boot_id
from pyswarm.common.system.memory_mappings import devices_with_untimed_writes, mapped_files

T = TypeVar("T")

#: The files of a workspace that restic reads, and that have its report.
TARGETS, REPORT = "targets", "report"
#: The exit code of a step whose copy would exceed its limit.
TOO_MUCH = 3
#: By how much a file's time may lag behind the clock, as file times come from a coarser clock.
_CLOCK_MARGIN_NS = 10**9
#: By how much a file's time is shifted so that restic reads the file. Any file system can store that difference.
_SHIFT_NS = 2 * 10**9


class Changes(msgspec.Struct, frozen=True):
    """How a volume differs from its file list."""

    parent: Parent | None
    #: The number of all files and directories.
    file_count: int
    #: The length of all regular files.
    size_bytes: int
    #: The disk space of the files that a copy needs.
    copy_bytes: int
    #: The parts of ``copy_bytes`` that could be read live instead: files that were written in place, and others.
    busy_bytes: int
    new_bytes: int


class Slice(msgspec.Struct, frozen=True):
    """The files that one run of restic reads live."""

    #: The last of their paths, in sorted order.
    last_path: bytes
    size_bytes: int
    #: The length of the files that the parent has already.
    stored_bytes: int
    #: Whether the run has any file, also counting those of the parent.
    has_targets: bool


class Contents(msgspec.Struct, frozen=True):
    """What a finished copy stands for."""

    disk_bytes: int
    #: The length of the files that have content in the copy.
    copied_bytes: int
    device_count: int
    has_placeholders: bool


class Verdict(enum.Enum):
    """The result of comparing a run of restic with the copy that it was given."""

    GOOD = "good"
    #: restic has skipped changed files, because they have the same size and time in the parent.
    SKIPPED = "skipped"
    #: restic has read a placeholder, or has missed a file.
    WRONG = "wrong"


class _State(msgspec.Struct):
    """What the steps remember besides the scan. It is small, so that the pause need not wait for it."""

    #: The files of the present slice, or those of the copy that have content.
    read: set[bytes] = set()
    #: The files that changed while the first pass was writing them.
    missed: set[bytes] = set()
    #: How the last pass has made the copy differ from the scan.
    updated: Entries = {}
    removed: set[bytes] = set()
    #: The files that restic has skipped wrongly.
    skipped: set[bytes] = set()


class Workspace(msgspec.Struct, frozen=True):
    """One backup of one volume. Each public method is a step, and the steps share their state through files in
    ``directory``, which also has the temporary copy. No step after the scan reads the list at ``list_path``,
    because a job that the leader has given up may still replace it.
    """

    source: Source
    directory: str
    list_path: str

    def forget(self, notes: list[str]) -> None:
        """Takes the files in these notes (``rereads.py``) off the file list, so that they are read again."""
        files = FileList.load(Path(self.list_path))
        for note in notes:
            for path in read_note(Path(note)):
                files.stamps.pop(path, None)
        files.save(Path(self.list_path))

    def scan(self, repository_id: str, deleted_ids: list[str]) -> Changes:
        """Lists the live files, and makes sure that any later write gives a file another stamp. Discards a file
        list that is of another repository, or whose parent is among the snapshots with ``deleted_ids``.
        """
        tree, began_ns = LiveTree(self.source), time.time_ns()
        entries = tree.walk()
        # A further change within the same tick would leave a file's time as it is.
        recent_ns = range(began_ns - _CLOCK_MARGIN_NS, time.time_ns() + _CLOCK_MARGIN_NS)
        latest_ns = max((entry.ctime_ns for entry in entries.values() if entry.ctime_ns in recent_ns), default=0)
        time.sleep(min(max(latest_ns + _CLOCK_MARGIN_NS - time.time_ns(), 0), _CLOCK_MARGIN_NS) / 1e9)
        # A write through a memory mapping changes the file's time only if its page is clean.
        tree.flush(entries)
        self._save("scan", entries)
        files, boot_id = FileList.load(Path(self.list_path)), read_boot_id()
        if files.parent and (
            files.parent.repository_id != repository_id or files.parent.snapshot_id in deleted_ids
        ):
            Path(self.list_path).unlink()
            files = FileList()
        if files.boot_id != boot_id:
            files = files.after_reboot(boot_id)
        mapped = _mapped_without_times(entries)
        self._save("mapped", mapped)
        for path in mapped & files.stamps.keys():
            files.stamps[path] = in_doubt(files.stamps[path])
        self._save("list", files)
        lacking = files.lacks(entries)
        self._save("lacking", lacking)
        readable = self._readable_live(entries, lacking)
        return Changes(
            parent=files.parent,
            file_count=len(entries),
            size_bytes=sum(entry.size_bytes for entry in entries.values() if entry.is_regular),
            copy_bytes=disk_bytes_of(entries[path] for path in lacking),
            busy_bytes=disk_bytes_of(entries[path] for path in readable if files.is_busy(path, entries[path])),
            new_bytes=disk_bytes_of(entries[path] for path in readable if not files.is_busy(path, entries[path])),
        )

    def begin_slice(self, after_path: bytes, limit_bytes: int, takes_busy: bool) -> Slice:
        """Chooses the next files after ``after_path`` that the parent lacks, until they reach ``limit_bytes``.
        Writes the targets for restic, which are these files and those that the parent has.
        """
        entries, files = self._load("scan", Entries), self._file_list()
        lacking, chosen, size_bytes = set(files.lacks(entries)), [], 0
        for path in sorted(self._readable_live(entries, lacking)):
            if size_bytes >= limit_bytes:
                break
            if path > after_path and (takes_busy or not files.is_busy(path, entries[path])):
                chosen.append(path)
                size_bytes += entries[path].size_bytes
        self._save("state", _State(read=set(chosen)))
        targets = targets_without(entries, lacking.difference(chosen) | self.source.excluded)
        self._path(TARGETS).write_bytes(b"".join(b"%s/%s\0" % (TOP_NAME.encode(), path) for path in targets))
        stored = (entry for path, entry in entries.items() if entry.is_regular and path not in lacking)
        stored_bytes = sum(entry.size_bytes for entry in stored)
        return Slice(chosen[-1] if chosen else b"", size_bytes, stored_bytes, has_targets=bool(targets))

    def end_slice(self, parent: Parent) -> None:
        """Makes a slice's snapshot the parent. The list vouches for a file only if restic has read it as a part of
        the slice, or has taken it from the former parent, which was known to have it.
        """
        entries, state, stamps = self._load("scan", Entries), self._load("state", _State), self._file_list().stamps
        report = Report(self._path(REPORT))
        kept = [path for path, entry in entries.items() if stamps.get(path) == entry.stamp]
        stamps = {path: in_doubt(stamp) for path, stamp in stamps.items() if path in entries}
        for paths, reported in ((kept, report.skipped), (state.read, report.read)):
            expected = Counter(map(reported_name, paths))
            for path in paths:
                name = reported_name(path)
                if reported[name] == expected[name]:
                    stamps[path] = entries[path].stamp
        for path in maybe_mistaken(entries, state.read, LiveTree(self.source).status):
            stamps.pop(path, None)
        files = FileList(parent, stamps, read_boot_id())
        self._save("list", files)
        files.save(Path(self.list_path))

    def write_placeholders(self, share: int, share_count: int) -> None:
        """Does a share of the first pass in advance. The steps for all shares may run at the same time."""
        entries = self._load("scan", Entries)
        paths = _single_placeholders(entries, self._load("lacking", set[bytes]))
        start, end = (len(paths) * number // share_count for number in (share, share + 1))
        staging = self._first_staging(entries)
        staging.write_placeholders(paths[start:end])
        self._save(f"missed-{share}", staging.missed)

    def first_pass(self, share_count: int) -> None:
        """Writes the copy of the scanned files, which may be changing. If ``share_count`` is not 0, it completes
        the work of so many steps of ``write_placeholders``.
        """
        entries, lacking = self._load("scan", Entries), self._load("lacking", set[bytes])
        copied = with_hard_links(entries, lacking)
        written = set(_single_placeholders(entries, lacking)) if share_count else set()
        staging = self._first_staging(entries)
        staging.write((path for path in entries if path not in written), copied)
        missed = staging.missed.union(*(self._load(f"missed-{share}", set[bytes]) for share in range(share_count)))
        self._save("state", _State(read=copied, missed=missed))

    def is_current(self) -> bool:
        """Returns whether no file has changed since the scan."""
        if self._load("state", _State).missed:
            return False
        tree = LiveTree(self.source)
        if not all(self._equals_copy(tree, path) for path in self._mapped()):
            return False
        scanned, entries = self._load("scan", Entries), tree.walk()
        is_same = all(entry.is_unchanged(scanned.get(path)) for path, entry in entries.items())
        return is_same and len(entries) == len(scanned)

    def last_pass(self, limit_bytes: int) -> None:
        """Copies all that has changed since the scan. The writers must be paused. Exits with ``TOO_MUCH`` if the
        copy would exceed a ``limit_bytes`` other than 0.
        """
        scanned, state, tree = self._load("scan", Entries), self._load("state", _State), LiveTree(self.source)
        entries = tree.walk(is_still=True)
        paths = outdated(scanned, entries, state.missed | self._mapped())
        state.removed = scanned.keys() - entries.keys()
        state.updated = {path: entries[path] for path in paths}
        state.read = {path for path in state.read.union(paths) - state.removed if entries[path].is_regular}
        if 0 < limit_bytes < disk_bytes_of(entries[path] for path in state.read):
            sys.exit(TOO_MUCH)
        staging = Staging(tree, bytes(self._path(TOP_NAME)), entries, is_still=True)
        staging.remove(sorted(state.removed.union(paths)))
        staging.write(paths, state.read)
        self._save("state", state)

    def contents(self) -> Contents:
        """Measures the files that the finished copy stands for."""
        entries, state = self._staged()
        return Contents(
            disk_bytes=disk_bytes_of(entries.values()),
            copied_bytes=sum(entries[path].size_bytes for path in state.read),
            device_count=sum(entry.is_device for entry in entries.values()),
            has_placeholders=sum(entry.is_regular for entry in entries.values()) > len(state.read),
        )

    def check(self, parent: Parent | None) -> Verdict:
        """Compares restic's report with the copy. If restic has read exactly the files that it had to, the run's
        snapshot becomes the ``parent``, unless that is None.

        The first run has to read all files with content. After the verdict ``SKIPPED``, further runs have to read
        the skipped files.
        """
        (entries, state), report = self._staged(), Report(self._path(REPORT))
        stamps = {path: entry.stamp for path, entry in entries.items() if entry.is_regular}
        expected = Counter(map(reported_name, state.skipped or state.read))
        if not report.has_exactly(stamps) or report.read - expected:
            return Verdict.WRONG
        if unread := expected - report.read:
            if state.skipped:
                return Verdict.WRONG
            state.skipped = with_hard_links(
                entries, (path for path in state.read if reported_name(path) in unread)
            )
            self._save("state", state)
            return Verdict.SKIPPED
        if parent is not None:
            # A file that was written after the scan may have dirty pages, whose next write changes no time.
            settled = set(_with_change_times(entries, stamps)) - state.updated.keys() - self._mapped()
            stamps |= {path: in_doubt(stamps[path]) for path in stamps.keys() - settled}
            FileList(parent, stamps, read_boot_id()).save(Path(self.list_path))
        return Verdict.GOOD

    def shift_skipped(self, direction: int) -> None:
        """Moves the modification times of the skipped files forward (1) or back again (-1), so that restic's next
        run reads these files.
        """
        entries, state = self._staged()
        for path in {entries[path].file_id: path for path in state.skipped}.values():
            staged = bytes(self._path(TOP_NAME)) + b"/" + path
            mtime_ns = os.lstat(staged).st_mtime_ns + direction * _SHIFT_NS
            os.utime(staged, ns=(mtime_ns, mtime_ns), follow_symlinks=False)

    def _first_staging(self, entries: Entries) -> Staging:
        self._path(TOP_NAME).mkdir(mode=0o755, exist_ok=True)
        remove_acls(self._path(TOP_NAME))
        return Staging(LiveTree(self.source), bytes(self._path(TOP_NAME)), entries, is_still=False)

    def _staged(self) -> tuple[Entries, _State]:
        entries, state = self._load("scan", Entries), self._load("state", _State)
        for path in state.removed:
            del entries[path]
        entries.update(state.updated)
        return entries, state

    def _mapped(self) -> set[bytes]:
        return self._load("mapped", set[bytes])

    def _equals_copy(self, tree: LiveTree, path: bytes) -> bool:
        """Returns whether a live file is a regular file with the content of its copy."""
        with tolerating_changes():
            handle, staged = tree.handle(path), bytes(self._path(TOP_NAME)) + b"/" + path
            try:
                return filecmp.cmp(b"/proc/self/fd/%d" % handle, staged, shallow=False)
            finally:
                os.close(handle)
        return False

    def _file_list(self) -> FileList:
        return self._load("list", FileList)

    def _readable_live(self, entries: Entries, paths: Iterable[bytes]) -> list[bytes]:
        """Returns those of the paths that can become placeholders after restic has read them live. A placeholder
        needs the file's time, and the workspace's file system may have a smaller range of times.
        """
        probe = self._path("probe")
        probe.touch()
        os.utime(probe, ns=(MIN_TIME_NS, MAX_TIME_NS))
        limits = probe.stat()
        kept_ns = range(limits.st_atime_ns + 1, limits.st_mtime_ns)
        unmapped = set(paths) - self._mapped()
        return [path for path in _with_change_times(entries, unmapped) if entries[path].mtime_ns in kept_ns]

    def _path(self, name: str) -> Path:
        return Path(self.directory, name)

    def _load(self, name: str, of: type[T]) -> T:
        return msgspec.msgpack.decode(self._path(name).read_bytes(), type=of)

    def _save(self, name: str, value: object) -> None:
        self._path(name).write_bytes(msgspec.msgpack.encode(value))


def _single_placeholders(entries: Entries, lacking: set[bytes]) -> list[bytes]:
    """Returns the files that become placeholders and have no other hard link, in the order of the scan."""
    return [
        path for path, entry in entries.items() if entry.links == 1 and entry.is_regular and path not in lacking
    ]


def _with_change_times(entries: Entries, paths: Iterable[bytes]) -> list[bytes]:
    """Returns those of the paths for which an unchanged stamp proves an unchanged content."""
    devices = devices_without_change_times()
    return [path for path in paths if entries[path].device not in devices]


def _mapped_without_times(entries: Entries) -> set[bytes]:
    """Returns the files that a process may be changing through a memory mapping while their stamps stay."""
    mapped = mapped_files(devices_with_untimed_writes() & {entry.device for entry in entries.values()})
    return {path for path, entry in entries.items() if entry.file_id in mapped} if mapped else set()


def main() -> None:
    """Runs the step that standard input names."""
    gc.disable()  # a step makes several objects for each file, and no cycles
    request = sys.stdin.buffer.read(int(sys.stdin.buffer.readline()))
    workspace, name, encoded = msgspec.msgpack.decode(request, type=tuple[Workspace, str, list[msgspec.Raw]])
    step = getattr(workspace, name)
    types = [of for parameter, of in get_type_hints(step).items() if parameter != "return"]
    arguments = [msgspec.msgpack.decode(raw, type=of) for raw, of in zip(encoded, types, strict=True)]
    try:
        sys.stdout.buffer.write(msgspec.msgpack.encode(step(*arguments)))
    except OSError as exc:
        file = f' "{os.fsdecode(exc.filename)}"' if isinstance(exc.filename, str | bytes) else ""
        sys.exit(f"cannot copy the file{file}: {exc.strerror}")


if __name__ == "__main__":
    main()
