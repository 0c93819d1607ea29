"""The file operations on which Raft's durability rests, and the checksummed format of its small files.

A simulation or a test replaces ``Disk`` to lose what was not synced, to tear writes, or to run out of space.
"""

import fcntl
import os
import zlib
from pathlib import Path

from pyswarm.common.nodes.ballast import NO_ROOM, release_ballast
from pyswarm.common.system import strict_path
from pyswarm.manager.consensus.raft.types import RaftStorageError, StorageFullError

#: The remedy for a data folder that cannot be trusted.
REJOIN_HINT = (
    "on another manager run 'pyswarm node demote' and then 'pyswarm node promote' for this node, and it "
    "resynchronizes from the other managers"
)
REMEDY = f"nothing was changed; {REJOIN_HINT}"


def is_full(exc: OSError) -> bool:
    """Returns whether the error means that the disk is full or a quota is exceeded."""
    return exc.errno in NO_ROOM


def storage_error(exc: OSError, path: Path) -> Exception:
    """Returns the error for a failed write: StorageFullError, on which the node waits for space, or else
    RaftStorageError, on which it stops.
    """
    return StorageFullError(str(exc)) if is_full(exc) else RaftStorageError(f"cannot write {path}: {exc.strerror}")


class Disk:
    """Performs Raft's file operations on the real file system."""

    def open_rw(self, path: Path) -> int:
        """Opens an existing file for reading and writing."""
        return os.open(path, os.O_RDWR | os.O_CLOEXEC)

    def create(self, path: Path) -> int:
        """Creates or empties a file, readable by its owner only."""
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)

    def write(self, fd: int, data: bytes, offset: int) -> None:
        """Writes all of ``data`` at ``offset``."""
        view = memoryview(data)
        while view:
            done = os.pwrite(fd, view, offset)
            offset += done
            view = view[done:]

    def read(self, path: Path) -> bytes:
        """Returns the whole content of a file."""
        with path.open("rb") as file:
            # After a failed sync, the kernel's cache may keep data that was never written to the disk.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return file.read()

    def exists(self, path: Path) -> bool:
        return strict_path.exists(path)

    def size(self, path: Path) -> int:
        """Returns the size of a file in bytes."""
        return path.stat().st_size

    def files(self, folder: Path) -> list[Path]:
        """Returns the paths of a folder's entries, in no particular order."""
        return list(folder.iterdir())

    def make_folder(self, path: Path) -> None:
        """Creates a folder that only its owner can access, unless the folder exists."""
        path.mkdir(parents=True, exist_ok=True, mode=0o700)

    def make_room(self, folder: Path) -> bool:
        """Frees a little space from the ballast beside a data folder. Returns False if none is left."""
        return release_ballast(folder.parent)

    def lock(self, path: Path) -> "DirectoryLock":
        """Takes the lock of a data folder; raises RaftStorageError if another process has it."""
        return DirectoryLock(path)

    def open_read(self, path: Path) -> int:
        """Opens a file for ``read_at`` and returns its descriptor, which stays valid when the file is replaced or
        removed.
        """
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def read_at(self, fd: int, offset: int, size: int) -> bytes:
        """Returns up to ``size`` bytes of an open file, from ``offset`` on."""
        return os.pread(fd, size, offset)

    def truncate(self, fd: int, size: int) -> None:
        """Cuts a file to ``size`` bytes."""
        os.ftruncate(fd, size)

    def sync(self, fd: int) -> None:
        """Flushes an open file's written data to disk, with fdatasync."""
        os.fdatasync(fd)

    def close(self, fd: int) -> None:
        os.close(fd)

    def rename(self, old: Path, new: Path) -> None:
        """Renames ``old`` to ``new``, replacing that file, and syncs the folder so that the rename is durable."""
        self.replace(old, new)
        self.sync_dir(new.parent)

    def replace(self, old: Path, new: Path) -> None:
        """Renames ``old`` to ``new``, replacing that file. The rename is durable only once the folder is
        synced.
        """
        os.rename(old, new)

    def unlink(self, path: Path) -> None:
        """Removes a file, if it exists."""
        path.unlink(missing_ok=True)

    def sync_dir(self, path: Path) -> None:
        """Syncs a folder, so that the creation, renaming and removal of its files is durable."""
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)

    def write_beside(self, path: Path, data: bytes) -> None:
        """Replaces a file atomically and durably, by way of a temporary file. After a crash, the file has either
        the old or the new content.
        """
        temporary = path.with_name(path.name + ".tmp")
        try:
            fd = self.create(temporary)
            try:
                self.write(fd, data, 0)
                self.sync(fd)
            finally:
                self.close(fd)
            self.rename(temporary, path)
        except OSError as exc:
            raise storage_error(exc, path) from exc


def seal(magic: bytes, body: bytes) -> bytes:
    """Returns ``body`` prefixed with ``magic`` and a CRC-32 checksum, as a small file is stored."""
    return magic + zlib.crc32(body).to_bytes(4, "little") + body


def unseal(magic: bytes, data: bytes, path: Path) -> bytes:
    """Checks the magic and checksum that ``seal`` added, and returns the body. Raises RaftStorageError if either
    is wrong.
    """
    start = len(magic) + 4
    check_format(magic, data, path)
    if data[: len(magic)] != magic:
        raise RaftStorageError(f"{path} is corrupt or of another format version (offset 0): {REMEDY}")
    body = data[start:]
    if zlib.crc32(body) != int.from_bytes(data[len(magic) : start], "little"):
        raise RaftStorageError(f"{path} is corrupt (offset {start}): {REMEDY}")
    return body


def check_format(magic: bytes, data: bytes, path: Path) -> None:
    """Raises RaftStorageError if the file content ``data`` was written by a newer release of pyswarm. That is so
    if ``data`` begins with ``magic``, except that the last character, a version digit, is higher.
    """
    digit = data[len(magic) - 1 : len(magic)]
    if data[: len(magic) - 1] == magic[:-1] and digit.isdigit() and digit > magic[-1:]:
        raise RaftStorageError(
            f"{path} has format {digit.decode()}, this release reads up to {magic[-1:].decode()}: it was written "
            "by a newer release of pyswarm; start that one again"
        )


class DirectoryLock:
    """An exclusive file lock that keeps other processes out of a data folder. The lock ends with the process."""

    def __init__(self, path: Path) -> None:
        self._file = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), "rb", buffering=0)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as exc:
            self._file.close()
            raise RaftStorageError(f"{path.parent} is in use by another manager process") from exc

    def release(self) -> None:
        """Releases the lock, so that another process can use the folder. A second call does nothing."""
        self._file.close()
