"""A task whose process has ended gets no traffic, although its engine has not said so."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import BlockedEngine, FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench, wanted

from pyswarm.common.types import Task


def is_serving(node: WorkerBench, task: Task) -> bool:
    """Returns whether the managers would send traffic to the task after its last report."""
    return replace(task, status=dict(node.reports.batch())[task.id].status).is_serving


@pytest.mark.parametrize(
    ("code", "cause", "state", "error"),
    [
        (0, "", S.COMPLETE, ""),
        (3, "", S.FAILED, "task: non-zero exit (3)"),
        (0, "shut down", S.FAILED, "shut down"),
    ],
)
async def test_only_the_ended_task_loses_its_traffic_and_the_engine_says_later_how_it_ended(
    tmp_path: Path, code: int, cause: str, state: S, error: str
) -> None:
    ended, living = a_task(NODE), a_task(NODE, slot=2)
    async with bench(tmp_path, assigned=[ended, living]) as node:
        await node.reaches(ended, S.RUNNING)
        await node.reaches(living, S.RUNNING)
        node.engine.go_down()
        node.engine.exit(ended.container_name, code)
        node.engine.interruptions[ended.container_name] = cause
        await node.clock.advance(1)
        assert not is_serving(node, ended)
        await node.worker.incremental([wanted(ended, S.SHUTDOWN)])  # The dispatcher answers so.
        await node.clock.advance(30)
        assert is_serving(node, living)
        node.engine.come_back()
        await node.reaches(ended, state)
        assert (node.err(ended), node.worker.statuses[ended.id].was_interrupted) == (error, bool(cause))


async def test_an_engine_that_hangs_does_not_delay_the_report(tmp_path: Path) -> None:
    task, engine = a_task(NODE), BlockedEngine()
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        engine.blocked.add("inspect")
        engine.exit(task.container_name)
        await until(engine.waiting.is_set, "the inspection hangs")
        await node.clock.advance(1)
        assert not is_serving(node, task)


async def test_an_agent_that_starts_without_an_engine_finds_the_ended_task(tmp_path: Path) -> None:
    task, engine = a_task(NODE), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
    engine.go_down()
    engine.exit(task.container_name)
    async with bench(tmp_path, engine) as node:
        await node.clock.advance(1)
        assert not is_serving(node, task)


async def test_an_engine_that_still_shows_the_container_as_running_gets_time_before_the_stop(
    tmp_path: Path,
) -> None:
    task, engine = a_task(NODE), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        engine.exit(task.container_name)
        engine.found[task.container_name] = replace(engine.found[task.container_name], running=True)
        await node.clock.advance(1)
        await node.worker.incremental([wanted(task, S.SHUTDOWN)])
        await node.clock.advance(5)
        assert (is_serving(node, task), engine.count("stop")) == (False, 0)
        await node.reaches(task, S.FAILED)
