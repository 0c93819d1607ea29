"""Removes volumes for the clients of this host's socket when no leader can be asked, as on a worker.

1. ``HostVolumes`` does every deletion, so the data goes into the trash as it does for the leader.
2. A standby or an incomplete copy is hidden from clients, and so cannot be removed.
3. A prune spares the volumes that tasks have mounted, that the swarm has records of, or that have a fixed size.
"""

from msgspec.structs import replace

from pyswarm.agent.leader.recorded_volumes import RecordedVolumes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.common.errors import NotFound
from pyswarm.common.text import excerpt
from pyswarm.common.types import VolumeInfo, VolumePrune


class LocalVolumeRemoval:
    """Removes and prunes this host's volumes by what the host knows itself."""

    def __init__(self, volumes: HostVolumes, task_use: TaskUseRecord, recorded: RecordedVolumes) -> None:
        self._volumes = volumes
        self._task_use = task_use
        self._recorded = recorded

    async def needed_names(self) -> frozenset[str]:
        """Returns the names of the volumes that the swarm may need, whichever labels they have."""
        return frozenset().union(
            await self._task_use.names(), await self._recorded.names(), self._volumes.store.names()
        )

    async def remove(self, name: str, *, force: bool) -> None:
        """Removes a volume. Raises VolumeInUse if a container uses the volume, and NotFound if it is missing and
        ``force`` is not set.
        """
        is_hidden = self._volumes.store.has(name) and not await self._volumes.all(name)
        if not is_hidden:
            await self._volumes.remove(name, force=force)
        elif not force:
            raise NotFound(f"get {excerpt(name)}: no such volume")

    async def prune(self, order: VolumePrune) -> list[VolumeInfo]:
        """Removes the unused volumes that match ``order`` and that the swarm does not need, and returns them."""
        return await self._volumes.prune(replace(order, keep=(*order.keep, *await self.needed_names())))
