"""What an agent reports of a task that goes on running, although its ports do not answer or it loses processes."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, S, WorkerBench, bench, wanted

from pyswarm.agent.engine import OOM_EXIT_S, EngineEvent
from pyswarm.agent.engine.container_info import without_pause
from pyswarm.agent.host.engine_monitor import AUDIT_S
from pyswarm.common.causes import PortFault
from pyswarm.common.types import HostOptions, PortConfig, Task, TaskStatus
from pyswarm.overlay.api import AcceptQueues

OPEN, CLOSED, WAITING = AcceptQueues({80: 0}), AcceptQueues({9090: 0}), AcceptQueues({80: 3}, 7)


def server() -> Task:
    return replace(a_task(NODE), ports=(PortConfig(target_port=80, published_port=8080, publish_mode="host"),))


def reported(node: WorkerBench, task: Task) -> TaskStatus:
    return dict(node.reports.batch())[task.id].status


async def faults_after(node: WorkerBench, task: Task, *looks: AcceptQueues | None) -> list[PortFault | None]:
    """Lets each periodic check find the next of these states, and returns the verdict after each check."""
    faults = []
    for node.overlay.queues in looks:
        await node.clock.advance(AUDIT_S)
        await node.worker.audit()
        faults.append(reported(node, task).port_fault)
    return faults


@pytest.mark.parametrize(
    ("looks", "fault"),
    [
        pytest.param([OPEN, *[CLOSED] * 5], PortFault.CLOSED, id="closed"),
        pytest.param([WAITING] * 5, PortFault.STALLED, id="stalled"),
        pytest.param([CLOSED] * 6, None, id="never listened"),
        pytest.param([OPEN, *[CLOSED] * 3, OPEN, *[CLOSED] * 3], None, id="closed briefly"),
        pytest.param([AcceptQueues({80: 3}, accepted) for accepted in range(6)], None, id="busy"),
        pytest.param([AcceptQueues({80: 0, 5005: 1}, 7)] * 6, None, id="waiting at a debugger"),
        pytest.param([OPEN, *[None] * 6], None, id="unreadable"),
    ],
)
async def test_a_fault_of_the_ports_is_reported_after_a_minute_and_ends_at_once(
    tmp_path: Path, looks: list[AcceptQueues | None], fault: PortFault | None
) -> None:
    task = server()
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        *early, _, last = await faults_after(node, task, *looks)
        assert (set(early), last) == ({None}, fault)
        await node.worker.incremental([replace(task, status=reported(node, task))])
        assert await faults_after(node, task, AcceptQueues({80: 3}, 99)) == [None]


async def test_a_port_that_closes_before_the_first_periodic_check_is_missed_too(tmp_path: Path) -> None:
    task = server()
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        node.overlay.queues = OPEN
        await node.clock.advance(2)
        assert (await faults_after(node, task, *[CLOSED] * 5))[-1] is PortFault.CLOSED


async def test_every_port_counts_if_the_service_declares_none_unless_the_task_is_paused(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        node.engine.pause(task.container_name)
        await until(lambda: reported(node, task).is_paused, "the pause")
        assert set(await faults_after(node, task, *[WAITING] * 6)) == {None}
        node.engine.pause(task.container_name, paused=False)
        await until(lambda: not reported(node, task).is_paused, "the end of the pause")
        assert (await faults_after(node, task, *[WAITING] * 5))[-1] is PortFault.STALLED


async def test_a_task_that_a_backup_has_paused_may_leave_connections_waiting(tmp_path: Path) -> None:
    task = server()
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        running = node.engine.found[task.container_name]
        node.engine.found[task.container_name] = without_pause(replace(running, paused=True), {running.id})
        assert set(await faults_after(node, task, *[WAITING] * 8)) == {None}
        node.engine.found[task.container_name] = running
        assert (await faults_after(node, task, *[WAITING] * 5))[-1] is PortFault.STALLED


async def test_a_port_that_closes_with_a_stopped_sidecar_is_no_fault_of_its_owner(tmp_path: Path) -> None:
    owner, sidecar = server(), a_task(NODE, slot=2)
    spec = replace(sidecar.spec, pyswarm=HostOptions(network_service=owner.service_name))
    sidecar = replace(sidecar, spec=spec, network_container=owner.container_name)
    async with bench(tmp_path, assigned=[owner, sidecar]) as node:
        await node.reaches(sidecar, S.RUNNING)
        await node.reaches(owner, S.RUNNING)
        assert await faults_after(node, owner, OPEN) == [None]
        # A periodic check may still be under way, and must not find the port open after the sidecar has ended.
        node.overlay.queues = CLOSED
        await node.worker.incremental([wanted(sidecar, S.SHUTDOWN)])
        await node.reaches(sidecar, S.SHUTDOWN)
        assert set(await faults_after(node, owner, *[CLOSED] * 6)) == {None}
        assert (await faults_after(node, owner, OPEN, *[CLOSED] * 5))[-1] is PortFault.CLOSED


async def test_a_restart_of_the_agent_keeps_the_findings(tmp_path: Path) -> None:
    task, engine = server(), FakeEngine()
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        stored = replace(reported(node, task), port_fault=PortFault.CLOSED, memory_kills=2)
        await node.worker.incremental([replace(task, status=stored)])
    async with bench(tmp_path, engine) as node:
        assert set(await faults_after(node, task, CLOSED, CLOSED)) == {PortFault.CLOSED}
        assert reported(node, task).memory_kills == 2


async def test_only_the_kills_that_a_task_outlives_are_counted(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, S.RUNNING)
        for _ in range(3):
            node.worker.engine_event(EngineEvent(task.id, "oom"))
        for _ in range(3):
            await node.clock.advance(OOM_EXIT_S)
        assert reported(node, task).memory_kills == 3
        node.worker.engine_event(EngineEvent(task.id, "oom"))
        node.engine.exit(task.container_name, 137, oom_killed=True)
        await node.reaches(task, S.FAILED)
        await node.clock.advance(2 * OOM_EXIT_S)
        assert reported(node, task).memory_kills == 3
