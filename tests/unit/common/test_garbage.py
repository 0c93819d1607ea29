"""Cycles are freed by the clock, also those that Python's own collections no longer look at."""

import asyncio
import gc
import re
import weakref
from pathlib import Path

import pytest
from support.managers import eventually

from pyswarm.common.runtime import garbage


class Call:
    """Refers to itself, as a failed call does through its exception."""

    def __init__(self) -> None:
        self.error = self


async def test_an_old_cycle_is_freed_again_and_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "MAX_TIME_SHARE", 1)
    garbage.collect_regularly(interval_s=0.01)
    for _ in range(2):
        call, freed = Call(), asyncio.Event()
        weakref.finalize(call, freed.set)
        gc.collect(1)  # moves it to the oldest generation
        del call
        await asyncio.wait_for(freed.wait(), 60)


def private_mib() -> float:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path("/proc/self/status").read_text())[0]) / 1024


async def test_memory_between_blocks_that_stay_is_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "MAX_TIME_SHARE", 1)
    blocks = [b"x" * 65536 for _ in range(1024)]
    peak_mib, kept = private_mib(), blocks[63::64]
    del blocks
    garbage.collect_regularly(interval_s=0.01)
    await eventually(lambda: private_mib() < peak_mib - 48, "most of the 64 MiB is returned")
    assert len(kept) == 16
