"""Hosts that join, with the real listener and client."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace

import msgspec
import pytest
from support.etcd_lab import free_port
from support.store import local_store

from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition, OutcomeUnknown, PermissionDenied, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import secret_digest, with_secret
from pyswarm.common.types import (
    ClusterEvent,
    NodeAvailability,
    NodeDescription,
)
from pyswarm.common.types.cluster import ReservedNode
from pyswarm.daemon.certificates import join_port
from pyswarm.daemon.membership import join_client
from pyswarm.daemon.membership.join_client import JoinResult
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.manager.cluster.membership import join_listener, joining
from pyswarm.manager.cluster.membership.formats import record_format
from pyswarm.manager.cluster.membership.joining import JoinServer
from pyswarm.manager.consensus.state import Transaction

HOSTS = 60


class Swarm:
    """One manager, and hosts that join through it."""

    def __init__(self) -> None:
        self.store, self.proposer = local_store(SystemClock())
        _, self.identity, self.first = new_cluster(
            "127.0.0.1",
            "0.0.0.0:2377",
            NodeAvailability.ACTIVE,
            (),
            0,
            0,
            NodeDescription(hostname="h0"),
            InitOptions(),
        )
        self.port = free_port("127.0.0.1")

    def found(self, tx: Transaction) -> None:
        tx.create(self.first.cluster)
        tx.create(msgspec.structs.replace(self.first.node, mesh_index=1))

    async def join(
        self, number: int, token: str = "", check_data_path_port: Callable[[int], None] = lambda _port: None
    ) -> JoinResult:
        return await join_client.join_cluster(
            [f"127.0.0.1:{self.port - 1}"],
            token or self.first.cluster.join_tokens.worker,
            hostname=f"h{number}",
            addr=f"192.0.2.{number}",
            availability="active",
            check_data_path_port=check_data_path_port,
        )

    def joined(self) -> set[str]:
        """The ids of all nodes but the first."""
        return {node.id for node in self.store.view.nodes.values()} - {self.first.node.id}


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    """A swarm whose manager listens."""
    swarm = Swarm()
    await swarm.store.update(swarm.found)
    leads = SimpleNamespace(is_leader=True)
    server = JoinServer(identity=swarm.identity, store=swarm.store, raft=leads, clock=SystemClock())
    await server.start("127.0.0.1", swarm.port)
    yield swarm
    await server.stop()


async def test_a_reserved_id_goes_once_to_the_host_that_has_its_token(swarm: Swarm) -> None:
    cluster, secret = swarm.store.view.cluster, new_id()
    reserved = ReservedNode(id=new_id(), token_digest=secret_digest(secret))
    await swarm.store.update(lambda tx: tx.update(msgspec.structs.replace(cluster, reserved_nodes=(reserved,))))
    token = with_secret(cluster.join_tokens.worker, secret)
    assert (await swarm.join(1)).reply.node_id != reserved.id
    with pytest.raises(PermissionDenied):
        await swarm.join(2, with_secret(token, new_id()))
    assert (await swarm.join(3, token)).reply.node_id == reserved.id
    with pytest.raises(PermissionDenied):
        await swarm.join(4, token)


async def test_many_hosts_behind_one_address_join_at_once(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        join_port, "LEADER_WAIT_S", 0.0
    )  # so that a request that has to be repeated fails the test
    monkeypatch.setattr(join_port, "CONNECT_TIMEOUT_S", 30.0)  # on a busy machine all wait for one another
    joined = await asyncio.gather(*(swarm.join(number) for number in range(1, HOSTS + 1)))
    assert {reply.reply.node_id for reply in joined} == swarm.joined()
    assert {node.mesh_index for node in swarm.store.view.nodes.values()} == set(range(1, HOSTS + 2))
    noted = [msgspec.msgpack.decode(note, type=ClusterEvent) for note in swarm.store.notes]
    assert {event.id for event in noted} == swarm.joined()
    assert {(event.type, event.action) for event in noted} == {("node", "join")}
    assert noted[0].attributes["who"] == "whoever has the worker token"
    assert noted[0].attributes["from"] == "127.0.0.1"


async def test_a_host_joins_where_python_checks_certificates_strictly(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As Python 3.13 of Debian 13 does by default."""
    lenient = ssl.create_default_context

    def strict(cadata: str) -> ssl.SSLContext:
        context = lenient(cadata=cadata)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    assert (await swarm.join(1)).reply.node_id in swarm.joined()


async def test_a_host_that_repeats_its_request_is_stored_once(swarm: Swarm) -> None:
    lost = [OutcomeUnknown("leadership was lost while the change was stored")]

    async def propose(command: bytes) -> bytes:
        stored = await swarm.proposer.propose(command)
        if lost:
            raise lost.pop()
        return stored

    swarm.store.bind(propose)
    joined = await swarm.join(1)
    assert not lost
    assert swarm.joined() == {joined.reply.node_id} == {joined.identity.node_id}


async def test_the_request_of_a_removed_node_is_refused(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    same = new_key_and_request()
    monkeypatch.setattr(join_client, "new_key_and_request", lambda: same)
    node_id = (await swarm.join(1)).reply.node_id

    def remove(tx: Transaction) -> None:
        tx.delete(tx.view.nodes.find(node_id))
        assert tx.view.cluster is not None
        tx.update(msgspec.structs.replace(tx.view.cluster, removed_nodes={node_id: tx.now}))

    await swarm.store.update(remove)
    with pytest.raises(PermissionDenied, match="was removed from the swarm"):
        await swarm.join(1)


async def test_a_host_that_cannot_read_what_is_stored_joins_as_a_worker_only(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_client, "SCHEMA", previous_release.FORMAT)
    await record_format(swarm.store, previous_release.NEW_FORMAT)
    before = swarm.joined()
    with pytest.raises(FailedPrecondition, match="upgrade it here"):
        await swarm.join(1, swarm.first.cluster.join_tokens.manager)
    assert swarm.joined() == before
    await swarm.join(1)


async def test_a_host_on_which_the_overlays_port_is_taken_cannot_join(swarm: Swarm) -> None:
    def taken(port: int) -> None:
        raise FailedPrecondition(f"port {port}/udp is in use")

    def move(tx: Transaction) -> None:
        assert tx.view.cluster is not None
        tx.update(msgspec.structs.replace(tx.view.cluster, data_path_port=4790))

    await swarm.store.update(move)
    with pytest.raises(FailedPrecondition, match="port 4790/udp is in use"):
        await swarm.join(1, check_data_path_port=taken)
    assert swarm.joined() == set()


async def test_a_host_that_asks_at_another_port_of_a_manager_is_told_the_usual_one(swarm: Swarm) -> None:
    # As etcd's port, which is next to the one where hosts join.
    context = swarm.identity.joining_context()
    context.verify_mode = ssl.CERT_REQUIRED
    server = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 0, ssl=context)
    async with server:
        swarm.port = server.sockets[0].getsockname()[1]
        with pytest.raises(
            Unavailable, match=r"; managers listen on port 2377 by default: try 127\.0\.0\.1:2377$"
        ):
            await swarm.join(1)


async def test_connections_that_say_nothing_leave_room_for_hosts_that_join(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_listener, "HANDSHAKE_LIMIT_S", 600.0)
    silent = [await asyncio.open_connection("127.0.0.1", swarm.port) for _ in range(join_listener.MAX_OPEN_EACH)]
    assert (await swarm.join(1)).reply.node_id in swarm.joined()
    assert await silent[0][0].read() == b"", "the oldest has made room"
    monkeypatch.setattr(join_listener, "HANDSHAKE_LIMIT_S", 0.1)
    silent.append(await asyncio.open_connection("127.0.0.1", swarm.port))
    assert await silent[-1][0].read() == b"", "none stays for ever"
    for _, writer in silent:
        writer.close()


async def test_a_host_joins_no_swarm_older_than_the_previous_release(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(joining, "NEWEST_FORMAT", 0)
    with pytest.raises(FailedPrecondition, match=f"runs a pyswarm older than {previous_release.VERSION}"):
        await swarm.join(1)
    assert not swarm.joined()
    monkeypatch.setattr(joining, "NEWEST_FORMAT", previous_release.FORMAT)
    assert (await swarm.join(1)).reply.node_id in swarm.joined()
