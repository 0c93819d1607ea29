"""Compares one part of the live files with a snapshot. It runs as ``python -m``, reads a ``ComparisonRequest`` as
a line of JSON, and prints a ``CompareResult``.

1. Every file's name, size and modification time are compared. A difference there is a change, and no finding.
2. The content is compared for one part of the data. The pieces of a large file are spread over the parts.
3. Different content is a finding unless something shows that the file may have been written or exchanged since the
   backup began. This is decided after the file was read, as containers keep running.
4. No symbolic link is followed, and only regular files are read.
"""

import errno
import hashlib
import os
import stat
import sys
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import pairwise
from pathlib import Path

import msgspec

from pyswarm.agent.volumes.backups.comparison.mappings import untimed_files
from pyswarm.agent.volumes.backups.comparison.stored import MasterKey, StoredFile, StoredSnapshot
from pyswarm.agent.volumes.backups.rereads import write_note
from pyswarm.common.types.backup import MAX_DIFFERING_PATHS, MAX_PATH_CHARS, CompareResult

#: The blobs that begin in one such piece of a file belong to the same part, which saves seeks.
_PIECE_BYTES = 8 * 1024**2
#: The errors for a path that was removed or replaced meanwhile.
_VANISHED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
#: restic's names for the types of files that backups have.
_TYPES = {stat.S_IFREG: "file", stat.S_IFDIR: "dir", stat.S_IFLNK: "symlink", stat.S_IFIFO: "fifo"}


class ComparisonRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Says which live files are compared with which snapshot."""

    url: str
    key: MasterKey
    snapshot_id: str
    cache: str
    #: The absolute path of the volume's top directory, which leads through no symbolic link.
    top: bytes
    #: For a path that is a single file: its name in ``top``.
    only_name: bytes
    #: The paths from the top that belong in no backup.
    excluded: frozenset[bytes]
    #: A file with an earlier change time was not written since the backup began.
    began_ns: int
    part: int
    parts: int
    #: Where the findings are noted for the next backup.
    note: str


class _Comparer:
    """One walk through the live files, and what it has found so far."""

    def __init__(self, request: ComparisonRequest, snapshot: StoredSnapshot) -> None:
        self._request = request
        self._snapshot = snapshot
        self._pending = [(b"", snapshot.top_id)]
        self.differing: list[bytes] = []
        #: The files that a memory mapping may have changed. They are no findings, but must be read again.
        self.mapped: list[bytes] = []
        self.has_changed = False
        self.error = ""

    def walk(self) -> None:
        """Compares each directory that both the volume and the snapshot have."""
        while self._pending:
            path, listing_id = self._pending.pop()
            stored = self._snapshot.directory(listing_id)
            with self._reading(path), self._opened(path) as directories:
                only_name = self._request.only_name
                for name in [only_name] if only_name else map(os.fsencode, os.listdir(directories[-1])):
                    inner, file = os.path.join(path, name), stored.pop(name, None)
                    if inner not in self._request.excluded:
                        with self._reading(inner):
                            self._compare(directories, inner, file)
                self.has_changed |= bool(stored)

    def _compare(self, directories: Sequence[int], path: bytes, stored: StoredFile | None) -> None:
        # O_PATH does not open the file, which for a device would have effects.
        handle = os.open(os.path.basename(path), os.O_PATH | os.O_NOFOLLOW, dir_fd=directories[-1])
        try:
            status = os.fstat(handle)
            kind = _TYPES.get(stat.S_IFMT(status.st_mode))
            if stored is None or stored.type != kind:
                self.has_changed |= kind is not None
            elif kind == "dir":
                self._pending.append((path, stored.subtree))
            elif kind != "file":
                return
            elif (status.st_size, status.st_mtime_ns) != (stored.size, stored.mtime_ns):
                self.has_changed = True
            elif self._content_differs(handle, path, stored):
                if self._may_be_written(os.fstat(handle), status) or self._may_be_exchanged(directories, stored):
                    self.has_changed = True
                elif (status.st_dev, status.st_ino) in self._untimed_files:
                    self.has_changed = True
                    self.mapped.append(path)
                else:
                    self.differing.append(path)
        finally:
            os.close(handle)

    def _content_differs(self, handle: int, path: bytes, stored: StoredFile) -> bool:
        """Returns whether the file differs in one of the blobs that belong to the requested part."""
        request, first_part = self._request, zlib.crc32(path)
        blobs = [
            (offset, length, digest)
            for offset, length, digest in self._snapshot.blobs(stored)
            if (first_part + offset // _PIECE_BYTES) % request.parts == request.part
        ]
        if not blobs:
            return False
        file = os.open(f"/proc/self/fd/{handle}", os.O_RDONLY | os.O_NOATIME)
        try:
            return any(
                hashlib.sha256(_read(file, offset, length)).digest() != digest for offset, length, digest in blobs
            )
        finally:
            os.close(file)

    def _may_be_written(self, status: os.stat_result, before_reading: os.stat_result) -> bool:
        """Returns whether a program may have written to the file since the backup began. A backup first flushes
        the files, so on most file systems a later write through a memory mapping sets the change time too.
        """
        return self._is_recent(status) or status.st_ctime_ns != before_reading.st_ctime_ns

    def _may_be_exchanged(self, directories: Sequence[int], stored: StoredFile) -> bool:
        """Returns whether the renaming of a directory may have put another file of the same size and time at this
        path.

        Renaming changes a directory's change time and that of its parent, but so do new files in both. New files
        also set the modification time. In that case, the backup has to have such another file.
        """
        for parent, directory in pairwise(map(os.fstat, directories)):
            may_be_renamed = self._is_recent(parent) and self._is_recent(directory)
            if may_be_renamed and (directory.st_ctime_ns != directory.st_mtime_ns or self._has_twin(stored)):
                return True
        return False

    def _is_recent(self, status: os.stat_result) -> bool:
        return status.st_ctime_ns >= self._request.began_ns

    def _has_twin(self, stored: StoredFile) -> bool:
        return self._counts_by_metadata[_metadata_hash(stored)] > 1

    @cached_property
    def _counts_by_metadata(self) -> Counter[int]:
        return Counter(map(_metadata_hash, self._snapshot.all_files()))

    @cached_property
    def _untimed_files(self) -> set[tuple[int, int]]:
        return untimed_files()

    @contextmanager
    def _opened(self, path: bytes) -> Iterator[list[int]]:
        """Yields descriptors of the directories from the volume's top down to ``path``."""
        below = [name for name in path.split(b"/") if name]
        with ExitStack() as cleanup:
            opened: list[int] = []
            for name in [b"/", *filter(None, self._request.top.split(b"/")), *below]:
                flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
                opened.append(os.open(name, flags, dir_fd=opened[-1] if opened else None))
                cleanup.callback(os.close, opened[-1])
            yield opened[-len(below) - 1 :]

    @contextmanager
    def _reading(self, path: bytes) -> Iterator[None]:
        """Notes an error at one file, so that the walk goes on."""
        try:
            yield
        except OSError as exc:
            if exc.errno in _VANISHED:
                self.has_changed = True
            else:
                self.error = self.error or f'the live file "{_shown(path)}" cannot be read: {exc.strerror}'


def _read(file: int, offset: int, length: int) -> bytes:
    """Reads a range of a file. A read ends early before a bad block, and only the next one raises the error."""
    data = b""
    while len(data) < length and (more := os.pread(file, length - len(data), offset + len(data))):
        data += more
    return data


def _metadata_hash(file: StoredFile) -> int:
    return hash((file.name, file.size, file.mtime))


def _shown(path: bytes) -> str:
    text = path.decode(errors="replace") or "."
    return text if len(text) <= MAX_PATH_CHARS else "\N{HORIZONTAL ELLIPSIS}" + text[1 - MAX_PATH_CHARS :]


def compare(request: ComparisonRequest) -> CompareResult:
    """Compares the requested part, notes the findings for the next backup, and returns them."""
    comparer = _Comparer(
        request, StoredSnapshot(request.url, request.key, request.snapshot_id, Path(request.cache))
    )
    comparer.walk()
    if rereads := comparer.differing + comparer.mapped:
        write_note(Path(request.note), rereads)
    return CompareResult(
        paths=tuple(map(_shown, sorted(comparer.differing)[:MAX_DIFFERING_PATHS])),
        count=len(comparer.differing),
        has_changed=comparer.has_changed,
        error=comparer.error,
    )


if __name__ == "__main__":
    try:
        result = compare(msgspec.json.decode(sys.stdin.buffer.readline(), type=ComparisonRequest))
    except KeyError:
        sys.exit("a part of the backup was not found in repository files")
    except (OSError, ValueError) as error:
        sys.exit(str(error))
    sys.stdout.buffer.write(msgspec.json.encode(result))
