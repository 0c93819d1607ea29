"""Gives restic directories that show volumes at one moment, and backups their temporary directories."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Set
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups import copies
from pyswarm.agent.volumes.backups.survey import survey
from pyswarm.agent.volumes.backups.together import Errors, copy_together, noting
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
    """Volumes at one moment, by name, and for how long their writers were paused for that."""

    directories: dict[str, Path]
    #: Those that are as in their last backup, and so were not copied.
    unchanged: set[str]
    errors: Errors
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
    async def frozen(
        self, names: Set[str], max_pause_s: float, fingerprints: Mapping[str, str]
    ) -> AsyncIterator[Frozen]:
        """The volumes as they are now, which stay so during the block. One that has its fingerprint before and
        after the others are copied needs no copy."""
        unchanged = await self._unchanged(names & fingerprints.keys(), fingerprints)
        async with self._copied(names - unchanged, max_pause_s) as frozen:
            if not frozen.directories or await self._unchanged(unchanged, fingerprints) == unchanged:
                yield frozen._replace(unchanged=unchanged)
                return
        async with self._copied(names, max_pause_s) as frozen:
            yield frozen

    async def _unchanged(self, names: Iterable[str], fingerprints: Mapping[str, str]) -> set[str]:
        found = await self.surveys(names)
        return {name for name, each in found.items() if each.fingerprint == fingerprints[name] != ""}

    @asynccontextmanager
    async def _copied(self, names: Set[str], max_pause_s: float) -> AsyncIterator[Frozen]:
        pause_s = 0.0

        @asynccontextmanager
        async def pause(volumes: Set[str]) -> AsyncIterator[None]:
            nonlocal pause_s
            async with self._pauses.paused(volumes, max_pause_s):
                began_s = self._clock.monotonic()
                yield
            pause_s = self._clock.monotonic() - began_s
            log.info(
                "the writers of a volume were paused", volume=",".join(sorted(volumes)), seconds=round(pause_s, 2)
            )

        errors: Errors = {}
        async with AsyncExitStack() as cleanup:
            begun = {}
            for name in sorted(names):
                with noting(errors, name):
                    begun[name] = await self._copy_of(name, cleanup)
            made = await copy_together(begun, pause, errors)
            for name in made:
                if isinstance(begun[name], copies.SnapshotCopy):
                    with noting(errors, name):
                        await copies.require_no_subvolumes(begun[name].target)
            yield Frozen({name: begun[name].target for name in made - errors.keys()}, set(), errors, pause_s)

    async def _copy_of(self, name: str, cleanup: AsyncExitStack) -> copies.Copy:
        live = await self._volumes.directory(name)
        if not self._store.has(name):
            rsync, purpose = require_program("rsync"), f"a temporary copy of volume {name}"
            self.floor.require(self._scratch, purpose, await used_bytes(live))
            scratch = await cleanup.enter_async_context(self.scratch())
            guard = partial(self.floor.guard, scratch, purpose)
            return copies.RsyncCopy(rsync, live, scratch / SOURCE_NAME, guard)
        cleanup.push_async_callback(self._remove_source, name)
        if self._store.get(name).file_system == BTRFS:
            await cleanup.enter_async_context(self._volumes.snapshots.held(name))
            return copies.SnapshotCopy(self._volumes, name, live, SOURCE_NAME)
        await self._remove_source(name)
        return copies.ReflinkCopy(live, live.with_name(SOURCE_NAME))


@contextmanager
def _logged() -> Iterator[None]:
    try:
        yield
    except (PyswarmError, OSError) as exc:
        log.warning("temporary files of a backup cannot be removed", reason=str(exc))
