"""Provides what a backup reads: point-in-time copies of volumes, measurements that tell how large a volume is and
whether it has changed, and temporary directories.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Set
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from weakref import WeakValueDictionary

from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups import copies
from pyswarm.agent.volumes.backups.incremental.copy import CopyOptions, IncrementalCopy
from pyswarm.agent.volumes.backups.incremental.file_list import TOP_NAME
from pyswarm.agent.volumes.backups.survey import survey
from pyswarm.agent.volumes.backups.together import Errors, copy_together, noting
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.replicas import NotPrimary
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system import strict_path
from pyswarm.common.types.backup import BackupSetOrder, Survey
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import BTRFS

log = get_logger("backups")


class Frozen(NamedTuple):
    """The point-in-time copies of some volumes. ``made`` has each volume's copy by the volume's name, and
    ``pause_s`` is how long the containers that write were paused for the copies.
    """

    made: dict[str, copies.Copy]
    #: The volumes that have not changed since their last backup, and so were not copied.
    unchanged: set[str]
    errors: Errors
    pause_s: float


class BackupSources:
    """Makes what backups need on this host: point-in-time copies of volumes, measurements that tell how large a
    volume is and whether it has changed, and temporary directories. The temporary directories are on the disk that
    has the image files of pyswarm's fixed-size volumes.
    """

    def __init__(self, volumes: HostVolumes, pauses: EnginePauses, clock: Clock) -> None:
        self._volumes = volumes
        self._store = volumes.store
        self._pauses = pauses
        self._clock = clock
        self.floor = Floor(volumes.store, clock)
        self._scratch = volumes.store.directory / "backup-tmp"
        #: Where the node keeps its file lists, and what else it remembers about repositories.
        self.lists_directory = volumes.store.directory / "backup-lists"
        self._is_clean = False
        self._cleaning = asyncio.Lock()
        #: By fixed-size volume, the lock that is held while a backup has its copy inside the volume.
        self._copy_locks = WeakValueDictionary[str, asyncio.Lock]()

    async def remove_leftovers(self) -> None:
        """Cleans up after a killed daemon: unpauses the containers that it left paused, and deletes the temporary
        copies and snapshots of its backups. A DRBD volume that is not writable on this host is skipped. Once a
        call has completed, further calls have no effect.
        """
        async with self._cleaning:
            if not self._is_clean:
                await self._pauses.end_abandoned()
                if strict_path.exists(self._scratch):
                    with _logging_cleanup_errors():
                        await copies.remove_tree(self._scratch)
                for name in self._store.names():
                    with _logging_cleanup_errors():
                        # A volume that DRBD has not mounted is cleaned by its next backup.
                        if not self._store.is_replicated(name) or self._store.replicas.is_writable(name):
                            await self._remove_source(name)
                self._is_clean = True

    async def _remove_source(self, name: str) -> None:
        """Deletes the btrfs snapshot or reflink copy that a backup has made inside the file system of a fixed-size
        volume. Left there, it would take more of the volume's space with each change of the files. Does nothing if
        this host has no such volume, or only a copy of it that tasks may not mount.
        """
        if self._store.has(name) and self._store.get(name).is_complete:
            copy = (await self._volumes.mount(name)).with_name(TOP_NAME)
            if await run_in_own_thread(lambda: strict_path.exists(copy), "backups"):
                await copies.remove_tree(copy)
            async with self._store.lock(name):
                await self._volumes.snapshots.delete(name, TOP_NAME)

    @asynccontextmanager
    async def scratch(self) -> AsyncIterator[Path]:
        """Yields an empty temporary directory, which only root can reach, and deletes it after the block."""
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
        """Returns, by name, the disk space of each of these volumes or host paths, and a fingerprint (a hash of
        the files' metadata that changes with any file). Volumes that are missing, damaged or not usable on this
        host are left out.
        """
        found = {}
        for name in names:
            with suppress(NotFound, FailedPrecondition, NotPrimary):
                found[name] = await survey(await self._volumes.files(name))
        return found

    @asynccontextmanager
    async def frozen(self, options: Mapping[str, CopyOptions], order: BackupSetOrder) -> AsyncIterator[Frozen]:
        """Yields point-in-time copies of the volumes that ``options`` names, which exist during the block.

        A volume is not copied if it is unchanged since its last backup, which means that the hash of its files'
        metadata equals its entry in ``order.fingerprints``. If a skipped volume changes while the others are
        copied, all volumes are copied again.
        """
        names, fingerprints = set(options), order.fingerprints
        unchanged = await self._unchanged(names & fingerprints.keys(), fingerprints)
        async with self._copied(names - unchanged, options, order) as frozen:
            if not frozen.made or await self._unchanged(unchanged, fingerprints) == unchanged:
                yield frozen._replace(unchanged=unchanged)
                return
        async with self._copied(names, options, order) as frozen:
            yield frozen

    async def _unchanged(self, names: Iterable[str], fingerprints: Mapping[str, str]) -> set[str]:
        """Returns the names of the volumes whose fingerprint, a hash of the files' metadata that changes with any
        file, still equals their entry in ``fingerprints``.
        """
        found = await self.surveys(names)
        return {
            name
            for name, current in found.items()
            if current.fingerprint and current.fingerprint == fingerprints[name]
        }

    @asynccontextmanager
    async def _copied(
        self, names: Set[str], options: Mapping[str, CopyOptions], order: BackupSetOrder
    ) -> AsyncIterator[Frozen]:
        """Copies all named volumes at one moment, yields the copies, and deletes them after the block."""
        max_pause_s, mount_points, inner_disks = order.max_pause_s, order.mount_points, order.inner_disks
        pause_s = 0.0
        #: By volume, the names under which containers may mount it. For a path, these include the target of its
        #: links.
        aliases: dict[str, set[str]] = {}

        @asynccontextmanager
        async def pause(volumes: Set[str]) -> AsyncIterator[None]:
            nonlocal pause_s
            async with self._pauses.paused({alias for name in volumes for alias in aliases[name]}, max_pause_s):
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
                    files = await self._volumes.files(name, mount_points.get(name, ""), inner_disks.get(name, ()))
                    aliases[name] = {name, str(files.path)} if files.is_host_path else {name}
                    begun[name] = await self._copy_of(name, files, options[name], cleanup)
            made = await copy_together(begun, pause, errors)
            for name in made:
                with noting(errors, name):
                    if isinstance(begun[name], copies.SnapshotCopy):
                        await copies.require_no_subvolumes(begun[name].target)
                    elif is_path(name):
                        # Its disk may have been unmounted during the copy.
                        await self._volumes.files(name, mount_points.get(name, ""), inner_disks.get(name, ()))
            yield Frozen({name: begun[name] for name in made - errors.keys()}, set(), errors, pause_s)

    async def _copy_of(
        self, name: str, files: Files, options: CopyOptions, cleanup: AsyncExitStack
    ) -> copies.Copy:
        """Returns the object that will make a point-in-time copy of the volume. A fixed-size volume, which has a
        file system of its own, is copied by a btrfs snapshot or by reflinks, and anything else file by file.
        The callbacks that delete the copy are pushed onto ``cleanup``.
        """
        live = files.path
        if not self._store.has(name):
            scratch = await cleanup.enter_async_context(self.scratch())
            return IncrementalCopy(name, files, scratch, self.floor, options)
        # All copies of a volume have one path, and a backup that has given way may still have its copy there.
        await cleanup.enter_async_context(self._copy_locks.setdefault(name, asyncio.Lock()))
        cleanup.push_async_callback(self._remove_source, name)
        if self._store.get(name).file_system == BTRFS:
            await cleanup.enter_async_context(self._volumes.snapshots.held(name))
            return copies.SnapshotCopy(self._volumes, name, live, TOP_NAME)
        await self._remove_source(name)
        return copies.ReflinkCopy(live, live.with_name(TOP_NAME))


@contextmanager
def _logging_cleanup_errors() -> Iterator[None]:
    """Logs and suppresses a failure to remove a backup's temporary files."""
    try:
        yield
    except (PyswarmError, OSError) as exc:
        log.warning("temporary files of a backup cannot be removed", reason=str(exc))
