"""The driver of a Raft node: which steps run on the event loop, and which on a thread."""

import asyncio
import threading
import time
from collections.abc import Iterator

import pytest

from pyswarm.manager.consensus.raft.driver import FinishStep, LoopDriver, Next, Pause, TakeStep


class Steps:
    """Work that notes on which thread each of its parts ran."""

    def __init__(self, *pieces: Next) -> None:
        self.pieces = pieces
        self.on_loop: list[bool] = []
        self._loop_thread = threading.get_ident()

    def work(self) -> Iterator[Next]:
        for piece in self.pieces:
            yield piece
            self.on_loop.append(threading.get_ident() == self._loop_thread)


async def ran(steps: Steps) -> list[bool]:
    driver = LoopDriver()
    driver.start(steps.work())
    async with asyncio.timeout(10):
        await driver.stopped()
    return steps.on_loop


async def test_short_steps_run_on_the_event_loop() -> None:
    assert await ran(Steps(Pause(0.0, True), TakeStep(False), FinishStep(False), Pause(0.001))) == [True] * 4


async def test_long_steps_and_writes_run_on_a_thread() -> None:
    assert await ran(Steps(TakeStep(True), TakeStep(False), FinishStep(True), FinishStep(False))) == [
        False,
        True,
        False,
        True,
    ]


async def test_the_loop_goes_on_while_a_write_hangs() -> None:
    writing, disk_answers = threading.Event(), threading.Event()
    seen: list[bool] = []

    def work() -> Iterator[Next]:
        yield FinishStep(writes=True)
        writing.set()
        seen.append(disk_answers.wait(5))

    driver = LoopDriver()
    driver.start(work())
    await asyncio.to_thread(writing.wait)
    disk_answers.set()
    await driver.stopped()
    assert seen == [True]


async def test_a_pause_ends_when_any_thread_wakes_the_driver() -> None:
    for wake in (lambda driver: driver.wake(), lambda driver: threading.Thread(target=driver.wake).start()):
        driver, steps = LoopDriver(), Steps(Pause(60.0, until_woken=True))
        driver.start(steps.work())
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert steps.on_loop == []
        wake(driver)
        async with asyncio.timeout(5):
            await driver.stopped()


async def test_a_wake_during_a_step_on_a_thread_ends_the_next_pause() -> None:
    working, go_on = threading.Event(), threading.Event()

    def work() -> Iterator[Next]:
        yield TakeStep(True)
        working.set()
        go_on.wait(5)
        yield Pause(60.0, until_woken=True)

    driver = LoopDriver()
    driver.start(work())
    await asyncio.to_thread(working.wait)
    driver.wake()
    go_on.set()
    async with asyncio.timeout(5):
        await driver.stopped()


async def test_a_pause_that_cannot_be_interrupted_lasts_its_full_time() -> None:
    driver, steps = LoopDriver(), Steps(Pause(0.05))
    began = time.monotonic()
    driver.start(steps.work())
    await asyncio.sleep(0)
    driver.wake()
    await driver.stopped()
    assert time.monotonic() - began >= 0.05


async def test_the_driver_stops_if_its_work_fails() -> None:
    for first in (TakeStep(False), TakeStep(True)):

        def work(first: Next = first) -> Iterator[Next]:
            yield first
            raise RuntimeError("not foreseen")

        told: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().set_exception_handler(
            lambda _loop, context, told=told: told.set_result(context["exception"])  # type: ignore[misc]
        )
        driver = LoopDriver()
        driver.start(work())
        async with asyncio.timeout(5):
            await driver.stopped()
            assert str(await told) == "not foreseen"


async def test_a_driver_whose_thread_cannot_start_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    driver = LoopDriver()
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError):
            driver.start(Steps().work())
    await asyncio.wait_for(driver.stopped(), 10)
