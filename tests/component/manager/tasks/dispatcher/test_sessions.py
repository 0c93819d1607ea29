"""The dispatcher's sessions over real gRPC: which nodes are ready, have left or are refused."""

import asyncio
from typing import Any

import grpc.aio
import msgspec
import pytest
from msgspec.structs import replace
from support import bare_agent
from support.bare_agent import (
    LONG_PERIOD_S,
    PERIOD_S,
    BareAgent,
    new_task,
    node,
    put,
    state_of,
)
from support.managers import TestCluster, eventually, running_cluster

from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NodeRemoved,
    NotLeader,
    PermissionDenied,
    Unavailable,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    ManagerStatus,
    Node,
    NodeDescription,
    NodeState,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.tasks.dispatcher import silence
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.v1 import dispatcher_pb2 as pb

cluster, agent = bare_agent.long_timeout, bare_agent.agent


@pytest.fixture(autouse=True)
def _frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    """No agent counts as silent here, but the leader compares the nodes' states each ``PERIOD_S``."""
    monkeypatch.setattr(silence, "TICK_S", PERIOD_S)


async def test_a_session_makes_the_node_ready_and_tells_it_the_managers_and_etcd(
    cluster: TestCluster, agent: BareAgent
) -> None:
    cluster.managers[0].etcd[agent.node_id] = (["192.0.2.9:2379"], b"plan", "too new")
    message = await agent.open()
    assert {(p.node_id, p.addr) for p in message.managers} == {(m.seat.node_id, m.addr) for m in cluster.managers}
    assert message.heartbeat_period_ms == LONG_PERIOD_S * 1000
    assert list(message.etcd_endpoints) == ["192.0.2.9:2379"]
    assert (message.etcd_assignment, message.etcd_refusal) == (b"plan", "too new")
    assert message.root_ca == cluster.pki.root_pem
    stored = node(cluster, agent)
    assert msgspec.msgpack.decode(message.node, type=Node) == stored
    assert (stored.status.state, stored.status.addr) == (NodeState.READY, agent.addr)
    assert stored.underlay_addr == agent.addr
    assert stored.description.hostname == "w1"


async def test_the_session_message_is_sent_again_when_it_changes(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    third = Node(id=new_id(), manager_status=ManagerStatus(addr="192.0.2.3:2377"))
    await put(cluster, third)
    message = await agent.message()
    assert third.id in {p.node_id for p in message.managers}
    assert message.session_id == agent.session_id


async def test_a_node_that_left_is_down_at_once_and_stays_down(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    mine, other = new_task(agent, TaskState.RUNNING), replace(new_task(agent, TaskState.RUNNING), node_id="x" * 25)
    await put(cluster, mine, other)
    done = msgspec.msgpack.encode(TaskStatus(state=TaskState.SHUTDOWN))
    updates = [pb.TaskStatusUpdate(task_id=other.id, status=done)]
    with pytest.raises(PermissionDenied, match="does not run on node"):
        await agent.call(agent.stub.Leave(pb.LeaveClusterRequest(updates=updates)))
    assert node(cluster, agent).status.state is NodeState.READY
    updates = [pb.TaskStatusUpdate(task_id=mine.id, status=done)]
    await agent.call(agent.stub.Leave(pb.LeaveClusterRequest(updates=updates)))
    assert node(cluster, agent).status.state is NodeState.DOWN
    assert node(cluster, agent).status.message == "left the swarm"
    assert state_of(cluster, mine) is TaskState.SHUTDOWN
    with pytest.raises(SessionInvalid):
        await agent.to_the_end()
    agent.session.cancel()
    await asyncio.sleep(2 * PERIOD_S)
    assert node(cluster, agent).status.state is NodeState.DOWN


async def test_a_node_whose_leaving_could_not_be_stored_is_still_expected(
    cluster: TestCluster, agent: BareAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    await agent.open()
    dispatcher = cluster.managers[0].dispatcher
    expected: list[str] = []
    update = cluster.store.update

    async def refuse(build: Any, *, reason: str = "") -> Any:
        if reason == "node leaves":
            raise Unavailable("no quorum")
        return await update(build, reason=reason)

    monkeypatch.setattr(cluster.store, "update", refuse)
    monkeypatch.setattr(dispatcher._liveness, "expect", lambda node_id, *_: expected.append(node_id))
    with pytest.raises(Unavailable):
        await agent.call(agent.stub.Leave(pb.LeaveClusterRequest()))
    assert expected == [agent.node_id]


async def test_a_manager_that_does_not_lead_sends_agents_to_the_leader(cluster: TestCluster) -> None:
    identity = await cluster.add_worker()
    astray = BareAgent(cluster, identity, manager=1)
    with pytest.raises(NotLeader) as caught:
        await astray.open()
    assert caught.value.leader_addr == cluster.managers[0].addr
    await astray.channel.close(grace=None)


async def test_a_manager_that_loses_its_lead_ends_sessions_and_names_the_new_leader() -> None:
    async with running_cluster(managers=2, heartbeat_s=LONG_PERIOD_S) as cluster:
        running = cluster.owner.spawn(cluster.managers[0].dispatcher.run(), "dispatcher")
        await asyncio.sleep(0)
        agent = BareAgent(cluster, await cluster.add_worker())
        await agent.open()
        stream = agent.assignments()
        await agent.follow(stream)
        cluster.raft.leader = cluster.managers[1].seat
        running.cancel()
        for ending in (agent.message(), agent.follow(stream)):
            with pytest.raises(NotLeader) as caught:
                await ending
            assert caught.value.leader_addr == cluster.managers[1].addr
        with pytest.raises(NotLeader):
            await agent.heartbeat()
        await agent.channel.close(grace=None)


async def test_a_new_session_of_a_node_ends_the_previous_one(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    old_id, old_stream, assignments = agent.session_id, agent.session, agent.assignments()
    await agent.follow(assignments)
    await agent.open()
    assert agent.session_id != old_id

    async def ended(stream: Any) -> bool:
        return await stream.read() is grpc.aio.EOF

    await eventually(lambda: ended(old_stream), "the old session's stream ends")
    await eventually(lambda: ended(assignments), "its assignments end")
    await agent.heartbeat()


async def test_a_heartbeat_may_bring_a_new_description(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    await agent.heartbeat(NodeDescription(hostname="w1", engine_error="the engine does not answer"))
    assert node(cluster, agent).description.engine_error == "the engine does not answer"


async def test_a_node_whose_engine_is_lost_is_down_even_if_its_agent_sends_heartbeats(
    cluster: TestCluster, agent: BareAgent
) -> None:
    await agent.open()
    whole = node(cluster, agent).description
    lost = replace(whole, engine_error="the engine does not answer", engine_lost=True)
    await agent.heartbeat(lost)
    status = node(cluster, agent).status
    assert (status.state, status.message) == (NodeState.DOWN, "the engine does not answer")
    for _ in range(2):
        await agent.heartbeat()
        await asyncio.sleep(PERIOD_S)
    assert node(cluster, agent).status == status
    await agent.heartbeat(whole)
    assert node(cluster, agent).status.state is NodeState.READY


async def test_only_an_agent_older_than_the_previous_release_is_refused(
    cluster: TestCluster, agent: BareAgent
) -> None:
    before = node(cluster, agent)
    with pytest.raises(FailedPrecondition, match=r"w1 runs pyswarm 0\.9: upgrade it to 0\.10 first"):
        await agent.open(reads=9)
    assert node(cluster, agent) == before
    await agent.open(reads=10)
    assert node(cluster, agent).status.state is NodeState.READY


async def test_strangers_and_removed_nodes_are_refused(cluster: TestCluster, agent: BareAgent) -> None:
    stranger = BareAgent(cluster, cluster.pki.identity("worker"))
    with pytest.raises(PermissionDenied, match="is not a member of this swarm"):
        await stranger.open()
    await stranger.channel.close(grace=None)
    await agent.open()
    await cluster.client().remove_node(agent.node_id, force=True)
    with pytest.raises(NodeRemoved, match="was removed from the swarm"):
        await agent.to_the_end()
    with pytest.raises(NodeRemoved, match="was removed from the swarm"):
        await agent.open()
    # A manager that does not lead refuses, too, but the leader may still accept the node.
    cluster.raft.leader = None
    with pytest.raises(PermissionDenied, match="was removed from the swarm") as caught:
        await agent.open()
    assert not isinstance(caught.value, NodeRemoved)


async def test_a_connected_node_that_was_stored_as_down_becomes_ready_again(
    cluster: TestCluster, agent: BareAgent
) -> None:
    """If storing DOWN crosses the node's registration, the state must not stay."""
    await agent.open()

    def build(tx: Any) -> None:
        found = tx.view.nodes.get(agent.node_id)
        tx.update(replace(found, status=replace(found.status, state=NodeState.DOWN)))

    await cluster.store.update(build)

    async def ready() -> bool:
        await agent.heartbeat()
        return node(cluster, agent).status.state is NodeState.READY

    await eventually(ready, "the node is ready again")


async def test_metrics_count_sessions_heartbeats_and_nodes(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    await agent.heartbeat()
    value = cluster.managers[0].collectors.get_sample_value
    assert value("pyswarm_dispatcher_sessions") == 1
    assert value("pyswarm_dispatcher_heartbeats_total") == 1
    assert value("pyswarm_dispatcher_nodes", {"state": "ready"}) == 1


async def test_oversized_requests_of_agents_are_refused(agent: BareAgent) -> None:
    await agent.open()
    huge = pb.TaskStatusUpdate(task_id="x", status=b"x" * (5 << 20))
    with pytest.raises(InvalidArgument, match="does not accept a request as large"):
        await agent.call(agent.stub.UpdateTaskStatus(pb.UpdateTaskStatusRequest(updates=[huge])))
    many = [pb.TaskStatusUpdate() for _ in range(1001)]
    request = pb.UpdateTaskStatusRequest(session_id=agent.session_id, updates=many)
    with pytest.raises(InvalidArgument, match="at most 1000 statuses"):
        await agent.call(agent.stub.UpdateTaskStatus(request))
    await agent.heartbeat()


async def test_the_underlay_address_of_another_node_is_refused(cluster: TestCluster, agent: BareAgent) -> None:
    await agent.open()
    thief = BareAgent(cluster, await cluster.add_worker("w2"))
    thief.addr = agent.addr
    with pytest.raises(FailedPrecondition, match=f"the underlay address {agent.addr} is that of node"):
        await thief.open("w2")
    thief.addr = "banana"
    with pytest.raises(InvalidArgument, match="invalid underlay address"):
        await thief.open("w2")
    await thief.channel.close(grace=None)
