"""A node says what a task waits for when a step or a write to the task database hangs."""

import asyncio
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench, wanted

from pyswarm.agent.engine import EngineError
from pyswarm.agent.tasks import db
from pyswarm.agent.tasks.step_timer import START_LIMIT_S, STEP_LIMIT_S
from pyswarm.common.causes import TaskCause
from pyswarm.common.types import Task, TaskStatus

NO_EXIT = "tried to kill container, but did not receive an exit event"


class StuckEngine(FakeEngine):
    """An engine whose call ``stuck`` does not return until ``freed`` is set. A stop fails instead."""

    def __init__(self, stuck: str) -> None:
        super().__init__()
        self.stuck, self.freed = stuck, asyncio.Event()

    async def _asked(self, call: str, about: str = "") -> None:
        await super()._asked(call, about)
        if call == self.stuck == "stop" and not self.freed.is_set():
            raise EngineError(NO_EXIT)
        if call == self.stuck:
            await self.freed.wait()


def reported(node: WorkerBench, task: Task) -> TaskStatus:
    return dict(node.reports.batch())[task.id].status


async def test_a_container_that_cannot_be_killed_is_reported_with_the_error_of_the_engine(tmp_path: Path) -> None:
    task, engine = replace(a_task(NODE), stop_grace_ns=10 * 10**9), StuckEngine("stop")
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        await node.worker.incremental([wanted(task, S.SHUTDOWN)])
        await until(lambda: engine.count("stop") > 0, "the engine is called")
        await node.clock.advance(5)
        await node.worker.engine_up()  # An inspection between two attempts does not restart the time.
        inspections = engine.count("inspect")
        await node.clock.advance(STEP_LIMIT_S)
        assert engine.count("inspect") > inspections
        assert not reported(node, task).err, "the grace period is added to the limit"
        await node.clock.advance(6)
        status = reported(node, task)
        assert status.err == f"it has waited over 30 s for the engine to stop its container: {NO_EXIT}"
        assert status.causes == (TaskCause.STEP_HANGS,)
        engine.freed.set()
        await node.reaches(task, S.SHUTDOWN)
        assert (reported(node, task).err, reported(node, task).causes) == ("", ())


@pytest.mark.parametrize(("call", "awaited"), [("create", "to be set up"), ("start", "its container to start")])
async def test_a_call_that_does_not_return_is_reported_until_it_does(
    tmp_path: Path, call: str, awaited: str
) -> None:
    task, engine = a_task(NODE), StuckEngine(call)
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await until(lambda: engine.count(call) > 0, "the engine is called")
        await node.clock.advance(START_LIMIT_S + 1)
        assert reported(node, task).err.endswith(awaited)
        engine.freed.set()
        await node.reaches(task, S.RUNNING)
        assert not reported(node, task).err


async def test_a_removal_that_hangs_is_reported_by_the_node(tmp_path: Path) -> None:
    task, engine = a_task(NODE), StuckEngine("remove")
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        await node.worker.complete([])
        await until(lambda: engine.count("remove") > 0, "the engine is called")
        await node.clock.advance(START_LIMIT_S + 1)
        failure = node.worker.hanging_removal
        assert failure is not None
        assert (
            failure.detail == f"{task.name}: it has waited over 60 s for its container and volumes to be removed"
        )
        engine.freed.set()
        await until(lambda: node.worker.hanging_removal is None, "the task is removed")


async def test_a_long_pull_does_not_count(tmp_path: Path) -> None:
    task, engine = a_task(NODE), StuckEngine("image")
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await until(lambda: engine.count("image") > 0, "the engine is called")
        await node.clock.advance(3 * START_LIMIT_S)
        assert (reported(node, task).state, reported(node, task).err) == (S.PREPARING, "")


async def test_a_hanging_disk_holds_up_no_assignment_and_no_end_of_a_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    thawed, write = threading.Event(), db.TaskDB.write

    def frozen_write(database: db.TaskDB, changes: Sequence[db.Change]) -> None:
        thawed.wait()
        write(database, changes)

    monkeypatch.setattr(db.TaskDB, "write", frozen_write)
    monkeypatch.setattr(db, "WRITE_LIMIT_S", 0.05)
    task = a_task(NODE)
    async with bench(tmp_path) as node:
        node.clock.waits_for_threads = False
        try:
            await asyncio.wait_for(node.worker.complete([task]), 10)
            assert "tasks.db has hung for over" in node.journal.error
            await node.reaches(task, S.STARTING, passing=False)
            await node.clock.advance(STEP_LIMIT_S + 1)
            assert reported(node, task).err.endswith("for the node's disk to store the task")
            await node.worker.incremental([wanted(task, S.SHUTDOWN)])
            await node.reaches(task, S.SHUTDOWN)
            assert node.engine.count("start") == 0
        finally:
            thawed.set()
        await until(lambda: not node.journal.error, "the disk is writable again")
