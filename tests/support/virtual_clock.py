"""A clock that stands still until a test moves it."""

import asyncio
import heapq
import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from support.deadline import Deadline

#: How many rounds of the event loop count as "everything has reacted": a change crosses the queue of proposals,
#: the store, watches and loops, each a few rounds. Rounds take microseconds.
SETTLE_ROUNDS = 60


class VirtualClock:
    """Implements ``Clock``.

    ``advance`` wakes sleepers in order, and lets everything react to one before the next.
    """

    def __init__(self, start_s: float = 1_700_000_000.0) -> None:
        self._start_s = start_s
        self._elapsed_s = 0.0
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._order = itertools.count()

    def now(self) -> float:
        """Returns the seconds since the epoch."""
        return self._start_s + self._elapsed_s

    def monotonic(self) -> float:
        """Returns the seconds since the clock was made."""
        return self._elapsed_s

    @property
    def sleepers(self) -> int:
        """Returns how many tasks wait for time to pass."""
        return sum(not future.done() for _, _, future in self._sleepers)

    def set_back(self, seconds: float) -> None:
        """Sets the time of day back, as a new leader's clock may be behind the last one's."""
        self._start_s -= seconds

    async def sleep(self, delay_s: float) -> None:
        """Waits until the test has moved the clock this far."""
        if delay_s <= 0:
            await asyncio.sleep(0)
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleepers, (self._elapsed_s + delay_s, next(self._order), future))
        await future

    async def settle(self) -> None:
        """Lets everything happen that can without time passing."""
        for _ in range(SETTLE_ROUNDS):
            await asyncio.sleep(0)

    async def advance(self, seconds: float) -> None:
        """Moves the clock, and wakes whoever sleeps until then."""
        target_s = self._elapsed_s + seconds
        await self.settle()
        while self._sleepers and self._sleepers[0][0] <= target_s:
            due_s, _, future = heapq.heappop(self._sleepers)
            if future.done():
                continue
            self._elapsed_s = max(self._elapsed_s, due_s)
            future.set_result(None)
            await self.settle()
        self._elapsed_s = target_s
        await self.settle()


class ThreadAwareClock(VirtualClock):
    """A virtual clock on which calls in threads take no time.

    A plain virtual clock can pass minutes before a thread has even started, so that the timers which follow the
    thread's result are set too late.
    """

    def __init__(self) -> None:
        super().__init__()
        #: A test that makes a thread hang while time passes turns this off.
        self.waits_for_threads = True
        self._calls: set[asyncio.Future[Any]] = set()

    @contextmanager
    def watching_threads(self) -> Iterator[None]:
        """Has the clock wait for the calls that the running loop hands to executors, as ``to_thread`` does."""
        loop = asyncio.get_running_loop()
        run_in_executor = loop.run_in_executor

        def watched(executor: Executor | None, work: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
            call = run_in_executor(executor, work, *args)
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
            return call

        with patch.object(loop, "run_in_executor", watched):
            yield

    async def settle(self) -> None:
        """Lets everything happen that can without time passing, also in threads."""
        await super().settle()
        deadline = Deadline(10)
        while self._calls and self.waits_for_threads:
            await asyncio.wait(self._calls, timeout=1)
            assert not deadline.is_over, "the clock cannot move, because calls in threads do not end"
            await super().settle()
