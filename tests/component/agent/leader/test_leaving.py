"""An agent whose node leaves the swarm or is removed from it, over real gRPC. The engine is a fake."""

import asyncio

import pytest
from support.agent_node import Node
from support.agents import a_network, a_task, until
from support.dispatcher import FakeDispatcher

from pyswarm.agent.leader import session
from pyswarm.agent.leader.leave_notice import TIMEOUT_S
from pyswarm.common.errors import (
    NodeRemoved,
    PermissionDenied,
)
from pyswarm.common.types import TaskState

S = TaskState


async def test_a_removed_node_stops_its_tasks_and_does_not_connect_again(
    node: Node, leader: FakeDispatcher
) -> None:
    network = a_network()
    task = a_task(node.node_id, networks=[(network, 5)])
    async with node.running(leader) as agent:
        leader.assign(items=[network, task])
        await leader.until((task, S.RUNNING))
        leader.refusing = NodeRemoved("node w1 was removed from the swarm")
        await until(lambda: node.removed and not node.engine.found, "the container's end")
        await until(lambda: not node.overlay.in_mesh, "the end of the published ports")
        assert node.engine.count("stop") == 1
        assert not agent.statuses
        assert node.overlay.clients == {}
        refused = leader.refused
        await asyncio.sleep(3 * session.BACKOFF_FIRST_S)
        assert leader.refused == refused
        assert node.removed == ["node w1 was removed from the swarm"] == [agent.error]
        # The agent can still leave the swarm.
        assert await agent.leave([leader.addr]) == ""


async def test_tasks_keep_running_if_a_manager_refuses_the_node_for_another_reason(
    node: Node, leader: FakeDispatcher
) -> None:
    """For example from a manager that does not lead, or that does not know the node."""
    task = a_task(node.node_id)
    async with node.running(leader) as agent:
        leader.assign(items=[task])
        await leader.until((task, S.RUNNING))
        leader.refusing = PermissionDenied("node w1 was removed from the swarm")
        await until(lambda: leader.refused > 3, "some attempts")
        assert node.engine.found[task.container_name].running
        assert node.engine.count("stop") == 0
        assert node.removed == []
        leader.refusing = None
        await until(lambda: agent.connected, "a session")


async def test_a_leaving_node_reports_the_last_states_of_its_tasks(node: Node, leader: FakeDispatcher) -> None:
    task = a_task(node.node_id)
    async with FakeDispatcher(node.pki) as follower, node.running(leader) as agent:
        leader.assign(items=[task])
        await leader.until((task, S.RUNNING))
        follower.leads, follower.leader_addr = False, leader.addr
        assert await agent.leave([follower.addr]) == ""
        # Once before its tasks are stopped, so that they get no more traffic, and once with their last statuses.
        assert leader.left == [node.node_id, node.node_id]
        assert leader.state(task) is S.SHUTDOWN
        assert node.engine.found == {}


async def test_leaving_without_an_engine_warns_that_containers_stay_on_the_host(
    node: Node, leader: FakeDispatcher
) -> None:
    network = a_network()
    task = a_task(node.node_id, networks=[(network, 5)])
    async with node.running(leader) as agent:
        leader.assign(items=[network, task])
        await leader.until((task, S.RUNNING))
        node.engine.go_down()
        async with asyncio.timeout(TIMEOUT_S):  # also when the engine goes away at that very moment
            warning = await agent.leave([leader.addr])
    assert "stay on this host (cannot connect to the Docker Engine)" in warning
    assert leader.left == [node.node_id, node.node_id]
    assert leader.state(task) is S.RUNNING, "its container may still run"
    assert (node.overlay.networks, node.overlay.kept) == ({}, set()), "the devices go, with or without an engine"


async def test_a_network_that_stays_does_not_keep_the_end_of_the_tasks_from_being_reported(
    node: Node, leader: FakeDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.agent.network.networks._LAST_PAUSES_S", (0.0, 0.0))
    network = a_network()
    task = a_task(node.node_id, networks=[(network, 5)])
    async with node.running(leader) as agent:
        leader.assign(items=[network, task])
        await leader.until((task, S.RUNNING))
        node.engine.busy_networks = 1000
        warning = await agent.leave([leader.addr])
    assert warning.startswith("these could not be removed: network app; ")
    assert leader.state(task) is S.SHUTDOWN


async def test_leaving_does_not_take_long_without_a_manager(node: Node, leader: FakeDispatcher) -> None:
    async with node.running(leader) as agent:
        await until(lambda: agent.connected, "a session")
        await leader.kill()
        async with asyncio.timeout(TIMEOUT_S + 2):
            assert await agent.leave([leader.addr]) == ""
