"""Runs the garbage collector on a timer, because pyswarm's long-running processes tell Python to seldom run a full
collection by itself.

A failed call can leave a reference cycle of its exception and frames. That cycle can keep the call's connection
open and, after a change of leader, everything that the former leader's loops had.
"""

import asyncio
import ctypes
import gc
import time
from collections.abc import Callable

INTERVAL_S = 60.0
#: The share of time that collections may take. A collection stops the process, so a process with a large store
#: collects less often.
MAX_TIME_SHARE = 1 / 5000
_RETURNS_PER_COLLECTION = 10
_LIBC = ctypes.CDLL(None)


def collect_regularly(interval_s: float = INTERVAL_S) -> None:
    """Schedules a full garbage collection every ``interval_s``, or less often if collections are slow, for as long
    as the running event loop lasts. Free memory is returned to the operating system more often, as that is cheap.
    """
    _repeat(gc.collect, interval_s)
    _repeat(_return_free_memory, interval_s / _RETURNS_PER_COLLECTION)


def _repeat(work: Callable[[], object], interval_s: float) -> None:
    loop = asyncio.get_running_loop()

    def run() -> None:
        began_s = time.thread_time()
        work()
        loop.call_later(max(interval_s, (time.thread_time() - began_s) / MAX_TIME_SHARE), run)

    loop.call_later(interval_s, run)


def _return_free_memory() -> None:
    """Makes glibc return its free memory to the operating system. By itself it returns only the end of a heap, so
    a process would keep what it took at its busiest moment.
    """
    if malloc_trim := getattr(_LIBC, "malloc_trim", None):  # musl needs none
        malloc_trim(0)
