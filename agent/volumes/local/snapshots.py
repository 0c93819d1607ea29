"""Takes and deletes read-only snapshots of btrfs volumes. Snapshots count towards a volume's size, so they are
deleted when the volume is fuller than ``DROP_RATIO``.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pyswarm.agent.volumes.local.space import DROP_RATIO, has_room_for_snapshots
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import run_program
from pyswarm.common.text import excerpt
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import BTRFS


class NoRoomForSnapshots(FailedPrecondition):
    """The volume is too full to have snapshots."""

    noted_causes = (ErrorCause.NO_ROOM,)

    def __init__(self, name: str) -> None:
        ref = on_host(os.uname().nodename, name)
        super().__init__(
            f"volume {name} is more than {DROP_RATIO:.0%} full, which leaves no room for snapshots: grow it with "
            f"{quoted_command('pyswarm volume update', ref, option('--size', 'SIZE'))}"
        )


class Snapshots:
    """Takes, lists and deletes the btrfs snapshots of this host's fixed-size volumes, which ``store`` keeps. Each
    snapshot has a name, which is unique within its volume.
    """

    def __init__(self, store: VolumeStore) -> None:
        self._store = store
        #: By volume, a timeout for each ``held`` block that reads its snapshots. Expiring the timeout interrupts
        #: the block.
        self._readers: dict[str, list[asyncio.Timeout]] = {}

    def path(self, volume: str, snapshot: str) -> Path:
        """Returns the path of a volume's snapshot, whether or not it exists. Raises InvalidArgument for an invalid
        name.
        """
        if snapshot in ("", ".", "..") or "/" in snapshot or "\0" in snapshot:
            raise InvalidArgument(f'invalid snapshot name "{excerpt(snapshot)}"')
        return self._store.paths(volume).snapshots / snapshot

    def names(self, volume: str) -> list[str]:
        """Returns the sorted names of a volume's snapshots. The list is empty if the volume is not mounted."""
        try:
            return sorted(os.listdir(self._store.paths(volume).snapshots))
        except FileNotFoundError:
            return []

    async def take(self, volume: str, snapshot: str) -> Path:
        """Takes a read-only snapshot of a volume, replacing any snapshot of that name, and returns its path.
        Raises NoRoomForSnapshots if the volume is too full.
        """
        paths = await self._store.mount(volume)
        record = self._store.get(volume)
        if record.file_system != BTRFS:
            raise FailedPrecondition(f"volume {volume} has {record.file_system}, which has no snapshots")
        await self.delete(volume, snapshot)
        if not has_room_for_snapshots(self._store.used_bytes(record) or 0, record.size_bytes):
            raise NoRoomForSnapshots(volume)
        path = self.path(volume, snapshot)
        await run_program("btrfs", "subvolume", "snapshot", "-r", paths.live, path)
        return path

    async def delete(self, volume: str, snapshot: str) -> None:
        """Deletes a snapshot if it exists. Its space comes back a little later."""
        path = self.path(volume, snapshot)
        if await run_in_own_thread(lambda: strict_path.exists(path), "snapshots"):
            await run_program("btrfs", "subvolume", "delete", "--commit-after", path)

    @asynccontextmanager
    async def held(self, volume: str) -> AsyncIterator[None]:
        """Marks the volume's btrfs snapshots as being read during the block. If ``drop_all`` is called meanwhile,
        for example because the volume is too full for snapshots, the block is cancelled and raises
        NoRoomForSnapshots, and that call deletes nothing. So a reader does not take a half-deleted snapshot for
        the volume's data. The block does not keep ``delete`` from deleting a single snapshot.
        """
        reader = asyncio.timeout(None)
        try:
            async with reader:
                self._readers.setdefault(volume, []).append(reader)
                try:
                    yield
                finally:
                    self._readers[volume].remove(reader)
                    if not self._readers[volume]:
                        del self._readers[volume]
        except TimeoutError:
            if reader.expired():
                raise NoRoomForSnapshots(volume) from None
            raise

    def is_held(self, volume: str) -> bool:
        """Returns whether a ``held`` block is reading the volume's snapshots."""
        return volume in self._readers

    async def drop_all(self, volume: str) -> list[str]:
        """Deletes the volume's snapshots and returns their names. While any snapshot is being read, it only
        interrupts the readers and returns an empty list, so it has to be called again.
        """
        if readers := self._readers.get(volume):
            for reader in readers:
                if not reader.expired():
                    reader.reschedule(0)
            return []
        names = await run_in_own_thread(lambda: self.names(volume), "snapshots")
        for snapshot in names:
            await self.delete(volume, snapshot)
        return names
