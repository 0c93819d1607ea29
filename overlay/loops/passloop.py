"""The reconciliation loop that many parts of the overlay run. A pass is one run of the loop's function, which
usually compares the kernel with the desired state and repairs the differences.
"""

import asyncio
from collections.abc import Awaitable, Callable

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner


async def _at_once() -> None:
    """Does nothing. It is the default for the delay (``collect``) that `PassLoop` awaits before each run of its
    function.
    """


class PassLoop:
    """A background loop that runs the function ``one_pass``, usually a reconciliation, after each call of `wake`.
    Several calls before a run begins cause only one run.

    Code outside the loop may reconcile too, so whatever must not overlap with a run holds the lock ``turn``; the
    loop itself does not take it. ``collect`` is awaited before each run, so that more changes can accumulate.
    """

    def __init__(
        self,
        name: str,
        one_pass: Callable[[], Awaitable[object]],
        on_failure: Callable[[str, BaseException], None] | None = None,
        *,
        collect: Callable[[], Awaitable[None]] = _at_once,
    ) -> None:
        self.turn = asyncio.Lock()
        self._one_pass = one_pass
        self._collect = collect
        self._reason = asyncio.Event()
        self._tasks = TaskGroupOwner(name, on_failure)

    def start(self) -> None:
        """Starts the background task that runs ``one_pass`` after each call of `wake`."""
        self._tasks.spawn(self._run(), "passes")

    async def stop(self) -> None:
        """Ends the background loop, and waits until any reconciliation outside the loop has released the lock
        ``turn``.
        """
        await self._tasks.stop()
        async with self.turn:
            pass

    def wake(self) -> None:
        """Schedules a run of the loop's function ``one_pass``, and returns at once."""
        self._reason.set()

    async def _run(self) -> None:
        while True:
            await self._reason.wait()
            await self._collect()
            self._reason.clear()
            await self._one_pass()
