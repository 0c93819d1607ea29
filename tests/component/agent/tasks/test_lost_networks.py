"""A task whose container is disconnected from a network fails, so that the managers replace it."""

from pathlib import Path

import pytest
from support.agents import a_network, a_task, until
from support.fake_engine import FakeEngine
from support.worker_bench import NODE, bench, wanted

from pyswarm.agent.host.engine_monitor import AUDIT_S
from pyswarm.common.types import TaskState

FRONT, BACK = a_network("front"), a_network("back", vni=4098, subnet="10.77.2.0/24")


@pytest.mark.parametrize("network", ["back", "docker_gwbridge"])
async def test_the_task_leaves_its_service_first_and_then_fails(tmp_path: Path, network: str) -> None:
    task, neighbour = a_task(NODE, networks=[(FRONT, 5), (BACK, 5)]), a_task(NODE, slot=2, networks=[(BACK, 6)])
    async with bench(tmp_path, assigned=[FRONT, BACK, task, neighbour]) as node:
        await node.reaches(task, TaskState.RUNNING)
        await node.reaches(neighbour, TaskState.RUNNING)
        node.engine.lose_network(task.container_name, network)
        await until(
            lambda: node.worker.statuses[task.id].is_out_of_service, "the managers are told to send no traffic"
        )
        assert node.engine.count("stop") == 0
        await node.worker.incremental([wanted(task, TaskState.SHUTDOWN)])
        await node.reaches(task, TaskState.FAILED)
        assert node.err(task) == f"it was disconnected from network {network}"
        assert node.worker.statuses[task.id].was_interrupted, "its version is not to blame"
        assert node.state(neighbour) is TaskState.RUNNING


async def test_the_audit_finds_a_lost_network_without_an_event(tmp_path: Path) -> None:
    task = a_task(NODE)
    async with bench(tmp_path, assigned=[task]) as node:
        await node.reaches(task, TaskState.RUNNING)
        node.engine.lose_network(task.container_name, "bridge", with_event=False)
        await node.clock.advance(AUDIT_S)
        await node.reaches(task, TaskState.FAILED)
        assert node.err(task) == "it was disconnected from network bridge"


async def test_a_network_that_was_lost_while_the_agent_was_down_is_found(tmp_path: Path) -> None:
    task, engine = a_task(NODE, networks=[(FRONT, 5)]), FakeEngine()
    async with bench(tmp_path, engine, assigned=[FRONT, task]) as node:
        await node.reaches(task, TaskState.RUNNING)
    engine.lose_network(task.container_name, "front")
    async with bench(tmp_path, engine, assigned=[FRONT, task]) as node:
        await node.reaches(task, TaskState.FAILED)
        assert not engine.found[task.container_name].running


async def test_a_task_that_is_not_healthy_yet_fails_too(tmp_path: Path) -> None:
    task, engine = a_task(NODE, networks=[(FRONT, 5)]), FakeEngine()
    engine.health[task.name] = "starting"
    async with bench(tmp_path, engine, assigned=[FRONT, task]) as node:
        await until(node.worker.running_containers, "the container runs")
        engine.lose_network(task.container_name, "front")
        await node.reaches(task, TaskState.FAILED)
        assert node.err(task) == "it was disconnected from network front"
