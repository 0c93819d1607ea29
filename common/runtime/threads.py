"""Blocking calls to servers that may hang."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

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
