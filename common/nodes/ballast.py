"""Holds back a little disk space, so that a volume can be removed on a disk that is completely full.

Renaming the data needs no space, but the trash's record and the managers' log do. A *ballast* is a folder of small
files in a *home*, which is a directory of the trash or of a manager. The files are deleted one by one, because a
container may take all space that comes free.
"""

import errno
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from pyswarm.common.nodes.disk_space import has_no_inodes, is_full
from pyswarm.common.system import strict_path

T = TypeVar("T")

NO_ROOM = (errno.ENOSPC, errno.EDQUOT)
_FOLDER = ".ballast"
#: An entry of the trash takes two inodes, so this serves about 60 removals. XFS makes no directory without many
#: free blocks.
_FILES, _FILE_BYTES = 128, 32 * 1024
#: The largest part of a disk that a ballast takes, so that it never fills a small disk itself.
_MAX_SHARE = 0.05


def fill_ballast(home: Path, size_bytes: int = _FILES * _FILE_BYTES) -> None:
    """Adds up to 4 MiB to a ballast that is below ``size_bytes``, unless the disk is full or cannot be written."""
    with suppress(OSError):
        home.mkdir(mode=0o700, exist_ok=True)
        disk, counts = shutil.disk_usage(home), os.statvfs(home)
        if is_full(disk.free, disk.total) or has_no_inodes(counts.f_favail, counts.f_files):
            return
        (home / _FOLDER).mkdir(exist_ok=True)
        count = int(min(size_bytes, disk.total * _MAX_SHARE)) // _FILE_BYTES
        missing = set(map(str, range(count))).difference(os.listdir(home / _FOLDER))
        for name in sorted(missing)[:_FILES]:
            # Zeros would take no space on a file system that compresses.
            (home / _FOLDER / name).write_bytes(os.urandom(_FILE_BYTES))


def remove_ballast(home: Path) -> None:
    """Deletes the ballast, and the home if that has nothing else."""
    shutil.rmtree(home / _FOLDER, ignore_errors=True)
    with suppress(OSError):
        home.rmdir()


def release_ballast(home: Path) -> bool:
    """Deletes one file of the ballast. Returns False if there is none, or if it cannot be deleted."""
    with suppress(OSError):
        if files := strict_path.children(home / _FOLDER):
            files[0].unlink(missing_ok=True)
            return True
    return False


def with_room(home: Path, write: Callable[[], T]) -> T:
    """Calls ``write`` and returns its result. While it fails for lack of space or inodes, a file of the ballast
    is deleted and the call is repeated. Raises the OSError once the ballast is used up.
    """
    while True:
        try:
            return write()
        except OSError as exc:
            if exc.errno not in NO_ROOM or not release_ballast(home):
                raise
