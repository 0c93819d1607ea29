"""Schedules the work of a Raft node on the event loop and a thread. A simulation supplies a driver of its own.

The work is a generator that yields a description of each piece of work before it does that piece. The driver
decides when and where the generator continues. A simulation may never continue it, to model a power cut.
"""

import asyncio
import queue
import threading
from collections.abc import Iterator
from typing import Protocol

import msgspec

from pyswarm.common.runtime.loop_calls import LoopCalls


class Pause(msgspec.Struct, frozen=True):
    """Tells the driver to wait for ``seconds``. With ``until_woken``, an arriving message or request ends the wait
    early.
    """

    seconds: float
    until_woken: bool = False


class TakeStep(msgspec.Struct, frozen=True):
    """Tells the driver that the node will next handle messages and requests. ``long`` is set if that would block
    the event loop for too long.
    """

    long: bool


class FinishStep(msgspec.Struct, frozen=True):
    """Tells the driver that the node will next make a step durable and send its messages. ``writes`` is set if
    that waits for the disk.
    """

    writes: bool


Next = Pause | TakeStep | FinishStep


class WorkDriver(Protocol):
    """Decides when, and on which thread, the work of one Raft node continues."""

    def start(self, work: Iterator[Next]) -> None:
        """Starts to run ``work``, which goes on until the iterator ends. Like all methods but ``wake``, it is
        called on the event loop.
        """
        ...

    def wake(self) -> None:
        """Ends a pause, because a message or request has arrived. May be called from any thread."""
        ...

    async def stopped(self) -> None:
        """Waits until the work has ended. The caller must have told the work to end."""
        ...


class LoopDriver:
    """Runs a Raft node's short steps on the event loop, and long steps and all disk writes on a thread.

    Any disk may hang one day, and the loop must go on to notice that. A plain thread is used because an executor
    takes twice as long to pass a write on and back.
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
        """Starts the driver's thread, and schedules the first piece of ``work`` on the running event loop."""
        self._calls.bind()
        self._ended = asyncio.get_running_loop().create_future()
        self._work = work
        threading.Thread(target=self._run_thread, name="raft", daemon=True).start()
        self._calls.soon(self._advance)

    def wake(self) -> None:
        """Ends a pause that has ``until_woken`` set. May be called from any thread.

        The pause ends at the loop's next turn, so that messages which arrive together are handled in one step.
        """
        if not self._woken:
            self._woken = True
            self._calls.soon(self._end_pause_if_idle)

    def _end_pause_if_idle(self) -> None:
        if self._idle:
            self._end_pause()

    def _advance(self) -> None:
        self._continue_on_loop(self._next())

    def _continue_on_loop(self, coming: Next | None) -> None:
        """Continues the work on the event loop until it ends, pauses, or reaches a piece that the thread has to
        do.
        """
        while True:
            match coming:
                case None:
                    self._end()
                    return
                case Pause():
                    self._pause(coming)
                    return
                case TakeStep(long=True) | FinishStep(writes=True):
                    self._more.put(True)
                    return
                case _:
                    coming = self._next()

    def _run_thread(self) -> None:
        """Runs on the driver's thread: does one piece of work whenever asked to, and hands control back to the
        event loop.
        """
        while self._more.get():
            self._calls.soon(self._continue_on_loop, self._next())

    def _next(self) -> Next | None:
        """Does one piece of work and returns the description of the next piece, or None when the work has
        ended.
        """
        try:
            return next(self._work, None)
        except BaseException as exc:  # noqa: BLE001 - handed on
            # The work reports its own failures, but this exception escaped. Returning None ends the work, so that
            # nobody waits for its end for ever.
            self._calls.soon(self._reraise, exc)
            return None

    def _reraise(self, exc: BaseException) -> None:
        raise exc

    def _pause(self, pause: Pause) -> None:
        if not pause.until_woken:
            asyncio.get_running_loop().call_later(pause.seconds, self._advance)
        elif self._woken or not pause.seconds:
            self._calls.soon(self._begin)
        else:
            self._idle = True
            self._timer = asyncio.get_running_loop().call_later(pause.seconds, self._end_pause)

    def _end_pause(self) -> None:
        self._idle = False
        if self._timer is not None:
            self._timer.cancel()
        self._begin()

    def _begin(self) -> None:
        # Whatever arrives from now on has to wake the driver again.
        self._woken = False
        self._advance()

    def _end(self) -> None:
        self._more.put(False)
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)

    async def stopped(self) -> None:
        """Waits until the work has ended. Returns at once if it was never started."""
        if self._ended is not None:
            await self._ended
