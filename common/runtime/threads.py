"""Threads of their own for blocking work: calls to servers that may hang, and blocking loops."""

import asyncio
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor  # noqa: TID251
from typing import ParamSpec, TypeVar

from pyswarm.common.runtime.failures import Containment

T = TypeVar("T")
P = ParamSpec("P")


class ThreadPool(ThreadPoolExecutor):
    """A pool of threads that never runs a call for which ``submit`` has raised.

    If the standard pool cannot start a thread, it raises but keeps the call in its queue. The call would run at
    some later time, when its caller no longer holds its locks.
    """

    def submit(self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Has ``work`` called in a thread. Raises RuntimeError if a thread is needed and cannot be started."""
        accepted: Future[None] = Future()

        def call() -> T:
            accepted.result()
            return work(*args, **kwargs)

        try:
            future = super().submit(call)
        except BaseException:
            accepted.cancel()
            raise
        accepted.set_result(None)
        return future


def use_thread_pool() -> None:
    """Makes a `ThreadPool` the running loop's default executor, which ``asyncio.to_thread`` uses."""
    asyncio.get_running_loop().set_default_executor(ThreadPool(thread_name_prefix="asyncio"))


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
            with Containment(name, None) as attempt:
                run()
            if attempt.failure is None:
                return
            time.sleep(attempt.failure.pause_s)

    threading.Thread(target=keep_running, name=name, daemon=True).start()
