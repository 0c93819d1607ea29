"""Makes a point-in-time copy of a volume on its own host, for a backup: by rsync, by reflinks or by a btrfs
snapshot. Also finds the device files and nested subvolumes that a backup cannot hold.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from pyswarm.agent.volumes.backups.blocks import update_copy
from pyswarm.agent.volumes.backups.survey import CLOCK_MARGIN_S, is_unchanged, survey
from pyswarm.agent.volumes.local.directories import file_sizes, flush
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import ProgramFailed, output_of, started
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import Survey
from pyswarm.common.volumes.settings import MIB

#: Runs work that takes disk space, and ends the work if the disk falls below its minimum of free space.
Guard = Callable[[Callable[[], Coroutine[Any, Any, None]]], Awaitable[None]]

_RSYNC_OPTIONS = ("-aHAX", "--no-devices", "--numeric-ids", "--delete", "--modify-window=-1", "--quiet")
#: rsync's exit codes for a partial transfer, as when files have changed or vanished while it ran.
_SOURCE_CHANGED = (23, 24)
#: The tests of ``find`` that select large files without further hard links. Their copies are updated in place.
_LARGE = ("(", "-size", "+4M", "-links", "1", ")")
_MAX_DEVICES = 1000
#: The inode number of the empty directory that a btrfs snapshot has in place of a nested subvolume.
_NESTED_SUBVOLUME_INODE = "2"


class RsyncCopy:
    """Copies a volume with rsync in up to two passes. The first pass copies everything while the containers write.
    If a last pass is needed, it copies the changes while the containers are paused. The copy of a single file is a
    directory with that file.
    """

    def __init__(self, rsync: str, source: Files, target: Path, guard: Guard) -> None:
        self.target = target
        self._source = source
        self._guard = guard
        self._argv = [
            rsync,
            *_RSYNC_OPTIONS,
            *source.rsync_excludes(),
            f"{source.path}{'' if source.is_file else '/'}",
            f"{target}/",
        ]
        self._before = Survey()
        self._began_s = 0
        self._large: list[str] = []

    async def first_pass(self) -> None:
        """Copies all files while the containers still write. Files that change or vanish meanwhile are no
        error.
        """
        self._before = await survey(self._source)
        self._began_s = int(time.time()) - CLOCK_MARGIN_S
        # A write through a memory mapping changes the file's time only if its page is clean.
        await flush(self._source.path)
        # Looking for zeros nearly doubles rsync's work. ``file_sizes`` would enter the excluded file systems.
        keeps_holes = bool(self._source.shares) or (await file_sizes(self._source.path)).is_sparse
        try:
            await self._guard(partial(self._update, [], keeps_holes=keeps_holes))
        except ProgramFailed as exc:
            if exc.exit_code not in _SOURCE_CHANGED:
                raise
            self._before = Survey()

    async def is_current(self) -> bool:
        """Returns whether the copy is known to be up to date: rsync has copied every file in the first pass, which
        ran while the containers could write, and no file of the source has changed since that pass began.
        """
        return await is_unchanged(self._source, self._before)

    async def before_pause(self) -> None:
        """Prepares the last pass of rsync, for which the containers are paused. Lists the copy's large files
        (above 4 MiB, with one hard link), which that pass updates block by block. Deletes the copy's other regular
        files if they were modified after the start of the first pass, or just before it: the source of such a file
        may have changed again without getting a new modification time, so rsync would skip it.
        """
        target, began_s = self.target, self._began_s
        await output_of(["find", target, "-type", "f", "!", *_LARGE, "-newermt", f"@{began_s}", "-delete"])
        # The output is read directly, because ``output_of`` keeps only its end. The size of the disk limits the
        # number of large files.
        async with started(["find", target, "-type", "f", *_LARGE, "-printf", r"%P\0"]) as find:
            self._large = [os.fsdecode(name) for name in (await find.stdout.read()).split(b"\0") if name]

    async def last_pass(self) -> None:
        """Copies what has changed since the first pass. The containers that write must be paused."""
        await self._guard(partial(self._update, self._large, keeps_holes=True))

    async def _update(self, large: list[str], *, keeps_holes: bool) -> None:
        """Updates the ``large`` files of the copy block by block, and then runs rsync on the whole source."""
        resolved = await asyncio.to_thread(self._source.path.resolve)
        directory = resolved.parent if self._source.is_file else resolved
        for name in large:
            await update_copy(directory / name, self.target / name, self._began_s)
        await output_of([*self._argv, *(["--sparse"] if keeps_holes else [])])


class ReflinkCopy:
    """Copies a volume within its own file system by reflinks. The copy shares the files' blocks, so their data
    takes no time to copy.
    """

    def __init__(self, source: Path, target: Path) -> None:
        self.target = target
        self._source = source
        self._before = Survey()

    async def first_pass(self) -> None:
        """Tries to copy all files while the containers still write. If that fails, ``is_current`` returns
        False.
        """
        before = await survey(Files(self._source))
        await flush(self._source)
        with suppress(ProgramFailed):
            await self.last_pass()
            self._before = before

    async def is_current(self) -> bool:
        """Returns whether the first pass has succeeded, and no file of the source has changed since it began."""
        return await is_unchanged(Files(self._source), self._before)

    async def before_pause(self) -> None:
        """Removes the copy that ``first_pass`` has made while the containers were writing, and flushes the source
        to its disk. The containers are then paused, and the files are copied again.
        """
        await remove_tree(self.target)
        await flush(self._source)  # or the pause would wait for it

    async def last_pass(self) -> None:
        """Copies the whole source to the target, by reflinks."""
        options = ("--archive", "--preserve=xattr", "--reflink=always", "-T")
        await output_of(["cp", *options, self._source, self.target])


class SnapshotCopy:
    """Makes a point-in-time copy of a volume by taking a btrfs snapshot. A snapshot is atomic, so unlike the other
    kinds of copy, it needs no preliminary pass over the files.
    """

    def __init__(self, volumes: HostVolumes, volume: str, source: Path, snapshot: str) -> None:
        self.target = volumes.snapshots.path(volume, snapshot)
        self._volumes = volumes
        self._volume = volume
        self._source = source
        self._snapshot = snapshot

    async def before_pause(self) -> None:
        """Deletes any former snapshot of the same name and flushes the volume, so that taking the snapshot is
        quick.
        """
        async with self._volumes.store.lock(self._volume):
            await self._volumes.snapshots.delete(self._volume, self._snapshot)
        await flush(self._source)

    async def last_pass(self) -> None:
        """Takes the read-only btrfs snapshot of the volume, which is the point-in-time copy."""
        async with self._volumes.store.lock(self._volume):
            await self._volumes.snapshots.take(self._volume, self._snapshot)


Copy = RsyncCopy | ReflinkCopy | SnapshotCopy


async def remove_tree(directory: Path) -> None:
    """Deletes a directory with its content, without entering other file systems. ``rm`` does the work, because the
    daemon's memory would grow with the number of files.
    """
    await output_of(["rm", "-rf", "--one-file-system", "--", directory])


async def devices_in(directory: Path) -> list[Path]:
    """Returns the device files below a directory, which no restore could create. Raises FailedPrecondition if
    there are more than ``_MAX_DEVICES``, or if their paths together reach 1 MiB.
    """
    output = await output_of(["find", directory, "-type", "b,c", "-print0"])
    found = [Path(os.fsdecode(name)) for name in output.split(b"\0") if name]
    if len(found) > _MAX_DEVICES:
        raise FailedPrecondition(f"the volume has more than {_MAX_DEVICES} device files; remove them")
    if len(output) >= MIB:  # output_of has dropped the beginning of the list
        raise FailedPrecondition("the paths of the volume's device files exceed 1 MiB; remove these files")
    return found


async def require_no_subvolumes(snapshot: Path) -> None:
    """Raises FailedPrecondition if a btrfs snapshot lacks data, because a container has made a nested subvolume,
    which a snapshot leaves empty.
    """
    first = await output_of(
        ["find", snapshot, "-type", "d", "-inum", _NESTED_SUBVOLUME_INODE, "-printf", "%P", "-quit"]
    )
    if first:
        raise FailedPrecondition(
            f'"{excerpt(os.fsdecode(first))}" in the volume is a btrfs subvolume, '
            "which a snapshot leaves empty; replace it by a directory"
        )
