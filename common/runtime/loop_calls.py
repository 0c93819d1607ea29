"""Schedules callbacks on an asyncio event loop from any thread. A call from the loop's own thread skips the costly
wake-up of ``call_soon_threadsafe``.
"""

import asyncio
import threading
from collections.abc import Callable
from typing import Any


class LoopCalls:
    """Schedules callbacks on one event loop from any thread. Before ``bind`` and after ``unbind``, the callbacks
    are dropped.
    """

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread = 0

    def bind(self) -> None:
        """Sends all further callbacks to the event loop that is running in this thread."""
        self._loop, self._thread = asyncio.get_running_loop(), threading.get_ident()

    def unbind(self) -> None:
        """Detaches from the event loop, so that all further callbacks are dropped."""
        self._loop = None

    @property
    def bound(self) -> bool:
        """Whether an event loop is bound, so that callbacks are not dropped."""
        return self._loop is not None

    def soon(self, callback: Callable[..., None], *args: Any) -> bool:
        """Schedules a callback for the event loop's next turn, in the order of each thread's calls. Returns False
        if the callback is dropped, because no loop is bound, or because a call from another thread finds the loop
        closed.
        """
        loop = self._loop
        if loop is None:
            return False
        if threading.get_ident() == self._thread:
            loop.call_soon(callback, *args)
            return True
        try:
            loop.call_soon_threadsafe(callback, *args)
        except RuntimeError:
            return False  # the loop was closed meanwhile
        return True
