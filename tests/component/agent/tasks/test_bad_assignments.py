"""An assignment that cannot be applied, or a network that cannot be restored, harms nothing else."""

import asyncio
from pathlib import Path

import pytest
from support.agents import RememberingOverlay, a_network, a_task, until
from support.bad_objects import failing_objects, plant_bug
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, bench, wanted

from pyswarm.agent.host.engine_monitor import AUDIT_S
from pyswarm.agent.leader.session import decoded
from pyswarm.agent.tasks import transitions
from pyswarm.agent.tasks.manager import TaskManager
from pyswarm.proto.v1.dispatcher_pb2 import AssignmentChange

pytestmark = pytest.mark.usefixtures("failures")


@pytest.mark.parametrize(
    ("method", "before", "after"), [("__init__", None, S.RUNNING), ("assign", S.RUNNING, S.SHUTDOWN)]
)
async def test_an_assignment_that_fails_is_tried_again_while_the_others_go_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, before: S | None, after: S
) -> None:
    bad, good = a_task(NODE), a_task(NODE, slot=2)
    async with bench(tmp_path, assigned=[bad] if before else []) as node:
        await node.reaches(bad, before)
        plant_bug(monkeypatch, TaskManager, method, bad.id)
        await node.worker.incremental([wanted(bad, after), good])
        await node.reaches(good, S.RUNNING)
        assert (node.state(bad), failing_objects()) == (before, {("task", bad.id)})
        monkeypatch.undo()
        await node.reaches(bad, after)
        assert not failing_objects()


async def test_a_task_that_cannot_be_resumed_keeps_its_container_and_network_until_it_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    network, engine, overlay = a_network(), FakeEngine(), RememberingOverlay()
    bad, good = a_task(NODE, networks=[(network, 5)]), a_task(NODE, slot=2)
    async with bench(tmp_path, engine, overlay=overlay, assigned=[network, bad]) as node:
        await node.reaches(bad, S.RUNNING)
    plant_bug(monkeypatch, TaskManager, "__init__", bad.id)
    async with bench(tmp_path, engine, overlay=overlay, assigned=[network, bad, good]) as node:
        await node.reaches(good, S.RUNNING)
        await node.worker.audit()
        await node.clock.advance(AUDIT_S)
        assert (engine.count("stop"), list(overlay.networks)) == (0, [network.id])
        await node.worker.complete([good])
        await node.worker.audit()
        await until(lambda: engine.count("remove"), "the removal of the container")
        assert not failing_objects()


async def test_a_task_that_cannot_be_decoded_does_not_count_as_removed(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        unreadable = decoded(AssignmentChange(kind="task", id=task.id, object=b"\xc1"))
        await node.worker.complete([unreadable] if unreadable else [])
        await node.clock.advance(AUDIT_S)
        assert (node.state(task), failing_objects()) == (S.RUNNING, {("task", task.id)})
        await node.worker.incremental([task])
        assert not failing_objects()


async def test_a_status_that_cannot_be_stored_holds_up_no_other_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad, good = a_task(NODE), a_task(NODE, slot=2)
    async with bench(tmp_path, assigned=[bad]) as node:
        await node.reaches(bad, S.RUNNING)
        monkeypatch.setattr(transitions, "stopped", lambda status, *_: transitions.noted(status, "\udcff"))
        await node.worker.incremental([wanted(bad, S.SHUTDOWN)])
        await until(failing_objects, "the failure")
        assert failing_objects() == {("task", bad.id)}
        await node.worker.incremental([good])
        await node.reaches(good, S.RUNNING)


async def test_a_network_that_cannot_be_restored_keeps_no_other_network_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad, good = a_network(), a_network("other", 4200, "10.77.2.0/24")
    tasks = [a_task(NODE, slot=slot, networks=[(network, 5)]) for slot, network in enumerate((bad, good), 1)]
    engine, overlay = FakeEngine(), RememberingOverlay()
    async with bench(tmp_path, engine, assigned=[bad, good, *tasks]) as node:
        for task in tasks:
            await node.reaches(task, S.RUNNING)
    plant_bug(monkeypatch, RememberingOverlay, "attach", bad.id)
    async with bench(tmp_path, engine, overlay=overlay) as node:
        await until(lambda: good.id in overlay.networks and failing_objects(), "the good network")
        assert (node.health.up, failing_objects()) == (True, {("network", bad.id)})
        monkeypatch.undo()
        await node.worker.audit()
        await until(lambda: bad.id in overlay.networks and not failing_objects(), "the other network")


async def test_the_watch_of_a_process_runs_again_after_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    task = a_task(NODE)
    plant_bug(monkeypatch, FakeEngine, "until_exited", "")
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        await until(lambda: failing_objects() == {("task", task.id)}, "the failure")
        monkeypatch.undo()
        node.engine.go_down()
        node.engine.exit(task.container_name)
        async with asyncio.timeout(30):
            while not transitions.has_exited(node.worker.statuses[task.id]):
                await node.clock.advance(0.1)
