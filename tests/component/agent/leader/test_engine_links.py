"""Connections from managers to the engines of other nodes, which the nodes open."""

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from msgspec.structs import replace
from support.fake_engine import FakeEngine
from support.feed_hosts import query_feed
from support.managers import TestCluster, eventually, running_cluster

from pyswarm.agent.leader import enginelink
from pyswarm.agent.leader.enginelink import ManagerLinks
from pyswarm.agent.leader.execsignals import register_signal_query
from pyswarm.common.errors import NotFound, Unavailable
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import NodeState, NodeStatus
from pyswarm.manager.nodes.enginelinks import links
from pyswarm.proto.errors import SessionInvalid, error_from_rpc
from pyswarm.proto.v1 import enginelink_pb2 as pb
from pyswarm.proto.v1 import enginelink_pb2_grpc

LIMIT_S = 10.0
Talk = Callable[[StreamReader, StreamWriter], Awaitable[None]]


class Host:
    """A worker whose engine does what ``talk`` does with each connection."""

    def __init__(self, identity: TLSIdentity) -> None:
        self.identity = identity
        self.engine = FakeEngine()
        self.links = ManagerLinks(self.engine, lambda: self.identity)
        self.feed = query_feed(self.links.register_queries, lambda each: register_signal_query(each, self.engine))
        self.talk: Talk = echo
        self.open = 0
        self.serving: asyncio.Task[None] | None = None

    async def answer(self, reader: StreamReader, writer: StreamWriter) -> None:
        self.open += 1
        try:
            await self.talk(reader, writer)
        except ConnectionError:
            pass
        finally:
            writer.close()
            self.open -= 1

    def listen(self, addr: str) -> None:
        if self.serving is not None:
            self.serving.cancel()
        self.serving = asyncio.ensure_future(self.feed.serve(self.identity, addr))


async def echo(reader: StreamReader, writer: StreamWriter) -> None:
    """Sends everything back, and a last word after the end of the input."""
    while data := await reader.read(1 << 16):
        writer.write(data)
        await writer.drain()
    writer.write(b"end")


@asynccontextmanager
async def running(folder: Path, managers: int = 1) -> AsyncIterator[tuple[TestCluster, Host]]:
    async with running_cluster(managers) as cluster, asyncio.timeout(60.0):
        host = Host(await cluster.add_worker("h1"))
        host.engine.api_socket = str(folder / "engine.sock")
        server = await asyncio.start_unix_server(host.answer, host.engine.api_socket)

        def ready(tx: Any) -> None:
            tx.update(replace(tx.view.nodes.find(host.identity.node_id), status=NodeStatus(state=NodeState.READY)))

        await cluster.store.update(ready)
        host.listen(cluster.managers[0].addr)
        await eventually(lambda: len(cluster.managers[0].queries.listening()) == 1, "the host listens")
        try:
            yield cluster, host
        finally:
            if host.serving is not None:
                host.serving.cancel()
            await host.links.stop()
            server.close()


async def reached(cluster: TestCluster, host: Host, manager: int = 0) -> tuple[StreamReader, StreamWriter]:
    """A connection to the host's engine by way of a manager."""
    url = await cluster.client(manager).reach_engine(host.identity.node_id)
    return await asyncio.open_unix_connection(url.removeprefix("unix://"))


@pytest.mark.parametrize("manager", [0, 1])
async def test_bytes_pass_both_ways_and_the_input_ends_before_the_output(tmp_path: Path, manager: int) -> None:
    sent = bytes(range(256)) * 8192
    async with running(tmp_path, managers=2) as (cluster, host):
        reader, writer = await reached(cluster, host, manager)

        async def send() -> None:
            writer.write(sent)
            await writer.drain()
            writer.write_eof()

        got, _ = await asyncio.gather(reader.read(-1), send())
        assert got == sent + b"end"
        writer.close()


async def test_a_connection_goes_on_when_the_leader_is_lost_and_new_ones_need_none(tmp_path: Path) -> None:
    async with running(tmp_path, managers=2) as (cluster, host):
        reader, writer = await reached(cluster, host, manager=1)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"one"
        host.serving.cancel()  # type: ignore[union-attr]
        await cluster.managers[0].server.stop(grace=None)
        cluster.raft.leader = None
        writer.write(b"two")
        assert await reader.readexactly(3) == b"two"
        # The exit code and the terminal's size are asked for on connections of their own.
        later, also = await reached(cluster, host, manager=1)
        also.write(b"three")
        assert await later.readexactly(5) == b"three"
        for each in (writer, also):
            each.close()


async def test_the_engine_learns_that_a_user_has_gone(tmp_path: Path) -> None:
    async def waits(reader: StreamReader, _writer: StreamWriter) -> None:
        await reader.read(-1)

    async with running(tmp_path) as (cluster, host):
        host.talk = waits
        _, writer = await reached(cluster, host)
        await eventually(lambda: host.open == 1, "the engine has the connection")
        writer.close()
        await eventually(lambda: host.open == 0, "the engine's connection is closed")


@pytest.mark.usefixtures("fixed_window")
async def test_a_slow_reader_slows_the_engine_down(tmp_path: Path) -> None:
    sent = 0

    async def pour(_reader: StreamReader, writer: StreamWriter) -> None:
        nonlocal sent
        while True:
            writer.write(b"x" * 65536)
            await writer.drain()
            sent += 65536

    async with running(tmp_path) as (cluster, host):
        host.talk = pour
        url = await cluster.client().reach_engine(host.identity.node_id)
        reader, writer = await asyncio.open_unix_connection(url.removeprefix("unix://"))
        await eventually(lambda: sent > 0, "the engine sends")
        before = -1
        while before != sent:
            before = sent
            await asyncio.sleep(0.5)
        assert sent < 32 * 1024 * 1024
        assert await reader.readexactly(before) == b"x" * before
        writer.close()


async def test_an_engine_that_is_down_is_named_in_an_answer_of_its_api(tmp_path: Path) -> None:
    async with running(tmp_path) as (cluster, host):
        host.engine.up = False
        reader, writer = await reached(cluster, host)
        head, _, body = (await reader.read(-1)).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 503 ")
        assert body == b'{"message": "node h1: cannot connect to the Docker Engine"}\n'
        writer.close()


async def test_a_node_opens_a_limited_number_of_connections_to_its_engine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(enginelink, "MAX_CONNECTIONS", 1)
    async with running(tmp_path) as (cluster, host):
        _, writer = await reached(cluster, host)
        await eventually(lambda: host.open == 1, "the first is open")
        reader, other = await reached(cluster, host)
        assert b"node h1: 1 connections to its engine are open, which is the limit" in await reader.read(-1)
        for each in (writer, other):
            each.close()


@pytest.mark.parametrize("limited", [enginelink, links], ids=["node", "manager"])
async def test_users_leave_connections_for_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limited: Any
) -> None:
    async def reached_by_user() -> tuple[StreamReader, StreamWriter]:
        ORIGIN.set(Origin("user ann", certificate="a" * 64))
        return await reached(cluster, host)

    monkeypatch.setattr(limited, "MAX_CONNECTIONS", 2)
    async with running(tmp_path) as (cluster, host):
        _, first = await asyncio.create_task(reached_by_user())
        await eventually(lambda: host.open == 1, "the first is open")
        refused, second = await asyncio.create_task(reached_by_user())
        assert b"users have 1 connections to" in await asyncio.wait_for(refused.read(-1), LIMIT_S)
        _, of_root = await reached(cluster, host)
        await eventually(lambda: host.open == 2, "root's is open")
        for each in (first, second, of_root):
            each.close()


async def test_nodes_that_are_down_or_unknown_are_refused(tmp_path: Path) -> None:
    async with running(tmp_path, managers=2) as (cluster, host):
        with pytest.raises(NotFound, match="node nobody not found"):
            await cluster.client(1).reach_engine("nobody")
        node_id = host.identity.node_id

        def down(tx: Any) -> None:
            tx.update(replace(tx.view.nodes.find(node_id), status=NodeStatus(state=NodeState.DOWN)))

        await cluster.store.update(down)
        with pytest.raises(Unavailable, match="node h1 cannot be reached: the node is down"):
            await cluster.client(1).reach_engine(node_id)


async def test_the_socket_of_a_removed_node_goes_when_another_is_made(tmp_path: Path) -> None:
    async with running(tmp_path) as (cluster, host):
        engines, removed_id = cluster.managers[0].engines, (await cluster.add_worker("w2")).node_id
        removed = Path(engines.open(removed_id, for_user=False))
        kept = Path(engines.open(host.identity.node_id, for_user=False))
        await cluster.store.update(lambda tx: tx.delete(tx.view.nodes.find(removed_id)))
        engines.open(host.identity.node_id, for_user=True)
        await eventually(lambda: not removed.exists(), "its socket is removed")
        assert kept.exists()


async def test_a_node_may_carry_only_the_connections_that_it_was_asked_for(tmp_path: Path) -> None:
    async with running(tmp_path) as (cluster, host):
        manager, other = cluster.managers[0], await cluster.add_worker("h2")
        host.engine.connect = asyncio.Event().wait  # type: ignore[assignment,method-assign]
        _, writer = await reached(cluster, host)
        waiting = manager.engines._links._connections
        await eventually(lambda: waiting, "a connection waits for its node")
        async with other.channel(manager.addr) as channel:
            stub: Any = enginelink_pb2_grpc.EngineLinksStub(channel)
            for stolen in ("forged", next(iter(waiting))):
                call = stub.Carry()
                await call.write(pb.EngineData(connection_id=stolen))
                with pytest.raises(grpc.aio.AioRpcError) as caught:
                    await call.read()
                assert isinstance(error_from_rpc(caught.value), SessionInvalid)
        writer.close()


async def test_a_hundred_users_are_served_at_once(tmp_path: Path) -> None:
    async with running(tmp_path) as (cluster, host):
        client = cluster.client()

        async def talk(number: int) -> None:
            url = await client.reach_engine(host.identity.node_id)
            reader, writer = await asyncio.open_unix_connection(url.removeprefix("unix://"))
            for turn in range(3):
                said = f"{number}:{turn}\n".encode()
                writer.write(said)
                assert await reader.readline() == said
            writer.write_eof()
            assert await reader.read(-1) == b"end"
            writer.close()

        await asyncio.gather(*(talk(number) for number in range(100)))
        assert host.engine.count("connect") == 100
        await eventually(lambda: host.open == 0 and host.links._open == 0, "nothing stays open")


async def test_a_lost_node_ends_its_connections_and_is_linked_again_when_it_is_back(tmp_path: Path) -> None:
    async with running(tmp_path) as (cluster, host):
        reader, writer = await reached(cluster, host)
        writer.write(b"one")
        assert await reader.readexactly(3) == b"one"
        await host.links.stop()
        assert await reader.read(-1) == b""
        writer.close()
        host.links = host.feed._links = ManagerLinks(host.engine, lambda: host.identity)
        reader, writer = await reached(cluster, host)
        writer.write(b"two")
        assert await reader.readexactly(3) == b"two"
        writer.close()
