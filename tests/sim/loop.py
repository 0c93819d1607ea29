"""An event loop whose time is simulated, and on which whole processes can die or stand still.

What a process schedules carries its context, so that a crash is one flag: nothing of a dead process runs any more,
not even a ``finally``. Time jumps to the next thing that is due. Every look at the clock moves it a little, for
code that waits until time has passed.
"""

import asyncio
import contextvars
import heapq
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

_CLOCK_READ_S = 1e-6


class PowerCut(BaseException):
    """Ends the code of a process that was just killed."""


class Process:
    """A simulated process, whose callbacks end together. ``paused`` is like SIGSTOP."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.alive = True
        self.paused = False
        self.backlog: list[SimHandle] = []
        self.context = contextvars.Context()
        self.context.run(_PROCESS.set, self)


_PROCESS: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)
#: Callbacks of the simulation itself, which belong to no process.
NOBODY = contextvars.Context()


class SimHandle(asyncio.TimerHandle):
    """A callback that knows its process."""

    def __init__(
        self, when: float, callback: Callable[..., Any], args: Any, loop: "SimLoop", context: contextvars.Context
    ) -> None:
        super().__init__(when, callback, args, loop, context)
        self.process: Process | None = context.get(_PROCESS)
        self.call = context.run
        self.work = (callback, *args)


class SimLoop(asyncio.AbstractEventLoop):
    """Runs callbacks in the order of their time, then of their scheduling."""

    def __init__(self, executor_delay: Callable[[], float]) -> None:
        self._executor_delay = executor_delay
        self._now = 0.0
        self._ready: deque[SimHandle] = deque()
        self._timers: list[tuple[float, int, SimHandle]] = []
        self._count = 0
        self._ended = False
        self._tasks: list[asyncio.Task[Any]] = []
        self.errors: list[str] = []

    # -- time ---------------------------------------------------------------------------------------------

    def time(self) -> float:
        """Seconds since the simulation began."""
        return self._now

    def read_clock(self) -> float:
        """Returns the time and moves it a little, for code that looks until it has changed."""
        self._now += _CLOCK_READ_S
        return self._now

    def pass_time(self, seconds: float) -> None:
        """Makes what runs at the moment take longer."""
        self._now += seconds

    # -- scheduling ---------------------------------------------------------------------------------------

    def _handle(
        self, when: float, callback: Callable[..., Any], args: Any, context: contextvars.Context | None
    ) -> SimHandle:
        return SimHandle(when, callback, args, self, contextvars.copy_context() if context is None else context)

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:
        """Runs a callback next, after those already waiting."""
        handle = self._handle(self._now, callback, args, context)
        if not self._ended:
            self._ready.append(handle)
        return handle

    def call_soon_threadsafe(self, callback: Any, *args: Any, context: Any = None) -> Any:
        """Does the same as ``call_soon``: there are no threads."""
        return self.call_soon(callback, *args, context=context)

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:
        """Runs a callback ``delay`` seconds from now."""
        return self.call_at(self._now + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
        """Runs a callback at a time of this loop's clock."""
        handle = self._handle(when, callback, args, context)
        self._count += 1
        if not self._ended:
            heapq.heappush(self._timers, (when, self._count, handle))
        return handle

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Does nothing: cancelled timers are skipped when they come up."""

    def create_future(self) -> "asyncio.Future[Any]":
        """A future of this loop."""
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, *, name: str | None = None, context: Any = None) -> "asyncio.Task[Any]":
        """Creates a task and keeps it to the end, so that garbage collection never runs code of a dead process."""
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, name=name, context=context)
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # the way to say that it may be left
        self._tasks.append(task)
        return task

    def spawn(self, process: Process | None, coro: Coroutine[Any, Any, T], name: str = "") -> "asyncio.Task[T]":
        """Runs ``coro`` in a process, or as part of the simulation itself."""
        context = NOBODY if process is None else process.context
        return self.create_task(coro, name=name or None, context=context.copy())

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> "asyncio.Future[Any]":  # type: ignore[override]
        """Runs at one moment, somewhat later, what a thread would do meanwhile."""
        future = self.create_future()

        def run() -> None:
            try:
                result = func(*args)
            except Exception as exc:  # noqa: BLE001 - handed on
                future.set_exception(exc)
            else:
                future.set_result(result)

        self.call_later(self._executor_delay(), run)
        return future

    # -- running ------------------------------------------------------------------------------------------

    def resume(self, process: Process) -> None:
        """Ends a process's pause."""
        process.paused = False
        self._ready.extend(process.backlog)
        process.backlog.clear()

    def _next(self) -> SimHandle | None:
        timers = self._timers
        if not self._ready and timers:
            self._now = max(self._now, timers[0][0])
        while timers and timers[0][0] <= self._now:
            self._ready.append(heapq.heappop(timers)[2])
        return self._ready.popleft() if self._ready else None

    def run(self, main: Coroutine[Any, Any, T]) -> T:
        """Runs the simulation until ``main`` has ended."""
        asyncio._set_running_loop(self)
        try:
            task = self.spawn(None, main, "main")
            while not task.done():
                handle = self._next()
                if handle is None:
                    raise RuntimeError("nothing is left to happen, but the world has not ended")
                process = handle.process
                if handle._cancelled or (process is not None and not process.alive):
                    continue
                if process is not None and process.paused:
                    process.backlog.append(handle)
                    continue
                try:
                    handle.call(*handle.work)
                except PowerCut:
                    continue
            return task.result()
        finally:
            self._end()
            asyncio._set_running_loop(None)

    def _end(self) -> None:
        """Closes what was left in the middle, once that can have no effect."""
        self._ended = True
        for task in self._tasks:
            if not task.done():
                try:
                    task.get_coro().close()  # type: ignore[union-attr]
                except (Exception, BaseExceptionGroup, PowerCut):  # noqa: BLE001, S112 - the world has ended
                    continue
        # The tasks and the loop refer to each other, and full garbage collections are rare in tests. Each later
        # `asyncio.run` of the process would go through all of these tasks.
        self._tasks.clear()

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Notes an exception that nobody caught, while the simulation runs."""
        error = context.get("exception")
        if not self._ended and not isinstance(error, PowerCut):
            self.errors.append(f"{context.get('message')}: {error!r}")

    def get_debug(self) -> bool:
        """Always False."""
        return False

    def is_running(self) -> bool:
        """True until the simulation ends."""
        return not self._ended

    def is_closed(self) -> bool:
        """Always False: late callbacks are accepted, and not run."""
        return False
