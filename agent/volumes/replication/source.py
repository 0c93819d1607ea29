"""The sending side: snapshots of a volume that tasks write to."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.agent.volumes.replication.records import Record, Records
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.types.replication import ReplicaOrder

_PREFIX = "send-"


class Source:
    """The volumes of this host that are copied to others. Each target has snapshots of its own."""

    def __init__(self, volumes: HostVolumes, records: Records) -> None:
        self._volumes = volumes
        self._snapshots = volumes.snapshots
        self._records = records

    @asynccontextmanager
    async def snapshot(self, order: ReplicaOrder, parent: str) -> AsyncIterator[tuple[Path, Path | None]]:
        """A new snapshot to send, and the target's ``parent`` if this host has it too. The end of the block says
        that the target has the new one."""
        name = order.name
        await self._require_current(order)
        await btrfs.require_no_subvolumes(await self._volumes.mount(name))
        await self._delete(order, keep=parent)
        async with self._snapshots.held(name):
            common = self._snapshots.path(name, parent) if parent in self._names(order) else None
            async with self._volumes.store.lock(name):
                path = await self._snapshots.take(name, f"{_PREFIX}{order.target_id}-{new_id()}")
            yield path, common
        await self._delete(order, keep=path.name)

    def target_ids(self, name: str) -> tuple[str, ...]:
        """The nodes for which a volume has snapshots."""
        sent = (each for each in self._snapshots.names(name) if each.startswith(_PREFIX))
        return tuple(sorted({each.split("-")[1] for each in sent}))

    async def forget(self, order: ReplicaOrder) -> None:
        """Deletes the snapshots for a node that no longer gets the volume."""
        if self._records.live(order.uid, order.name) is not None:
            await self._delete(order)

    async def forget_all(self, name: str) -> None:
        """Deletes the snapshots for all nodes."""
        for target_id in self.target_ids(name):
            await self._delete(ReplicaOrder(name=name, target_id=target_id))

    async def _require_current(self, order: ReplicaOrder) -> None:
        """Records the volume's identity at its first round, and refuses if its epoch is not the swarm's."""
        store = self._volumes.store
        if not store.has(order.name) or not store.get(order.name).is_complete:
            raise self._volumes.missing(order.name)
        live = self._records.live(order.uid, order.name)
        if live is None:
            await self._records.write(order.name, Record(uid=order.uid, name=order.name, epoch=order.epoch))
        elif live.epoch != order.epoch:
            age = "a newer" if live.epoch > order.epoch else "an older"
            raise FailedPrecondition(f"this host has {age} copy of volume {order.name} than the swarm expects")

    def _names(self, order: ReplicaOrder) -> list[str]:
        prefix = f"{_PREFIX}{order.target_id}-"
        return [each for each in self._snapshots.names(order.name) if each.startswith(prefix)]

    async def _delete(self, order: ReplicaOrder, keep: str = "") -> None:
        for snapshot in self._names(order):
            if snapshot != keep:
                await self._snapshots.delete(order.name, snapshot)
