"""Streams between managers: which are accepted, which are refused after a rescue, and when messages wait."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import pytest
from support.managers import eventually
from support.pki import Pki

from pyswarm.common.errors import FailedPrecondition, LeftBehind
from pyswarm.common.security.tls import SERVER_OPTIONS
from pyswarm.manager.cluster.membership import peers
from pyswarm.manager.cluster.membership.peers import GENERATION_KEY, PeerNetwork, PeerReceiver, check_generation
from pyswarm.manager.consensus.raft import RaftGeneration
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.proto.roles import RoleInterceptor
from pyswarm.proto.v1 import raft_pb2_grpc

OLD, NEW, OTHER = RaftGeneration(), RaftGeneration(1, "a"), RaftGeneration(1, "b")


class Listener(raft_pb2_grpc.RaftServicer):
    """A manager's listener, which records the messages."""

    def __init__(self) -> None:
        self.heard: list[tuple[str, bytes]] = []
        self._receiver = PeerReceiver(lambda sender, payload: self.heard.append((sender, payload)))

    async def Stream(self, request_iterator: Any, context: Any) -> Any:
        return await self._receiver.stream(request_iterator, context)


class Stand:
    """One sender and any number of listeners."""

    def __init__(self, pki: Pki, generation: RaftGeneration) -> None:
        self.pki = pki
        self.sender = PeerNetwork(pki.identity("manager"), lambda: generation)
        self.left_behind: list[LeftBehind] = []
        self.sender.on_left_behind = self.left_behind.append
        self._servers: list[grpc.aio.Server] = []

    async def listen(self, generation: RaftGeneration) -> tuple[str, str, Listener]:
        identity = self.pki.identity("manager")
        listener = Listener()

        def guard(_method: str, metadata: Any) -> None:
            check_generation(metadata.get(GENERATION_KEY, ""), generation)

        interceptor = RoleInterceptor(self.pki.cluster_id, lambda _node_id: False, guard=guard)
        server = grpc.aio.server(interceptors=(interceptor,), options=SERVER_OPTIONS)
        raft_pb2_grpc.add_RaftServicer_to_server(listener, server)
        port = server.add_secure_port("127.0.0.1:0", identity.server_credentials())
        await server.start()
        self._servers.append(server)
        return identity.node_id, f"127.0.0.1:{port}", listener

    async def stop(self) -> None:
        await self.sender.stop()
        for server in self._servers:
            await server.stop(grace=None)


@asynccontextmanager
async def stand(generation: RaftGeneration) -> AsyncIterator[Stand]:
    made = Stand(Pki(), generation)
    made.sender.start()
    try:
        yield made
    finally:
        await made.stop()


@pytest.mark.parametrize("generation", [OLD, NEW])
async def test_managers_of_one_generation_exchange_messages(generation: RaftGeneration) -> None:
    async with stand(generation) as s:
        node_id, addr, listener = await s.listen(generation)
        assert not s.sender.is_connected(node_id)
        assert s.sender.reads(node_id) == 0
        s.sender.send(node_id, addr, b"one")
        s.sender.send(node_id, addr, b"two")
        await eventually(lambda: [p for _, p in listener.heard] == [b"one", b"two"], "both messages")
        assert s.sender.is_connected(node_id)
        assert s.sender.reads(node_id) == SCHEMA


async def test_a_manager_of_an_older_generation_is_refused_with_advice() -> None:
    async with stand(OLD) as s:
        node_id, addr, listener = await s.listen(NEW)
        s.sender.send(node_id, addr, b"vote for me")
        await eventually(lambda: s.left_behind, "the sender is told")
        assert "swarm leave --force" in str(s.left_behind[0])
        assert "join again" in str(s.left_behind[0])
        assert not s.sender.is_connected(node_id)
        assert listener.heard == []


async def test_managers_of_two_separate_rescues_refuse_each_other() -> None:
    async with stand(NEW) as s:
        node_id, addr, listener = await s.listen(OTHER)
        s.sender.send(node_id, addr, b"vote for me")
        await eventually(lambda: "another swarm" in s.sender.refusal_of(node_id), "the sender is refused")
        assert not s.sender.is_connected(node_id)
        assert (s.left_behind, listener.heard) == ([], [])


async def test_messages_wait_until_all_peers_have_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise two old managers that come back together could elect a leader before the new one refuses them."""
    monkeypatch.setattr(peers, "GREETING_S", 60.0)
    async with stand(OLD) as s:
        old_id, old_addr, old = await s.listen(OLD)
        another = PeerNetwork(s.pki.identity("manager"), lambda: OLD)
        another.start()
        with socket.create_server(("127.0.0.1", 0)) as silent:
            s.sender.send(old_id, old_addr, b"vote for me")
            s.sender.send("silent", f"127.0.0.1:{silent.getsockname()[1]}", b"vote for me")
            await eventually(lambda: s.sender.is_connected(old_id), "one has answered")
            another.send(old_id, old_addr, b"later")
            await eventually(lambda: old.heard, "another sender is heard")
        assert [payload for _, payload in old.heard] == [b"later"]
        await another.stop()


async def test_a_manager_that_is_away_delays_messages_only_briefly() -> None:
    async with stand(OLD) as s:
        node_id, addr, listener = await s.listen(OLD)
        s.sender.send("gone", "127.0.0.1:1", b"hello")
        s.sender.send(node_id, addr, b"hello")
        await eventually(lambda: listener.heard, "the other hears it", timeout_s=peers.GREETING_S + 2)
        assert not s.sender.is_connected("gone")


def test_other_generations_are_refused_with_the_right_error() -> None:
    check_generation("", OLD)
    check_generation("1.a", NEW)
    with pytest.raises(LeftBehind):
        check_generation("", NEW)
    with pytest.raises(FailedPrecondition, match="another swarm") as caught:
        check_generation("1.b", NEW)
    assert not isinstance(caught.value, LeftBehind)
    with pytest.raises(FailedPrecondition, match="another swarm"):
        check_generation("1.a", OLD)
    with pytest.raises(FailedPrecondition, match="cannot be read"):
        check_generation("x.y", OLD)


async def test_the_end_of_a_peer_is_distinguished_from_a_broken_connection() -> None:
    async with stand(OLD) as s:
        node_id, addr, listener = await s.listen(OLD)
        host, _, port = addr.rpartition(":")
        through: list[asyncio.StreamWriter] = []

        async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)

        async def lead(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            inner, away = await asyncio.open_connection(host, int(port))
            through.extend((writer, away))
            await asyncio.gather(pipe(reader, away), pipe(inner, writer))

        proxy = await asyncio.start_server(lead, "127.0.0.1", 0)
        connected, ended = list[str](), list[str]()
        s.sender.on_connected, s.sender.on_ended = connected.append, ended.append
        s.sender.send(node_id, f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}", b"x")
        await eventually(lambda: bool(listener.heard), "a first message")
        for writer in through:
            writer.transport.abort()
        await eventually(lambda: len(connected) == 2, "a second stream")
        assert ended == []
        proxy.close()
        for writer in through:
            writer.transport.abort()
        await eventually(lambda: ended == [node_id], "word of its end")
