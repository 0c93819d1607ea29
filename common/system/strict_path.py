"""Looks at paths without taking a disk error for a missing file.

``os.path.exists`` and its relatives return False for every error, and from Python 3.14 on so do the methods of
``Path``. ``glob`` and ``os.walk`` skip the directories that they cannot read. To their callers, a failing disk
looks like a host without data or keys. The functions here raise OSError instead. A path counts as missing only if
the system says that there is no such file, or that a part of the path is not a directory.
"""

import os
import stat
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import AnyStr

AnyPath = str | os.PathLike[str]

_MISSING = (FileNotFoundError, NotADirectoryError)


def exists(path: AnyPath) -> bool:
    """Returns whether the path exists. A symbolic link is followed."""
    return _status(path) is not None


def lexists(path: AnyPath) -> bool:
    """Returns whether the path exists, even as a symbolic link that leads nowhere."""
    return _status(path, follow_symlinks=False) is not None


def is_dir(path: AnyPath) -> bool:
    """Returns whether the path is a directory, or a symbolic link to a directory."""
    return (status := _status(path)) is not None and stat.S_ISDIR(status.st_mode)


def is_file(path: AnyPath) -> bool:
    """Returns whether the path is a regular file, or a symbolic link to a regular file."""
    return (status := _status(path)) is not None and stat.S_ISREG(status.st_mode)


def is_socket(path: AnyPath) -> bool:
    """Returns whether the path is a socket, or a symbolic link to a socket."""
    return (status := _status(path)) is not None and stat.S_ISSOCK(status.st_mode)


def is_symlink(path: AnyPath) -> bool:
    """Returns whether the path is a symbolic link."""
    return (status := _status(path, follow_symlinks=False)) is not None and stat.S_ISLNK(status.st_mode)


def is_mount(path: AnyPath) -> bool:
    """Returns whether the path is ``/``, or is on another file system than its parent. A symbolic link is no mount
    point.
    """
    status = _status(path, follow_symlinks=False)
    if status is None or stat.S_ISLNK(status.st_mode):
        return False
    parent = os.stat(os.path.dirname(os.path.realpath(path, strict=True)))
    return status.st_dev != parent.st_dev or status.st_ino == parent.st_ino


def nearest_existing(path: Path) -> Path:
    """Returns ``path`` or, if that is missing, the nearest directory above it that exists."""
    return next(candidate for candidate in (path, *path.parents) if exists(candidate))


def children(directory: Path, pattern: str = "*") -> list[Path]:
    """Returns the sorted entries of a directory whose names match a shell pattern. A missing directory has no
    entries.
    """
    try:
        names = os.listdir(directory)
    except _MISSING:
        return []
    return [directory / name for name in sorted(names) if fnmatchcase(name, pattern)]


def walk(top: AnyStr | os.PathLike[AnyStr]) -> Iterator[tuple[AnyStr, list[AnyStr], list[AnyStr]]]:
    """Yields what ``os.walk`` yields, but skips only the directories that are missing."""

    def raise_unless_missing(error: OSError) -> None:
        if not isinstance(error, _MISSING):
            raise error

    return os.walk(top, onerror=raise_unless_missing)


def _status(path: AnyPath, *, follow_symlinks: bool = True) -> os.stat_result | None:
    try:
        return os.stat(path, follow_symlinks=follow_symlinks)
    except _MISSING:
        return None
