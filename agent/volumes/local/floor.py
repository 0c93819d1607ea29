"""Keeps the floor of free space while data is written that has no space reserved, as into a plain volume."""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.values.sizes import human_bytes

#: What is written in this time can go below the floor, until it is removed.
_CHECK_INTERVAL_S = 0.1


class Floor:
    """``purpose`` is for messages, such as "the copy"."""

    def __init__(self, store: VolumeStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def require(self, directory: Path, purpose: str, needed_bytes: int = 0) -> None:
        """Raises FailedPrecondition unless that many bytes in the directory leave the floor free."""
        free_bytes, floor_bytes = self._store.free_and_floor_bytes(directory)
        if needed_bytes > free_bytes - floor_bytes:
            needs = f"it needs {human_bytes(needed_bytes)}, and " if needed_bytes else ""
            raise FailedPrecondition(
                f"there is no room for {purpose}: {needs}{human_bytes(free_bytes)} is free, of which "
                f"{human_bytes(floor_bytes)} must stay free; free some space there, or lower volume-min-free"
            )

    async def guard(self, directory: Path, purpose: str, write: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs ``write``, whose amount cannot be known. Raises FailedPrecondition if the disk is below the floor
        before, meanwhile or afterwards; the caller then removes what was written."""

        async def watch() -> None:
            while True:
                await self._clock.sleep(_CHECK_INTERVAL_S)
                self.require(directory, purpose)

        self.require(directory, purpose)
        await until_first_ends(write(), watch())
        self.require(directory, purpose)
