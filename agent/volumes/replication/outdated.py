"""Renames this host's outdated copy of a volume that continues on another host, as after a failover, so that the
copy's data is kept but no task mounts it. The new name is ``NAME-unsent``, with a number appended if that is
taken.
"""

import os
from pathlib import Path

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.local.host import UNSENT_LABEL, HostVolumes
from pyswarm.agent.volumes.replication.records import Records
from pyswarm.agent.volumes.replication.source import ReplicationSource
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition, VolumeInUse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import rename_durably
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.volumes.names import is_path

log = get_logger("volumes")

_SUFFIX = "unsent"
#: The grace period for stopping a task that the managers have not stopped yet.
_GRACE_S = 10.0


class Outdated:
    """Deals with this host's outdated copies of volumes that continue on another host, as after a failover.
    Setting a volume aside removes the containers of its tasks, and renames the volume to ``NAME-unsent``, with a
    number appended if that name is taken.
    """

    def __init__(self, engine: Engine, volumes: HostVolumes, records: Records, source: ReplicationSource) -> None:
        self._engine = engine
        self._volumes = volumes
        self._records = records
        self._source = source

    async def set_aside(self, order: ReplicaOrder) -> str:
        """Renames the volume to a free name such as ``NAME-unsent`` if the volume is outdated, which means that
        the epoch in its ``replica.json`` is below ``order.epoch``. The epoch is a number that rises with each
        failover or recovery. The containers of tasks that mount the volume are removed, and any other container
        that mounts it causes VolumeInUse. Returns the new name, or an empty string if nothing was renamed.
        """
        live = self._records.live(order.uid, order.name)
        return await self._rename(order) if live is not None and live.epoch < order.epoch else ""

    async def set_aside_by_name(self, order: ReplicaOrder) -> str:
        """Renames the volume or host path ``order.name`` to a free name such as ``NAME-unsent``, as the swarm
        knows that this host's data is outdated. If the path is a mount point, its entries move into a directory
        below ``.pyswarm-kept`` inside it instead. Returns the new name, or an empty string if nothing was renamed.

        If btrfs replication has stored an epoch for the volume (a number that rises with each failover or
        recovery), the volume is renamed only if that epoch is below ``order.epoch``.
        """
        if is_path(order.name):
            return await self._volumes.paths.set_aside(order.name, _SUFFIX)
        if self._records.live(order.uid, order.name) is not None:
            return await self.set_aside(order)
        return await self._rename(order) if await self._volumes.all(order.name) else ""

    async def disown(self, order: ReplicaOrder) -> None:
        """Deletes the replication state (``replica.json``) and the replication snapshots of a volume that Docker
        Compose has taken back from the swarm. The volume's data and name stay, and it is no longer reported as an
        outdated copy.
        """
        if self._records.live(order.uid, order.name) is not None:
            await self._source.forget_all(order.name)
            self._records.delete(order.name)

    async def _rename(self, order: ReplicaOrder) -> str:
        existing = next(iter(await self._engine.volumes(order.name)), None)
        is_sized = self._volumes.store.has(order.name)
        if not is_sized and (existing is None or existing.driver != "local" or "device" in existing.options):
            return ""  # the engine has none of its files
        if existing is not None:
            for container_id in existing.used_by:
                await self._remove_task_container(container_id, order.name)
        if is_sized or not existing:
            name = await self._rename_sized(order.name)
        else:
            name = await self._move(existing, order)
        log.warning(
            "a volume is in use on another host now; its data here is kept", volume=order.name, kept_as=name
        )
        return name

    async def _rename_sized(self, name: str) -> str:
        await self._source.forget_all(name)
        new_name = await self._volumes.free_name(name, _SUFFIX)
        await self._engine.remove_volume(name, force=True)
        await self._volumes.store.mark(name, is_salvaged=True)
        await self._volumes.store.rename(name, new_name)
        return new_name

    async def _move(self, volume: VolumeInfo, order: ReplicaOrder) -> str:
        """Moves an ordinary Docker volume's data into a new volume with a free name such as ``NAME-unsent``,
        removes the old volume, and returns the new name. Docker Engine cannot rename a volume. A label lets a
        repeated call find the new volume that an interrupted call has created.
        """
        mark = f"{order.uid}/{order.epoch}"
        kept = next((v for v in await self._engine.volumes("") if v.labels.get(UNSENT_LABEL) == mark), None)
        if kept is None:
            stack = {key: value for key, value in volume.labels.items() if key == STACK_LABEL}
            name = await self._volumes.free_name(volume.name, _SUFFIX)
            kept = await self._engine.create_volume(name, {}, {**stack, UNSENT_LABEL: mark})
        try:
            if os.path.exists(volume.mountpoint):
                rename_durably(Path(volume.mountpoint), Path(kept.mountpoint))
        except OSError as exc:
            raise FailedPrecondition(f"cannot rename volume {volume.name} to {kept.name}: {exc.strerror}") from exc
        await self._volumes.remove(volume.name, force=True)
        return kept.name

    async def _remove_task_container(self, container_id: str, name: str) -> None:
        try:
            container = await self._engine.inspect(container_id)
        except NoSuchContainer:
            return
        if not container.task_id:
            raise VolumeInUse(f"container {container.name} uses the outdated copy of volume {name}: remove it")
        await self._engine.stop(container_id, _GRACE_S)
        await self._engine.remove(container_id)
