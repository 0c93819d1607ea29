"""Decides when to tell the leader the last revision that this host has fully applied, and its draining tasks."""

import asyncio

from pyswarm.common.network.fence import Fence


class AppliedFence:
    """Holds the newest fence that is in effect. The leader gets the first one, each that it asked for, and a new
    leader gets the newest."""

    def __init__(self) -> None:
        self._fence: Fence | None = None
        self._changed = asyncio.Event()
        #: The withdrawn tasks that still have requests from this host's proxy. They are sent with each fence.
        self.draining: frozenset[str] = frozenset()

    def put(self, fence: Fence, *, asked: bool) -> None:
        """Notes that what was written up to ``fence`` is in effect; ``asked``: the leader waits to hear so."""
        first = self._fence is None
        self._fence = fence
        if asked or first:
            self._changed.set()

    def set_draining(self, task_ids: frozenset[str]) -> None:
        """Changes `draining`, and has the leader told at once."""
        self.draining = task_ids
        self.again()

    def again(self) -> None:
        """Has the fence sent again, as a new leader does not know it."""
        if self._fence is not None:
            self._changed.set()

    async def next(self) -> Fence:
        """Waits until there is a fence to send to the leader, and returns the newest."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if self._fence is not None:
                return self._fence
