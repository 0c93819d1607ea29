"""Brings the copy of a large file up to date by writing only the blocks that differ.

rsync either writes the whole file or computes checksums of both files. A database changes only a few pages in each
of its large files, so comparing the blocks directly is several times faster. That shortens the time for which a
backup pauses the database's container.
"""

import asyncio
import os
import stat
from pathlib import Path
from typing import BinaryIO

_BLOCK_BYTES = 128 * 1024
#: How much of a file one call in a thread compares. It is limited because a thread cannot be cancelled.
_STEP_BYTES = 256 * _BLOCK_BYTES


async def update_copy(source: Path, copy: Path, since_s: float) -> None:
    """Gives ``copy`` the content and the times of ``source``, if ``source`` has changed since the Unix time
    ``since_s``. Removes ``copy`` if ``source`` is no longer a regular file, or if its path leads through a
    symbolic link.

    Nothing else may write to either file meanwhile, and ``copy`` must have no further hard link.
    """
    status = _regular_file_status(source)
    if status is None:
        await asyncio.to_thread(copy.unlink)
    elif status.st_ctime >= since_s:
        with source.open("rb", buffering=0) as new, copy.open("r+b") as old:
            old.truncate(status.st_size)
            for start in range(0, status.st_size, _STEP_BYTES):
                await asyncio.to_thread(_update_blocks, new, old, start, min(start + _STEP_BYTES, status.st_size))
        os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))


def _regular_file_status(path: Path) -> os.stat_result | None:
    """Returns the status of a regular file, and None for anything else. A path that leads through a symbolic link
    also gives None, because a container may have pointed the link at a file of the host.
    """
    try:
        status = path.lstat()
        return status if stat.S_ISREG(status.st_mode) and Path(os.path.realpath(path)) == path else None
    except OSError:
        return None


def _update_blocks(new: BinaryIO, old: BinaryIO, start: int, end: int) -> None:
    for offset in range(start, end, _BLOCK_BYTES):
        new.seek(offset)
        old.seek(offset)
        if (block := new.read(_BLOCK_BYTES)) != old.read(_BLOCK_BYTES):
            old.seek(offset)
            old.write(block)
