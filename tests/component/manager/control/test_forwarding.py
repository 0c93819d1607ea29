"""Calls of the Control service over real gRPC, which any manager forwards to the leader."""

import asyncio
from collections.abc import Mapping
from typing import Any

import grpc
import grpc.aio
import pytest
from msgspec.structs import replace
from support.control import service_spec
from support.managers import RaftSeat, Seat, TestCluster, eventually, running_cluster
from support.shorthand_client import ShorthandClient

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import (
    AlreadyExists,
    Leaderless,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
    UpdateOutOfSequence,
)
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import PeerIdentity
from pyswarm.common.types import (
    NodeAvailability,
    NodeRole,
    PortConfig,
)
from pyswarm.manager.consensus.leading import forward
from pyswarm.manager.consensus.leading.forward import LeaderCalls
from pyswarm.proto.control import calls
from pyswarm.proto.control.calls import CREATE_SERVICE, GET, LIST_OPERATIONS
from pyswarm.proto.errors import error_from_rpc, was_never_sent
from pyswarm.proto.roles import RoleInterceptor
from pyswarm.proto.v1 import control_pb2


async def test_a_follower_passes_calls_on_and_errors_back(three: TestCluster) -> None:
    client = three.client(manager=1)
    created = await client.create_service(service_spec())
    assert await client.get_service("web") == created
    with pytest.raises(AlreadyExists):
        await client.create_service(service_spec())
    counted = three.managers[1].collectors.get_sample_value
    labels = {"method": "CreateService"}
    assert counted("pyswarm_control_requests_total", {**labels, "code": "ok"}) == 1
    assert counted("pyswarm_control_requests_total", {**labels, "code": "already_exists"}) == 1


async def test_a_call_waits_for_an_election(three: TestCluster) -> None:
    client = three.client(manager=1)
    three.raft.leader = None
    call = three.owner.spawn(client.create_service(service_spec()), "create")
    await asyncio.sleep(0.1)
    assert not call.done()
    three.raft.leader = three.managers[2].seat
    assert (await call).spec.name == "web"


async def test_without_a_leader_the_answer_says_so(three: TestCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forward, "ELECTION_TIMEOUT_S", 0.2)
    three.raft.leader = None
    with pytest.raises(Leaderless, match=r"^The swarm does not have a leader.") as caught:
        await three.client().list_nodes()
    assert "more than half of the managers are online" in str(caught.value)


async def test_a_call_waits_longer_while_the_election_timeout_is_lengthened(
    three: TestCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def answer() -> control_pb2.ObjectReply:
        return control_pb2.ObjectReply()

    monkeypatch.setattr(forward, "ELECTION_TIMEOUT_S", 0.0)
    manager, three.raft.leader = three.managers[1], None
    seat = RaftSeat(three.raft, manager.seat.node_id, timeout_extension_s=9.0)
    calls = LeaderCalls(seat, manager.identity, SystemClock(), lambda: "")
    call = three.owner.spawn(calls.call(GET, GET.request(), answer, forwarded=False, timeout_s=20), "get")
    await asyncio.sleep(0.1)
    three.raft.leader = manager.seat
    assert await call == control_pb2.ObjectReply()


async def test_a_stale_read_is_answered_by_any_manager_without_a_leader(three: TestCluster) -> None:
    await three.client().create_service(service_spec())
    three.raft.leader = None
    three.raft.reachable.clear()
    client = three.client(manager=1).reading(stale=True)
    assert [s.spec.name for s in await client.list_services()] == ["web"]
    assert (await client.get_service("web")).spec.name == "web"
    assert (await client.get_cluster()).id == three.pki.cluster_id
    assert list((await client.call(LIST_OPERATIONS, control_pb2.OperationRequest(stale=True))).objects) == []


async def test_a_manager_that_has_no_state_yet_refuses_stale_reads(three: TestCluster) -> None:
    late = await three.add_manager()
    client = three.client(manager=three.managers.index(late)).reading(stale=True)
    with pytest.raises(Unavailable, match="restarted without a leader"):
        await client.list_services()


async def test_a_caller_with_a_short_time_limit_gets_the_reason_before_it_ends(three: TestCluster) -> None:
    three.raft.leader = None
    with pytest.raises(Leaderless, match="does not have a leader"):
        await three.client().reading(timeout_s=2.0).list_nodes()


async def test_a_call_goes_to_the_successor_of_a_dead_leader(
    three: TestCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The follower still names the dead leader. Nothing could be sent to it, so even a change is tried again."""

    # The election ends between two attempts. During an attempt, the follower could not know what was sent.
    def elect_after_attempt(error: grpc.aio.AioRpcError) -> bool:
        three.raft.leader = three.managers[2].seat
        return was_never_sent(error)

    monkeypatch.setattr(forward, "was_never_sent", elect_after_attempt)
    await three.managers[0].server.stop(grace=None)
    assert (await three.client(manager=1).create_service(service_spec())).spec.name == "web"
    assert three.raft.leader is three.managers[2].seat


async def test_a_restarted_leader_without_state_does_not_count_as_the_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    check, started_again = RoleInterceptor.check, asyncio.Event()

    def forgetful(self: RoleInterceptor, method: str, peer: PeerIdentity, metadata: Mapping[str, str]) -> None:
        if forward.FORWARDED_KEY in metadata and started_again.is_set():
            raise Unavailable(f"who is {peer.node_id}?", ErrorCause.UNKNOWN_CALLER)
        check(self, method, peer, metadata)

    monkeypatch.setattr(RoleInterceptor, "check", forgetful)
    async with running_cluster(managers=3) as three:
        started_again.set()
        call = three.owner.spawn(three.client(manager=1).create_service(service_spec()), "create")
        await asyncio.sleep(0.3)
        assert not call.done()
        three.raft.leader = three.managers[2].seat
        started_again.clear()
        assert (await call).spec.name == "web"


async def test_a_change_that_may_have_arrived_is_not_sent_again(three: TestCluster) -> None:
    """The leader is cut off after it got the change, and replaced."""
    three.raft.reachable.clear()
    before = three.raft.proposed
    call = asyncio.create_task(three.client(manager=1).create_service(service_spec()))
    await eventually(lambda: three.raft.proposed == before + 1, "the leader has the change")
    three.raft.leader = three.managers[2].seat
    with pytest.raises(OutcomeUnknown, match="may or may not have been stored"):
        await call
    assert three.raft.proposed == before + 1, "the next leader did not get it too"
    three.raft.reachable.set()


async def test_a_change_that_the_leader_does_not_answer_in_time_may_have_been_stored(three: TestCluster) -> None:
    follower = three.managers[1]
    calls = LeaderCalls(three.raft.seat(follower.seat.node_id), follower.identity, SystemClock(), lambda: "")

    async def local() -> None:
        raise AssertionError("this manager does not lead")

    async def create(name: str, timeout_s: float) -> None:
        request = control_pb2.CreateRequest(spec=encode_spec(service_spec(name)))
        await calls.call(CREATE_SERVICE, request, local, forwarded=False, timeout_s=timeout_s)

    await create("first", 60)  # so that the short time is not spent on connecting
    three.raft.reachable.clear()
    with pytest.raises(OutcomeUnknown, match="may or may not have been stored"):
        await create("second", 0.3)
    await calls.close()
    three.raft.reachable.set()


async def test_a_client_sends_a_change_to_no_other_manager_when_its_own_dies(three: TestCluster) -> None:
    three.raft.reachable.clear()
    before, (first, second, _) = three.raft.proposed, three.managers
    client = ShorthandClient(first.identity, first.addr, second.addr)
    three.clients.append(client)
    call = asyncio.create_task(client.create_service(service_spec()))
    await eventually(lambda: three.raft.proposed == before + 1, "the leader has the change")
    three.raft.leader = second.seat
    await first.server.stop(grace=None)
    with pytest.raises(OutcomeUnknown, match="may or may not have been stored"):
        await call
    assert three.raft.proposed == before + 1
    three.raft.reachable.set()


async def test_a_client_looks_for_a_manager_no_longer_than_its_caller_waits(cluster: TestCluster) -> None:
    await cluster.managers[0].server.stop(grace=None)
    client = ShorthandClient(cluster.managers[0].identity, cluster.managers[0].addr, retry_timeout_s=3600.0)
    cluster.clients.append(client)
    async with asyncio.timeout(20.0):
        with pytest.raises(Unavailable, match=cluster.managers[0].addr):
            await client.reading(timeout_s=0.3).list_nodes()


class HandingOver:
    """The managers' group: a leader that is removed lets the third manager lead, and is slow to answer."""

    cluster: TestCluster

    def __init__(self) -> None:
        self.counted_out: list[str] = []
        self.answered = asyncio.Event()

    def of(self, seat: RaftSeat) -> "_HandingOverSeat":
        return _HandingOverSeat(self, seat)


class _HandingOverSeat:
    def __init__(self, group: HandingOver, seat: RaftSeat) -> None:
        self._group, self._seat = group, seat

    def is_reachable(self, node_id: str) -> bool:
        return True

    def require_removable(self, node_id: str) -> None:
        pass

    def no_leader(self) -> str:
        return "nobody leads"

    why_no_leader = no_leader

    async def remove(self, node_id: str) -> None:
        if self._seat.is_leader and self._seat.node_id == node_id:
            self._seat.raft.leader = self._group.cluster.managers[2].seat
            await self._group.answered.wait()
            raise NotLeader
        self._group.counted_out.append(node_id)


async def test_the_successor_finishes_the_demotion_of_a_leader() -> None:
    """The follower learns of the new leader before the old one answers."""
    group = HandingOver()
    async with running_cluster(managers=3, group=group.of) as group.cluster:
        client = group.cluster.client(manager=1)
        leader = await client.get_node(group.cluster.managers[0].seat.node_id)
        spec = replace(leader.spec, role=NodeRole.WORKER)
        demoted = await client.update_node(leader.id, leader.version.index, spec)
        assert (demoted.spec.role, demoted.manager_status) == (NodeRole.WORKER, None)
        assert group.counted_out == [leader.id]
        group.answered.set()


async def test_a_node_s_update_that_the_dead_leader_stored_is_not_refused_by_the_next(three: TestCluster) -> None:
    worker = (await three.add_worker()).node_id
    node = await three.client().get_node(worker)
    spec = replace(node.spec, availability=NodeAvailability.PAUSE)
    stored = await three.client(1).update_node(node.id, node.version.index, spec)
    assert await three.client(1).update_node(node.id, node.version.index, spec) == stored
    with pytest.raises(UpdateOutOfSequence):
        await three.client(1).update_node(node.id, node.version.index, node.spec)


async def test_the_outcome_of_a_node_s_update_is_unknown_when_no_leader_follows(
    three: TestCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forward, "ELECTION_TIMEOUT_S", 0.2)
    node = await three.client().get_node((await three.add_worker()).node_id)
    three.raft.reachable.clear()
    before = three.raft.barriers
    call = asyncio.create_task(three.client(1).update_node(node.id, node.version.index, node.spec))
    await eventually(lambda: three.raft.barriers > before, "the leader has the change")
    await three.managers[0].server.stop(grace=None)
    three.raft.leader = None
    with pytest.raises(OutcomeUnknown, match="may or may not have been stored"):
        await call
    three.raft.reachable.set()


async def test_a_read_is_repeated_at_the_next_leader(three: TestCluster) -> None:
    three.raft.reachable.clear()
    call = three.owner.spawn(three.client(manager=1).list_nodes(), "list")
    await asyncio.sleep(0.2)
    assert not call.done()
    three.raft.leader = three.managers[2].seat
    three.raft.reachable.set()
    assert len(await call) == 3


async def test_calls_are_forwarded_only_once(three: TestCluster) -> None:
    """A follower that gets a forwarded call names the leader instead of forwarding the call again."""
    follower, leader = three.managers[1], three.managers[0]
    request = control_pb2.GetRequest(kind="cluster")
    async with three.managers[2].identity.channel(follower.addr, follower.seat.node_id) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await calls.GET.stub(channel)(request, metadata=((forward.FORWARDED_KEY, "x"),), timeout=5)
    assert leader.addr in str(error_from_rpc(caught.value))


async def test_connections_to_former_leaders_are_closed(
    cluster: TestCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[str] = []

    class Calls:
        """Connections that answer at once."""

        async def call(self, *_args: Any, **_named: Any) -> str:
            return "done"

        async def close(self) -> None:
            opened.pop()

    monkeypatch.setattr(forward, "control_calls", lambda _channel: opened.append("one") or Calls())
    cluster.raft.leader = None
    seat = cluster.raft.seat("follower")
    calls = LeaderCalls(seat, cluster.managers[0].identity, SystemClock(), lambda: "")
    for number in range(3 * forward.MAX_CHANNELS):
        cluster.raft.leader = Seat(f"m{number}", "127.0.0.1:1")
        how: Any = {"forwarded": False, "timeout_s": 10.0}
        assert await calls.call(GET, control_pb2.GetRequest(), asyncio.Event().wait, **how) == "done"
    assert len(opened) == forward.MAX_CHANNELS
    await calls.close()


async def test_a_worker_cannot_pose_as_the_leader(three: TestCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forward, "ELECTION_TIMEOUT_S", 0.3)
    worker = await three.add_worker()
    server = grpc.aio.server()
    port = server.add_secure_port("127.0.0.1:0", worker.server_credentials())
    await server.start()
    try:
        three.raft.leader = replace_addr(three, f"127.0.0.1:{port}")
        with pytest.raises(Leaderless, match="The swarm does not have a leader"):
            await three.client(manager=1).get_cluster()
    finally:
        await server.stop(grace=None)


def replace_addr(cluster: TestCluster, addr: str) -> Any:
    return type(cluster.managers[0].seat)(cluster.managers[0].seat.node_id, addr)


async def test_an_unreachable_manager_is_named(cluster: TestCluster) -> None:
    await cluster.managers[0].server.stop(grace=None)
    with pytest.raises(Unavailable, match=cluster.managers[0].addr):
        await cluster.client().get_cluster()


def port(published_port: int, **fields: Any) -> PortConfig:
    return PortConfig(target_port=80, published_port=published_port, **fields)
