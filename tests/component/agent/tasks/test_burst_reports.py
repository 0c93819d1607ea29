"""The reports of a worker that prepares several tasks of a large service at once."""

import asyncio
from pathlib import Path

from support.agents import a_task
from support.fake_engine import BlockedEngine
from support.worker_bench import NODE, S, bench


async def test_tasks_that_a_saturated_host_prepares_together_are_reported_together(tmp_path: Path) -> None:
    engine = BlockedEngine()
    old = [a_task(NODE, slot=slot) for slot in range(1, 9)]
    new = [a_task(NODE, slot=slot, desired=S.READY) for slot in range(1, 4)]
    async with bench(tmp_path, engine, assigned=old) as b:
        for task in old:
            await b.reaches(task, S.RUNNING)
        b.reports.acknowledged(b.reports.batch())
        b.is_saturated = True
        engine.blocked.add("create")
        await b.worker.incremental(new)
        for task in new:
            await b.reaches(task, S.PREPARING, passing=False)
        due = asyncio.create_task(b.reports.due(b.clock))
        await b.clock.advance(1)
        assert not due.done()
        engine.release()
        for task in new:
            await b.reaches(task, S.READY, passing=False)
        await b.clock.advance(0.01)
        assert due.done()
        assert [report.status.state for _, report in b.reports.batch()] == [S.READY] * 3
