"""The reconciliation loop that each part of the overlay runs. A pass is one comparison of the kernel with the
desired state, and the repair of every difference.
"""

import asyncio
from collections.abc import Awaitable, Callable

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner


async def _at_once() -> None:
    """Does nothing. As the default for ``collect``, it lets a pass begin without delay."""


class PassLoop:
    """A background loop that runs ``one_pass`` after each call of `wake`. Several calls before a pass begins cause
    only one pass.

    Code outside the loop may run a pass too, so whatever must not run beside another pass holds the lock ``turn``.
    ``collect`` is awaited before each pass, so that more changes can accumulate.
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
        """Starts the loop."""
        self._tasks.spawn(self._run(), "passes")

    async def stop(self) -> None:
        """Ends the loop, and waits until no other caller holds the lock ``turn``."""
        await self._tasks.stop()
        async with self.turn:
            pass

    def wake(self) -> None:
        """Schedules a pass, and returns at once."""
        self._reason.set()

    async def _run(self) -> None:
        while True:
            await self._reason.wait()
            await self._collect()
            self._reason.clear()
            await self._one_pass()
