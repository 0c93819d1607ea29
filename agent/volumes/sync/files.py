"""Compares and updates the files of a volume or of a host's path: ``python -m pyswarm.agent.volumes.sync.files
KIND VOLUME [RECEIVED]``.

KIND is ``volume``, ``directory`` or ``file``. The last two are paths of the host, whose files keep their modes.
For a ``file``, the empty name stands for the file itself.

Without RECEIVED, the program only compares. It reads the expected digests of the files (``Expected``) from
standard input, after four bytes with their length. RECEIVED is a directory with such digests and with new files,
which are written if the present files have these digests. The program prints which files differ (``Differences``),
or exits with 1 and one line on standard error.

Neither the names nor the volume's links are trusted, so this process first chroots into VOLUME, or into the
directory above a ``file``.
"""

import ctypes
import errno
import os
import resource
import shutil
import stat
import sys
from typing import BinaryIO

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system import strict_path
from pyswarm.common.text import excerpt
from pyswarm.common.volumes.file_digests import (
    ABSENT,
    DIRECTORY,
    EMPTY,
    EXPECTED_NAME,
    MAX_BYTES,
    PLACEHOLDERS,
    UNREAD,
    Differences,
    Expected,
    digest_of,
    packed,
    unpacked,
)

_MAX_MEMORY_BYTES = 1024**3
_LIBC = ctypes.CDLL(None, use_errno=True)
#: The directory into which files are copied first, so that a full disk changes nothing and no file is ever half
#: written.
_COPIES = b"/.pyswarm-sync"


def _differences(expected: Expected) -> Differences:
    found, directories = Differences(), {b""}
    # These budgets limit what is read of files that containers have let grow. Files that should be absent have a
    # budget of their own (True), so that they cannot keep a sent file from being read.
    left_bytes = {True: MAX_BYTES, False: 2 * MAX_BYTES}
    for name, wanted in sorted(expected.digests.items()):
        path = b"/" + name
        status = _status(path) if os.path.dirname(name) in directories else None
        if status is None:
            digest = ABSENT
        elif stat.S_ISDIR(status.st_mode):
            directories.add(name)
            digest = EMPTY if wanted == EMPTY and _is_empty(path) else DIRECTORY
        elif status.st_size > left_bytes[wanted == ABSENT]:
            digest = UNREAD
        else:
            left_bytes[wanted == ABSENT] -= status.st_size
            digest = digest_of(path, status.st_mode)
        if digest != wanted:
            found.digests[name] = digest
        if status is not None and expected.since_s is not None and status.st_mtime > expected.since_s:
            found.modified.add(name)
    return found


def _status(path: bytes) -> os.stat_result | None:
    try:
        return os.lstat(path)
    except OSError as exc:
        if exc.errno in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            return None
        raise


def _is_empty(path: bytes) -> bool:
    """Returns whether a directory's tree has no files but placeholders such as ``.gitkeep``."""
    return all(PLACEHOLDERS.issuperset(files) for _, _, files in strict_path.walk(path))


def _opened(name: str, received: int) -> BinaryIO:
    """Opens a file in the directory with the descriptor ``received`` for reading. That directory lies outside the
    chroot, so a symbolic link in it is not followed.
    """
    return open(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=received), "rb")


def _write(names: list[bytes], received: int, *, keeps_modes: bool) -> None:
    shutil.rmtree(_COPIES, ignore_errors=True)
    os.mkdir(_COPIES, 0o700)
    try:
        copies = [_copy(str(position), received) for position in range(len(names))]
        _flush()
        for name, copy in zip(names, copies, strict=True):
            _put(b"/" + name, *copy, keeps_mode=keeps_modes)
    finally:
        shutil.rmtree(_COPIES, ignore_errors=True)


def _flush() -> None:
    """Flushes the volume's whole file system, so that a power cut leaves no empty files. An ``fsync`` of each file
    could take minutes.
    """
    descriptor = os.open("/", os.O_RDONLY)
    try:
        if _LIBC.syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    finally:
        os.close(descriptor)


def _copy(name: str, received: int) -> tuple[bytes, os.stat_result]:
    copy, status = _COPIES + b"/" + name.encode(), os.lstat(name, dir_fd=received)
    if stat.S_ISDIR(status.st_mode):
        os.mkdir(copy)
    elif stat.S_ISLNK(status.st_mode):
        os.symlink(os.readlink(name.encode(), dir_fd=received), copy)
    else:
        with _opened(name, received) as source, open(copy, "wb") as target:
            shutil.copyfileobj(source, target)
    return copy, status


def _put(path: bytes, copy: bytes, status: os.stat_result, *, keeps_mode: bool) -> None:
    """Renames ``copy`` to ``path``, with the mode and the modification time in ``status``. The owner is that of
    the former file, or else of the directory. With ``keeps_mode``, a former file's mode stays too.
    """
    # The client's user means nothing here, and an entrypoint may have given the files to its own.
    present = _status(path)
    owner = present or os.stat(os.path.dirname(path))
    os.chown(copy, owner.st_uid, owner.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(status.st_mode):
        # A clone has the modes that git gives it, which would open a file of passwords to all users of the host.
        has_own_mode = keeps_mode and present is not None and stat.S_ISREG(present.st_mode)
        os.chmod(copy, stat.S_IMODE(owner.st_mode if has_own_mode else status.st_mode))
    os.utime(copy, ns=(status.st_mtime_ns, status.st_mtime_ns), follow_symlinks=False)
    if present is not None and stat.S_ISDIR(status.st_mode):
        os.unlink(path)
    os.rename(copy, path)


def _read_expected(received: int | None) -> Expected:
    if received is None:
        return unpacked(sys.stdin.buffer.read(int.from_bytes(sys.stdin.buffer.read(4))), Expected)
    with _opened(EXPECTED_NAME, received) as file:
        return unpacked(file.read(), Expected)


def _compare_and_write(expected: Expected, received: int | None, *, keeps_modes: bool) -> Differences:
    found = _differences(expected)
    if received is not None and not found.digests:
        _write(expected.sent, received, keeps_modes=keeps_modes)
    return found


def _compare_and_write_file(name: bytes, expected: Expected, received: int | None) -> Differences:
    """Compares the single file ``name`` with its expected digest. If it matches and ``received``, a directory's
    descriptor, is given, writes the new version that was sent. In ``expected`` and in the returned differences,
    the empty name stands for the file. The other files in its directory are left alone.
    """
    if any(expected.digests) or any(expected.sent):
        raise InvalidArgument("the path is a file, and no directory")
    digests = {name: expected.digests[b""]} if expected.digests else {}
    of_file = Expected(digests, [name] if expected.sent else [], expected.since_s)
    found = _compare_and_write(of_file, received, keeps_modes=True)
    differing = {b"": found.digests[name]} if found.digests else {}
    modified = {b""} if found.modified else set()
    return Differences(differing, modified)


def main(kind: str, volume: str, received: str = "") -> str | None:
    """Compares the files at the path ``volume`` with the digests that a client expects, and prints the
    differences. If there are none and the directory ``received`` is given, writes the new files from there.
    ``kind`` is "volume", "directory" or "file". Returns None on success, and the error message if comparing or
    writing fails. Raises OSError if ``received`` cannot be opened or the chroot fails.
    """
    resource.setrlimit(resource.RLIMIT_AS, (_MAX_MEMORY_BYTES, _MAX_MEMORY_BYTES))
    descriptor = os.open(received, os.O_RDONLY | os.O_DIRECTORY) if received else None
    # A module that is imported later would be looked for among the volume's files.
    sys.meta_path.clear()
    os.chroot(os.path.dirname(volume) if kind == "file" else volume)
    os.chdir("/")
    try:
        expected = _read_expected(descriptor)
        if kind == "file":
            found = _compare_and_write_file(os.fsencode(os.path.basename(volume)), expected, descriptor)
        else:
            found = _compare_and_write(expected, descriptor, keeps_modes=kind == "directory")
        sys.stdout.buffer.write(packed(found))
    except InvalidArgument as exc:
        return str(exc)
    except OSError as exc:
        name = exc.filename2 or exc.filename
        return f'"{excerpt(os.fsdecode(name))}": {exc.strerror}' if isinstance(name, bytes) else exc.strerror
    except (MemoryError, ValueError):
        return "the list of files is invalid"
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
