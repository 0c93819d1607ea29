"""Decides when to tell the leader which version of the overlay map this host has applied, and which of its tasks
are draining.
"""

import asyncio

from pyswarm.common.network.fence import Fence


class AppliedFence:
    """Holds the newest fence that this host has applied, until it is sent to the leader. A fence is the leader's
    Raft term and index when it wrote the overlay map.

    The fence is sent the first time, whenever the leader has asked for it, when the draining tasks change, and in
    each new session.
    """

    def __init__(self) -> None:
        self._fence: Fence | None = None
        self._changed = asyncio.Event()
        #: The tasks that are out of load balancing but still have requests from this host's proxy. They are sent
        #: with each fence.
        self.draining: frozenset[str] = frozenset()

    def put(self, fence: Fence, *, asked: bool) -> None:
        """Records that this host has applied the overlay map up to ``fence``. The fence is sent to the leader if
        it is the first, or if the leader has ``asked`` for it.
        """
        first = self._fence is None
        self._fence = fence
        if asked or first:
            self._changed.set()

    def set_draining(self, task_ids: frozenset[str]) -> None:
        """Sets the tasks that still have requests from this host's proxy, and has them sent to the leader with the
        current fence.
        """
        self.draining = task_ids
        self.again()

    def again(self) -> None:
        """Has the current fence, if there is one, sent to the leader again. A new leader does not know it."""
        if self._fence is not None:
            self._changed.set()

    async def next(self) -> Fence:
        """Waits until there is a fence to send to the leader, and returns the newest."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if self._fence is not None:
                return self._fence
