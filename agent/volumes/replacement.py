"""The jobs that swap restored data into a volume, on the orders of the leader's ``replacement.py``. The rules:

1. No running container may use the volume or the new data during the swap. It would continue with the old data.
2. The new data is first renamed to the name under which the old data will be kept. Then the two directories are
   exchanged atomically. So whenever a daemon is killed, the volume has all of the old data or all of the new, and
   the old data is never under a name that cleaning up removes. If this host lacks the volume, the new data is just
   renamed to the volume's name.
3. The new data is recognized by the inode of its directory, so that a repeated job continues where an interrupted
   job has stopped.
4. After the swap, the job checks the old data. An error in that check does not fail the job, which only reports
   the old data as damaged.
5. Cleaning up deletes only data that was restored for a swap, and empty volumes that the swap has created.
6. The name for the old data is marked as set aside before the exchange, so that no prune ever finds that data.

Paths have steps of their own (``paths/swaps.py``).
"""

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.deletion_plan import Why
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import Mark, VolumeData, is_empty, make_link_absolute, rename_data
from pyswarm.agent.volumes.local.replicas import remove_drbd_files
from pyswarm.agent.volumes.paths.swaps import PathSwaps
from pyswarm.agent.volumes.replication.records import Records, ReplicaRecord
from pyswarm.common.docker.labels import RESTORE_LABEL
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError, VolumeInUse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import exchange_durably
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.replacement import FormerData, Swap
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.settings import BTRFS
from pyswarm.proto import jobs as actions

log = get_logger("volumes")


class Replacements:
    """Runs this host's jobs of ``volume restore --replace``, which swap the data of a volume or a path for other
    data.
    """

    def __init__(self, engine: Engine, volumes: HostVolumes) -> None:
        self._engine = engine
        self._volumes = volumes
        self._store = volumes.store
        self._paths = PathSwaps(volumes.paths)

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handlers for the steps of ``volume restore --replace``."""
        jobs.register(actions.PREPARE_REPLACEMENT, self._prepare)
        jobs.register(actions.CHECK_REPLACEMENT, self._check)
        jobs.register(actions.SWAP_REPLACEMENT, self._swap)
        jobs.register(actions.DISCARD_REPLACEMENT, self._discard)

    async def _prepare(self, job: Job[Swap]) -> None:
        swap = job.request
        if is_path(swap.name):
            await self._paths.prepare(swap)
            return
        await self._require_swappable(swap, tasks_may_run=True)
        await self._remove_staging(swap)

    async def _check(self, job: Job[Swap]) -> int:
        """Checks that the data of a volume or a host path can be replaced with the new data, now that the tasks
        have stopped. Returns the inode number of the new data's directory or file. For a volume, and for a path
        that gets back data which was replaced earlier, later steps recognize the new data by that number.
        """
        swap = job.request
        if is_path(swap.name):
            return await self._paths.check(swap)
        await self._require_swappable(swap, tasks_may_run=False)
        if not (inode := await self._inode(swap, swap.incoming)):
            raise NotFound(f"get {swap.incoming}: no such volume")
        if swap.is_sized:
            await self._volumes.mount(swap.incoming)
        return inode

    async def _swap(self, job: Job[Swap]) -> FormerData:
        """Replaces the data of a volume or a host path with the new data, unless an earlier attempt has done that.
        Returns the state of the former data, which is kept under another name: ``INTACT``, ``DAMAGED``, or
        ``MISSING`` if there was none.
        """
        swap = job.request
        if is_path(swap.name):
            return await self._paths.swap(swap, job.operation_id)
        if await self._inode(swap, swap.name) != swap.inode:
            await self._require_swappable(swap, tasks_may_run=False)
            async with self._store.replicas.released(swap.name):
                await self._exchange(swap, job.operation_id)
        # An error from here on would tell the leader that the volume still has its old data.
        try:
            await self._remove_staging(swap)
            if await self._inode(swap, swap.kept):
                remove_drbd_files(self._store.paths(swap.kept))
                await self._mark_kept(swap)
                await self._volumes.directory(swap.kept)
                former = FormerData.INTACT
            else:
                await self._remove_new(swap, swap.kept)
                former = FormerData.MISSING
        except (PyswarmError, OSError) as exc:
            log.warning("replaced data cannot be checked", volume=swap.kept, reason=str(exc))
            former = FormerData.DAMAGED
        self._volumes.forget_mount_error(swap.name)
        return former

    async def _exchange(self, swap: Swap, operation_id: str) -> None:
        """Gives the volume the new data, and leaves its old data under the name ``swap.kept``."""
        source = swap.incoming if await self._inode(swap, swap.incoming) == swap.inode else swap.kept
        if await self._inode(swap, source) != swap.inode:
            raise NotFound(f"the new data of volume {swap.name} was removed")
        if swap.is_sized and self._store.get(source).file_system == BTRFS:
            await Records(self._store).write(source, ReplicaRecord(uid=swap.uid, name=swap.name, epoch=swap.epoch))
        async with self._store.lock(swap.name):
            if not await self._inode(swap, swap.name) or await self._is_placeholder(swap.name, operation_id):
                await self._rename(swap, source, swap.name, {**swap.labels, RESTORE_LABEL: operation_id})
                return
            if source != swap.kept:
                await self._rename(swap, source, swap.kept, {**swap.kept_labels, RESTORE_LABEL: operation_id})
            if swap.is_sized:
                self._store.data(swap.name).write_mark(Mark(name=swap.kept, set_aside=self._mark_of(swap)))
            elif swap.is_staged:
                await self._mark_kept(swap)
            old, new = await self._existing(swap, swap.name), await self._existing(swap, swap.kept)
            make_link_absolute(old)
            try:
                # This does not run in a thread, which could outlive a cancelled job and undo the exchange of the
                # repeated job.
                exchange_durably(new, old)
            except OSError as exc:
                raise FailedPrecondition(
                    f"the file system of {old} cannot swap two directories ({exc.strerror}): "
                    "restore under another name"
                ) from exc

    def _mark_of(self, swap: Swap) -> SetAside:
        return swap.set_aside or self._volumes.set_aside.noted(SetAsideReason.REPLACED, swap.uid, swap.name)

    async def _mark_kept(self, swap: Swap) -> None:
        """Marks the volume ``swap.kept`` as the replaced data, and shelters it."""
        async with self._store.lock(swap.kept):
            data = VolumeData(swap.kept, await self._existing(swap, swap.kept), swap.is_sized)
            data.write_mark(Mark(set_aside=self._mark_of(swap), labels=data.mark().labels))
            await self._volumes.set_aside.secure(swap.kept)

    async def _remove_new(self, swap: Swap, name: str) -> None:
        """Deletes a volume that is known to have no data but what was restored for the swap. It may have the mark
        that was meant for the old data.
        """
        directory = await self._directory(swap, name)
        if directory is not None and strict_path.exists(directory):
            data = VolumeData(name, directory, swap.is_sized)
            if (mark := data.mark()).set_aside is not None:
                data.write_mark(replace(mark, set_aside=None, is_incoming=True))
        await self._volumes.remove(name, force=True, why=Why.REDUNDANT)

    async def _rename(self, swap: Swap, name: str, new_name: str, labels: dict[str, str]) -> None:
        """Moves the data of volume ``name`` to volume ``new_name`` by renaming its directory. For ordinary Docker
        volumes, ``new_name`` is first created in Docker Engine with ``labels``. Fails if ``new_name`` has any
        files.
        """
        if not swap.is_sized:
            await self._engine.create_volume(new_name, {}, labels)
        source, target = await self._existing(swap, name), await self._existing(swap, new_name)
        rename_data(source, target)

    async def _discard(self, job: Job[Swap]) -> None:
        swap = job.request
        if is_path(swap.name):
            await self._paths.discard(swap)
            return
        await self._remove_staging(swap)
        if swap.is_staged and swap.inode and await self._inode(swap, swap.kept) == swap.inode:
            await self._remove_new(swap, swap.kept)
        if await self._inode(swap, swap.name) != swap.inode:
            for name in (swap.kept, swap.name):
                if await self._is_placeholder(name, job.operation_id):
                    await self._remove_new(swap, name)

    async def _remove_staging(self, swap: Swap) -> None:
        if swap.is_staged:
            await self._volumes.remove(swap.incoming, force=True, why=Why.REDUNDANT)

    async def _is_placeholder(self, name: str, operation_id: str) -> bool:
        """Returns whether the volume is an ordinary Docker volume that the restore with the ID ``operation_id``
        has created, and that is still empty.
        """
        volume = await self._volumes.plain(name)
        is_own = volume is not None and volume.labels.get(RESTORE_LABEL) == operation_id
        return volume is not None and is_own and is_empty(Path(volume.mountpoint))

    async def _directory(self, swap: Swap, name: str) -> Path | None:
        """Returns the directory that is renamed when the data of volume ``name`` is replaced. For an ordinary
        Docker volume, that is the directory with its files, or None if the volume is missing. If ``swap.is_sized``
        is set, it is the fixed-size volume's directory, which has the disk image and the mount point, and need not
        exist.
        """
        if swap.is_sized:
            return self._store.paths(name).directory
        volume = await self._volumes.plain(name)
        return Path(volume.mountpoint) if volume is not None else None

    async def _existing(self, swap: Swap, name: str) -> Path:
        if (directory := await self._directory(swap, name)) is None:
            raise NotFound(f"get {name}: no such volume")
        return directory

    async def _inode(self, swap: Swap, name: str) -> int:
        """Returns the inode number of the volume's directory, or 0 if the volume is missing."""
        directory = await self._directory(swap, name)
        return directory.stat().st_ino if directory is not None and strict_path.exists(directory) else 0

    async def _require_swappable(self, swap: Swap, *, tasks_may_run: bool) -> None:
        """Raises an error if the volume to replace, or the volume with the new data, is of the wrong kind or is
        used by a running container. The kind is wrong if a driver keeps the files elsewhere, or if whether the
        volume has a fixed size differs from ``swap.is_sized``. ``tasks_may_run`` exempts the containers of tasks.

        A running container would continue with the old data. A stopped container is no obstacle, as it gets the
        new data.
        """
        volumes = [*await self._volumes.all(swap.name), *await self._volumes.all(swap.incoming)]
        for volume in volumes:
            is_elsewhere = volume.driver != "local" or "device" in volume.options
            if is_elsewhere or (volume.usage is not None) != swap.is_sized:
                raise FailedPrecondition(f"another kind of volume has the name {volume.name}: remove it first")
            for container_id in volume.used_by:
                with suppress(NoSuchContainer):
                    container = await self._engine.inspect(container_id)
                    if container.running and not (container.task_id and tasks_may_run):
                        raise VolumeInUse(f"container {container.name} uses volume {volume.name}: stop it first")
