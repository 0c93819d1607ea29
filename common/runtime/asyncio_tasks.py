"""Helpers for asyncio tasks: an owner that names, supervises and stops the background tasks of a component, and
ways to wait for the first of several events.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger

log = get_logger("tasks")
T = TypeVar("T")
U = TypeVar("U")


async def until_first_ends(*parts: Coroutine[Any, Any, object]) -> None:
    """Runs all coroutines at once until the first of them ends, and then cancels the rest. Raises the first one's
    exception, if any.

    Unlike ``asyncio.TaskGroup``, this does not lose a cancellation that comes while a coroutine fails. A caller
    that handles the failure would otherwise go on for ever.
    """
    tasks = [asyncio.ensure_future(part) for part in parts]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        ended = next(task for task in tasks if task.done())
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    ended.result()


async def both(first: Coroutine[Any, Any, T], second: Coroutine[Any, Any, U]) -> tuple[T, U]:
    """Runs two coroutines at once, and returns their results. If one fails, the other is cancelled, and the
    exception is raised once that has ended.
    """
    tasks = asyncio.ensure_future(first), asyncio.ensure_future(second)
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for ended in done:
        ended.result()
    return tasks[0].result(), tasks[1].result()


async def uninterrupted(work: Coroutine[Any, Any, T]) -> T:
    """Returns the result of ``work``. If the caller is cancelled, it first waits for ``work`` to end."""
    running = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(running)
    finally:
        while not running.done():
            # The first cancellation is on its way already, so further ones can be dropped.
            with suppress(asyncio.CancelledError):
                await asyncio.wait([running])


async def wait_at_most(event: asyncio.Event, clock: Clock, delay_s: float | None) -> None:
    """Waits until ``event`` is set, or for ``delay_s`` seconds of the clock if that is sooner. None: no limit."""
    if delay_s is None:
        await event.wait()
        return
    waiting = asyncio.ensure_future(event.wait())
    sleeping = asyncio.ensure_future(clock.sleep(delay_s))
    try:
        await asyncio.wait([waiting, sleeping], return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiting.cancel()
        sleeping.cancel()


class TaskGroupOwner:
    """Holds the background asyncio tasks of one component.

    ``on_failure`` is called for each task that ends with an exception. Without it, the failure is logged with its
    traceback, unless ``stop()`` was called. ``stop()`` cancels all tasks except the one that calls it, waits a
    limited time for them, and logs the names of those that do not end.
    """

    def __init__(self, name: str, on_failure: Callable[[str, BaseException], None] | None = None) -> None:
        self._name = name
        self._on_failure = on_failure
        #: An ordered set, so that the order in which tasks are cancelled does not depend on memory addresses.
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._stopping = False

    async def to_the_end(self, coro: Coroutine[Any, Any, T], name: str) -> T:
        """Runs ``coro`` as a background task and returns its result. The task goes on even if the caller is
        cancelled meanwhile.
        """
        task: asyncio.Task[T] = self.spawn(coro, name)
        return await asyncio.shield(task)

    def spawn(self, coro: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        """Starts ``coro`` as a named background task that ``stop`` will cancel, and returns the task."""
        task = asyncio.get_running_loop().create_task(coro, name=f"{self._name}.{name}")
        self._tasks[task] = None
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)
        if task.cancelled():
            return
        error = task.exception()
        if error is None:
            return
        if self._on_failure is not None:
            self._on_failure(task.get_name(), error)
        elif not self._stopping:
            log.error("background task failed", task=task.get_name(), exc_info=error)

    async def ended(self) -> None:
        """Waits until every task has ended by itself."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    async def stop(self, timeout_s: float = 10.0) -> None:
        """Cancels every background task, except the one that calls this, and waits for them for at most
        ``timeout_s`` seconds. Logs those that have not ended by then.
        """
        self._stopping = True
        current = asyncio.current_task()
        waiting = [t for t in self._tasks if t is not current]
        for task in waiting:
            task.cancel()
        if not waiting:
            return
        _, stuck = await asyncio.wait(waiting, timeout=timeout_s)
        for task in stuck:
            log.error("background task did not stop in time", task=task.get_name())
