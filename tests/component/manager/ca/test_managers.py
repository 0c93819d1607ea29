"""Real managers take up a new root certificate, one after the other."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from support.etcd_lab import free_port
from support.managers import eventually
from support.shorthand_client import ShorthandClient

from pyswarm.agent.leader.applied import AppliedFence
from pyswarm.agent.leader.session import LeaderSession
from pyswarm.agent.metrics import AgentMetrics
from pyswarm.agent.tasks.reports import StatusReports
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.roots import root_ids
from pyswarm.common.security.tls import TLSIdentity, begins_s, expires_s
from pyswarm.common.types import (
    CASettings,
    Cluster,
    ClusterSpec,
    ConfigSpec,
    NodeAvailability,
    NodeDescription,
    timestamp,
)
from pyswarm.daemon.certificates.renewal import CertificateRenewal
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.join_client import join_cluster
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.daemon.membership.own_certificate import FutureCertificate, replace_invalid
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.ca import sign_node_certificate
from pyswarm.manager.cluster.membership.bootstrap import save_bootstrap
from pyswarm.manager.consensus.raft import UnlockKeys
from pyswarm.manager.manager import Manager, ManagerConfig
from pyswarm.proto.v1 import dispatcher_pb2


class IdleWorker:
    """An agent's worker that gets no tasks."""

    async def complete(self, assignments: object) -> None:
        pass

    async def incremental(self, assignments: object) -> None:
        pass


class Host:
    """A manager, and what the daemon and the agent on its host do about certificates."""

    def __init__(self, folder: Path, number: int) -> None:
        self.folders = Folders(str(folder / "data"), str(folder / "run"))
        self.addr = f"127.0.0.{number}"
        self.port = free_port(self.addr)
        self.name = f"h{number}"
        self.clock = SystemClock()
        self.owner = TaskGroupOwner(self.name)
        self.peers: list[str] = []
        self.restarts = 0
        self._manager: Manager | None = None

    @property
    def endpoint(self) -> str:
        return f"{self.addr}:{self.port}"

    @property
    def identity(self) -> TLSIdentity:
        return TLSIdentity.load(self.folders.certs)

    async def start_manager(self) -> None:
        config = ManagerConfig(
            data_dir=self.folders.manager,
            listen=self.endpoint,
            advertise=self.endpoint,
            peers=self.peers,
            certs_dir=self.folders.certs,
            run_dir=self.folders.run,
        )
        self._manager = Manager(
            config,
            identity=self.identity,
            clock=self.clock,
            collectors=CollectorRegistry(),
            on_failure=lambda exc: pytest.fail(str(exc)),
        )
        await self._manager.start()

    def start_agent(self) -> None:
        renewal = CertificateRenewal(
            folders=self.folders,
            managers=lambda: [self.endpoint, *self.peers],
            clock=self.clock,
            on_renewed=lambda identity: self.owner.spawn(self._restart(identity), "restart") and None,
        )

        def heard(message: dispatcher_pb2.SessionMessage) -> None:
            renewal.follow(message.root_ca)

        async def alongside(_identity: TLSIdentity, _leader: str) -> None:
            await asyncio.Event().wait()

        async def no_etcd() -> str:
            return ""

        self.session = LeaderSession(
            identity=self.identity,
            managers=[self.endpoint, *self.peers],
            underlay_addr=self.addr,
            manager_port=self.port,
            etcd_version=no_etcd,
            describe=lambda: with_credentials(
                with_format(NodeDescription(hostname=self.name), NEWEST_FORMAT), credentials_in(self.shown)
            ),
            worker=IdleWorker(),
            reports=StatusReports(),
            applied=AppliedFence(),
            clock=self.clock,
            metrics=AgentMetrics(CollectorRegistry()),
            on_session=heard,
            alongside=alongside,
        )
        self.shown = self.identity
        self.owner.spawn(self.session.run(), "session")

    async def _restart(self, identity: TLSIdentity) -> None:
        self.restarts += 1
        assert self._manager is not None
        await self._manager.stop()
        await self.start_manager()
        self.shown = identity
        self.session.set_identity(identity)

    async def stop(self) -> None:
        await self.owner.stop()
        if self._manager is not None:
            await self._manager.stop()


async def bootstrapped(host: Host) -> tuple[Cluster, Membership]:
    """Starts the first manager of a new cluster, with an etcd that somebody else runs."""
    membership, identity, bootstrap = new_cluster(
        host.addr,
        host.endpoint,
        NodeAvailability.ACTIVE,
        ("10.0.0.0/8",),
        24,
        4789,
        NodeDescription(hostname=host.name),
        InitOptions(etcd_endpoints=("http://127.0.0.1:1",)),
    )
    host.folders.manager.mkdir(parents=True)
    keys = ManagerLock(host.folders).keyring()
    keys.protect(b"", as_of=0)
    save_bootstrap(host.folders.bootstrap, bootstrap, keys)
    identity.save(host.folders.certs)
    await host.start_manager()
    return bootstrap.cluster, membership


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[list[Host]]:
    """Three managers."""
    hosts = [Host(tmp_path / str(number), number) for number in (1, 2, 3)]
    first = hosts[0]
    cluster, _ = await bootstrapped(first)
    for host in hosts[1:]:
        joined = await join_cluster(
            [first.endpoint],
            cluster.join_tokens.manager,
            hostname=host.name,
            addr=host.addr,
            port=host.port,
            availability="active",
            check_data_path_port=lambda _port: None,
        )
        joined.identity.save(host.folders.certs)
        host.folders.manager.mkdir(parents=True)
        host.peers = [first.endpoint]
        await host.start_manager()
    for host in hosts:
        host.peers = [other.endpoint for other in hosts if other is not host]
        host.start_agent()
    yield hosts
    for host in hosts:
        await host.stop()


async def test_three_managers_take_up_a_new_root_and_go_on(hosts: list[Host]) -> None:
    (old,) = root_ids(hosts[0].identity.ca_pem)
    reader = ShorthandClient(hosts[1].identity, hosts[1].endpoint)

    async def cluster() -> Cluster | None:
        try:
            return await ShorthandClient(hosts[1].identity, hosts[1].endpoint).get_cluster()
        except PyswarmError:
            return None

    async def nodes_known() -> bool:
        nodes = await reader.list_nodes()
        return all(node.description.engine.plugins and node.status.state == "ready" for node in nodes)

    await eventually(nodes_known, "all have reported", 30.0)
    await reader.update_cluster(spec=ClusterSpec(ca=CASettings(force_rotate=1)))

    async def is_done() -> bool:
        found = await cluster()
        return found is not None and found.root_rotation is None

    await eventually(is_done, "the root is replaced", 120.0)
    for host in hosts:
        (trusted,) = root_ids(host.identity.ca_pem)
        assert trusted != old
        assert credentials_in(host.identity).issuer == trusted
        assert host.restarts == 3
    client = ShorthandClient(hosts[2].identity, hosts[2].endpoint)
    assert (await client.create_config(ConfigSpec(name="after", data=b"x"))).spec.name == "after"
    for each in (reader, client):
        await each.close()


async def test_a_manager_alone_whose_certificate_has_expired_is_rescued_with_a_new_one(tmp_path: Path) -> None:
    host = Host(tmp_path, 1)
    cluster, membership = await bootstrapped(host)
    client = ShorthandClient(host.identity, host.endpoint)
    await eventually(client.list_nodes, "the manager leads", 30.0)
    await client.close()
    await host.stop()
    valid = host.identity
    await replace_invalid(host.folders, membership, UnlockKeys(), host.clock)
    assert host.identity == valid, "as it is valid"
    key_pem, csr_pem = new_key_and_request()
    expired = sign_node_certificate(
        root_cert_pem=cluster.root_ca_cert,
        root_key_pem=cluster.root_ca_key,
        csr_pem=csr_pem,
        node_id=membership.node_id,
        role="manager",
        cluster_id=cluster.id,
        life_s=-60.0,
    )
    TLSIdentity(valid.ca_pem, expired, key_pem).save(host.folders.certs)
    await replace_invalid(host.folders, membership, UnlockKeys(), host.clock)
    assert expires_s(host.identity.cert_pem) > host.clock.now()
    assert host.identity.peer == valid.peer
    await host.start_manager()
    client = ShorthandClient(host.identity, host.endpoint)
    assert len(await eventually(client.list_nodes, "it leads again", 30.0)) == 1
    await client.close()
    await host.stop()


@pytest.mark.parametrize("ahead_days", [80, 200])
async def test_a_manager_replaces_a_certificate_from_the_future(tmp_path: Path, ahead_days: int) -> None:
    host = Host(tmp_path, 1)
    cluster, membership = await bootstrapped(host)
    client = ShorthandClient(host.identity, host.endpoint)
    await eventually(client.list_nodes, "the manager leads", 30.0)
    await client.close()
    await host.stop()
    valid, future = host.identity, FutureCertificate(host.folders, lambda: membership, UnlockKeys(), host.clock)
    await future.replace_before_start()
    assert host.identity == valid
    key_pem, csr_pem = new_key_and_request()
    early = sign_node_certificate(
        root_cert_pem=cluster.root_ca_cert,
        root_key_pem=cluster.root_ca_key,
        csr_pem=csr_pem,
        node_id=membership.node_id,
        role="manager",
        cluster_id=cluster.id,
        life_s=90 * 86_400,
        now=timestamp(host.clock.now() + ahead_days * 86_400),
    )
    TLSIdentity(valid.ca_pem, early, key_pem).save(host.folders.certs)
    await future.replace_before_start()
    assert expires_s(host.identity.cert_pem) >= expires_s(early) - 1, "in case this clock is the wrong one"
    assert (host.identity.cert_pem == early) is (ahead_days > 90), "which only an operator can rule out"
    await replace_invalid(host.folders, membership, UnlockKeys(), host.clock)
    assert begins_s(host.identity.cert_pem) < host.clock.now()
    assert host.identity.peer == valid.peer
