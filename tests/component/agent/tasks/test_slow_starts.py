"""A task that may start slowly outlives its health check's verdict, but only once and not for ever."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench

from pyswarm.common.causes import TaskCause
from pyswarm.common.services.start_times import SLOW_START_S

TASK = replace(a_task(NODE), may_start_slowly=True)


@pytest.fixture
def engine() -> FakeEngine:
    made = FakeEngine()
    made.health["web.1"] = "starting"
    return made


@pytest.fixture
async def node(tmp_path: Path, engine: FakeEngine) -> AsyncIterator[WorkerBench]:
    """Yields a node whose task the engine has called unhealthy for nearly all the time that a start may take."""
    async with bench(tmp_path, engine, assigned=[TASK]) as made:
        await made.reaches(TASK, S.STARTING)
        await until(lambda: made.worker.statuses[TASK.id].has_process, "the container runs")
        await made.clock.advance(SLOW_START_S - 60)
        engine.becomes(TASK.container_name, "unhealthy", "busy")
        await until(lambda: bool(made.worker.statuses[TASK.id].err), "the task has an error")
        assert made.worker.statuses[TASK.id].err == 'not healthy yet: the health check printed "busy"'
        yield made


async def test_a_task_serves_once_it_is_healthy_and_then_has_to_stay_so(
    node: WorkerBench, engine: FakeEngine
) -> None:
    engine.becomes(TASK.container_name, "healthy")
    await node.reaches(TASK, S.RUNNING)
    assert not node.worker.statuses[TASK.id].err
    engine.becomes(TASK.container_name, "unhealthy")
    await until(lambda: node.worker.statuses[TASK.id].is_out_of_service, "the task is unhealthy")


async def test_a_task_that_is_never_healthy_fails_in_the_end(node: WorkerBench) -> None:
    await node.clock.advance(60)
    await node.worker.audit()
    await node.reaches(TASK, S.FAILED)
    assert 'unhealthy container: the health check printed "busy"' in node.worker.statuses[TASK.id].err


async def test_the_pause_of_a_starting_task_is_reported_until_it_ends(
    node: WorkerBench, engine: FakeEngine
) -> None:
    engine.pause(TASK.container_name)
    await until(lambda: TaskCause.PAUSED in node.worker.statuses[TASK.id].causes, "the pause is reported")
    assert node.worker.statuses[TASK.id].state is S.STARTING
    engine.pause(TASK.container_name, paused=False)
    await until(lambda: TaskCause.AWAITS_HEALTH in node.worker.statuses[TASK.id].causes, "the task waits again")
    assert TaskCause.PAUSED not in node.worker.statuses[TASK.id].causes
