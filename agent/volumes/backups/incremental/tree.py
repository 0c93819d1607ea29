"""Lists and opens the live files of a volume without following any symbolic link, as a container may replace a
directory by a link to the host's files at any time. All calls block.
"""

import ctypes
import errno
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import msgspec

from pyswarm.common.system.mount_table import read_mounts

#: The path of a volume's top directory. All paths are relative to that directory.
TOP = b""
#: A file's inode, size, modification time and change time. The device is no part of it, as its number may differ
#: after a reboot.
Stamp = tuple[int, int, int, int]

#: The modification times that an ``Entry`` can have, which are those of MessagePack. Some file systems store more.
MIN_TIME_NS, MAX_TIME_NS = -(2**63), 2**63 - 1

_BLOCK_BYTES = 512
#: The errors for a path that is gone, or that now leads through something other than a directory.
GONE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
#: On these file systems, a file's content can change while its change time stays.
_WITHOUT_CHANGE_TIMES = ("tmpfs", "ramfs", "vfat", "msdos", "exfat")


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The status of a file of any type."""

    mode: int
    device: int
    inode: int
    links: int
    size_bytes: int
    disk_bytes: int
    mtime_ns: int
    ctime_ns: int

    @classmethod
    def of(cls, status: os.stat_result) -> "Entry":
        """Returns the entry for a result of ``stat``."""
        mtime_ns = status.st_mtime_ns
        if not MIN_TIME_NS <= mtime_ns <= MAX_TIME_NS:
            mtime_ns = MIN_TIME_NS if mtime_ns < 0 else MAX_TIME_NS
        return cls(
            status.st_mode,
            status.st_dev,
            status.st_ino,
            status.st_nlink,
            status.st_size,
            status.st_blocks * _BLOCK_BYTES,
            mtime_ns,
            status.st_ctime_ns,
        )

    @property
    def stamp(self) -> Stamp:
        """The values of which at least one changes with the file's content or attributes."""
        return self.inode, self.size_bytes, self.mtime_ns, self.ctime_ns

    @property
    def file_id(self) -> tuple[int, int]:
        """What all hard links to a file have in common."""
        return self.device, self.inode

    @property
    def is_regular(self) -> bool:
        return stat.S_ISREG(self.mode)

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    @property
    def is_device(self) -> bool:
        return stat.S_ISBLK(self.mode) or stat.S_ISCHR(self.mode)

    def is_unchanged(self, earlier: "Entry | None") -> bool:
        """Returns whether this is the file that ``earlier`` describes, without any change."""
        # The stamps decide, because writing a file back to its disk changes ``disk_bytes``.
        return self == earlier or (
            earlier is not None and (self.device, self.stamp) == (earlier.device, earlier.stamp)
        )


#: The files of a tree, by path.
Entries = dict[bytes, Entry]


class Source(msgspec.Struct, frozen=True):
    """Says which files belong to a volume. ``directory`` is absolute, and leads through no symbolic link."""

    directory: bytes
    #: For a path that is a single file: its name in ``directory``.
    only_name: bytes = b""
    excluded: frozenset[bytes] = frozenset()


class LiveTree:
    """The files of a ``Source``, to which containers may be writing. It keeps two directories open for as long as
    the process lives.
    """

    def __init__(self, source: Source) -> None:
        self._source = source
        self._top = open_directory(source.directory)
        self._current_path, self._current = TOP, os.dup(self._top)

    def walk(self, *, is_still: bool = False) -> Entries:
        """Returns all files, each directory before its content. Files that vanish meanwhile are left out, or raise
        OSError if the tree ``is_still``, which means that its writers are paused.
        """
        if name := self._source.only_name:
            return {name: Entry.of(os.lstat(name, dir_fd=self._top))}
        entries, pending = {TOP: Entry.of(os.fstat(self._top))}, [TOP]
        while pending:
            directory = pending.pop()
            with tolerating_changes(not is_still):
                self._list(directory, entries, pending, is_still=is_still)
        return entries

    def _list(self, directory: bytes, entries: Entries, pending: list[bytes], *, is_still: bool) -> None:
        prefix, excluded = directory + b"/" if directory else b"", self._source.excluded
        with os.scandir(self._enter(directory)) as listing:
            for found in listing:
                path = prefix + os.fsencode(found.name)
                if path in excluded:
                    continue
                try:
                    entries[path] = entry = Entry.of(found.stat(follow_symlinks=False))
                except FileNotFoundError:
                    if is_still:
                        raise
                    continue
                if entry.is_directory:
                    pending.append(path)

    def handle(self, path: bytes) -> int:
        """Returns a descriptor that stands for a file of any type without opening it, since even opening a device
        has effects. The caller closes it.
        """
        directory, _, name = path.rpartition(b"/")
        return os.open(name or b".", os.O_PATH | os.O_NOFOLLOW, dir_fd=self._enter(directory))

    def status(self, path: bytes) -> Entry | None:
        """Returns the present status of a file, or None if it is gone."""
        directory, _, name = path.rpartition(b"/")
        with tolerating_changes():
            return Entry.of(os.lstat(name, dir_fd=self._enter(directory)))
        return None

    def flush(self, entries: Entries) -> None:
        """Flushes each file system that has any of these files."""
        directories = {entry.device: path for path, entry in entries.items() if entry.is_directory}
        libc = ctypes.CDLL(None, use_errno=True)
        for path in directories.values() or [TOP]:
            with tolerating_changes():
                if libc.syncfs(self._enter(path)):
                    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def _enter(self, directory: bytes) -> int:
        if directory != self._current_path:
            opened = _descend(os.dup(self._top), directory)
            previous, self._current, self._current_path = self._current, opened, directory
            os.close(previous)
        return self._current


def open_directory(path: bytes) -> int:
    """Opens the directory at an absolute path. Raises OSError if the path leads through a symbolic link."""
    return _descend(os.open("/", os.O_RDONLY), path)


def _descend(directory: int, path: bytes) -> int:
    """Opens the directory at ``path`` below an open directory, which it closes."""
    for name in filter(None, path.split(b"/")):
        try:
            below = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
        finally:
            os.close(directory)
        directory = below
    return directory


@contextmanager
def tolerating_changes(is_tolerant: bool = True) -> Iterator[None]:
    """Suppresses the errors that a file causes by vanishing, if ``is_tolerant``."""
    try:
        yield
    except OSError as exc:
        if not is_tolerant or exc.errno not in GONE:
            raise


def devices_without_change_times() -> set[int]:
    """Returns the devices of the mounted file systems on which a ``Stamp`` may miss a change."""
    return {mount.device_number for mount in read_mounts() if mount.type in _WITHOUT_CHANGE_TIMES}


def disk_bytes_of(entries: Iterable[Entry]) -> int:
    """Returns the disk space of these files. A file with several hard links counts once."""
    return sum({entry.file_id: entry.disk_bytes for entry in entries}.values())
