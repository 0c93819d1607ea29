"""The loop that every part of the overlay has: whenever there is a reason, a pass compares and repairs."""

import asyncio
from collections.abc import Awaitable, Callable

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner


async def _at_once() -> None:
    """Lets a pass begin as soon as there is a reason."""


class PassLoop:
    """Runs ``one_pass`` after `wake`; several calls before it begins cause only one pass.

    Others may ask for a pass too. Whatever must not run beside another pass holds ``turn`` meanwhile. ``collect``
    waits for further reasons before a pass begins.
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
        """Ends the loop, and waits for a pass that somebody else has begun."""
        await self._tasks.stop()
        async with self.turn:
            pass

    def wake(self) -> None:
        """Has a pass begin soon."""
        self._reason.set()

    async def _run(self) -> None:
        while True:
            await self._reason.wait()
            await self._collect()
            self._reason.clear()
            await self._one_pass()
