"""Renames this host's outdated copy of a volume that continues on another host, as after a failover, so that the
copy's data is kept but no task mounts it. The new name is ``NAME-unsent``, with a number appended if that is
taken.
"""

from pyswarm.agent.engine import Engine, NoSuchContainer
from pyswarm.agent.volumes.local.deletion_plan import Part, Why
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.marks import plain_data
from pyswarm.agent.volumes.replication.records import Records
from pyswarm.agent.volumes.replication.source import ReplicationSource
from pyswarm.common.errors import VolumeInUse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.copies import SetAsideReason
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
        the epoch in its ``replica.json`` is below ``order.epoch``. The containers of tasks that mount the volume
        are removed, and any other container that mounts it causes VolumeInUse. Returns the new name, or an empty
        string if nothing was renamed.
        """
        live = self._records.live(order.uid, order.name)
        return await self._rename(order) if live is not None and live.epoch < order.epoch else ""

    async def set_aside_by_name(self, order: ReplicaOrder) -> str:
        """Renames the volume or host path ``order.name`` to a free name such as ``NAME-unsent``, as the swarm
        knows that this host's data is outdated. If the path is a mount point, its entries move into a directory
        below ``.pyswarm-kept`` inside it instead. Returns the new name, or an empty string if nothing was renamed.

        If btrfs replication has stored an epoch for the volume, the volume is renamed only if that epoch is below
        ``order.epoch``.
        """
        if is_path(order.name):
            return await self._volumes.paths.set_aside(order.name, _SUFFIX, order.keeps_empty_on)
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
        name, store, copies = order.name, self._volumes.store, self._volumes.set_aside
        plain = await self._volumes.plain(name)
        data = plain_data(plain) if plain is not None else None
        if data is None and not store.has(name):
            return ""  # the engine has none of its files
        for volume in await self._engine.volumes(name):
            for container_id in volume.used_by:
                await self._remove_task_container(container_id, name)
        mark = order.set_aside or copies.noted(SetAsideReason.UNSENT, order.uid, name)
        if plain is not None and data is not None and (not store.has(name) or store.is_incomplete(name)):
            new_name = await copies.rename_plain(data, plain.labels, _SUFFIX, mark)
        else:
            await self._source.forget_all(name)
            if plain is None:
                async with store.lock(name):
                    await self._volumes.delete(name, Why.REDUNDANT, Part.ENGINE)
            new_name = await copies.rename_sized(name, name, _SUFFIX, mark)
        log.warning("a volume is in use on another host now; its data here is kept", volume=name, kept_as=new_name)
        return new_name

    async def _remove_task_container(self, container_id: str, name: str) -> None:
        try:
            container = await self._engine.inspect(container_id)
        except NoSuchContainer:
            return
        if not container.task_id:
            raise VolumeInUse(f"container {container.name} uses the outdated copy of volume {name}: remove it")
        await self._engine.stop(container_id, _GRACE_S)
        await self._engine.remove(container_id)
