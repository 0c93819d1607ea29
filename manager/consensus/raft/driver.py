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
    """Tells the driver, which schedules a Raft node's work, to wait for ``seconds``. With ``until_woken``, an
    arriving message or request ends the wait early.
    """

    seconds: float
    until_woken: bool = False


class TakeStep(msgspec.Struct, frozen=True):
    """Tells the driver, which schedules a Raft node's work, that the node will next handle messages and requests.
    ``long`` is set if that would block the event loop for too long.
    """

    long: bool


class FinishStep(msgspec.Struct, frozen=True):
    """Tells the driver, which schedules a Raft node's work, that the node will next sync its changes to disk and
    send its messages. ``writes`` is set if there is something to write, so that the node will wait for the disk.
    """

    writes: bool


Next = Pause | TakeStep | FinishStep


class WorkDriver(Protocol):
    """Decides when, and on which thread, the work of one Raft node continues."""

    def start(self, work: Iterator[Next]) -> None:
        """Starts to run a Raft node's ``work``: an iterator that does one piece of work each time it is advanced,
        and yields a description of the next piece. The work goes on until the iterator ends.

        Must be called on the event loop.
        """
        ...

    def wake(self) -> None:
        """Ends the Raft node's idle wait, because a message or request has arrived. May be called from any
        thread.
        """
        ...

    async def stopped(self) -> None:
        """Waits until the Raft node's work, which was passed to ``start``, has ended. The caller must have told
        the node to stop.
        """
        ...


class LoopDriver:
    """Runs a Raft node's short steps on the event loop, and on a thread the steps that are announced as long or as
    writing to disk.

    Any disk may hang one day, and the loop must go on to notice that. A plain thread is used because an executor
    takes longer to pass a write on and back.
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
        """Starts the thread for a Raft node's slow steps, and schedules the first piece of ``work`` on the running
        event loop. ``work`` does one piece each time it is advanced, and yields a description of the next piece.
        """
        self._calls.bind()
        # The thread starts first: if that fails, there is no work whose end ``stopped`` would wait for.
        threading.Thread(target=self._run_thread, name="raft", daemon=True).start()
        self._ended = asyncio.get_running_loop().create_future()
        self._work = work
        self._calls.soon(self._advance)

    def wake(self) -> None:
        """Ends the Raft node's idle wait (a ``Pause`` with ``until_woken``), because a message or request has
        arrived. May be called from any thread.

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
        """Runs the Raft node's steps on the event loop until the node stops, pauses, or reaches a step that is
        long or writes to disk, which is handed to the thread. ``coming`` describes the next step, and is None at
        the end.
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
        """Runs on the Raft node's own thread: does one long or disk-writing step whenever asked to, and then hands
        control back to the event loop.
        """
        while self._more.get():
            self._calls.soon(self._continue_on_loop, self._next())

    def _next(self) -> Next | None:
        """Advances the generator that runs the Raft node by one piece of work, and returns the generator's
        description of the next piece. Returns None when the generator has ended, or has raised an exception, which
        is then raised again on the event loop.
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
        """Waits until the Raft node's work, which was passed to ``start``, has ended. Returns at once if it was
        never started.
        """
        if self._ended is not None:
            await self._ended
