"""Gives restic a directory that shows a volume at one moment, and backups their temporary directories."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups import copies
from pyswarm.agent.volumes.backups.survey import survey
from pyswarm.agent.volumes.local.directories import used_bytes
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.replicas import NotPrimary
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system.programs import require_program
from pyswarm.common.types.backup import Survey
from pyswarm.common.volume_settings import BTRFS

log = get_logger("backups")

#: The name of the snapshot or copy, and so of the one directory in each restic snapshot.
SOURCE_NAME = "backup"


class Frozen(NamedTuple):
    """A volume at one moment, and for how long its writers were paused for that."""

    directory: Path
    pause_s: float


class Sources:
    """Temporary files are on the disk of the volumes with a size."""

    def __init__(self, volumes: HostVolumes, pauses: EnginePauses, clock: Clock) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._pauses = pauses
        self._clock = clock
        self.floor = Floor(volumes.store, clock)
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
                        await copies.remove_tree(self._scratch)
                for name in self._store.names():
                    with _logged():
                        # The next backup does it for one that DRBD has not mounted.
                        if not self._store.is_replicated(name) or self._store.replicas.is_writable(name):
                            await self._remove_source(name)
                self._is_clean = True

    async def _remove_source(self, name: str) -> None:
        """Removes the snapshot or the copy in a volume with a size, which takes more of it with each change."""
        if self._store.has(name) and self._store.get(name).is_complete:
            copy = (await self._volumes.mount(name)).with_name(SOURCE_NAME)
            if await run_in_own_thread(copy.exists, "backups"):
                await copies.remove_tree(copy)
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
            await copies.remove_tree(directory)

    async def surveys(self, names: Iterable[str]) -> dict[str, Survey]:
        """By name, without the volumes that are missing or damaged."""
        found = {}
        for name in names:
            with suppress(NotFound, FailedPrecondition, NotPrimary):
                found[name] = await survey(await self._volumes.directory(name))
        return found

    @asynccontextmanager
    async def frozen(self, name: str, max_pause_s: float) -> AsyncIterator[Frozen]:
        """The volume as it is now, which stays so during the block. Raises PauseTooShort."""
        live, pause_s = await self._volumes.directory(name), 0.0

        @asynccontextmanager
        async def pause() -> AsyncIterator[None]:
            nonlocal pause_s
            async with self._pauses.paused({name}, max_pause_s):
                began_s = self._clock.monotonic()
                yield
            pause_s = self._clock.monotonic() - began_s
            log.info("the writers of a volume were paused", volume=name, seconds=round(pause_s, 2))

        if not self._store.has(name):
            rsync = require_program("rsync")
            purpose = f"a temporary copy of volume {name}"
            self.floor.require(self._scratch, purpose, await used_bytes(live))
            async with self.scratch() as scratch:
                copy = scratch / SOURCE_NAME
                await self.floor.guard(
                    scratch, purpose, lambda: copies.copy_in_two_passes(rsync, live, copy, pause)
                )
                yield Frozen(copy, pause_s)
        elif self._store.get(name).file_system == BTRFS:
            snapshots = self._volumes.snapshots
            try:
                async with snapshots.held(name):
                    async with self._store.lock(name):
                        snapshot = await snapshots.take(name, SOURCE_NAME)
                    await copies.require_no_subvolumes(snapshot)
                    yield Frozen(snapshot, pause_s)
            finally:
                await self._remove_source(name)
        else:
            copy = live.with_name(SOURCE_NAME)
            await self._remove_source(name)
            try:
                await copies.copy_by_reflinks(live, copy, pause)
                yield Frozen(copy, pause_s)
            finally:
                await self._remove_source(name)


@contextmanager
def _logged() -> Iterator[None]:
    try:
        yield
    except (PyswarmError, OSError) as exc:
        log.warning("temporary files of a backup cannot be removed", reason=str(exc))
