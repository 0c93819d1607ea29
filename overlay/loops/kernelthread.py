"""A worker thread for blocking kernel calls that must not run side by side."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.overlay.errors import OverlayError

T = TypeVar("T")


class KernelThread:
    """A single worker thread that runs blocking functions for asyncio code, one after the other."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._executor: ThreadPool | None = None

    @property
    def started(self) -> bool:
        """Whether the thread was started and has not been stopped since."""
        return self._executor is not None

    def start(self) -> None:
        """Starts the thread."""
        self._executor = ThreadPool(max_workers=1, thread_name_prefix=self._name)

    def stop(self) -> None:
        """Ends the thread. The caller makes sure that nothing is running in it."""
        if self._executor is not None:
            executor, self._executor = self._executor, None
            executor.shutdown(wait=False)

    async def run(self, work: Callable[[], T]) -> T:
        """Runs ``work`` in the thread and returns its result. Raises OverlayError if it was not started."""
        if self._executor is None:
            raise OverlayError("the overlay is not running on this host")
        future = asyncio.get_running_loop().run_in_executor(self._executor, work)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            # The thread cannot be stopped half-way, and the next function must not start before this one is done.
            await asyncio.wait([future])
            raise
