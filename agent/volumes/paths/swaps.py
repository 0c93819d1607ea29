"""Replaces the data of a host path with restored data, or with data that an earlier restore has replaced.

- A path is replaced where its symbolic links lead, if they still lead where the swarm has recorded.
- For restored data, a directory or file that has data is first renamed away, and the new data is then moved to its
  place, as not every file system of a user can exchange two directories. Between the two steps the path is
  missing, so no task that expects the data starts.
- A mount point, or a directory that contains other recorded paths, cannot be renamed. So its entries are exchanged
  (``exchange.py``).
- Each step may be repeated, as after a restart of the daemon.
"""

from pyswarm.agent.volumes.paths.host import HostPaths
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.replacement import FormerData, Swap


class PathSwaps:
    """Carries out the steps of ``volume restore --replace`` for a host path."""

    def __init__(self, paths: HostPaths) -> None:
        self._paths = paths

    async def prepare(self, swap: Swap) -> None:
        """Checks that the path's data can be replaced, while its tasks may still run. Also cleans up what an
        earlier restore has left.
        """
        await self._paths.settle_exchange(swap.location, swap.spared)
        await self._require_swappable(swap, tasks_may_run=True)
        await self._paths.discard(swap.location)

    async def check(self, swap: Swap) -> int:
        """Checks that the path's data can be replaced, now that its tasks have stopped. Returns the inode of the
        new data.
        """
        await self._require_swappable(swap, tasks_may_run=False)
        if not swap.is_staged:
            return await self._paths.inode(swap.incoming)
        with self._paths.staged(swap.location) as data:
            return data.stat().st_ino

    async def swap(self, swap: Swap, operation_id: str) -> FormerData:
        """Replaces the data of a host path with the new data that ``swap`` names, unless an earlier call has done
        that. Returns ``INTACT`` if the former data is now kept at ``swap.kept``, and ``MISSING`` if there was
        none.
        """
        if swap.is_staged and swap.location != swap.name:
            # Tasks mount the path by its name, and the links in restored data are not trusted.
            self._paths.note_filled(swap.name, operation_id)
        if swap.exchanges_entries:
            await self._exchange_entries(swap, operation_id)
        elif swap.is_staged:
            await self._install(swap, operation_id)
        else:
            await self._bring_back(swap)
        return FormerData.INTACT if await self._paths.exists(swap.kept) else FormerData.MISSING

    async def discard(self, swap: Swap) -> None:
        """Cleans up after the replacement of a host path's data, however far that came. It completes or undoes an
        interrupted exchange of a mount point's entries, and deletes restored data that still waits in the hidden
        staging directory. If the old data was renamed away for restored data and the path is still missing, the
        old data is put back.
        """
        await self._paths.settle_exchange(swap.location, swap.spared)
        await self._paths.discard(swap.location)
        if swap.is_staged and not await self._paths.exists(swap.location) and await self._paths.exists(swap.kept):
            await self._paths.rename(swap.kept, swap.location)

    async def _exchange_entries(self, swap: Swap, operation_id: str) -> None:
        paths, location = self._paths, swap.location
        await paths.settle_exchange(location, swap.spared)
        if swap.is_staged:
            is_waiting = await paths.has_staged(location)
        else:
            is_waiting = await paths.exists(swap.kept) and await paths.inode(swap.kept) == swap.inode
        if is_waiting:
            await self._require_swappable(swap, tasks_may_run=False)
            await paths.exchange_entries(
                location, swap.kept, operation_id, is_staged=swap.is_staged, spared=swap.spared
            )
        elif not paths.is_filled_by(location, operation_id):
            raise NotFound(f"the new data for {swap.name} was removed")
        await paths.discard(location)

    async def _install(self, swap: Swap, operation_id: str) -> None:
        if not self._paths.is_filled_by(swap.location, operation_id):
            await self._require_swappable(swap, tasks_may_run=False)
            seen = await self._paths.require_writable(swap.location, replaces=True)
            if seen.info.state is PathState.DATA:
                await self._paths.rename(swap.location, swap.kept)
        await self._paths.install(swap.location, swap.labels, operation_id)

    async def _bring_back(self, swap: Swap) -> None:
        """Puts data that was replaced earlier back at the path, in exchange for the path's present data."""
        if not await self._paths.exists(swap.location):
            await self._require_swappable(swap, tasks_may_run=False)
            await self._paths.rename(swap.kept, swap.location)
        elif await self._paths.inode(swap.location) != swap.inode:
            await self._require_swappable(swap, tasks_may_run=False)
            await self._paths.exchange(swap.kept, swap.location)

    async def _require_swappable(self, swap: Swap, *, tasks_may_run: bool) -> None:
        """Raises an error if the path's data cannot be replaced now, for example because the path is not writable
        or a running container uses it. ``tasks_may_run`` exempts the containers of tasks.

        A running container would continue with the old data. A stopped container is no obstacle, as it gets the
        new data.
        """
        paths = self._paths
        if swap.location != swap.name:
            await paths.require_leading_to(swap.name, swap.location)
        seen = await paths.require_writable(swap.location, replaces=True)
        if swap.is_mount_point and not seen.is_mount_point:
            raise FailedPrecondition(f"{swap.location} is no longer a mount point: mount its disk, and try again")
        if seen.is_mount_point and seen.info.state is PathState.DATA and not swap.exchanges_entries:
            raise FailedPrecondition(
                f"{swap.location} is a mount point, which the leader has not planned for: try again"
            )
        used = {swap.name, swap.location}
        if not swap.is_staged:
            if (await paths.require_writable(swap.kept, replaces=True)).is_mount_point:
                raise FailedPrecondition(f"{swap.kept} is a mount point, and cannot be moved: use a backup of it")
            used.add(swap.kept)
        for path in sorted(used):
            await paths.require_unused(path, tasks_may_run=tasks_may_run, spared=swap.spared)
