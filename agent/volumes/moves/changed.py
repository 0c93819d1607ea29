"""Finds the files that have changed while a volume is moved to another host. A move runs rsync several times, and
with this list its last run need not read the other files.

rsync verifies each file that it transfers by a checksum, but skips those with the same size and modification time,
which a write does not always change. So the source host lists the files whose inode or change time is not as
before the first run, and the target host makes rsync transfer them again.
"""

import asyncio
import os
import stat
import tempfile
import time
import weakref
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Self

from pyswarm.agent.volumes.local.directories import flush
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.system.programs import PIECE_BYTES, output_of, started
from pyswarm.proto.streams import ByteStream

#: The file systems on which the first write to a clean page of a memory mapping sets the file's times, as ``stat``
#: names them.
_FILE_SYSTEMS = (b"ext2/ext3", b"xfs", b"btrfs")
#: A file that has changed this recently before the listing counts as changed afterwards too. File times come from
#: a coarse clock, and a write sets them before it has stored its data.
RECENT_S = 5.0
_LIST = r"""find . -type f "$@" -printf '%i %C@ %P\0' | LC_ALL=C sort -z"""
_CHANGED = f'{_LIST} | LC_ALL=C comm -z -23 - "$0" | cut -z -d " " -f 3-'
#: A modification time in 1970 that a file of the source is very unlikely to have.
_OUTDATED_NS = 86_401_000_000_001
_MAX_PATH_BYTES = 64 * 1024


class InitialListing:
    """The inodes and change times of a directory's files before rsync first copies them to another host, by which
    later changes are found. A file that the listing lacks counts as changed. The listing is kept in a temporary
    file, as a volume may have millions of files.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        # The file has no name, so that a killed daemon leaves nothing behind.
        file = tempfile.TemporaryFile()  # noqa: SIM115 - it lasts for several jobs
        weakref.finalize(self, file.close)
        self._path = f"/proc/{os.getpid()}/fd/{file.fileno()}"

    @classmethod
    async def of(cls, directory: Path) -> Self:
        """Returns a listing of the present inodes and change times of the directory's regular files, by which
        later changes are found. Files that have changed in the last ``RECENT_S`` seconds are left out, and so
        count as changed. The listing is empty on a file system whose change times cannot be relied on.
        """
        baseline, not_recent = cls(directory), ("!", "-newerct", f"@{time.time() - RECENT_S}")
        if (await output_of(["stat", "--file-system", "--format=%T", directory])).strip() in _FILE_SYSTEMS:
            # The error of find is ignored: a file that it has left out counts as changed.
            await output_of(["sh", "-c", f'{_LIST} > "$0"', baseline._path, *not_recent], cwd=directory)
            # After this, a write through a memory mapping changes the file's time.
            await flush(directory)
        return baseline

    async def send_changed(self, stream: ByteStream) -> None:
        """Writes to the stream the path of each regular file that this listing lacks, or whose inode or change
        time differs from the listed one, and then an empty path. Each path ends with a null byte.
        """
        async with started(["bash", "-o", "pipefail", "-c", _CHANGED, self._path], cwd=self._directory) as program:
            while data := await program.stdout.read(PIECE_BYTES):
                await stream.write(data)
        await stream.write(b"\0")


async def receive_changed(stream: ByteStream, copy: Path) -> None:
    """Reads the sender's list of changed files from the stream, and marks these files in ``copy`` as outdated, so
    that rsync transfers them again. The paths are not trusted.
    """
    rest = b""
    while data := await stream.read():
        *paths, rest = (rest + data).split(b"\0")
        if len(rest) > _MAX_PATH_BYTES:
            raise FailedPrecondition("the source has named a path that is too long")
        await asyncio.to_thread(_mark_outdated, copy, paths)
        if b"" in paths:
            return
    raise Unavailable("the list of changed files ended early")


def _mark_outdated(copy: Path, paths: list[bytes]) -> None:
    """Makes rsync transfer these regular files of the copy again: gives each a modification time in 1970, which
    its source is very unlikely to have, or unlinks it if it has further hard links. No symbolic link inside the
    copy is followed.
    """
    for path in paths:
        *parents, name = path.split(b"/")
        if b".." in parents:
            raise FailedPrecondition("the source has named a path outside the volume")
        with suppress(FileNotFoundError, NotADirectoryError), ExitStack() as opened:
            directory = None
            for parent in (os.fsencode(copy), *filter(None, parents)):
                flags = os.O_PATH | os.O_DIRECTORY | (0 if directory is None else os.O_NOFOLLOW)
                directory = os.open(parent, flags, dir_fd=directory)
                opened.callback(os.close, directory)
            status = os.stat(name, dir_fd=directory, follow_symlinks=False)
            if not stat.S_ISREG(status.st_mode):
                continue
            if status.st_nlink > 1:
                # rsync writes in place, which would change the other links too. The source's may have been split.
                os.unlink(name, dir_fd=directory)
            else:
                os.utime(name, ns=(status.st_atime_ns, _OUTDATED_NS), dir_fd=directory, follow_symlinks=False)
