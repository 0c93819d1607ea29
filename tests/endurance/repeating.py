"""Repeats the activities of users side by side."""

import http.client
import itertools
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import NamedTuple

import pytest

_FAILURES = (AssertionError, OSError, http.client.HTTPException, subprocess.TimeoutExpired, pytest.fail.Exception)


class Activity(NamedTuple):
    """Something that users do again and again. ``step`` gets the number of its turn, and raises if it fails. It
    returns how often the thing has happened, or None for once.
    """

    name: str
    pause_s: float
    step: Callable[[int], int | None]


@contextmanager
def repeating(activities: Sequence[Activity]) -> Iterator[Counter[str]]:
    """Repeats the activities during the block, and yields how often each has succeeded so far. A step may fail,
    because of a fault or a busy machine, but no client may crash.
    """
    stop, done = threading.Event(), Counter({activity.name: 0 for activity in activities})

    def repeat(activity: Activity) -> None:
        for number in itertools.count():
            try:
                times = activity.step(number)
                done[activity.name] += 1 if times is None else times
            except _FAILURES as exc:
                if "Traceback" in str(exc):
                    raise
                reason = (str(exc).strip() or repr(exc)).splitlines()[-1]
                print(f"{time.strftime('%T')} {activity.name}: {reason[:300]}", flush=True)
            if stop.wait(activity.pause_s):
                return

    with ThreadPoolExecutor(len(activities)) as pool:
        running = [pool.submit(repeat, activity) for activity in activities]
        try:
            yield done
        finally:
            stop.set()
            print(f"succeeded: {dict(done)}", flush=True)
    for repetition in running:
        repetition.result()
