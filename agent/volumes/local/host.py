"""Shows ordinary Docker volumes and pyswarm's volumes with a fixed size (file systems in image files) as one list,
and creates and removes both kinds.

To Docker Engine, a volume with a fixed size is a volume of the driver ``local`` that bind-mounts the directory
``live`` of that file system.
"""

import asyncio
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.engine import DockerEngine, Engine
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.agent.volumes.local import transit
from pyswarm.agent.volumes.local.deletion import Deletions
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.foreign_use import ForeignUseWatcher
from pyswarm.agent.volumes.local.marks import Mark, VolumeData, plain_data
from pyswarm.agent.volumes.local.set_aside import SetAsideCopies
from pyswarm.agent.volumes.local.shelter import Shelter, bind_options
from pyswarm.agent.volumes.local.snapshots import Snapshots
from pyswarm.agent.volumes.local.space import is_nearly_full
from pyswarm.agent.volumes.local.store import SizedVolume, VolumeDamaged, VolumeStore, as_failed_precondition
from pyswarm.agent.volumes.local.upkeep import Upkeep
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.paths.host import HostPaths
from pyswarm.agent.volumes.paths.inspection import Inspector
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.recorded_paths import bound_path
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.volume_removal import passes_prune_filters
from pyswarm.common.text import excerpt
from pyswarm.common.types import VolumeInfo, VolumePrune, VolumeQuery
from pyswarm.common.types.copies import TrashEntry, Undeletion
from pyswarm.common.types.volume import VolumeSettings, VolumeUsage
from pyswarm.common.volumes.names import TRASH_VOLUME, is_path, on_host
from pyswarm.common.volumes.settings import MIB
from pyswarm.proto import queries

log = get_logger("agent")


class HostVolumes:
    """Lists, creates, mounts and removes the volumes of this host, both ordinary Docker volumes and those with a
    fixed size. The methods take the volume's lock themselves.

    ``own_dirs`` are the daemon's directories. A recorded path may not be, contain or lie in one of them.
    """

    def __init__(self, engine: Engine, store: VolumeStore, own_dirs: Sequence[str] = ()) -> None:
        self._engine = engine
        self.store = store
        self.trash = store.trash
        self.snapshots = Snapshots(store)
        self.shelter = Shelter(engine, store.directory)
        self._deletions = Deletions(engine, store, self.shelter)
        self.set_aside = SetAsideCopies(engine, store, self.shelter, self._deletions, self.all)
        self.upkeep = Upkeep(engine, store, self.shelter, self._deletions.transit, self.set_aside, self._listed)
        if isinstance(engine, DockerEngine):
            engine.count_as_free(self.trash.held_bytes)
        own = (*own_dirs, str(store.directory))
        inspector = Inspector(own=lambda: (*own, engine.root_dir if isinstance(engine, DockerEngine) else ""))
        self.paths = HostPaths(engine, inspector, store.directory / "paths", store.free_and_floor_bytes)
        self.foreign_use = ForeignUseWatcher(engine, store.directory / "compose-mounts")
        #: By volume, why it could not be mounted the last time.
        self._mount_errors: dict[str, str] = {}

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handlers of the queries by which the leader lists, inspects, grows, removes, prunes and
        undeletes this host's volumes, inspects and marks host paths, and asks which containers other than tasks
        use a volume or a path.
        """
        handlers.register(queries.LIST_VOLUMES, lambda query: self.all(query.name))
        handlers.register(queries.GROW_VOLUME, lambda order: self.grow(order.name, order.size_bytes))
        handlers.register(queries.REMOVE_VOLUME, self._remove_as_asked)
        handlers.register(queries.LIST_TRASH, lambda _: self.deleted())
        handlers.register(queries.UNDELETE_VOLUME, self.undelete)
        handlers.register(queries.PURGE_TRASH, self.purge)
        handlers.register(queries.PRUNE_VOLUMES, self.prune)
        handlers.register(queries.INSPECT_PATHS, self.paths.inspect)
        handlers.register(queries.MARK_MOVED_PATHS, self.paths.mark_moved_away)
        handlers.register(queries.FOREIGN_USE, self.foreign_use.report)

    def bind_options(self, name: str) -> dict[str, str]:
        """Returns the options of Docker's ``local`` volume driver that bind-mount the data directory of pyswarm's
        fixed-size volume ``name``.
        """
        return bind_options(self.store.paths(name).live)

    def is_bind(self, volume: VolumeInfo) -> bool:
        """Returns whether a Docker volume is only the bind mount of one of pyswarm's fixed-size volumes."""
        return (
            volume.driver == "local"
            and "device" in volume.options
            and volume.options == self.bind_options(volume.name)
        )

    async def all(self, name: str = "") -> list[VolumeInfo]:
        """Returns all volumes of this host, or only the volume called ``name``. Fixed-size volumes that are marked
        as incomplete, because they are still being filled or are standby copies of another host's volume, are left
        out.
        """
        await self.upkeep.recovered()
        return [replace(volume, trash_s=self._deletions.trash_s(volume)) for volume in await self._listed(name)]

    async def plain(self, name: str) -> VolumeInfo | None:
        """Returns the volume of this name as users see it, unless it is missing or has a fixed size."""
        await self.upkeep.recovered()
        listed = {volume.name: volume for volume in await self._engine.volumes(name) if not self.is_bind(volume)}
        return self.shelter.shown(listed, name).get(name)

    async def _listed(self, name: str = "") -> list[VolumeInfo]:
        found = self.shelter.shown({volume.name: volume for volume in await self._engine.volumes(name)}, name)
        found.pop(TRASH_VOLUME, None)
        binds = [volume.name for volume in found.values() if self.is_bind(volume)]
        in_store = [stored for stored in self.store.names() if name in ("", stored)]
        for sized in {*binds, *in_store}:
            if shown := self._shown(found.get(sized) or VolumeInfo(name=sized, driver="local", scope="local")):
                found[sized] = shown
            elif sized in binds:
                del found[sized]
        return list(found.values())

    def data_of(self, volume: VolumeInfo) -> VolumeData | None:
        """Returns where a volume that ``all`` has described has its data and its mark, or None if its driver or
        its options keep the data elsewhere.
        """
        return self.store.data(volume.name) if volume.usage is not None else plain_data(volume)

    def _shown(self, info: VolumeInfo) -> VolumeInfo | None:
        """Returns the description of a fixed-size volume as users see it, with its usage or its damage. Returns
        None for a volume that is marked as incomplete, because it is still being filled or is a standby copy;
        users do not see those.
        """
        paths = self.store.paths(info.name)
        info = replace(
            info, mountpoint=str(paths.live), options={}, set_aside=self.store.data(info.name).mark().set_aside
        )
        try:
            volume = self.store.get(info.name)
        except NotFound:
            return replace(info, usage=VolumeUsage(problem=str(self.missing(info.name)), is_damaged=True))
        except VolumeDamaged as exc:
            return replace(info, usage=VolumeUsage(problem=str(exc), is_damaged=True))
        if not volume.is_complete:
            return None
        return replace(
            info,
            created_at=volume.created_at.strftime("%Y-%m-%dT%H:%M:%SZ"),
            labels=info.labels or volume.labels,
            options={"size": f"{volume.size_bytes // MIB}M", "fs": volume.file_system},
            usage=self.usage(volume),
        )

    def usage(self, volume: SizedVolume) -> VolumeUsage:
        """Returns how full a fixed-size volume is. If the volume could not be mounted or is nearly full, the
        result's ``problem`` has a message that says so.
        """
        used = self.store.used_bytes(volume)
        problem = self._mount_errors.get(volume.name, "")
        if not problem and used is not None and is_nearly_full(used, volume.size_bytes):
            ref = on_host(os.uname().nodename, volume.name)
            update = quoted_command("pyswarm volume update", ref, option("--size", "SIZE"))
            problem = f"volume {volume.name} is {used / volume.size_bytes:.0%} full: grow it with {update}"
        return VolumeUsage(
            size_bytes=volume.size_bytes,
            used_bytes=used or 0,
            file_system=volume.file_system,
            problem=problem,
            is_damaged=volume.name in self._mount_errors,
        )

    def forget_mount_error(self, name: str) -> None:
        """Forgets a volume's last mount error. Call it after the volume's data was replaced."""
        self._mount_errors.pop(name, None)

    def missing(self, name: str) -> VolumeDamaged:
        """Returns the error to raise when a fixed-size volume should be on this host, but the directory with its
        image file is missing.
        """
        return VolumeDamaged(name, f"{self.store.paths(name).directory} is missing")

    async def mount(self, name: str, *, is_synchronous: bool = False) -> Path:
        """Mounts a fixed-size volume from its image file, and returns the directory with its files. If DRBD
        replicates the volume, or ``is_synchronous`` says that it has to, the method instead waits until the volume
        is mounted through DRBD, and raises NotPrimary if that does not happen in time.
        """
        await self.store.replicas.until_ready(name, is_synchronous=is_synchronous)
        async with self.store.lock(name):
            try:
                paths = await self.store.mount(name)
            except FailedPrecondition as exc:
                self._mount_errors[name] = str(exc)
                raise
            self._mount_errors.pop(name, None)
            return paths.live

    async def directory(self, name: str) -> Path:
        """Returns the directory with the files of an ordinary Docker volume or of a fixed-size volume, which it
        mounts if necessary.

        Raises NotFound for a missing volume, FailedPrecondition for a volume that is damaged or whose driver keeps
        the files elsewhere, and NotPrimary for a DRBD volume that is not writable on this host.
        """
        return await self._directory(name, await self.all(name))

    async def _directory(self, name: str, found: Sequence[VolumeInfo]) -> Path:
        if not found:
            raise NotFound(f"get {excerpt(name)}: no such volume")
        if found[0].usage is not None:
            if not self.store.has(name):
                raise self.missing(name)
            return await self.mount(name)
        if found[0].driver != "local" or "device" in found[0].options:
            raise FailedPrecondition(f"the files of volume {name} are kept by its driver, not by the engine")
        return Path(found[0].mountpoint)

    async def files(self, name: str, mount_point: str = "", inner_disks: tuple[str, ...] = ()) -> Files:
        """Returns where the files of a volume or a host path are, and which directories a copy leaves out. For a
        volume with the driver option ``o: bind``, these are the files of the bound path. If ``name`` is a path, it
        has to be on the file system at ``mount_point``, unless that is empty, and to contain the ``inner_disks``.
        """
        if is_path(name):
            return await self.paths.files(name, mount_point, inner_disks)
        found = await self.all(name)
        if found and found[0].driver == "local" and (path := bound_path(found[0].options)):
            return await self.paths.files(path)
        return Files(await self._directory(name, found))

    async def create(
        self, name: str, settings: VolumeSettings, labels: Mapping[str, str], *, is_incoming: bool = False
    ) -> Path:
        """Creates an empty volume, and returns the directory for its files. If ``settings`` has a size, the volume
        is a file system of that size, which tasks cannot mount until ``store.set_complete`` is called. Otherwise
        it is an ordinary Docker volume. No prune takes a volume that ``is_incoming``. Raises AlreadyExists if the
        name is taken.
        """
        async with self.store.lock(name):
            if await self.all(name) or self.store.has(name):
                raise transit.name_taken(name)
            if settings.size_bytes:
                size, file_system = settings.size_bytes, settings.file_system
                files = (await self.store.create(name, size, file_system, labels, is_complete=False)).live
                data = self.store.data(name)
            else:
                files = Path((await self._engine.create_volume(name, {}, labels)).mountpoint)
                data = VolumeData(name, files)
            if is_incoming:
                data.write_mark(Mark(is_incoming=True))
            return files

    async def grow(self, name: str, size_bytes: int) -> None:
        """Grows a fixed-size volume to at least ``size_bytes``. For a volume that DRBD replicates, it only checks
        that the volume is writable here and that the disk has the room.
        """
        async with self.store.lock(name):
            await self.store.grow(name, size_bytes)

    async def delete(self, name: str, why: Why, parts: Part, *, is_released: bool = False) -> None:
        """Deletes ``parts`` of a volume if they exist, as ``Deletions.delete`` does. Unlike with the other
        methods, the caller holds the volume's lock.
        """
        # Callers that delete only an image do so for a copy of their own, even while the engine is down.
        if parts is not Part.IMAGE:
            await self.upkeep.recovered()
        await self._deletions.delete(name, why, parts, is_released=is_released)

    async def remove(
        self,
        name: str,
        *,
        force: bool = False,
        why: Why = Why.NAMED,
        uid: str = "",
        deletion_id: str = "",
        display_name: str = "",
    ) -> None:
        """Removes a volume, by default as a user does: into the trash, whose entry notes ``uid`` and
        ``display_name``. A DRBD standby copy of that name stays. Raises VolumeInUse if the volume is in use, and
        NotFound if it is missing and ``force`` is not set.
        """
        await self.upkeep.recovered()
        async with self.store.lock(name):
            parts = Part.PLAIN if self.store.is_replicated(name) else Part.ALL
            await self._deletions.delete(
                name, why, parts, force=force, uid=uid, deletion_id=deletion_id, display_name=display_name
            )
        # A standby is no volume of this host, and goes only when the managers say so.
        if self.store.is_replicated(name) and not self.store.is_incomplete(name):
            async with self.store.replicas.released(name), self.store.lock(name):
                await self._deletions.delete(
                    name, why, Part.IMAGE, uid=uid, deletion_id=deletion_id, is_released=True
                )
        self._mount_errors.pop(name, None)

    async def _remove_as_asked(self, query: VolumeQuery) -> None:
        why = Why.as_asked(purge=query.purge, must_keep=query.must_keep)
        await self.remove(query.name, force=query.force, why=why, uid=query.uid, deletion_id=query.deletion_id)

    async def deleted(self) -> list[TrashEntry]:
        """Returns the entries of the trash, the oldest first."""
        await self.upkeep.recovered()
        return self.trash.entries()

    async def purge(self, entry_ids: Sequence[str]) -> None:
        """Deletes entries of the trash for good. An unknown ID is ignored."""
        await self.upkeep.recovered()
        with as_failed_precondition("the trash cannot be emptied"):
            await asyncio.to_thread(self.trash.purge, entry_ids)
        await self._deletions.transit.trash_volume.remove_if_empty()

    async def undelete(self, order: Undeletion) -> None:
        """Turns an entry of the trash into a volume, unless an earlier order has. Raises NotFound if the entry is
        missing, and AlreadyExists if the name is taken.
        """
        name = self.store.data(order.name).name
        await self.upkeep.recovered()
        await self.upkeep.settle()
        async with self.store.lock(name):
            found = [self.data_of(volume) for volume in await self._listed(name)]
            if order.entry_id and any(data and data.mark().entry_id == order.entry_id for data in found):
                return
            if found or self.store.has(name):
                raise transit.name_taken(name)
            with as_failed_precondition(f"volume {name} cannot be undeleted"):
                await self._deletions.transit.undelete(order)
            await self.set_aside.secure(name)
        await self._deletions.transit.trash_volume.remove_if_empty()
        if self.store.has(name):
            # The data is back even if it is damaged, which the listing then shows.
            with suppress(PyswarmError):
                await self.mount(name)
                # Nothing else would delete the snapshots for a standby that is gone.
                await self.snapshots.drop_all(name)

    async def prune(self, order: VolumePrune) -> list[VolumeInfo]:
        """Removes the unused volumes that match the filters in ``order``, and returns them, each with its size in
        bytes, or 0 if that is unknown. Copies that are set aside or incoming always stay. A volume that cannot be
        removed is skipped.
        """
        sizes = await self._sizes()
        gone: list[VolumeInfo] = []
        for volume in await self.all():
            if not _matches_prune(volume, order) or self._is_spared(volume):
                continue
            try:
                why = Why.as_asked(purge=volume.name in order.purge, must_keep=volume.name in order.must_keep)
                await self.remove(volume.name, why=why, uid=order.uids.get(volume.name, ""))
            except PyswarmError as exc:
                # A container has begun to use it since it was listed, or its driver refuses.
                log.info("a volume was not pruned", volume=volume.name, reason=str(exc))
                continue
            freed = volume.usage.size_bytes if volume.usage is not None else sizes.get(volume.name, 0)
            gone.append(replace(volume, size_bytes=freed, trash_s=0 if why is Why.PURGED else volume.trash_s))
        return gone

    def _is_spared(self, volume: VolumeInfo) -> bool:
        data = self.data_of(volume)
        mark = data.mark() if data is not None else Mark()
        return mark.set_aside is not None or mark.is_incoming or volume.name in self.upkeep.unmarked

    async def _sizes(self) -> Mapping[str, int]:
        """Returns the sizes of the engine's volumes by name, or an empty mapping if the engine fails. Measuring
        takes long on a host with much data, and pruning can do without the sizes.
        """
        try:
            return await self._engine.volume_sizes()
        except PyswarmError as exc:
            log.info("the sizes of volumes are not known", reason=str(exc))
            return {}


def _matches_prune(volume: VolumeInfo, order: VolumePrune) -> bool:
    """Returns whether a prune order applies to a volume: no container uses the volume, and it matches the order's
    filters. As with the engine's prune, a volume stays if its driver or its options keep the data elsewhere.
    """
    return (
        not volume.used_by
        and volume.driver == "local"
        and (not volume.options or volume.usage is not None)
        and passes_prune_filters(order, volume.name, volume.labels)
    )
