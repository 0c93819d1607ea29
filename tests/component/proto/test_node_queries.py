"""The leader's questions to nodes and their answers, through real managers and agents over loopback."""

import asyncio
from typing import Any

import grpc.aio
import msgspec
import pytest
from support.fake_engine import FakeEngine
from support.feed_hosts import query_feed
from support.managers import TestCluster, eventually
from support.sized_volumes import plain_volumes
from support.volume_hosts import Host, running

from pyswarm.agent.leader import queries
from pyswarm.common.errors import (
    NotLeader,
    PermissionDenied,
)
from pyswarm.common.types import (
    VolumeInfo,
    VolumeQuery,
)
from pyswarm.manager.nodes.queries.broker import InvalidReply
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.queries import LIST_VOLUMES, Query
from pyswarm.proto.v1 import nodequery_pb2 as pb
from pyswarm.proto.v1 import nodequery_pb2_grpc


async def test_a_node_cannot_answer_questions_to_another_node() -> None:
    async with running(2) as (cluster, (one, two)):
        one.disconnect()
        queries = cluster.managers[0].queries
        await eventually(lambda: len(queries.listening()) == 1, "the node listens no more")
        asking = asyncio.ensure_future(queries._send(one.identity.node_id, "volume.list", b""))
        async with one.identity.channel(cluster.managers[0].addr) as channel:
            stub: Any = nodequery_pb2_grpc.NodeQueriesStub(channel)
            query = await anext(aiter(stub.Listen(pb.ListenQueriesRequest())))
            async with two.identity.channel(cluster.managers[0].addr) as other:
                forger: Any = nodequery_pb2_grpc.NodeQueriesStub(other)
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await forger.Answer(pb.QueryAnswer(id=query.id, body=b"forged"))
            assert isinstance(error_from_rpc(refused.value), SessionInvalid)
            await stub.Answer(pb.QueryAnswer(id=query.id, body=b"mine"))
        assert await asking == b"mine"


async def removing_slowly(
    cluster: TestCluster, host: Host
) -> tuple[asyncio.Future[bytes], asyncio.Event, list[str]]:
    """Has a host begin to remove a volume. Returns the answer, what lets the engine go on, and its removals."""
    go_on, begun, remove = asyncio.Event(), list[str](), host.engine.remove_volume

    async def slowly(name: str, *, force: bool) -> None:
        begun.append(name)
        await go_on.wait()
        await remove(name, force=force)

    host.has("data")
    host.engine.remove_volume = slowly
    query = msgspec.msgpack.encode(VolumeQuery(name="data"))
    asked = cluster.managers[0].queries._send(host.identity.node_id, "volume.remove", query, extra_s=20.0)
    asking = asyncio.ensure_future(asked)
    await eventually(lambda: bool(begun), "the engine has begun")
    return asking, go_on, begun


@pytest.mark.parametrize("done_in_between", [False, True])
async def test_a_question_outlasts_its_session_and_is_carried_out_once(done_in_between: bool) -> None:
    async with running(1) as (cluster, (one,)):
        asking, go_on, begun = await removing_slowly(cluster, one)
        listening = cluster.managers[0].queries.listening
        one.disconnect()
        await eventually(lambda: not listening(), "the node listens no more")
        if done_in_between:
            go_on.set()
            await eventually(lambda: not one.engine.stored, "the volume is gone")
        one.connect(cluster.managers[0].addr)
        await eventually(lambda: bool(listening()), "the node listens again")
        go_on.set()
        assert await asking == b""
        assert (begun, one.engine.stored) == (["data"], {})
        await eventually(lambda: not one.feed._answers, "the answer is forgotten")


async def test_a_question_is_not_repeated_to_an_agent_that_would_do_it_twice() -> None:
    async with running(1) as (cluster, (one,)):
        one.disconnect()
        queries, node_id = cluster.managers[0].queries, one.identity.node_id
        await eventually(lambda: not queries.listening(), "the node listens no more")
        asking = []
        for listener, kind in (("a", "volume.remove"), ("b", "volume.list")):
            asking.append(asyncio.ensure_future(queries._send(node_id, kind, b"", extra_s=20.0)))
            async with one.identity.channel(cluster.managers[0].addr) as channel:
                stub: Any = nodequery_pb2_grpc.NodeQueriesStub(channel)
                assert (await anext(aiter(stub.Listen(pb.ListenQueriesRequest(listener=listener))))).kind == kind
            await eventually(lambda: not queries.listening(), "the stream has ended")
        for question in asking:
            question.cancel()


async def test_a_node_that_is_no_member_gets_no_questions() -> None:
    async with running(0) as (cluster, _):
        stranger = cluster.pki.identity("worker")
        async with stranger.channel(cluster.managers[0].addr) as channel:
            stub: Any = nodequery_pb2_grpc.NodeQueriesStub(channel)
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await anext(aiter(stub.Listen(pb.ListenQueriesRequest())))
        assert isinstance(error_from_rpc(refused.value), PermissionDenied)


async def test_waiting_callers_get_an_error_when_leadership_ends() -> None:
    async with running(1) as (cluster, (one,)):
        one.disconnect()
        queries = cluster.managers[0].queries
        await eventually(lambda: not queries.listening(), "the node listens no more")
        leading = asyncio.ensure_future(queries.run())
        await asyncio.sleep(0)
        asking = asyncio.ensure_future(queries.ask(one.identity.node_id, LIST_VOLUMES, VolumeQuery()))
        await asyncio.sleep(0)
        leading.cancel()
        with pytest.raises(NotLeader):
            await asking
        with pytest.raises(NotLeader):
            await queries.ask(one.identity.node_id, LIST_VOLUMES, VolumeQuery())


async def test_a_node_refuses_questions_that_it_does_not_know() -> None:
    engine = FakeEngine()
    feed = query_feed(plain_volumes(engine).register_queries)
    answer = await feed.answer(pb.NodeQuery(id="q", kind="exec.start"))
    assert (answer.error, answer.error_code) == (
        'this node does not support "exec.start"; it may run an older version', "invalid_argument",
    )  # fmt: skip
    answer = await feed.answer(pb.NodeQuery(id="q", kind="volume.list", body=b"\xc1"))
    assert answer.error.startswith("the query cannot be read")


async def test_an_answer_too_large_for_a_manager_is_refused_by_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queries, "MAX_ANSWER_BYTES", 1000)
    engine = FakeEngine()
    feed = query_feed(plain_volumes(engine).register_queries)
    asked = pb.NodeQuery(id="q", kind="volume.list", body=msgspec.msgpack.encode(VolumeQuery()))
    assert not (await feed.answer(asked)).error
    engine.stored["data"] = VolumeInfo(name="data", labels={"long": "x" * 1000})
    assert "at most 1000 can be sent" in (await feed.answer(asked)).error


async def test_a_reply_that_cannot_be_read_is_a_failure_of_its_node() -> None:
    async with running(1) as (cluster, (one,)):
        node_id, mistyped = one.identity.node_id, Query(LIST_VOLUMES.name, VolumeQuery, str)
        answers = await cluster.managers[0].queries.ask_all(mistyped, {node_id: VolumeQuery()})
        error = answers.failed[node_id]
        assert isinstance(error, InvalidReply)
        assert (answers.replies, str(error), error.retryable) == ({}, "its response is invalid", False)
