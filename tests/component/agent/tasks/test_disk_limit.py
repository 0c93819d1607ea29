"""A task whose writable layer outgrows ``--limit-disk`` is evicted."""

from pathlib import Path

from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, bench

from pyswarm.agent.tasks.watches.disk_limit import MEASURE_INTERVAL_S
from pyswarm.common.types import HostOptions, Task, TaskState

S = TaskState
LIMIT_BYTES = 64 << 20


def limited_task() -> Task:
    task = a_task(NODE)
    return replace(task, spec=replace(task.spec, pyswarm=HostOptions(disk_limit_bytes=LIMIT_BYTES)))


async def test_a_task_above_its_limit_is_evicted_and_its_container_removed(tmp_path: Path) -> None:
    task, unlimited = limited_task(), a_task(NODE, slot=2)
    async with bench(tmp_path, assigned=[task, unlimited]) as b:
        await b.reaches(task, S.RUNNING)
        b.engine.layer_bytes = LIMIT_BYTES
        await b.clock.advance(3 * MEASURE_INTERVAL_S)
        assert b.state(task) is S.RUNNING
        b.engine.layer_bytes = 100 << 20
        await b.reaches(task, S.FAILED)
        assert b.err(task) == "evicted: 100MiB on disk exceeds --limit-disk 64MiB"
        await until(lambda: task.container_name not in b.engine.found, "the container's removal")
        assert b.state(unlimited) is S.RUNNING


async def test_frequent_events_do_not_postpone_the_measurement(tmp_path: Path) -> None:
    task, engine = limited_task(), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        engine.layer_bytes = LIMIT_BYTES + 1
        for _ in range(12):
            await b.worker.incremental([task])
            await b.clock.advance(1)
        await b.reaches(task, S.FAILED, passing=False)


async def test_a_restarted_agent_goes_on_measuring(tmp_path: Path) -> None:
    task, engine = limited_task(), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
    engine.layer_bytes = LIMIT_BYTES + 1
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.FAILED)
