"""The agent when it restarts, when its engine does, and when its database is lost."""

import asyncio
import sqlite3
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest
from support.agents import RememberingOverlay, a_network, a_task, until
from support.fake_engine import BlockedEngine, FakeEngine
from support.worker_bench import NODE, S, bench, wanted

from pyswarm.agent.agent import DATABASE
from pyswarm.agent.engine import EngineError, EngineUnavailable
from pyswarm.agent.host.engine_monitor import AUDIT_S, DESCRIBE_S, ENGINE_TIMEOUT_S
from pyswarm.agent.network.dataplane import local
from pyswarm.agent.tasks.db import Change, PutTask, TaskDB, TaskRecord
from pyswarm.common.errors import PyswarmError
from pyswarm.common.types import TaskStatus
from pyswarm.overlay.api import OverlayError


async def test_states_are_kept_while_the_engine_is_away(tmp_path: Path) -> None:
    running, ending, new = (a_task(NODE, slot=slot) for slot in (1, 2, 3))
    async with bench(tmp_path, assigned=[running, ending]) as b:
        await b.reaches(running, S.RUNNING)
        await b.reaches(ending, S.RUNNING)
        b.engine.go_down()
        await until(lambda: not b.health.up, "the engine's absence to be seen")
        assert b.health.description.engine_error
        await b.worker.incremental([new])
        b.engine.exit(ending.container_name, 4)
        await b.clock.advance(60)
        assert (b.state(running), b.state(ending)) == (S.RUNNING, S.RUNNING)
        starts = b.engine.count("start")
        b.engine.come_back()
        await b.reaches(ending, S.FAILED)
        await b.reaches(new, S.RUNNING)
        assert b.err(ending) == "task: non-zero exit (4)"
        assert b.state(running) is S.RUNNING
        assert b.engine.count("start") == starts + 1


class EndingEngine(FakeEngine):
    """A fake engine that shuts down during the first call named ``last_call``, and fails that call."""

    last_call = ""

    async def _asked(self, call: str, about: str = "") -> None:
        await super()._asked(call, about)
        if call == self.last_call:
            self.last_call = ""
            self.go_down()
            raise EngineError("context canceled")


@pytest.mark.parametrize("call", ["image", "create", "start"])
async def test_a_step_that_the_end_of_the_engine_cuts_short_is_tried_again(tmp_path: Path, call: str) -> None:
    task, engine = a_task(NODE), EndingEngine()
    engine.last_call = call
    async with bench(tmp_path, engine=engine, assigned=[task]) as b:
        await until(lambda: not engine.up, "the engine's end")
        await b.clock.advance(60)
        engine.come_back()
        await b.reaches(task, S.RUNNING)


async def test_a_host_renamed_and_an_engine_reloaded_are_described_again(tmp_path: Path) -> None:
    async with bench(tmp_path) as b:
        await until(lambda: b.health.description.hostname == "h1", "the first description")
        await until(lambda: b.engine.count("events") == 1, "the engine's events to be followed")
        b.engine.reload(disk="ssd")
        await until(lambda: b.health.description.engine.labels == {"disk": "ssd"}, "the reload to be heard of")
        b.engine.hostname = "renamed"
        for _ in range(2):
            await b.clock.advance(DESCRIBE_S)
        await until(lambda: b.health.description.hostname == "renamed", "the host to be looked at again")
        assert b.health.up
        assert b.engine.count("describe") <= 4


async def test_a_task_not_started_yet_ends_without_an_engine(tmp_path: Path) -> None:
    task = a_task(NODE)
    engine = FakeEngine()
    engine.go_down()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.PREPARING)
        await b.worker.incremental([wanted(task, S.SHUTDOWN)])
        await b.reaches(task, S.SHUTDOWN)


async def test_after_a_restart_what_runs_is_adopted_and_what_ended_reports_its_exit(tmp_path: Path) -> None:
    network = a_network()
    running = a_task(NODE, networks=[(network, 5)])
    ended = a_task(NODE, slot=2)
    engine, overlay = FakeEngine(), RememberingOverlay()
    async with bench(tmp_path, engine, assigned=[network, running, ended]) as b:
        await b.reaches(running, S.RUNNING)
        await b.reaches(ended, S.RUNNING)
    engine.exit(ended.container_name, 6)
    overlay.networks.clear()
    before = len(engine.calls)
    async with bench(tmp_path, engine, overlay=overlay) as b:
        await b.reaches(ended, S.FAILED)
        assert b.err(ended) == "task: non-zero exit (6)"
        assert b.state(running) is S.RUNNING
        await until(lambda: network.id in overlay.networks, "the overlay to be restored")
        await b.clock.advance(60)
        acted = {call.partition(" ")[0] for call in engine.calls[before:]}
        assert not acted & {"start", "stop", "remove", "create", "network-remove"}
        assert dict(b.reports.batch())[ended.id].status.state is S.FAILED


async def test_a_restarted_agent_reports_again_what_the_leader_has_accepted(tmp_path: Path) -> None:
    task, engine = a_task(NODE), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        b.reports.acknowledged(b.reports.batch())
    engine.go_down()  # Without an engine, a report can only come from the database.
    async with bench(tmp_path, engine) as b:
        assert dict(b.reports.batch())[task.id].status.state is S.RUNNING


async def test_a_container_is_not_started_again_if_the_agent_stopped_before_recording_it(tmp_path: Path) -> None:
    task = a_task(NODE)
    db = TaskDB(tmp_path / DATABASE)
    db.open()
    db.write([PutTask(TaskRecord(task=task, status=TaskStatus(state=S.STARTING)))])
    db.close()
    engine = FakeEngine()
    engine.add(task.container_name, task.id, NODE)
    engine.exit(task.container_name, 3)
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.FAILED)
        assert engine.count("start") == 0


async def test_without_its_database_the_agent_adopts_by_label(tmp_path: Path) -> None:
    running = a_task(NODE)
    engine = FakeEngine()
    async with bench(tmp_path, engine, assigned=[running]) as b:
        await b.reaches(running, S.RUNNING)
    (tmp_path / DATABASE).write_bytes(b"garbage" * 2000)
    seen = msgspec.structs.replace(running, status=TaskStatus(state=S.RUNNING))
    async with bench(tmp_path, engine, assigned=[seen]) as b:
        await b.reaches(running, S.RUNNING)
        await b.clock.advance(5)
        assert engine.count("start") == 1
        assert engine.found[running.container_name].running


async def test_containers_without_a_task_are_removed_only_after_the_first_full_set(tmp_path: Path) -> None:
    engine = FakeEngine()
    engine.add("web.9.unknown", "unknown", NODE, running=True, started=True)
    engine.add("web.1.other", "other", "another-node", running=True, started=True)
    async with bench(tmp_path, engine) as b:
        await until(lambda: b.health.up, "the engine to be seen")
        await b.clock.advance(30)
        assert set(engine.found) == {"web.9.unknown", "web.1.other"}
        await b.worker.complete([])
        await until(lambda: set(engine.found) == {"web.1.other"}, "the unknown container to be removed")


async def test_a_container_is_not_started_before_that_is_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Or else it would be started a second time after a restart of the agent. The disk is full for a while."""
    task, refused, write = a_task(NODE), list[Change](), TaskDB.write

    def full(self: TaskDB, changes: Sequence[Change]) -> None:
        starting = [c for c in changes if isinstance(c, PutTask) and c.record.status.state is S.STARTING]
        refused.extend(starting)
        if starting:
            raise sqlite3.OperationalError("database or disk is full")
        write(self, changes)

    monkeypatch.setattr(TaskDB, "write", full)
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.STARTING)
        for tries in (1, 2):
            await until(lambda tries=tries: len(refused) >= tries, "another try to store it")  # type: ignore[misc]
            await b.clock.advance(10)
        assert b.engine.count("start") == 0
        monkeypatch.setattr(TaskDB, "write", write)
        await b.reaches(task, S.RUNNING)


async def test_tasks_are_removed_while_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    task, engine = a_task(NODE), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)

    def full(_self: TaskDB, _changes: Sequence[Change]) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setattr(TaskDB, "write", full)
    async with asyncio.timeout(30), bench(tmp_path, engine, assigned=[wanted(task, S.REMOVE)]):
        await until(lambda: not engine.found, "its container to be removed")


async def test_a_running_orphan_is_stopped(tmp_path: Path) -> None:
    orphan = msgspec.structs.replace(a_task(NODE), status=TaskStatus(state=S.ORPHANED))
    engine = FakeEngine()
    engine.add(orphan.container_name, orphan.id, NODE, running=True, started=True)
    async with bench(tmp_path, engine, assigned=[orphan]):
        await until(lambda: not engine.found[orphan.container_name].running, "the orphan to be stopped")
    asked = [call.partition(" ")[0] for call in engine.calls]
    assert asked.index("cut-off") < asked.index("stop"), "others may have its addresses"


@pytest.mark.parametrize("desired", [S.RUNNING, S.SHUTDOWN])
async def test_a_task_given_up_as_lost_is_disconnected_before_it_is_stopped(tmp_path: Path, desired: S) -> None:
    network = a_network()
    task = a_task(NODE, networks=[(network, 5)])
    engine = BlockedEngine()
    async with bench(tmp_path, engine, assigned=[network, task]) as b:
        await b.reaches(task, S.RUNNING)
    engine.blocked.add("stop")
    given_up = msgspec.structs.replace(task, status=TaskStatus(state=S.ORPHANED), desired_state=desired)
    async with bench(tmp_path, engine, assigned=[network, given_up]) as b:
        await until(lambda: engine.waiting.is_set(), "the task to be told to end")
        asked = [call.partition(" ")[0] for call in engine.calls]
        assert asked.index("cut-off") < asked.index("stop")
        assert task.container_name not in engine.attachments
        engine.release()
        await b.reaches(task, S.SHUTDOWN)


async def test_tasks_of_a_removed_node_are_disconnected_but_stopping_tasks_are_not(tmp_path: Path) -> None:
    network = a_network()
    lost, ending = (a_task(NODE, networks=[(network, number)], slot=number) for number in (5, 6))
    async with bench(tmp_path, assigned=[network, lost, ending]) as b:
        await b.reaches(lost, S.RUNNING)
        await b.reaches(ending, S.RUNNING)
        await b.worker.incremental([wanted(ending, S.SHUTDOWN)])
        await b.reaches(ending, S.SHUTDOWN)
        assert b.engine.count("cut-off") == 0, "what is still asked of it is answered in its grace period"
        await b.worker.complete([])
        await b.reaches(lost, None)
        assert [call for call in b.engine.calls if "cut-off" in call] == [f"cut-off {lost.container_name}"]


@pytest.mark.parametrize(
    "failure", [OverlayError("the bridge is not there yet"), EngineUnavailable("the engine did not answer")]
)
async def test_a_network_that_cannot_be_restored_at_once_is_restored_later(
    tmp_path: Path, failure: PyswarmError
) -> None:
    network = a_network()
    task = a_task(NODE, networks=[(network, 5)])
    engine, overlay = FakeEngine(), RememberingOverlay()
    async with bench(tmp_path, engine, assigned=[network, task]) as b:
        await b.reaches(task, S.RUNNING)
    overlay.failures = [failure]
    async with bench(tmp_path, engine, overlay=overlay) as b:
        await until(lambda: not overlay.failures, "the first try")
        await b.clock.advance(AUDIT_S)
        await until(lambda: network.id in overlay.networks, "the second try")


async def test_a_leftover_network_goes_later_if_the_engine_does_not_list_it_at_first(tmp_path: Path) -> None:
    engine = SlowEngine()
    await engine.ensure_network(local(a_network()))
    async with bench(tmp_path, engine, assigned=[]) as b:
        await until(lambda: engine.count("networks"), "the first try")
        await b.clock.settle()
        engine.is_slow = False
        await b.clock.advance(AUDIT_S)
        await until(lambda: not engine.networks, "the network to be removed")


class SlowEngine(FakeEngine):
    """Does not list its networks in time, but answers all else."""

    is_slow = True

    async def network_ids(self) -> Sequence[str]:
        found = await super().network_ids()
        if self.is_slow:
            raise EngineUnavailable("the engine did not answer in time")
        return found


async def test_the_end_of_a_container_is_noticed_even_without_an_event(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        found = b.engine.found[task.container_name]
        b.engine.found[task.container_name] = msgspec.structs.replace(found, running=False, exit_code=8)
        await b.reaches(task, S.FAILED)


async def test_an_engine_that_hangs_counts_as_absent(tmp_path: Path) -> None:
    task = a_task(NODE)
    engine = HangingEngine()
    async with bench(tmp_path, engine, assigned=[task]) as b:
        await b.reaches(task, S.RUNNING)
        engine.hangs = True
        await b.clock.advance(16)
        await until(lambda: "did not answer" in b.health.description.engine_error, "the hang to be noticed")
        engine.hangs = False
        await b.clock.advance(5)
        await until(lambda: b.health.up, "the engine's return")
        assert b.state(task) is S.RUNNING


async def test_an_engine_counts_as_lost_after_a_minute_and_until_it_is_back(tmp_path: Path) -> None:
    async with bench(tmp_path) as b:
        await until(lambda: b.health.up, "the engine")
        b.engine.go_down()
        await b.clock.advance(ENGINE_TIMEOUT_S - 3)
        assert b.health.description.engine_error
        assert not b.health.description.engine_lost
        await b.clock.advance(6)
        assert b.health.description.engine_lost
        b.engine.come_back()
        await b.clock.advance(3)
        assert b.health.description == await b.engine.describe()
        # A second absence is measured from its own start.
        b.engine.go_down()
        await b.clock.advance(ENGINE_TIMEOUT_S - 3)
        assert not b.health.description.engine_lost


async def test_an_engine_that_cannot_list_its_containers_counts_as_lost(tmp_path: Path) -> None:
    engine = HangingEngine()
    async with bench(tmp_path, engine) as b:
        await until(lambda: b.health.up, "the engine")
        engine.hangs, engine.knows_itself = True, True
        await b.clock.advance(ENGINE_TIMEOUT_S + AUDIT_S + 3)
        assert b.health.description.engine_lost
        engine.hangs = False
        await b.clock.advance(3)
        assert not b.health.description.engine_lost


class HangingEngine(FakeEngine):
    """Keeps its connections but answers nothing, which its client reports as an error after a while; with
    ``knows_itself`` it still describes itself."""

    hangs = False
    knows_itself = False

    async def _asked(self, call: str, about: str = "") -> None:
        await super()._asked(call, about)
        if self.hangs and not (self.knows_itself and call == "describe"):
            raise EngineUnavailable(f"the engine did not answer within 30 s ({call})")
