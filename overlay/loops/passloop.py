"""The reconciliation loop that many parts of the overlay run. A pass is one run of the loop's function, which
usually compares the kernel with the desired state and repairs the differences.
"""

import asyncio
from collections.abc import Awaitable, Callable

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner


def _nothing() -> None:
    """Does nothing. It is the default of ``after_failure``, for a pass that always compares everything."""


async def _at_once() -> None:
    """Does nothing. It is the default for the delay (``collect``) that `PassLoop` awaits before each run of its
    function.
    """


class PassLoop:
    """A background loop that runs the function ``one_pass``, usually a reconciliation, after each call of `wake`.
    Several calls before a run begins cause only one run.

    Code outside the loop may reconcile too, so whatever must not overlap with a run holds the lock ``turn``; the
    loop itself does not take it. ``collect`` is awaited before each run, so that more changes can accumulate.

    A run that raises an exception stays due. It may have left the remembered state half updated, so
    ``after_failure`` is called first, and makes the next run compare everything with the kernel.
    """

    def __init__(
        self,
        name: str,
        one_pass: Callable[[], Awaitable[object]],
        *,
        collect: Callable[[], Awaitable[None]] = _at_once,
        after_failure: Callable[[], None] = _nothing,
    ) -> None:
        self._name = name
        self.turn = asyncio.Lock()
        self._one_pass = one_pass
        self._collect = collect
        self._after_failure = after_failure
        self._reason = asyncio.Event()
        self._tasks = TaskGroupOwner("overlay")

    def start(self) -> None:
        """Starts the background task that runs ``one_pass`` after each call of `wake`."""
        self._tasks.keep(self._run, self._name)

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
            try:
                await self._one_pass()
            except BaseException:
                self._reason.set()
                self._after_failure()
                raise
            self._tasks.succeeded(self._name)
