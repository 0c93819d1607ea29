"""A bug that strikes one task breaks no stream, and withdraws nothing, over real gRPC."""

import pytest
from support import bare_agent
from support.bare_agent import BareAgent, change, new_task, put, state_of
from support.managers import TestCluster
from support.planted_bugs import CURSED, Bug, failing

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.types import TaskState

cluster, agent = bare_agent.long_timeout, bare_agent.agent


async def test_a_bad_task_stays_on_its_node_as_it_is(
    cluster: TestCluster, agent: BareAgent, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    await agent.open()
    cursed, other = new_task(agent, service_name=CURSED), new_task(agent)
    await put(cluster, cursed)
    bug = Bug(monkeypatch, "tasks.dispatcher.assignments.with_login")
    stream = agent.assignments()
    await agent.follow(stream)
    assert set(agent.known) == {("task", cursed.id)}
    assert failing(failures) == {("leader.assignments", "task", cursed.id)}

    await change(cluster, cursed, desired_state=TaskState.SHUTDOWN)
    await put(cluster, other)
    await agent.follow(stream)
    assert agent.order == [("+", "task", cursed.id), ("+", "task", other.id)]

    bug.is_active = False
    await agent.follow(stream)
    assert agent.known["task", cursed.id].desired_state is TaskState.SHUTDOWN
    assert not failures.failing()


async def test_a_change_that_cannot_be_routed_still_reaches_its_node(
    cluster: TestCluster, agent: BareAgent, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    await agent.open()
    stream = agent.assignments()
    await agent.follow(stream)
    Bug(monkeypatch, "tasks.dispatcher.routing.Router._route_task")
    cursed = new_task(agent, service_name=CURSED)
    await put(cluster, cursed)
    await agent.follow(stream)
    assert set(agent.known) == {("task", cursed.id)}
    assert failing(failures) == {("leader.routing", "task", cursed.id)}


async def test_a_status_that_raises_is_refused_alone(
    cluster: TestCluster, agent: BareAgent, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    await agent.open()
    cursed, other = new_task(agent, service_name=CURSED), new_task(agent)
    await put(cluster, cursed, other)
    bug = Bug(monkeypatch, "tasks.dispatcher.statuses.next_status")
    with pytest.raises(FailedPrecondition, match="internal error"):
        await agent.report(cursed.id, TaskState.RUNNING)
    await agent.report(other.id, TaskState.RUNNING)
    assert failing(failures) == {("leader.statuses", "task", cursed.id)}

    bug.is_active = False
    await agent.report(cursed.id, TaskState.RUNNING)
    assert state_of(cluster, cursed) is state_of(cluster, other) is TaskState.RUNNING
    assert not failures.failing()
