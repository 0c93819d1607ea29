"""When the agent runs a starting task's health check itself, and what the results mean."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, WorkerBench, bench

from pyswarm.agent.engine import ContainerInfo, HealthCheck
from pyswarm.agent.engine.healthcheck import health_check_of
from pyswarm.agent.tasks import early_checks
from pyswarm.common.types import SECOND_NS, HealthConfig, Task, TaskState

RARE = HealthCheck(command=("check",), interval_s=300, timeout_s=30)


def engine_with(check: HealthCheck, exit_code: int | None) -> FakeEngine:
    engine = FakeEngine()
    engine.health["web.1"], engine.health_check, engine.exec_result = "starting", check, exit_code
    return engine


async def started(node: WorkerBench, task: Task) -> None:
    await node.reaches(task, TaskState.STARTING)
    async with asyncio.timeout(10):
        while not node.worker.statuses[task.id].has_process:  # noqa: ASYNC110 - the worker waits for a disk
            await asyncio.sleep(0.005)


async def pass_time(node: WorkerBench, duration_s: int) -> None:
    for _ in range(duration_s * 2):
        await node.clock.advance(0.5)
        await asyncio.sleep(0.001)


async def test_early_checks_never_fail_a_task_and_end_at_the_first_success(tmp_path: Path) -> None:
    engine, task = engine_with(RARE, 1), a_task(NODE)
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await started(node, task)
        await pass_time(node, 40)
        assert node.state(task) is TaskState.STARTING
        assert 10 <= engine.count("exec") <= 16
        engine.exec_result = 0
        await pass_time(node, 4)
        await node.reaches(task, TaskState.RUNNING, passing=False)
        count = engine.count("exec")
        await pass_time(node, 10)
        assert engine.count("exec") == count
        engine.becomes(task.container_name, "unhealthy")
        await node.reaches(task, TaskState.FAILED)


async def test_a_slow_check_is_not_started_again_when_the_task_is_inspected(tmp_path: Path) -> None:
    engine, task = engine_with(RARE, None), a_task(NODE)
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await started(node, task)
        for _ in range(4):
            await pass_time(node, 5)
            await node.worker.audit()
        engine.exec_result = 0
        await node.reaches(task, TaskState.RUNNING)
        assert engine.count("exec") == 1


async def test_a_container_that_exposes_a_port_is_checked_once_it_listens(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    listening = {("udp", 40000)}
    monkeypatch.setattr(early_checks, "reachable_ports", lambda *_: listening)
    engine, task = engine_with(RARE, 0), a_task(NODE)
    engine.add(task.container_name, task.id, NODE, exposed_ports=frozenset({"5432/tcp"}))
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await started(node, task)
        await pass_time(node, 10)
        assert engine.count("exec") == 0
        listening.add(("tcp", 5433))
        await node.reaches(task, TaskState.RUNNING)


@pytest.mark.parametrize(
    ("check", "count"), [(replace(RARE, interval_s=2), 0), (replace(RARE, start_interval_s=12), 2)]
)
async def test_a_short_interval_and_a_start_interval_are_kept(
    tmp_path: Path, check: HealthCheck, count: int
) -> None:
    engine, task = engine_with(check, 1), a_task(NODE)
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await started(node, task)
        await pass_time(node, 30)
        assert engine.count("exec") == count


def test_the_command_is_the_one_that_the_engine_runs() -> None:
    in_shell = {"Healthcheck": {"Test": ["CMD-SHELL", "a b"]}}
    assert health_check_of(in_shell) == HealthCheck(command=("/bin/sh", "-c", "a b"), interval_s=30, timeout_s=30)
    own_shell = health_check_of({**in_shell, "Shell": ["bash", "-ec"]})
    assert own_shell is not None
    assert own_shell.command == ("bash", "-ec", "a b")
    direct = {"Healthcheck": {"Test": ["CMD", "check"], "Interval": 300 * 10**9}}
    assert health_check_of(direct) == RARE
    assert health_check_of({"Healthcheck": {"Test": ["NONE"]}}) is None


@pytest.mark.parametrize(
    ("script", "is_early"),
    [("curl -f x || kill 1", False), ("x || /bin/pkill app", False), ("curl x/skills", True)],
)
def test_a_command_that_can_end_the_container_is_not_run_early(script: str, is_early: bool) -> None:
    container = ContainerInfo(
        id="c", name="c", task_id="t", health_check=replace(RARE, command=("sh", "-c", script))
    )
    assert (early_checks.early_check_of(container, a_task(NODE)) is not None) is is_early


def test_the_start_interval_of_the_task_counts_although_the_engine_does_not_show_it() -> None:
    task = a_task(NODE)
    given = replace(task.spec.container_spec, healthcheck=HealthConfig(start_interval_ns=300 * SECOND_NS))
    task = replace(task, spec=replace(task.spec, container_spec=given))
    assert (
        early_checks.early_check_of(ContainerInfo(id="c", name="c", task_id="t", health_check=RARE), task) is None
    )


async def test_only_the_engine_checks_during_the_start_period(tmp_path: Path) -> None:
    engine, task = engine_with(replace(RARE, start_period_s=20), 0), a_task(NODE)
    async with bench(tmp_path, engine) as node:
        engine.add(task.container_name, task.id, NODE, started_s=node.clock.now())
        await node.worker.complete([task])
        await started(node, task)
        await pass_time(node, 10)
        assert engine.count("exec") == 0
        await node.reaches(task, TaskState.RUNNING)


async def test_a_container_that_never_listens_is_checked_after_a_while(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(early_checks, "reachable_ports", lambda *_: set())
    engine, task = engine_with(RARE, 0), a_task(NODE)
    engine.add(task.container_name, task.id, NODE, exposed_ports=frozenset({"80/tcp"}))
    async with bench(tmp_path, engine, assigned=[task]) as node:
        await started(node, task)
        await pass_time(node, 40)
        assert engine.count("exec") == 1


@pytest.mark.parametrize(("port", "is_ready"), [(22, False), (5432, True)])
async def test_only_exposed_ports_count_in_a_shared_namespace(
    port: int, is_ready: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(early_checks, "reachable_ports", lambda *_: {("tcp", port)})
    container = ContainerInfo(id="c", name="c", task_id="t", exposed_ports=frozenset({"5432/tcp"}))
    sidecar = replace(a_task(NODE), network_container="owner")
    assert await early_checks._may_be_ready(container, sidecar) is is_ready
