"""The agent's early health checks in containers of a real Docker Engine."""

from pathlib import Path

import pytest
from support.agents import a_task, an_agent, until
from support.dispatcher import FakeDispatcher, agent_identity
from support.dockerd import Dockerd
from support.pki import Pki

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.types import SECOND_NS, TaskState
from pyswarm.common.types.container import HealthConfig

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

# The first run hangs, and later runs fail until the file /tmp/well exists.
SCRIPT = "echo >>/tmp/runs; mkdir /tmp/hung && exec sleep 777; test -e /tmp/well"
RARE = HealthConfig(test=("CMD-SHELL", SCRIPT), interval_ns=300 * SECOND_NS, timeout_ns=3 * SECOND_NS, retries=1)


async def test_a_task_with_a_long_interval_runs_once_an_early_check_passes(
    dockerd: Dockerd, engine: DockerEngine, tmp_path: Path
) -> None:
    pki = Pki()
    identity = agent_identity(pki)
    task = a_task(identity.node_id, healthcheck=RARE)

    def in_container(script: str) -> str:
        return dockerd.docker("exec", task.container_name, "sh", "-c", script)

    async with FakeDispatcher(pki) as leader:
        agent = an_agent(identity, [leader.addr], engine, tmp_path)
        await agent.start()
        try:
            leader.assign(items=[task])
            await until(
                lambda: task.id in agent.statuses and agent.statuses[task.id].has_process,
                "the start",
                timeout_s=60,
            )
            await until(lambda: int(in_container("cat /tmp/runs | wc -l")) >= 3, "three checks", timeout_s=60)
            assert agent.statuses[task.id].state is TaskState.STARTING
            assert "sleep 777" not in in_container("ps -o args").splitlines()
            in_container("touch /tmp/well")
            await leader.until((task, TaskState.RUNNING), timeout_s=30)
            assert (await engine.inspect(task.container_name)).health == "starting"
        finally:
            await agent.stop()
