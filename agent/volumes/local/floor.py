"""Keeps a minimum of disk space free while data without reserved space is written, for example into an ordinary
Docker volume. The setting ``volume-min-free`` gives that minimum, which is called the floor.
"""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.values.sizes import human_bytes

#: How often the free space is checked during a write. What is written between two checks can take the disk below
#: the floor, until it is removed.
_CHECK_INTERVAL_S = 0.1


class Floor:
    """Refuses or aborts writes that would leave a disk with less than its minimum of free space, the floor. The
    methods' ``purpose`` names the data in error messages, such as "the copy".
    """

    def __init__(self, store: VolumeStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def has_room(self, directory: Path, needed_bytes: int) -> bool:
        """Returns whether ``needed_bytes`` fit into the directory's disk without emptying the trash."""
        free_bytes, floor_bytes = self._store.free_and_floor_bytes(directory)
        return needed_bytes <= free_bytes - floor_bytes

    async def require(self, directory: Path, purpose: str, needed_bytes: int = 0) -> None:
        """Raises FailedPrecondition if writing ``needed_bytes`` into the directory would leave its disk with less
        than the minimum of free space. The trash gives way first.
        """
        await self._store.trash.give_way(directory, needed_bytes)
        free_bytes, floor_bytes = self._store.free_and_floor_bytes(directory)
        if needed_bytes > free_bytes - floor_bytes:
            needs = f"it needs {human_bytes(needed_bytes)}, and " if needed_bytes else ""
            raise FailedPrecondition(
                f"there is no room for {purpose}: {needs}{human_bytes(free_bytes)} is free, of which "
                f"{human_bytes(floor_bytes)} must stay free; free some space there, or lower volume-min-free",
                ErrorCause.NO_ROOM,
            )

    async def guard(self, directory: Path, purpose: str, write: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs ``write`` while it watches the free space on the directory's disk. Raises FailedPrecondition if
        that is below the minimum before, during or after the write. The caller then removes what was written.
        """

        async def watch() -> None:
            while True:
                await self._clock.sleep(_CHECK_INTERVAL_S)
                await self.require(directory, purpose)

        await self.require(directory, purpose)
        await until_first_ends(write(), watch())
        await self.require(directory, purpose)
