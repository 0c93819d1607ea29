"""Reads the state of this host's DRBD copy of one volume, and carries out the steps, such as connecting or
mounting, that the module ``decisions`` chooses.
"""

import asyncio
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.drbd.decisions import DrbdStep, shared_secret
from pyswarm.agent.volumes.drbd.events import Resource
from pyswarm.agent.volumes.drbd.files import CopyFiles
from pyswarm.agent.volumes.drbd.handler import FenceHandler
from pyswarm.agent.volumes.drbd.tools import Drbd
from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.file_systems import FILE_SYSTEMS
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.mounts import mounts_of
from pyswarm.agent.volumes.local.replicas import remove_drbd_files
from pyswarm.common.drbd.replication_network import replication_port
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.programs import run_program
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdCopy,
    DrbdDisk,
    FenceAnswer,
    FenceRequest,
    FenceVerdict,
    SyncOrder,
)

log = get_logger("volumes")

#: The prefix of the names of this agent's DRBD resources. The agent touches no other resources.
_RESOURCE_PREFIX = "pyswarm-"
_HANDLER_POLLS, _HANDLER_POLL_S = 20, 0.1


class NotYet(Unavailable):
    """Raised when a step has to be retried later, although nothing is wrong with this host's copy."""


class Fencing(Protocol):
    """The connection over which a host asks the managers whether it may connect to its peer, or continue without
    it.
    """

    async def fence(self, request: FenceRequest) -> FenceAnswer:
        """Asks the managers whether this host may connect DRBD to its peer, or may continue to write without the
        peer, and returns their answer. It does not retry. Raises PyswarmError.
        """
        ...


class DrbdHost(NamedTuple):
    """This node's ID and the objects that the DRBD steps of all its volumes share."""

    node_id: str
    engine: Engine
    volumes: HostVolumes
    drbd: Drbd
    handler: FenceHandler
    managers: Fencing


class DrbdSteps:
    """Reads the state of this host's DRBD copy of one volume, and carries out steps on it, such as connecting or
    mounting. The methods raise PyswarmError and OSError. ``VolumeLoop`` decides which of them may run at the same
    time.

    The steps that unblock a resource whose I/O is frozen take no lock, because other work, such as a backup, may
    hold the volume's lock while it hangs.
    """

    def __init__(self, host: DrbdHost, files: CopyFiles) -> None:
        self._host = host
        self._drbd = host.drbd
        self._store = host.volumes.store
        self.files = files
        self.resource_name = _RESOURCE_PREFIX + files.uid
        self._resource = Resource()
        self._on_disk: DrbdCopy | None = None

    async def read(self) -> DrbdCopy:
        """Returns the current state of the copy, from its files and from DRBD. If the files cannot be read, what
        an earlier call has read from them is used; without such a call, the error is raised.
        """
        resource = self._resource = await self._drbd.read(self.resource_name)
        try:
            self._on_disk = self.files.read()
        except (OSError, FailedPrecondition):
            # The managers must learn what DRBD says of a disk that has failed.
            if self._on_disk is None:
                raise
            mounts = mounts_of(self.files.paths.mount_point)
            self._on_disk = replace(self._on_disk, is_mounted=bool(mounts), is_in_use=len(mounts) > 1)
        return replace(
            self._on_disk,
            role=resource.role,
            connection=resource.connection,
            disk=resource.disk,
            peer_disk=resource.peer_disk,
            is_suspended=resource.is_suspended,
            out_of_sync_bytes=resource.out_of_sync_bytes,
        )

    async def take(self, step: DrbdStep, order: SyncOrder) -> None:
        """Carries out a step, which must have been chosen for the result of the last ``read``."""
        drbd = self._drbd
        actions: dict[DrbdStep, Callable[[], Awaitable[None]]] = {
            DrbdStep.SAVE_ROLES: lambda: self.files.save_roles(order.state.roles),
            DrbdStep.CREATE_METADATA: lambda: self._create_metadata(order),
            DrbdStep.UP: self._up,
            DrbdStep.CONNECT: lambda: self._connect(order, discards_data=False),
            DrbdStep.CONNECT_AS_STANDBY: lambda: self._connect(order, discards_data=True),
            DrbdStep.DISCONNECT: lambda: drbd.disconnect(self.resource_name),
            DrbdStep.PROMOTE: lambda: drbd.promote(self._minor, force=False),
            DrbdStep.FORCE_PROMOTE: lambda: drbd.promote(self._minor, force=True),
            DrbdStep.DEMOTE: lambda: drbd.demote(self._minor),
            DrbdStep.MOUNT: self._mount,
            DrbdStep.UNMOUNT: self._unmount,
            DrbdStep.DETACH: lambda: drbd.detach(self._minor),
            DrbdStep.RESUME_IO: lambda: drbd.resume_io(self._minor),
            DrbdStep.EVICT: self._evict,
            DrbdStep.DOWN: self._down,
            DrbdStep.GROW: lambda: self._grow(order.size_bytes),
            DrbdStep.REMOVE_METADATA: self._remove_metadata,
            DrbdStep.REMOVE_COPY: self._remove_copy,
            DrbdStep.SET_ASIDE: lambda: self._set_aside(
                SetAsideReason.UNSENT if order.state.roles.primary_id else SetAsideReason.STANDBY
            ),
        }
        await actions[step]()

    @property
    def _minor(self) -> int:
        """The minor number of the DRBD resource's device. Until the resource has a device, the number of its TCP
        port for replication is used, which is far from the minor numbers that people choose for their own
        resources.
        """
        minor = self._resource.minor
        return replication_port(self.files.roles.resource) if minor is None else minor

    async def _create_metadata(self, order: SyncOrder) -> None:
        files = self.files
        await self._drbd.load()
        async with self._store.lock(files.name):
            if not self._store.has(files.name):
                files.require_free_name(engine_has_name=bool(await self._host.volumes.all(files.name)))
            await files.prepare(order)
            async with loop.attached(files.paths.drbd_metadata) as device:
                await self._drbd.create_metadata(self._minor, device)
            await files.note_metadata()

    async def _up(self) -> None:
        paths = self.files.paths
        await self._drbd.load()
        self._host.handler.unregister(self.files.uid)
        await self._until_handlers_ended()
        await self._drbd.create(self.resource_name, self._minor)
        # Only now is the minor known to be no other resource's.
        await self._host.handler.register(self.resource_name, self._minor, self.files.uid)
        async with loop.attached(paths.image) as disk, loop.attached(paths.drbd_metadata) as metadata:
            await self._drbd.attach(self._minor, disk, metadata)

    async def _connect(self, order: SyncOrder, *, discards_data: bool) -> None:
        roles = self.files.roles
        request = FenceRequest(uid=order.uid, is_for_connect=True, generation=roles.generation)
        try:
            answer = await self._host.managers.fence(request)
        except PyswarmError as exc:
            raise NotYet(f"the managers cannot be asked: {exc}") from exc
        if answer.verdict is not FenceVerdict.GRANTED:
            raise NotYet("the managers do not let it connect yet")
        port, secret = replication_port(roles.resource), shared_secret(order.uid, roles)
        own, peer = f"{order.address}:{port}", f"{order.peer_address}:{port}"
        await self._drbd.connect(self.resource_name, own, peer, secret, discards_data=discards_data)

    async def _mount(self) -> None:
        kind = self._store.get(self.files.name).file_system
        # With _netdev, systemd unmounts it at a shutdown while the standby can still be reached.
        options = f"{FILE_SYSTEMS[kind].mount_options},_netdev"
        await run_program(
            "mount", "-t", kind, "-o", options, self._drbd.device_path(self._minor), self.files.paths.mount_point
        )

    async def _unmount(self) -> None:
        snapshots = self._host.volumes.snapshots
        if self.files.record() is None:
            if snapshots.is_held(self.files.name):
                raise NotYet("a snapshot is being read")
            # Nothing would delete the snapshots of an asynchronous standby later.
            await snapshots.drop_all(self.files.name)
        await run_program("umount", self.files.paths.mount_point)

    async def _evict(self) -> None:
        """Kills the containers that use the volume, and unmounts the volume wherever it is mounted."""
        await self._kill_containers()
        for path in mounts_of(self.files.paths.mount_point):
            await run_program("umount", path)

    async def _kill_containers(self) -> None:
        for volume in await self._binds():
            for container_id in volume.used_by:
                await self._host.engine.kill(container_id, signal.SIGKILL)

    async def _down(self) -> None:
        with self._host.handler.refusing(self.files.uid):
            await self._until_handlers_ended()
            await self._drbd.down(self.resource_name)
            self._host.handler.unregister(self.files.uid)

    async def _until_handlers_ended(self) -> None:
        """Waits until no fence-peer handler runs for the resource, and raises NotYet if that takes too long. Linux
        6.1 crashes if a handler succeeds after its resource was taken down.
        """
        for _ in range(_HANDLER_POLLS):
            if not await self._drbd.is_fencing(self.resource_name):
                return
            await asyncio.sleep(_HANDLER_POLL_S)
        raise NotYet("DRBD's fence-peer handler has not ended")

    async def _grow(self, size_bytes: int) -> None:
        files = self.files
        await files.grow(size_bytes)
        if mounts_of(files.paths.mount_point) and (record := files.record()) is not None:
            if self._resource.size_bytes < size_bytes:
                await self._resize(size_bytes)
            kind = FILE_SYSTEMS[self._store.get(files.name).file_system]
            await run_program(*kind.grow, files.paths.mount_point)
            await self._store.mark(files.name, size_bytes=size_bytes)
            await files.write_record(replace(record, file_system_bytes=size_bytes))
        else:
            await self._store.mark(files.name, size_bytes=size_bytes)

    async def _resize(self, size_bytes: int) -> None:
        is_connected = self._resource.connection is DrbdConnection.CONNECTED
        if is_connected and self._resource.out_of_sync_bytes:
            raise NotYet("it grows after the resynchronization")
        await self._drbd.resize(self._minor, is_connected=is_connected)
        if (await self._drbd.read(self.resource_name)).size_bytes < size_bytes:
            raise NotYet("the standby has not grown yet")

    async def _remove_metadata(self) -> None:
        async with self._store.lock(self.files.name):
            remove_drbd_files(self.files.paths)
            await self._store.mount(self.files.name)

    async def _remove_copy(self) -> None:
        name = self.files.name
        async with self._store.lock(name):
            if self.files.record() is not None:
                await self._remove_from_engine()
                await self._host.volumes.delete(name, Why.REDUNDANT, Part.IMAGE, is_released=True)

    async def keep_data(self, disk: DrbdDisk) -> None:
        """Turns this host's DRBD copy into a volume without DRBD, and deletes the saved roles (which node is the
        primary and which the standby). The resource must be down, and ``disk`` is the state that its disk had
        before.

        A primary's copy keeps its name. A standby's copy may be all that is left of the swarm's data, so it is
        kept as ``NAME-standby``, unless its disk was inconsistent: then it is deleted.
        """
        files = self.files
        if files.record() is not None and self._store.get(files.name).is_complete:
            remove_drbd_files(files.paths)
        elif disk is DrbdDisk.INCONSISTENT:
            await self._remove_copy()
        elif files.record() is not None:
            await self._set_aside(SetAsideReason.STANDBY)
        files.forget_roles()

    async def _set_aside(self, reason: SetAsideReason) -> None:
        """Keeps the copy as a fixed-size volume without DRBD, and deletes DRBD's files. The volume is named
        ``NAME-unsent`` or ``NAME-standby``, with a number appended if that name is taken.
        """
        name, copies = self.files.name, self._host.volumes.set_aside
        await self._remove_from_engine()
        await self._store.mark(name, is_complete=True)
        mark = copies.noted(reason, self.files.uid, name)
        kept = await copies.rename_sized(name, name, reason.value, mark, is_released=True)
        remove_drbd_files(self._store.paths(kept))
        log.warning("a synchronous copy is kept as an ordinary volume", volume=name, kept_as=kept)

    async def _remove_from_engine(self) -> None:
        """Removes the engine's entry for the volume, and the containers of tasks that mount it. The entry would
        otherwise show as a damaged volume once the copy is gone.
        """
        engine = self._host.engine
        for volume in await self._binds():
            for container_id in volume.used_by:
                with suppress(NoSuchContainer):
                    if (await engine.inspect(container_id)).task_id:
                        await engine.remove(container_id)
            await self._host.volumes.delete(volume.name, Why.REDUNDANT, Part.ENGINE)

    async def _binds(self) -> list[VolumeInfo]:
        """Returns the Docker volume that bind-mounts this host's DRBD copy, as a list that is empty if there is
        none.
        """
        return list(filter(self._host.volumes.is_bind, await self._host.engine.volumes(self.files.name)))
