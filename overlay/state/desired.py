"""Holds the newest desired state of the overlay that etcd has delivered."""

import asyncio
from collections.abc import Callable

from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.state.order import Endpoints, split_away


class DesiredState:
    """Holds the newest desired state from etcd, and lets callers wait for a change.

    ``state`` is None until etcd has delivered a state. The tasks of hosts that have stopped reporting to the
    leader are not in ``state`` but in ``away``, as they only get FDB and neighbour entries, and no new clients.
    """

    def __init__(self) -> None:
        self.state: OverlayState | None = None
        self.away: Endpoints = {}
        self._changed = asyncio.Event()

    def take(self, state: OverlayState) -> None:
        """Stores a newer state, and wakes the callers that wait in `until`."""
        self.state, self.away = split_away(state)
        self._changed.set()

    async def until(self, holds: Callable[[OverlayState | None], bool]) -> None:
        """Waits until ``holds`` is true of the current state, which may be None."""
        while not holds(self.state):
            self._changed.clear()
            await self._changed.wait()
