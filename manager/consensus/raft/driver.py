"""Runs the work of a Raft node: on the caller's loop, or as a simulation wishes.

The work is an iterator that says before each of its parts what comes next. The driver decides when to continue,
and a simulation may never do so, as in a power cut.
"""

import asyncio
import queue
import threading
from collections.abc import Iterator
from typing import Protocol

import msgspec

from pyswarm.common.runtime.loop_calls import LoopCalls


class Pause(msgspec.Struct, frozen=True):
    """There is nothing to do for ``seconds``, or, if ``until_woken``, until something comes in earlier."""

    seconds: float
    until_woken: bool = False


class TakeStep(msgspec.Struct, frozen=True):
    """The node handles messages and requests. ``long``: this would block the loop for too long."""

    long: bool


class FinishStep(msgspec.Struct, frozen=True):
    """The node makes a step durable and sends its messages. ``writes``: that waits for the disk."""

    writes: bool


Next = Pause | TakeStep | FinishStep


class WorkDriver(Protocol):
    """Runs the work of one node."""

    def start(self, work: Iterator[Next]) -> None:
        """Runs the work until it ends by itself. Called on the loop, as everything else but ``wake``."""
        ...

    def wake(self) -> None:
        """Ends a pause, because something came in. May be called from any thread."""
        ...

    async def stopped(self) -> None:
        """Waits until the work, which was told to end, has ended."""
        ...


class LoopDriver:
    """The driver in production: small steps on the loop; large ones, and all that waits for the disk, on a thread.

    Any disk may hang one day, and the loop must go on to notice that. The thread is a plain one because an
    executor takes twice as long to pass a write on and back.
    """

    def __init__(self) -> None:
        self._work: Iterator[Next] = iter(())
        self._calls = LoopCalls()
        #: Tells the thread that there is another piece of work (True) or none any more (False).
        self._more: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._timer: asyncio.TimerHandle | None = None
        self._idle = False
        self._woken = False
        self._ended: asyncio.Future[None] | None = None

    def start(self, work: Iterator[Next]) -> None:
        """Begins at once."""
        self._calls.bind()
        self._ended = asyncio.get_running_loop().create_future()
        self._work = work
        threading.Thread(target=self._beside, name="raft", daemon=True).start()
        self._calls.soon(self._advance)

    def wake(self) -> None:
        """Ends a pause that can be ended, at the loop's next turn, so that what comes in together is one step."""
        if not self._woken:
            self._woken = True
            self._calls.soon(self._rouse)

    def _rouse(self) -> None:
        if self._idle:
            self._time_is_up()

    def _advance(self) -> None:
        self._go_on(self._next())

    def _go_on(self, coming: Next | None) -> None:
        while True:
            match coming:
                case None:
                    self._end()
                    return
                case Pause():
                    self._rest(coming)
                    return
                case TakeStep(long=True) | FinishStep(writes=True):
                    self._more.put(True)
                    return
                case _:
                    coming = self._next()

    def _beside(self) -> None:
        while self._more.get():
            self._calls.soon(self._go_on, self._next())

    def _next(self) -> Next | None:
        try:
            return next(self._work, None)
        except BaseException as exc:  # noqa: BLE001 - handed on
            # The work reports its own failures, but not this one, and nobody must wait for its end for ever.
            self._calls.soon(self._broke, exc)
            return None

    def _broke(self, exc: BaseException) -> None:
        raise exc

    def _rest(self, pause: Pause) -> None:
        if not pause.until_woken:
            asyncio.get_running_loop().call_later(pause.seconds, self._advance)
        elif self._woken or not pause.seconds:
            self._calls.soon(self._begin)
        else:
            self._idle = True
            self._timer = asyncio.get_running_loop().call_later(pause.seconds, self._time_is_up)

    def _time_is_up(self) -> None:
        self._idle = False
        if self._timer is not None:
            self._timer.cancel()
        self._begin()

    def _begin(self) -> None:
        # What comes in from now on may need another turn.
        self._woken = False
        self._advance()

    def _end(self) -> None:
        self._more.put(False)
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)

    async def stopped(self) -> None:
        """Waits for the end of the work."""
        if self._ended is not None:
            await self._ended
