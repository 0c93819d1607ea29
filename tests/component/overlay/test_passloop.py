"""When the overlay's parts compare and repair."""

import asyncio

from support.agents import until

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.overlay.loops.passloop import PassLoop


class Passes:
    """Counts passes. Each lasts until ``go_on`` is set."""

    def __init__(self) -> None:
        self.begun = 0
        self.go_on = asyncio.Event()

    async def one(self) -> None:
        self.begun += 1
        await self.go_on.wait()


async def settle() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


async def test_reasons_that_come_before_a_pass_begins_cause_only_one() -> None:
    passes, collected = Passes(), asyncio.Event()

    async def collect() -> None:
        await collected.wait()

    loop = PassLoop("test", passes.one, collect=collect)
    loop.start()
    try:
        loop.wake()
        await settle()
        loop.wake()
        assert passes.begun == 0
        collected.set()
        await settle()
        assert passes.begun == 1
        loop.wake()  # this one comes too late for the pass that runs
        passes.go_on.set()
        await settle()
        assert passes.begun == 2
    finally:
        await loop.stop()


async def test_a_loop_stops_only_after_a_pass_that_somebody_else_has_begun() -> None:
    loop = PassLoop("test", Passes().one)
    loop.start()
    async with loop.turn:
        stopping = asyncio.ensure_future(loop.stop())
        await settle()
        assert not stopping.done()
    await stopping


async def test_a_pass_that_raises_is_repeated_after_its_cleanup(failures: FailureRecord) -> None:
    steps: list[str] = []

    async def one_pass() -> None:
        steps.append("pass")
        if len(steps) == 1:
            raise IndexError("a rule that nobody has expected")

    loop = PassLoop("rules", one_pass, after_failure=lambda: steps.append("cleanup"))
    loop.start()
    try:
        loop.wake()
        await until(lambda: steps == ["pass", "cleanup", "pass"], "the pass is repeated")
        assert (failures.failing(), [kept.part for kept in failures.tracebacks()]) == ([], ["overlay.rules"])
    finally:
        await loop.stop()
