"""A sidecar runs only while the task whose network it uses is up, without the managers' help."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, until
from support.fake_engine import BlockedEngine, FakeEngine
from support.worker_bench import NODE, bench, wanted

from pyswarm.agent.engine import HealthCheck
from pyswarm.common.types import HostOptions, Task, TaskState


def pair() -> tuple[Task, Task]:
    owner, sidecar = a_task(NODE), a_task(NODE, slot=2)
    spec = replace(sidecar.spec, pyswarm=HostOptions(network_service=owner.service_name))
    return owner, replace(sidecar, spec=spec, network_container=owner.container_name)


async def test_it_starts_once_its_owner_is_healthy_and_ends_once_that_is_not(tmp_path: Path) -> None:
    owner, sidecar = pair()
    engine = FakeEngine()
    engine.health[owner.name] = "starting"
    async with bench(tmp_path, engine, assigned=[sidecar, owner]) as b:
        await b.reaches(owner, TaskState.STARTING)
        await b.reaches(sidecar, TaskState.PREPARING)
        await until(lambda: b.engine.count("start"), "the owner's container is started")
        await b.clock.advance(60)
        assert (b.state(sidecar), b.engine.count("start")) == (TaskState.PREPARING, 1)
        b.engine.becomes(owner.container_name, "healthy")
        await b.reaches(sidecar, TaskState.RUNNING)
        b.engine.becomes(owner.container_name, "unhealthy")
        await b.reaches(sidecar, TaskState.SHUTDOWN)


@pytest.mark.parametrize("desired", [TaskState.READY, TaskState.RUNNING])
async def test_it_ends_when_its_owner_crashes(tmp_path: Path, desired: TaskState) -> None:
    owner, sidecar = pair()
    async with bench(tmp_path, assigned=[owner, wanted(sidecar, desired)]) as b:
        await b.reaches(sidecar, desired)
        b.engine.exit(owner.container_name, 1)
        await b.reaches(sidecar, TaskState.SHUTDOWN)


async def test_its_owner_gets_the_stop_signal_only_after_it_has_ended(tmp_path: Path) -> None:
    owner, sidecar = pair()
    engine = BlockedEngine("stop")
    async with bench(tmp_path, engine=engine, assigned=[owner, sidecar]) as b:
        await b.reaches(sidecar, TaskState.RUNNING)
        await b.worker.incremental([wanted(owner, TaskState.SHUTDOWN)])
        await b.clock.advance(5)
        assert [call for call in engine.calls if call.startswith("stop")] == [f"stop {sidecar.container_name}"]
        engine.release()
        await b.reaches(owner, TaskState.SHUTDOWN)
        assert b.state(sidecar) is TaskState.SHUTDOWN


async def test_a_restart_of_the_agent_ends_neither(tmp_path: Path) -> None:
    owner, sidecar = pair()
    async with bench(tmp_path, assigned=[owner, sidecar]) as b:
        await b.reaches(sidecar, TaskState.RUNNING)
    async with bench(tmp_path, engine=b.engine, assigned=[owner, sidecar]) as again:
        await again.clock.advance(60)
        assert (again.state(sidecar), again.engine.count("stop")) == (TaskState.RUNNING, 0)
        again.engine.exit(owner.container_name, 1)
        await again.reaches(sidecar, TaskState.SHUTDOWN)


@pytest.mark.parametrize("net_admin", [False, True])
async def test_it_waits_long_only_for_the_health_of_a_possible_vpn(tmp_path: Path, net_admin: bool) -> None:
    owner, sidecar = pair()
    engine = FakeEngine()
    engine.health[owner.name], engine.health_check = (
        "starting",
        HealthCheck(command=("c",), interval_s=2, timeout_s=1),
    )
    engine.add(owner.container_name, owner.id, NODE, net_admin=net_admin)
    async with bench(tmp_path, engine, assigned=[sidecar, owner]) as b:
        await b.reaches(sidecar, TaskState.PREPARING)
        await until(lambda: b.worker.statuses[owner.id].has_process, "the owner's container runs")
        if net_admin:
            await b.clock.advance(60)
            assert b.state(sidecar) is TaskState.PREPARING
        else:
            await b.reaches(sidecar, TaskState.RUNNING)
        assert b.state(owner) is TaskState.STARTING
