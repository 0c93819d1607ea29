"""The file list, which says what a volume's last snapshot holds, and the decisions that follow from it."""

import codecs
import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Set
from pathlib import Path

import msgspec

from pyswarm.agent.volumes.backups.incremental.tree import TOP, Entries, Entry, Stamp
from pyswarm.common.system.durable import write_durably

#: The name of the one directory in each restic snapshot.
TOP_NAME = "backup"
#: Stands for the change time of a file whose content in the parent is in doubt. No file matches such a stamp.
_NO_TIME = -(2**63)
_CHECKSUM_BYTES = 32
#: How much is read again after a reboot. All of a library would take hours.
_DOUBTED_AFTER_REBOOT_BYTES = 4 * 1024**3


class Parent(msgspec.Struct, frozen=True):
    """The restic snapshot from which placeholders get their content."""

    snapshot_id: str
    #: The snapshot's file, which the store has only if the snapshot is a backup.
    content: bytes
    #: The SHA-256 of the repository's config, which tells it from a later repository in the same place.
    repository_id: str
    #: What the slices up to this one have added to the repository; 0 for a backup.
    added_bytes: int = 0


class FileList(msgspec.Struct, frozen=True):
    """The regular files of a snapshot, each with its stamp from before it was read."""

    parent: Parent | None = None
    stamps: dict[bytes, Stamp] = {}
    #: The kernel's ID for the boot in which the list was made.
    boot_id: str = ""

    @classmethod
    def load(cls, path: Path) -> "FileList":
        """Reads a list. Returns an empty list if it is missing or damaged."""
        try:
            data = memoryview(path.read_bytes())
            if hashlib.sha256(data[_CHECKSUM_BYTES:]).digest() == data[:_CHECKSUM_BYTES]:
                return msgspec.msgpack.decode(data[_CHECKSUM_BYTES:], type=cls)
        except (OSError, msgspec.DecodeError):
            pass
        return cls()

    def save(self, path: Path) -> None:
        """Replaces the list on the disk, in a way that outlasts a power cut."""
        data = msgspec.msgpack.encode(self)
        write_durably(path, hashlib.sha256(data).digest() + data)

    def after_reboot(self, boot_id: str) -> "FileList":
        """Returns the list with the most recently modified files in doubt. ``fdatasync`` does not store a file's
        times, so after a power cut a database's file may have new content and its former stamp.
        """
        stamps, left_bytes = dict(self.stamps), _DOUBTED_AFTER_REBOOT_BYTES
        for path in sorted(stamps, key=lambda path: stamps[path][2], reverse=True):
            size_bytes = stamps[path][1]
            if size_bytes <= left_bytes:
                stamps[path] = in_doubt(stamps[path])
                left_bytes -= size_bytes
        return FileList(self.parent, stamps, boot_id)

    def lacks(self, entries: Entries) -> list[bytes]:
        """Returns the regular files whose present content the parent is not known to have."""
        return [
            path for path, entry in entries.items() if entry.is_regular and self.stamps.get(path) != entry.stamp
        ]

    def is_busy(self, path: bytes, entry: Entry) -> bool:
        """Returns whether a file was written in place since the list was made, as a database's files are."""
        stamp = self.stamps.get(path)
        return stamp is not None and stamp[0] == entry.inode and stamp[2] != entry.mtime_ns


def in_doubt(stamp: Stamp) -> Stamp:
    """Returns the stamp to list for a file that the next backup must read, whether or not it changes."""
    return *stamp[:3], _NO_TIME


def with_hard_links(entries: Entries, paths: Iterable[bytes]) -> set[bytes]:
    """Returns these paths of regular files together with all other hard links to the same files."""
    found = set(paths)
    if linked := {entries[path].file_id for path in found if entries[path].links > 1}:
        found.update(path for path, entry in entries.items() if entry.is_regular and entry.file_id in linked)
    return found


def targets_without(entries: Entries, left_out: Set[bytes]) -> list[bytes]:
    """Returns the fewest paths that name all regular files of a tree except those in ``left_out``. The top
    directory is never among them.
    """
    split = {TOP, *(directory for path in left_out for directory in _directories_above(path))}
    return [
        path
        for path, entry in entries.items()
        if path.rpartition(b"/")[0] in split
        and path not in split
        and path not in left_out
        and (entry.is_regular or entry.is_directory)
    ]


def maybe_mistaken(scanned: Entries, read: Set[bytes], status: Callable[[bytes], Entry | None]) -> set[bytes]:
    """Returns those of the paths just ``read`` live at which restic may have found another file than the scanned
    one. ``status`` returns the present status of a path.

    A file keeps its stamp if its directory is exchanged for another and later put back. Only the directory's
    change time shows that, but it also changes with each new file, and a library must not be read again for that.
    So a directory whose last change was to its content casts doubt only on files that have a twin: another file
    with the same name, size and time. restic would notice any other difference from the placeholder.
    """

    def looks(path: bytes) -> tuple[bytes, int, int]:
        return path.rpartition(b"/")[2], scanned[path].size_bytes, scanned[path].mtime_ns

    changed, moved = set(), set()
    for directory in {directory for path in read for directory in _directories_above(path)}:
        now = status(directory)
        if now is None or not now.is_unchanged(scanned[directory]):
            changed.add(directory)
            if now is None or now.file_id != scanned[directory].file_id or now.ctime_ns != now.mtime_ns:
                moved.add(directory)
    below = [path for path in read if not changed.isdisjoint(_directories_above(path))]
    counts = Counter(map(looks, scanned if below else ()))
    return {path for path in below if counts[looks(path)] > 1 or not moved.isdisjoint(_directories_above(path))}


def _directories_above(path: bytes) -> Iterator[bytes]:
    """Yields the directories that a path leads through, without the top directory."""
    while path := path.rpartition(b"/")[0]:
        yield path


class Report:
    """Which files a run of restic has read, and which it has skipped as unchanged. The files are counted by name,
    because restic gives the same name to paths that differ only in bytes that are not UTF-8.
    """

    #: In the report's file, each name follows one of these letters, and ends with a zero byte.
    READ, SKIPPED = "r", "s"

    def __init__(self, path: Path) -> None:
        lines = path.read_bytes().decode().split("\0")
        self.read = Counter(line[1:] for line in lines if line.startswith(self.READ))
        self.skipped = Counter(line[1:] for line in lines if line.startswith(self.SKIPPED))

    def has_exactly(self, paths: Iterable[bytes]) -> bool:
        """Returns whether restic has read or skipped each of these files once, and no other file."""
        reported = self.skipped.copy()
        reported.update(self.read)
        # Counters themselves are compared in Python, which takes many times as long.
        return reported.items() == Counter(map(reported_name, paths)).items()


def reported_name(path: bytes) -> str:
    """Returns the name under which restic reports a file."""
    return f"/{TOP_NAME}/{path.decode(errors='restic')}"


def _replace_each_byte(error: UnicodeError) -> tuple[str, int]:
    """Replaces invalid UTF-8 as Go's JSON does. Python would make one character of an incomplete sequence."""
    if not isinstance(error, UnicodeDecodeError):
        raise error
    return "\ufffd", error.start + 1


codecs.register_error("restic", _replace_each_byte)
