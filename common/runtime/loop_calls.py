"""Calls into an event loop from any thread. From the loop's own thread they cost no more than a plain call."""

import asyncio
import threading
from collections.abc import Callable
from typing import Any


class LoopCalls:
    """Bound to one loop with ``bind``; before that, and after ``unbind``, calls are dropped."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread = 0

    def bind(self) -> None:
        """Uses the running loop."""
        self._loop, self._thread = asyncio.get_running_loop(), threading.get_ident()

    def unbind(self) -> None:
        """Drops all further calls."""
        self._loop = None

    @property
    def bound(self) -> bool:
        """Whether calls reach a loop."""
        return self._loop is not None

    def soon(self, callback: Callable[..., None], *args: Any) -> bool:
        """Calls back at the loop's next turn, keeping the order of each thread's calls. False when the call is
        dropped."""
        loop = self._loop
        if loop is None:
            return False
        if threading.get_ident() == self._thread:
            loop.call_soon(callback, *args)
            return True
        try:
            loop.call_soon_threadsafe(callback, *args)
        except RuntimeError:
            return False  # the loop closed between the look and the call
        return True
