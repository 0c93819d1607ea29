"""Containers of a real Docker Engine that are stopped or paused by someone other than the agent."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.agents import a_task, an_agent, until
from support.dispatcher import FakeDispatcher, agent_identity
from support.dockerd import Dockerd
from support.pki import Pki

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.engine.interruptions import ENGINE_STOPPED
from pyswarm.common.types import SECOND_NS, Task, TaskState, TaskStatus
from pyswarm.common.types.container import HealthConfig

pytestmark = pytest.mark.integration_docker

S = TaskState
#: Exits with 0 on SIGTERM, as servers do, and also when the file ``done`` appears. Survives SIGHUP.
JOB = ("sh", "-c", "trap 'exit 0' TERM; trap : HUP; until [ -e /tmp/done ]; do sleep 0.1; done")
HEALTH = HealthConfig(test=("CMD", "true"), interval_ns=SECOND_NS // 5)


class Host:
    """A node whose agent can be stopped and started again."""

    def __init__(self, dockerd: Dockerd, directory: Path) -> None:
        pki = Pki()
        self._dockerd, self._directory, self._identity = dockerd, directory, agent_identity(pki)
        self.leader = FakeDispatcher(pki)

    def job(self, slot: int, **spec: object) -> Task:
        return a_task(self._identity.node_id, JOB, slot=slot, **spec)

    def status(self, task: Task) -> TaskStatus:
        return self.leader.statuses[task.id][-1]

    def finish(self, task: Task) -> None:
        """Lets the job end by itself."""
        self._dockerd.docker("exec", "-d", task.container_name, "touch", "/tmp/done")
        self._dockerd.docker("wait", task.container_name)

    @asynccontextmanager
    async def agent(self, *tasks: Task) -> AsyncIterator[None]:
        """Runs an agent; ``tasks`` are assigned to it and run."""
        engine = DockerEngine(self._dockerd.url)
        agent = an_agent(self._identity, [self.leader.addr], engine, self._directory)
        await agent.start()
        try:
            if tasks:
                self.leader.assign(items=tasks)
                await self.leader.until(*((task, S.RUNNING) for task in tasks))
            yield
        finally:
            await agent.stop()
            await engine.close()


@pytest.fixture
async def node(dockerd: Dockerd, tmp_path: Path) -> AsyncIterator[Host]:
    made = Host(dockerd, tmp_path)
    async with made.leader:
        yield made


async def test_only_a_container_that_ends_by_itself_completes(dockerd: Dockerd, node: Host) -> None:
    stopped, reloaded, checked = node.job(1), node.job(2), node.job(3, healthcheck=HEALTH)
    stopped_unseen, finished_unseen = node.job(4), node.job(5)
    async with node.agent(stopped, reloaded, checked, stopped_unseen, finished_unseen):
        dockerd.docker("stop", stopped.container_name)
        dockerd.docker("kill", "--signal", "HUP", reloaded.container_name)
        node.finish(reloaded)
        node.finish(checked)
        await node.leader.until((stopped, S.FAILED), (reloaded, S.COMPLETE), (checked, S.COMPLETE))
    assert node.status(stopped).err.startswith("the container was stopped with signal 15")
    dockerd.docker("kill", "--signal", "TERM", stopped_unseen.container_name)
    node.finish(finished_unseen)
    async with node.agent():
        await node.leader.until((stopped_unseen, S.FAILED), (finished_unseen, S.COMPLETE))


@pytest.mark.long
async def test_a_task_fails_if_the_engine_stopped_it_while_no_agent_ran(dockerd: Dockerd, node: Host) -> None:
    task = node.job(1)
    async with node.agent(task):
        pass
    dockerd.stop_with_containers()
    dockerd.start()
    async with node.agent():
        await node.leader.until((task, S.FAILED))
    assert (node.status(task).err, node.status(task).was_interrupted) == (ENGINE_STOPPED, True)


@pytest.mark.long
async def test_a_paused_container_with_a_health_check_is_not_taken_for_unhealthy(
    dockerd: Dockerd, node: Host
) -> None:
    task = node.job(1, healthcheck=HEALTH)
    async with node.agent(task):
        dockerd.docker("pause", task.container_name)
        await until(lambda: node.status(task).is_paused, "the report of the pause")
        dockerd.docker("unpause", task.container_name)
        await until(lambda: not node.status(task).is_paused, "the report of its end")
    assert (node.status(task).state, node.status(task).is_out_of_service) == (S.RUNNING, False)
