"""Frees reference cycles by the clock, as our processes tell Python to hardly ever do that by itself.

A failed call leaves a cycle of its exception and frames. That keeps its connection open and, after a change of
leader, everything that the former leader's loops had.
"""

import asyncio
import ctypes
import gc
import time

INTERVAL_S = 60.0
#: A collection stops the process, so one with a large store collects less often.
MAX_TIME_SHARE = 1 / 5000


def collect_regularly(interval_s: float = INTERVAL_S) -> None:
    """Makes full collections for as long as the running event loop lasts."""
    loop = asyncio.get_running_loop()

    def collect() -> None:
        began_s = time.thread_time()
        gc.collect()
        _return_free_memory()
        loop.call_later(max(interval_s, (time.thread_time() - began_s) / MAX_TIME_SHARE), collect)

    loop.call_later(interval_s, collect)


def _return_free_memory() -> None:
    """By itself, glibc gives back only the end of a heap, so a process would keep what its busiest moment took."""
    if malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None):  # musl needs none
        malloc_trim(0)
