"""A node that was away while the swarm's root was replaced, or for longer than its certificate lasts."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from aiohttp import web
from msgspec.structs import replace
from support.control_calls import CONTEXT
from support.control_context import control_context
from support.etcd_lab import free_port
from support.pki import Pki
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import FailedPrecondition, NodeRemoved, PermissionDenied, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.join_token import root_digest
from pyswarm.common.security.joining import ROOT_PATH
from pyswarm.common.security.roots import roots_in, succeeds
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Cluster, Node, NodeDescription, NodeRole, NodeSpec, NodeState, NodeStatus
from pyswarm.daemon.certificates import recovery
from pyswarm.daemon.certificates.recovery import CertificateRecovery, is_root_of_own_swarm, recover_identity
from pyswarm.manager.ca.authority import cross_sign
from pyswarm.manager.cluster.membership.joining import JoinServer
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.proto.v1 import control_pb2 as pb

DAY = timedelta(days=1)


class Swarm:
    """A manager with a certificate of the swarm's second root, and a worker that knows only the first."""

    def __init__(self) -> None:
        self.first = Pki()
        self.second = Pki(self.first.cluster_id, serial="second")
        self.store, _ = local_store(SystemClock())
        self.port = free_port("127.0.0.1")
        self.cluster = Cluster(
            id=self.first.cluster_id,
            root_ca_cert=self.second.root_pem,
            root_ca_key=self.second.key_pem,
            successors=(
                self.first.root_pem,
                cross_sign(self.first.root_pem, self.first.key_pem, self.second.root_pem),
            ),
        )

    async def away(self, role: str = "worker", *, expired: bool = False) -> TLSIdentity:
        """The identity of a node, which it reported before it went away."""
        life = 10 * DAY
        begun = datetime.now(UTC) - (life + DAY if expired else DAY)
        identity = self.first.identity(role, "n1", life_s=life.total_seconds(), now=begun)
        node = Node(
            id="n1",
            spec=NodeSpec(role=NodeRole(role)),
            description=with_credentials(NodeDescription(hostname="h1"), credentials_in(identity)),
            status=NodeStatus(state=NodeState.DOWN),
        )
        await self.store.update(lambda tx: tx.create(node))
        return identity

    async def returned(self, identity: TLSIdentity, *first: str) -> TLSIdentity | None:
        """Asks the manager after those at other addresses; nobody is at one of them."""
        managers = ["127.0.0.1:1", *first, f"127.0.0.1:{self.port - 1}"]
        return await recover_identity(identity, managers, SystemClock().now())


@asynccontextmanager
async def listening(identity: TLSIdentity, store: Store, port: int, *, leads: bool) -> AsyncIterator[None]:
    """A manager's port for hosts without a valid certificate."""
    raft = SimpleNamespace(is_leader=leads, leader=None)
    server = JoinServer(identity=identity, store=store, raft=raft, clock=SystemClock())
    await server.start("127.0.0.1", port)
    try:
        yield
    finally:
        await server.stop()


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    """A swarm whose manager listens."""
    swarm = Swarm()
    await swarm.store.update(lambda tx: tx.create(swarm.cluster))
    async with listening(swarm.second.identity("manager", "m1"), swarm.store, swarm.port, leads=True):
        yield swarm


async def test_a_node_that_missed_a_new_root_gets_a_certificate_of_it(swarm: Swarm) -> None:
    renewed = await swarm.returned(await swarm.away())
    assert renewed is not None
    assert renewed.ca_pem == swarm.second.root_pem
    assert (renewed.node_id, renewed.role) == ("n1", "worker")
    assert roots_in(renewed.cert_pem)[0].issuer == roots_in(swarm.second.root_pem)[0].subject
    assert await swarm.returned(renewed) is None, "as the managers accept this one"


async def test_a_manager_that_was_away_does_not_rely_on_its_own_word(swarm: Swarm) -> None:
    """It asks itself as well, and its own process still names the old root."""
    identity = await swarm.away("manager")
    before, _ = local_store(SystemClock())
    old = Cluster(id=swarm.cluster.id, root_ca_cert=swarm.first.root_pem, root_ca_key=swarm.first.key_pem)
    await before.update(lambda tx: tx.create(old))
    port = free_port("127.0.0.1")
    async with listening(identity, before, port, leads=False):
        renewed = await swarm.returned(identity, f"127.0.0.1:{port - 1}")
        assert renewed is not None
        assert (renewed.ca_pem, renewed.role) == (swarm.second.root_pem, "manager")
        assert await swarm.returned(renewed, f"127.0.0.1:{port - 1}") is None


@pytest.mark.parametrize(
    "text",
    [
        '{"code": "node_removed", "message": "node n1 was removed"}',
        '{"code": "failed_precondition", "message": "node n1 was removed"}',
        '{"x": ' + "[" * 100_000,
    ],
    ids=["removed", "refused", "deep"],
)
async def test_a_refusal_of_somebody_who_has_not_proved_to_be_a_manager_is_not_believed(text: str) -> None:
    async def refuse(_request: web.Request) -> web.Response:
        return web.Response(text=text, status=403)

    context, port = Pki().identity("manager").joining_context(), free_port("127.0.0.1")
    app = web.Application()
    app.router.add_get(ROOT_PATH, refuse)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=context).start()
    try:
        with pytest.raises(Unavailable, match="is not a pyswarm manager"):
            await recover_identity(Pki().identity("worker"), [f"127.0.0.1:{port - 1}"], SystemClock().now())
    finally:
        await runner.cleanup()


async def test_the_token_of_a_later_root_leads_a_node_back_to_its_swarm(swarm: Swarm) -> None:
    """It was away while the root was replaced and all managers moved, so an operator tells it where they are."""
    identity, managers = await swarm.away(), [f"127.0.0.1:{swarm.port - 1}"]
    assert await is_root_of_own_swarm(identity, root_digest(swarm.second.root_pem), managers)
    assert not await is_root_of_own_swarm(identity, root_digest(Pki().root_pem), managers)
    assert await is_root_of_own_swarm(identity, root_digest(swarm.first.root_pem), []), "it knows that one"


async def test_a_node_trusts_only_a_root_that_took_the_place_of_its_own(swarm: Swarm) -> None:
    stranger = Pki(swarm.first.cluster_id).identity("worker", "n1")
    with pytest.raises(PermissionDenied, match="is not the successor of one that this host trusts"):
        await swarm.returned(stranger)
    successors = [roots_in(pem)[0] for pem in swarm.cluster.successors]
    assert not succeeds(roots_in(swarm.second.root_pem)[0], roots_in(stranger.ca_pem), successors)


async def test_a_node_whose_certificate_has_expired_returns_once_an_operator_says_so(swarm: Swarm) -> None:
    identity = await swarm.away(expired=True)
    with pytest.raises(FailedPrecondition, match="run 'pyswarm node readmit h1' on a manager"):
        await swarm.returned(identity)
    nodes = NodeHandlers(control_context(swarm.store, SystemClock()))
    await nodes.readmit(pb.ReadmitRequest(ref="h1"), CONTEXT)
    renewed = await swarm.returned(identity)
    assert renewed is not None
    assert roots_in(renewed.cert_pem)[0].not_valid_after_utc > datetime.now(UTC) + DAY


async def test_a_node_with_a_certificate_from_the_future_gets_one_that_is_valid(swarm: Swarm) -> None:
    early = swarm.second.identity("worker", "n1", now=datetime.now(UTC) + 80 * DAY)
    node = Node(id="n1", description=with_credentials(NodeDescription(hostname="h1"), credentials_in(early)))
    await swarm.store.update(lambda tx: tx.create(node))
    renewed = await swarm.returned(early)
    assert renewed is not None
    assert roots_in(renewed.cert_pem)[0].not_valid_before_utc < datetime.now(UTC)
    behind_s = SystemClock().now() - 7200
    assert await recover_identity(early, [f"127.0.0.1:{swarm.port - 1}"], behind_s) is None, (
        "as the new one is no better"
    )


async def test_a_node_that_is_there_cannot_be_readmitted(swarm: Swarm) -> None:
    await swarm.away()

    def wake(tx: Transaction) -> None:
        tx.update(replace(tx.view.nodes.find("n1"), status=NodeStatus(state=NodeState.READY)))

    await swarm.store.update(wake)
    nodes = NodeHandlers(control_context(swarm.store, SystemClock()))
    with pytest.raises(FailedPrecondition, match="node h1 is in the swarm"):
        await nodes.readmit(pb.ReadmitRequest(ref="h1"), CONTEXT)


async def test_a_node_looks_for_its_way_back_only_while_it_has_no_session(monkeypatch: pytest.MonkeyPatch) -> None:
    pki = Pki()
    clock = VirtualClock()
    identity = pki.identity("worker", "n1", now=datetime.fromtimestamp(clock.now(), UTC))
    answers: list[TLSIdentity | Exception | None] = [
        FailedPrecondition("an operator has to decide"),
        PermissionDenied("this node is not a member"),
        identity,
        NodeRemoved("node n1 was removed"),
    ]
    taken: list[TLSIdentity] = []
    removed: list[str] = []

    async def answer(*_asked: object) -> TLSIdentity | None:
        given = answers.pop(0)
        if isinstance(given, Exception):
            raise given
        return given

    async def take(renewed: TLSIdentity) -> bool:
        taken.append(renewed)
        return True

    monkeypatch.setattr(recovery, "recover_identity", answer)
    connected = [True]
    way_back = CertificateRecovery(
        load=lambda: identity,
        managers=lambda: ["192.0.2.1:2377"],
        is_connected=lambda: connected[0],
        clock=clock,
        take=take,
        on_removed=removed.append,
    )
    owner = TaskGroupOwner("test")
    running = owner.spawn(way_back.run(), "way-back")
    await clock.advance(60)
    assert len(answers) == 4
    connected[0] = False
    await clock.advance(8)
    assert (way_back.refusal, taken) == ("an operator has to decide", [])
    await clock.advance(16)
    assert way_back.refusal.startswith("this node is not a member. If the swarm was restored from a backup")
    await clock.advance(20)
    assert (way_back.refusal, taken) == ("", [identity])
    await clock.advance(20)
    assert removed == ["node n1 was removed"]
    assert running.done()
