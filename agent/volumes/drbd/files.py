"""Manages the files of this host's DRBD copy of one volume: the saved roles (which node is the primary and which
the standby), the disk image and DRBD's metadata.

A standby host keeps its copy under the volume's own name, marked as incomplete so that users do not see it. So
nothing has to be renamed when that host becomes the primary.
"""

import asyncio
import os
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.tools import metadata_bytes
from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.mounts import mounts_of
from pyswarm.agent.volumes.local.replicas import DrbdRecord, drbd_record
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import AlreadyExists, VolumeInUse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import remove_durably, write_durably
from pyswarm.common.types.synchronous import DrbdCopy, Roles, SyncOrder
from pyswarm.common.volumes.names import on_host

log = get_logger("volumes")


class Saved(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the file in which this host saves a DRBD volume's name and its roles (which node is the
    primary and which the standby). The file is outside the volume's directory, so that it outlasts this host's
    copy of the data.
    """

    name: str
    roles: Roles = Roles()


def saved_volumes(store: VolumeStore) -> dict[str, Saved]:
    """Returns the name and the saved roles (which node is the primary and which the standby) of each volume for
    which this host has saved roles or a DRBD copy. The keys are the volumes' swarm-wide IDs. Files that cannot be
    read are logged and skipped.
    """
    found = {}
    for name in store.names():
        try:
            if (record := drbd_record(store.paths(name))) is not None and record.uid:
                found[record.uid] = Saved(name=name)
        except OSError as exc:
            log.error("a volume cannot be read", volume=name, reason=str(exc))
    for path in strict_path.children(_roles_dir(store), "*.json"):
        try:
            found[path.stem] = msgspec.json.decode(path.read_bytes(), type=Saved)
        except (OSError, msgspec.DecodeError, UnicodeError) as exc:
            log.error("the roles of a volume cannot be read", file=str(path), reason=str(exc))
    return found


class CopyFiles:
    """Reads and changes the files of this host's DRBD copy of one volume: the saved roles (which node is the
    primary and which the standby), the disk image and DRBD's metadata. The methods raise OSError and PyswarmError.
    """

    def __init__(self, store: VolumeStore, node_id: str, uid: str, saved: Saved) -> None:
        self._store = store
        self._node_id = node_id
        self._roles_file = _roles_dir(store) / f"{uid}.json"
        self.uid = uid
        self.name = saved.name
        self.roles = saved.roles
        self.paths = store.paths(saved.name)

    def record(self) -> DrbdRecord | None:
        """Returns the content of ``drbd.json``, the file in the volume's directory that marks the disk image as
        DRBD's. Returns None if the file is missing or corrupt, or if it names another volume's ID or name.
        """
        record = drbd_record(self.paths)
        return record if record is not None and record.uid == self.uid else None

    def is_adoptable(self) -> bool:
        """Returns whether DRBD can take over an existing volume here: the saved roles name this host as the
        primary, and the host has a usable fixed-size volume of this name that DRBD does not replicate yet. On any
        other host, a volume of the same name is a different volume.
        """
        store, name = self._store, self.name
        is_ordinary = store.has(name) and not store.is_replicated(name) and store.get(name).is_complete
        return is_ordinary and self.roles.primary_id == self._node_id

    def read(self) -> DrbdCopy:
        """Returns the state of this host's DRBD copy as its files and mounts show it. The fields that only DRBD
        knows, such as the connection state, keep their defaults. Touches nothing in the volume's file system,
        which may be frozen.
        """
        record = self.record()
        if record is None and not self.is_adoptable():
            return DrbdCopy(roles=self.roles)
        mounts, has_image = mounts_of(self.paths.mount_point), strict_path.exists(self.paths.image)
        image_bytes = self.paths.image.stat().st_size if has_image else 0
        return DrbdCopy(
            roles=self.roles,
            has_image=has_image,
            metadata_generation=record.generation if record is not None else 0,
            is_mounted=bool(mounts),
            is_in_use=len(mounts) > 1,
            size_bytes=record.file_system_bytes if record is not None and mounts else image_bytes,
        )

    async def save_roles(self, roles: Roles) -> None:
        """Writes the roles (which node is the volume's primary and which its standby) durably to this host's disk.
        Also marks this host's DRBD copy, if there is one, as complete on the primary and as incomplete elsewhere.
        Users see only complete copies as volumes.
        """
        is_primary = roles.primary_id == self._node_id
        if self.record() is not None and self._store.get(self.name).is_complete != is_primary:
            await self._store.mark(self.name, is_complete=is_primary)
        self._store.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._roles_file.parent.mkdir(exist_ok=True)
        saved = msgspec.json.encode(Saved(name=self.name, roles=roles))
        await asyncio.to_thread(write_durably, self._roles_file, saved)
        self.roles = roles

    def forget_roles(self) -> None:
        """Deletes the file in which this host has saved which node is the volume's DRBD primary and which its
        standby. Call it for a volume that the swarm no longer has.
        """
        if strict_path.exists(self._roles_file):
            remove_durably(self._roles_file)
        self.roles = Roles()

    async def prepare(self, order: SyncOrder) -> None:
        """Makes sure that the volume's disk image and the file for DRBD's metadata exist, before new metadata is
        written. The caller holds the volume's lock.
        """
        if mounts_of(self.paths.mount_point) and self.read().is_mounted:
            raise VolumeInUse(f"volume {self.name} is still mounted")
        if (record := self.record()) is not None:
            # Old metadata must never describe a new, empty image.
            await self.write_record(replace(record, generation=0))
            await self._store.reserve(self.name, self.paths.image, order.size_bytes)
        elif not self.is_adoptable():
            self.require_free_name()
            record = DrbdRecord(uid=self.uid, name=self.name)
            await self._store.create_standby(record, order.size_bytes, order.file_system, order.labels)
        # With this record, the copy would count as that of an asynchronous standby.
        remove_durably(self.paths.replica_record)
        await self._reserve_metadata(0)

    def require_free_name(self, *, engine_has_name: bool = False) -> None:
        """Raises AlreadyExists if the name that the standby copy needs is taken on this host: by one of pyswarm's
        fixed-size volumes or, as the caller says with ``engine_has_name``, by a Docker volume.
        """
        if engine_has_name or self._store.has(self.name):
            host = os.uname().nodename
            raise AlreadyExists(
                f"{host} has a volume {self.name} already: run "
                f"{quoted_command('pyswarm volume rm', on_host(host, self.name))}"
            )

    async def note_metadata(self) -> None:
        """Notes in the volume's ``drbd.json`` that DRBD's metadata has been created completely. It does so by
        storing the generation of the saved roles; 0 in that file means that there is no complete metadata.
        """
        known_bytes = self._store.get(self.name).size_bytes if self.is_adoptable() else 0
        await self.write_record(
            DrbdRecord(
                uid=self.uid, name=self.name, generation=self.roles.generation, file_system_bytes=known_bytes
            )
        )

    async def write_record(self, record: DrbdRecord) -> None:
        """Writes ``record`` durably to ``drbd.json``, the file in the volume's directory that marks the disk image
        as DRBD's.
        """
        await asyncio.to_thread(write_durably, self.paths.drbd_record, msgspec.json.encode(record))

    async def grow(self, size_bytes: int) -> None:
        """Grows the volume's disk image to at least ``size_bytes`` and DRBD's metadata file to match, and makes
        their loop devices take the new sizes.
        """
        # The image grows last, because its size says whether this step is done.
        await self._reserve_metadata(size_bytes)
        await self._store.reserve(self.name, self.paths.image, size_bytes)
        for file in (self.paths.drbd_metadata, self.paths.image):
            await loop.refresh_size(file)

    async def _reserve_metadata(self, size_bytes: int) -> None:
        """Makes DRBD's metadata file large enough for the volume's disk image, or for a disk image of
        ``size_bytes`` if that is larger. The file is small, and the volume's tasks may be stopped until it exists,
        so it may use the disk space that the setting ``volume-min-free`` keeps free.
        """
        needed_bytes = metadata_bytes(max(self.paths.image.stat().st_size, size_bytes))
        await self._store.reserve(self.name, self.paths.drbd_metadata, needed_bytes, may_use_floor=True)


def _roles_dir(store: VolumeStore) -> Path:
    return store.directory / "roles"
