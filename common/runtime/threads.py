"""Threads of their own for blocking work: calls to servers that may hang, and blocking loops."""

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from pyswarm.common.runtime.failures import Isolation

T = TypeVar("T")


async def run_in_own_thread(work: Callable[[], T], name: str) -> T:
    """Calls ``work`` in a new daemon thread, and returns its result.

    Unlike with ``asyncio.to_thread``, a call that hangs neither takes one of the threads that the rest of the
    process shares, nor keeps the process from ending.
    """
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def call() -> None:
        try:
            result.set_result(work())
        except Exception as exc:  # noqa: BLE001 - raised again in the caller
            result.set_exception(exc)

    threading.Thread(target=call, name=name, daemon=True).start()
    return await asyncio.wrap_future(result)


def keep_in_thread(run: Callable[[], None], name: str) -> None:
    """Calls the blocking loop ``run`` in a new daemon thread until it returns. After an exception, the failure is
    reported and ``run`` is called again, as with ``TaskGroupOwner.keep``.
    """

    def keep_running() -> None:
        while True:
            with Isolation(name, None) as attempt:
                run()
            if attempt.failure is None:
                return
            time.sleep(attempt.failure.pause_s)

    threading.Thread(target=keep_running, name=name, daemon=True).start()
