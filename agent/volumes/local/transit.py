"""Moves a volume's data into the trash or the shelter, and out of the trash, by renames. The rules:

1. The data first goes into a parcel in the folder ``transit``, whose record names the destination. ``settle`` does
   the rest, and can be repeated. So whenever a daemon is killed, the next one completes the move.
2. The engine deletes a plain volume's files with the volume, so it is asked to remove the volume only after they
   have left. If it refuses, the files go back.
3. If the engine does not answer, it may still remove the volume. So the files stay in transit until it answers.
4. Undeleted data whose name has been taken goes back into the trash.
5. Only an entry from before the engine's volumes got a mount of their own is copied, when it is undeleted.

The caller holds the locks of the volume's old and new name.
"""

import errno
import os
import secrets
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from pyswarm.agent.engine import Engine, EngineError, EngineUnavailable
from pyswarm.agent.volumes.local.directories import copy_durably
from pyswarm.agent.volumes.local.file_systems import VolumePaths
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.marks import (
    Mark,
    VolumeData,
    can_rename,
    make_link_absolute,
    plain_data,
    rename_data,
)
from pyswarm.agent.volumes.local.replicas import remove_drbd_files
from pyswarm.agent.volumes.local.shelter import Shelter, bind_options
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.local.trash import FOLDERS, Parcel, Record, discard, read_parcel
from pyswarm.agent.volumes.local.trash_volume import TrashVolume
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.nodes.ballast import NO_ROOM, with_room
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import make_directory_durably, remove_durably, rename_durably
from pyswarm.common.types import timestamp
from pyswarm.common.types.copies import TrashEntry, Undeletion
from pyswarm.common.volumes.removal_messages import trash_cannot_keep

log = get_logger("volumes")

FOLDER = "transit"


class Transit:
    """Takes data away from volumes and delivers it. ``remove_hollow`` has the engine remove a volume whose files
    have left.
    """

    def __init__(
        self,
        engine: Engine,
        store: VolumeStore,
        shelter: Shelter,
        remove_hollow: Callable[[str], Awaitable[None]],
    ) -> None:
        self._engine = engine
        self._store = store
        self._shelter = shelter
        self._remove_hollow = remove_hollow
        self.trash_volume = TrashVolume(engine)

    def home_of(self, data: VolumeData) -> Path:
        """Returns our directory on the file system of the data."""
        if data.is_sized:
            return self._store.directory
        if data.can_be_renamed_into(self._shelter.home):
            return self._shelter.home
        return self.trash_volume.home or self._shelter.home

    def unsettled(self) -> list[Path]:
        """Returns the directories of the parcels that are in transit."""
        homes = {self._store.directory, self._shelter.home, self.trash_volume.home}
        return [path for home in filter(None, homes) for path in strict_path.children(home / FOLDER)]

    async def send(
        self,
        data: VolumeData,
        entry: TrashEntry,
        destination: Undeletion | None = None,
        *,
        options: dict[str, str] | None = None,
        deletion_id: str = "",
        is_left_by_task: bool = False,
    ) -> None:
        """Moves data to ``destination`` as a copy that is set aside, or else into the trash. If the data lies in a
        volume of the engine, that volume is removed, and an undeletion gives it the driver ``options`` again. A
        volume with a size has to be unmounted. The entry's ID begins with ``deletion_id``.
        """
        entry_id = deletion_id + secrets.token_hex(6)[len(deletion_id) :]
        entry = replace(entry, id=entry_id, deleted_at=timestamp(self._store.clock.now()))
        is_engines = not data.is_sized and data != self._shelter.data(data.name)
        record = Record(
            entry=entry,
            is_sized=data.is_sized,
            options=options or {},
            origin=str(data.directory) if is_engines else "",
            destination=destination,
            is_set_aside=destination is not None,
            is_left_by_task=is_left_by_task,
        )
        parcel = Parcel(self.home_of(data) / FOLDER / entry.id, record)
        try:
            await self._make_directory(parcel)
            with_room(parcel.home, partial(make_link_absolute, data.directory))
            with_room(parcel.home, partial(rename_durably, data.directory, parcel.written(record).data))
        except OSError as exc:
            if exc.errno in NO_ROOM and destination is None:
                raise FailedPrecondition(trash_cannot_keep(data.name, os.uname().nodename)) from exc
            raise
        finally:
            await self.settle(parcel.directory)

    async def _make_directory(self, parcel: Parcel) -> None:
        """Makes the directory of a new parcel, with its home."""
        try:
            async with self.trash_volume.provided(parcel.home):
                # The later steps, and the entry's deletion, must not fail for want of their folders.
                for directory in (*(parcel.home / folder for folder in FOLDERS), parcel.directory):
                    with_room(parcel.home, partial(make_directory_durably, directory))
        except EngineUnavailable:
            raise
        except EngineError as exc:
            log.warning("the engine cannot create the volume of the trash", reason=str(exc))
            raise FailedPrecondition(trash_cannot_keep(parcel.record.entry.name, os.uname().nodename)) from exc

    async def _copy_to_disk_of_volumes(self, entry_id: str) -> None:
        """Copies the entry of a plain volume into the trash volume, if no rename leads from the entry to the
        engine's volumes. The copy then takes the entry's place. Raises FailedPrecondition if there is no room.
        """
        old, home = self._store.trash.parcel(entry_id), self.trash_volume.home
        if old is None or home is None or old.record.is_sized or can_rename(old.directory, home):
            return
        new, entry = Parcel(home / FOLDER / entry_id, old.record), old.record.entry
        unfinished, purpose = new.directory / "copy", f"volume {entry.name}"
        floor = Floor(self._store, self._store.clock)
        await floor.require(home, purpose, entry.disk_bytes)
        try:
            await self._make_directory(new)
            await floor.guard(home, purpose, partial(copy_durably, old.data, unfinished))
            if self._store.trash.parcel(entry_id) is not None:  # The entry may have been deleted meanwhile.
                rename_durably(unfinished, new.written(new.record).data)
                taken = self._store.trash.take(entry_id, "discarded")
                self._store.trash.add(new)
                if taken is not None:
                    await discard(taken.directory, taken.home)
        finally:
            await self.settle(new.directory)

    async def undelete(self, order: Undeletion) -> None:
        """Moves an entry of the trash to the volume that ``order`` names. Raises NotFound if it is missing."""
        await self._copy_to_disk_of_volumes(order.entry_id)
        if (parcel := self._store.trash.take(order.entry_id, FOLDER)) is None:
            raise NotFound(f"the trash of {os.uname().nodename} no longer has the data of volume {order.name}")
        destination = replace(order, set_aside=order.set_aside or parcel.record.entry.set_aside)
        try:
            parcel.written(replace(parcel.record, destination=destination))
        finally:
            await self.settle(parcel.directory)

    async def settle(self, directory: Path) -> None:
        """Completes the move of the parcel in ``directory``, or undoes the move and raises the reason."""
        if not strict_path.lexists(directory / "data"):
            shutil.rmtree(directory, ignore_errors=True)
            return
        if (parcel := read_parcel(directory)) is None:
            return
        record = parcel.record
        try:
            await self._remove_origin(parcel)
            if record.destination is not None:
                await self._deliver(parcel, record.destination)
        except EngineUnavailable:
            raise
        except (PyswarmError, OSError):
            self._clear(parcel)
            raise
        self._clear(parcel)

    def _clear(self, parcel: Parcel) -> None:
        """Deletes a parcel whose data has left, and puts any other parcel of deleted data into the trash."""
        if not strict_path.lexists(parcel.data):
            shutil.rmtree(parcel.directory)
        elif not parcel.record.is_set_aside and not _is_hollow(parcel.record.origin):
            self._store.trash.add(parcel)

    async def _remove_origin(self, parcel: Parcel) -> None:
        origin = parcel.record.origin
        if not _is_hollow(origin):
            return
        try:
            await self._remove_hollow(parcel.record.entry.name)
        except EngineUnavailable:
            raise
        except PyswarmError:
            rename_durably(parcel.data, Path(origin))
            raise

    async def _deliver(self, parcel: Parcel, destination: Undeletion) -> None:
        name, labels = destination.name, parcel.record.entry.labels
        mark = Mark(name=name, set_aside=destination.set_aside, entry_id=destination.entry_id)
        if self._shelter.has(name) or (self._store.has(name) and not parcel.record.is_set_aside):
            raise name_taken(name)
        if parcel.record.is_sized:
            target, options = self._store.data(name), bind_options(self._store.paths(name).live)
            if (await self._engine.create_volume(name, options, labels, as_given=True)).options != options:
                raise name_taken(name)
            async with self._removed_unless_filled(name, parcel):
                # The volume comes back without a standby.
                remove_drbd_files(VolumePaths(parcel.data))
                remove_durably(VolumePaths(parcel.data).replica_record)
                VolumeData(name, parcel.data, is_sized=True).write_mark(mark)
                rename_data(parcel.data, target.directory)
        elif destination.set_aside is None:
            await self._fill(parcel, mark, labels)
        elif can_rename(parcel.directory, self._shelter.home):
            target = self._shelter.data(name)
            make_directory_durably(target.directory.parent)
            target.write_mark(replace(mark, labels=labels))
            rename_data(parcel.data, target.directory)
        else:
            # The managers take a copy without this label for somebody else's volume.
            await self._fill(parcel, mark, labels | {VOLUME_LABEL: ""})

    async def _fill(self, parcel: Parcel, mark: Mark, labels: dict[str, str]) -> None:
        """Creates the plain volume that the mark names, unless an interrupted attempt has, and moves a parcel's
        data into that volume.
        """
        await self._engine.create_volume(mark.name, parcel.record.options, labels, as_given=True)
        volume = next(iter(await self._engine.volumes(mark.name)), None)
        if volume is None or volume.labels != labels or volume.used_by or (target := plain_data(volume)) is None:
            raise name_taken(mark.name)
        # Unlike a look at the directory, its removal cannot take a disk error or a late write for an empty volume.
        try:
            target.directory.rmdir()
        except FileNotFoundError:
            pass  # An interrupted attempt has come this far.
        except OSError as exc:
            if exc.errno in (errno.ENOTEMPTY, errno.ENOTDIR):
                raise name_taken(mark.name) from exc
            raise
        async with self._removed_unless_filled(mark.name, parcel):
            with_room(parcel.home, partial(target.write_mark, mark))
            rename_data(parcel.data, target.directory)

    @asynccontextmanager
    async def _removed_unless_filled(self, name: str, parcel: Parcel) -> AsyncIterator[None]:
        """Removes the engine's volume if the block fails to move a parcel's data there. The volume has no files,
        and would pass for the undeleted volume.
        """
        try:
            yield
        except OSError:
            if strict_path.lexists(parcel.data):
                await self._remove_hollow(name)
            raise


def name_taken(name: str) -> AlreadyExists:
    """Returns the error for data that cannot become the volume ``name``."""
    return AlreadyExists(f"volume {name} exists on {os.uname().nodename}")


def _is_hollow(origin: str) -> bool:
    """Returns whether the engine still has the volume whose files were in ``origin``, without any files."""
    return bool(origin) and strict_path.is_dir(os.path.dirname(origin)) and not strict_path.lexists(origin)
