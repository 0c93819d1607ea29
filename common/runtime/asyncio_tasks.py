"""Helpers for asyncio tasks: an owner that names, supervises and stops the background tasks of a component, and
ways to wait for the first of several events.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, FIRST_PAUSE_S, LONGEST_PAUSE_S
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject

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


async def _keep_running(
    run: Callable[[], Coroutine[Any, Any, object]], part: str, failed_object: FailedObject | None, backoff: Backoff
) -> None:
    loop, keeper = asyncio.get_running_loop(), asyncio.current_task()
    while True:
        began_s = loop.time()
        try:
            # With a task of its own, ``run`` cannot make the keeper look cancelled, as a TaskGroup that fails does
            # before Python 3.13.
            await loop.create_task(run(), name=part)
        except (Exception, asyncio.CancelledError) as exc:
            # gRPC raises CancelledError for a call on a closed channel, although nobody has cancelled the caller.
            if keeper is None or keeper.cancelling():
                raise
            with suppress(Exception):  # as when memory is short; the loop must run again anyway
                FAILURES.report(part, exc, failed_object)
        else:
            FAILURES.succeeded(part, failed_object)
            return
        if loop.time() - began_s > LONGEST_PAUSE_S:
            backoff.reset()
        await asyncio.sleep(backoff.next_s())


class TaskGroupOwner:
    """Holds the background asyncio tasks of one component.

    A loop is started with ``keep``, and runs again after an exception. Work that ends is started with ``spawn``.
    Its exception is reported as a failure of this process, unless ``stop()`` has cancelled it. An owner whose
    tasks pass their exceptions on to a caller gives ``on_failure``, which is then called instead.
    """

    def __init__(self, name: str, on_failure: Callable[[str, BaseException], None] | None = None) -> None:
        self._name = name
        self._on_failure = on_failure
        #: An ordered set, so that the order in which tasks are cancelled does not depend on memory addresses.
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._stopped: set[asyncio.Task[Any]] = set()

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

    def keep(
        self,
        run: Callable[[], Coroutine[Any, Any, object]],
        name: str,
        failed_object: FailedObject | None = None,
        *,
        longest_pause_s: float = LONGEST_PAUSE_S,
    ) -> asyncio.Task[None]:
        """Runs ``run`` in the background until it returns or is cancelled, and returns the task.

        After an exception, the failure is reported, and ``run`` is called again after a pause that grows to
        ``longest_pause_s``. So ``run`` must begin by cleaning up, and by looking at everything that it may have
        left half done. ``failed_object`` is the only object for which ``run`` works, if it has one.
        """
        backoff = Backoff(min(FIRST_PAUSE_S, longest_pause_s), longest_pause_s)
        return self.spawn(_keep_running(run, f"{self._name}.{name}", failed_object, backoff), name)

    def succeeded(self, name: str) -> None:
        """Records that the loop ``name`` has completed a round, which ends its failure at once. A loop that does
        not call this counts as failing until it has run for a while without an exception.
        """
        FAILURES.succeeded(f"{self._name}.{name}")

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)
        was_stopped = task in self._stopped
        self._stopped.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is None:
            return
        if self._on_failure is not None:
            self._on_failure(task.get_name(), error)
        elif not was_stopped:
            FAILURES.report(task.get_name(), error)

    async def ended(self) -> None:
        """Waits until every task has ended by itself."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    async def stop(self, timeout_s: float = 10.0) -> None:
        """Cancels every background task, except the one that calls this, and waits for them for at most
        ``timeout_s`` seconds. Logs those that have not ended by then. The owner can be used again afterwards.
        """
        current = asyncio.current_task()
        waiting = [t for t in self._tasks if t is not current]
        self._stopped.update(waiting)
        for task in waiting:
            task.cancel()
        if not waiting:
            return
        _, stuck = await asyncio.wait(waiting, timeout=timeout_s)
        for task in stuck:
            log.error("background task did not stop in time", task=task.get_name())
