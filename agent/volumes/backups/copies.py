"""Makes a point-in-time copy of a fixed-size volume for a backup: by reflinks or by a btrfs snapshot. Also finds
the device files and nested subvolumes that a backup cannot hold.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

from pyswarm.agent.volumes.backups.incremental.copy import IncrementalCopy
from pyswarm.agent.volumes.backups.survey import is_unchanged, survey
from pyswarm.agent.volumes.local.directories import flush
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import ProgramFailed, output_of, run_program
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup import Survey
from pyswarm.common.volumes.settings import MIB

_MAX_DEVICES = 1000
#: The inode number of the empty directory that a btrfs snapshot has in place of a nested subvolume.
_NESTED_SUBVOLUME_INODE = "2"
#: For how long a write may still be storing its data after it has set the file's times.
LONGEST_WRITE_S = 60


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
        self._flushed_at_s = 0.0

    async def before_pause(self) -> None:
        """Deletes any former snapshot of the same name and flushes the volume, so that taking the snapshot is
        quick, and the snapshot has all earlier writes. It must precede ``last_pass``, even without a pause.
        """
        async with self._volumes.store.lock(self._volume):
            await self._volumes.snapshots.delete(self._volume, self._snapshot)
        self._flushed_at_s = time.time()
        await flush(self._source)

    async def last_pass(self) -> None:
        """Takes the read-only btrfs snapshot of the volume, which is the point-in-time copy."""
        async with self._volumes.store.lock(self._volume):
            await self._volumes.snapshots.take(self._volume, self._snapshot)

    async def mark_recent_files(self) -> bool:
        """Gives the snapshot's recently written files a change time that the live files never have, so that restic
        reads them in this backup and in the next. Returns False if that fails, as for an append-only file.

        A snapshot can have the new times of such a file together with its old content.
        """
        recent = ("-type", "f", "-newerct", f"@{self._flushed_at_s - LONGEST_WRITE_S}")
        set_read_only = ("property", "set", "-t", "subvol", self.target, "ro")
        try:
            await run_program("btrfs", *set_read_only, "false")
            # Setting the access time, which no backup keeps, also sets the change time.
            await output_of(["find", self.target, *recent, "-exec", "touch", "-a", "-c", "{}", "+"])
            await run_program("btrfs", *set_read_only, "true")
        except ProgramFailed:
            return False
        return True


Copy = IncrementalCopy | ReflinkCopy | SnapshotCopy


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
