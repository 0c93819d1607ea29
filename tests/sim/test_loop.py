"""The simulation's own event loop."""

import asyncio
import weakref

from sim.loop import SimLoop


def test_a_simulation_that_has_ended_keeps_no_finished_task() -> None:
    loop = SimLoop(lambda: 0.0)

    async def run_task() -> weakref.ref[asyncio.Task[None]]:
        task = loop.spawn(None, asyncio.sleep(1))
        await task
        return weakref.ref(task)

    finished_task = loop.run(run_task())
    assert finished_task() is None
