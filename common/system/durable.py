"""Writes small files atomically and durably, and tells which of these writes hang."""

import ctypes
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system import strict_path

T = TypeVar("T")

_AT_FDCWD, _RENAME_EXCHANGE = -100, 2
#: The path and the start of each write that is under way in any thread, the oldest first.
_under_way: dict[object, tuple[Path, float]] = {}


def read_struct(path: Path, of: type[T], remedy: str) -> T | None:
    """Reads a MessagePack file as the type ``of``. Returns None if the file does not exist.

    Raises FailedPrecondition, whose message ends with ``remedy``, if the file is damaged.
    """
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    try:
        return msgspec.msgpack.decode(data, type=of)
    except UNREADABLE_DATA as exc:
        raise FailedPrecondition(f"{path} is corrupt: {exc}; {remedy}") from exc


def write_durably(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Writes a file atomically and syncs it to disk. After a crash, ``path`` has the old content or the new
    content, never a part.
    """
    temporary = path.with_name(path.name + ".new")
    try:
        with _timed(path), open(temporary, "wb", opener=partial(os.open, mode=mode)) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        with _timed(path):
            temporary.rename(path)
    except OSError:
        # The partial file would take the room that a full disk lacks.
        with suppress(OSError):
            temporary.unlink()
        raise
    sync_folder(path.parent)


def link_durably(path: Path, target: str) -> None:
    """Makes ``path`` a symbolic link to ``target``, replacing what it was in one step, and syncs that to disk."""
    temporary = path.with_name(path.name + ".new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.rename(path)
    sync_folder(path.parent)


def make_directory_durably(path: Path) -> None:
    """Makes a directory and its missing parents, which only their owner may enter, so that a crash keeps them."""
    if not strict_path.is_dir(path):
        make_directory_durably(path.parent)
        path.mkdir(mode=0o700, exist_ok=True)
        sync_folder(path.parent)


def rename_durably(source: Path, target: Path) -> None:
    """Renames a file or directory, so that a crash does not undo it."""
    with _timed(target):
        source.rename(target)
    sync_folder(target.parent)
    sync_folder(source.parent)


def exchange_durably(first: Path, second: Path) -> None:
    """Swaps two files or directories of one file system in one step, so that a crash does not undo it."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.renameat2(_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), str(first), None, str(second))
    sync_folder(first.parent)
    sync_folder(second.parent)


def remove_durably(path: Path) -> None:
    """Removes a file, if it exists, so that a crash does not bring it back."""
    with _timed(path):
        path.unlink(missing_ok=True)
    sync_folder(path.parent)


def remove_tree_durably(path: Path) -> None:
    """Removes as much of a directory as it can, so that a crash does not bring it back."""
    shutil.rmtree(path, ignore_errors=True)
    with suppress(OSError):
        sync_folder(path.parent)


def sync_folder(path: Path) -> None:
    """Writes a directory's entries and attributes to its disk."""
    folder = os.open(path, os.O_RDONLY)
    try:
        with _timed(path):
            os.fsync(folder)
    finally:
        os.close(folder)


def hanging_writes(limit_s: float) -> list[Path]:
    """Returns the paths of this process's writes that have been under way for over ``limit_s``."""
    return [path for path, began_s in _under_way.copy().values() if time.monotonic() - began_s > limit_s]


@contextmanager
def _timed(path: Path) -> Iterator[None]:
    key = object()
    _under_way[key] = path, time.monotonic()
    try:
        yield
    finally:
        del _under_way[key]
