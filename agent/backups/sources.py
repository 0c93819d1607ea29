"""Gives restic a directory that shows a volume at one moment, and looks after the space that backups take."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from pyswarm.agent.backups import copies
from pyswarm.agent.backups.process import output_of
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.host import HostVolumes
from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.sizes import human_bytes
from pyswarm.common.system.programs import require_program
from pyswarm.common.volume_settings import BTRFS

log = get_logger("backups")

#: The name of the snapshot or copy, and so of the one directory in each restic snapshot.
SOURCE_NAME = "backup"
_FLOOR_CHECK_INTERVAL_S = 0.5


class Sources:
    """Temporary files are on the disk of the volumes with a size."""

    def __init__(self, volumes: HostVolumes, pauses: EnginePauses, clock: Clock) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._pauses = pauses
        self._clock = clock
        self._scratch = volumes.store.directory / "backup-tmp"
        self._is_clean = False
        self._cleaning = asyncio.Lock()

    async def remove_leftovers(self) -> None:
        """Undoes what a killed daemon has left. Only the first call has an effect."""
        async with self._cleaning:
            if not self._is_clean:
                await self._pauses.end_abandoned()
                if self._scratch.exists():
                    with _logged():
                        await _remove_tree(self._scratch)
                for name in self._store.names():
                    with _logged():
                        await self._remove_source(name)
                self._is_clean = True

    async def _remove_source(self, name: str) -> None:
        """Removes the snapshot or the copy in a volume with a size, which takes more of it with each change."""
        if self._store.has(name) and self._store.get(name).is_complete:
            copy = (await self._volumes.mount(name)).with_name(SOURCE_NAME)
            if copy.exists():
                await _remove_tree(copy)
            async with self._store.lock(name):
                await self._volumes.snapshots.delete(name, SOURCE_NAME)

    @asynccontextmanager
    async def scratch(self) -> AsyncIterator[Path]:
        """An empty directory, which only root can reach."""
        await self.remove_leftovers()
        self._store.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._scratch.mkdir(mode=0o700, exist_ok=True)
        directory = self._scratch / new_id()
        directory.mkdir()
        try:
            yield directory
        finally:
            await _remove_tree(directory)

    @asynccontextmanager
    async def frozen(self, name: str, max_pause_s: float) -> AsyncIterator[Path]:
        """The volume as it is now, which stays so during the block."""
        live = await self._volumes.directory(name)
        pause = partial(self._pauses.paused, name, max_pause_s)
        if not self._store.has(name):
            rsync = require_program("rsync")
            self.require_space(await copies.used_bytes(live), f"a temporary copy of volume {name}")
            async with self.scratch() as scratch:
                copy = scratch / SOURCE_NAME
                await self.above_floor(scratch, copies.copy_in_two_passes(rsync, live, copy, pause))
                yield copy
        elif self._store.get(name).file_system == BTRFS:
            snapshots = self._volumes.snapshots
            try:
                async with snapshots.held(name):
                    async with self._store.lock(name):
                        snapshot = await snapshots.take(name, SOURCE_NAME)
                    await copies.require_no_subvolumes(snapshot)
                    yield snapshot
            finally:
                await self._remove_source(name)
        else:
            copy = live.with_name(SOURCE_NAME)
            await self._remove_source(name)
            try:
                await copies.copy_by_reflinks(live, copy, pause)
                yield copy
            finally:
                await self._remove_source(name)

    def require_space(self, needed_bytes: int, purpose: str) -> None:
        """Raises FailedPrecondition unless temporary files of that size leave the host's floor free."""
        if needed_bytes > (free_bytes := self._store.free_bytes()):
            raise FailedPrecondition(
                f"{purpose} needs {human_bytes(needed_bytes)} in {self._store.directory}, which has "
                f"{human_bytes(free_bytes)} free above its floor: free some space there"
            )

    async def above_floor(self, directory: Path, work: Coroutine[Any, Any, None]) -> None:
        """Runs ``work``, which writes an amount that cannot be known, and stops it before it fills the disk."""
        # The floor is chosen for the disk of the volumes with a size. The engine's may be a smaller one.
        floor_bytes = min(self._store.floor_bytes(), shutil.disk_usage(directory).total // 10)

        async def watch() -> None:
            while shutil.disk_usage(directory).free >= floor_bytes:
                await self._clock.sleep(_FLOOR_CHECK_INTERVAL_S)
            raise FailedPrecondition(
                f"less than {human_bytes(floor_bytes)} are free on the disk of {os.uname().nodename}: "
                "free some space there"
            )

        await until_first_ends(work, watch())


@contextmanager
def _logged() -> Iterator[None]:
    try:
        yield
    except (PyswarmError, OSError) as exc:
        log.warning("temporary files of a backup cannot be removed", reason=str(exc))


async def _remove_tree(directory: Path) -> None:
    """In a process, as the daemon's memory would grow with the number of files."""
    await output_of(["rm", "-rf", "--one-file-system", "--", directory])
