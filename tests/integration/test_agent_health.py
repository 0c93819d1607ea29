"""Health checks of a real Docker Engine, and the states that the agent derives from them."""

import asyncio
from pathlib import Path

import pytest
from support.agents import SLEEPER, a_task, an_agent, until
from support.dispatcher import FakeDispatcher, agent_identity
from support.dockerd import Dockerd
from support.pki import Pki

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.types import SECOND_NS, Task, TaskState
from pyswarm.common.types.container import BindOptions, HealthConfig, Mount

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

S = TaskState


HEALTH = HealthConfig(
    test=("CMD-SHELL", "test -e /tmp/well"), interval_ns=SECOND_NS // 5, timeout_ns=SECOND_NS, retries=3,
    start_period_ns=600 * SECOND_NS,
)  # fmt: skip


async def test_a_task_runs_once_it_is_healthy_even_if_the_agent_restarts(
    dockerd: Dockerd, engine: DockerEngine, tmp_path: Path
) -> None:
    pki = Pki()
    identity = agent_identity(pki)
    task = a_task(identity.node_id, healthcheck=HEALTH, hostname="{{.Service.Name}}-{{.Node.Hostname}}")
    unchecked = a_task(identity.node_id, healthcheck=HealthConfig(test=("NONE",)), slot=2)
    async with FakeDispatcher(pki) as leader:
        agent = an_agent(identity, [leader.addr], engine, tmp_path)
        await agent.start()
        leader.assign(items=[task, unchecked])
        await leader.until((unchecked, S.RUNNING), (task, S.STARTING))
        await _until_health(engine, task, "starting")
        assert dockerd.docker("exec", task.container_name, "hostname").startswith("web-")
        await agent.stop()
        second = DockerEngine(dockerd.url)
        agent = an_agent(identity, [leader.addr], second, tmp_path)
        await agent.start()
        try:
            await until(lambda: agent.connected, "the agent to be back")
            assert agent.statuses[task.id].state is S.STARTING
            await _until_health(engine, task, "starting")
            dockerd.docker("exec", task.container_name, "touch", "/tmp/well")
            await leader.until((task, S.RUNNING), timeout_s=30)
            dockerd.docker("exec", task.container_name, "rm", "/tmp/well")
            await leader.until((task, S.FAILED), timeout_s=30)
            assert leader.statuses[task.id][-1].err.endswith("dockerexec: unhealthy container")
            assert not (await engine.inspect(task.container_name)).running
        finally:
            await agent.stop()
            await second.close()


async def _until_health(engine: DockerEngine, task: Task, health: str) -> None:
    async with asyncio.timeout(20):
        while (await engine.inspect(task.container_name)).health != health:  # noqa: ASYNC110 - only it knows
            await asyncio.sleep(0.05)


async def test_the_health_check_of_the_image_is_used(
    dockerd: Dockerd, engine: DockerEngine, tmp_path: Path
) -> None:
    dockerd.sh("mkdir", "-p", str(tmp_path / "image"))
    (tmp_path / "image" / "Dockerfile").write_text(
        "FROM busybox:latest\nHEALTHCHECK --interval=200ms --retries=2 CMD false\n"
    )
    dockerd.docker("build", "-q", "-t", "sick:1", str(tmp_path / "image"))
    pki = Pki()
    identity = agent_identity(pki)
    task = a_task(identity.node_id, ("sleep", "1000"), image="sick:1", grace_s=0)
    source = tmp_path / "made"
    mount = Mount(type="bind", source=str(source), target="/m", bind_options=BindOptions(create_mountpoint=True))
    bound = a_task(identity.node_id, SLEEPER, slot=2, mounts=(mount,))
    missing = a_task(
        identity.node_id, slot=3, mounts=(Mount(type="bind", source=str(tmp_path / "no"), target="/m"),)
    )
    async with FakeDispatcher(pki) as leader:
        agent = an_agent(identity, [leader.addr], engine, tmp_path / "agent")
        await agent.start()
        try:
            leader.assign(items=[task, bound, missing])
            await leader.until((task, S.FAILED), (bound, S.RUNNING), (missing, S.REJECTED), timeout_s=40)
            error = "task: non-zero exit (137): dockerexec: unhealthy container"
            assert leader.statuses[task.id][-1].err == error
            assert S.RUNNING not in {status.state for status in leader.statuses[task.id]}
            assert source.is_dir()
            assert "source path not found" in leader.statuses[missing.id][-1].err
        finally:
            await agent.stop()
