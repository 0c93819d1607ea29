"""Whole managers in this process, on loopback, with everything that they serve to others."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Cluster, NodeAvailability, NodeDescription
from pyswarm.daemon.membership import join_client
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.manager.cluster.membership.bootstrap import save_bootstrap
from pyswarm.manager.consensus.raft import Keyring
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.manager import Manager, ManagerConfig
from support.etcd_lab import free_port
from support.managers import eventually
from support.shorthand_client import ShorthandClient


class WholeManager:
    """The first manager of a new swarm. ``cluster`` is as it was founded, with the key of its CA."""

    def __init__(self, addr: str, identity: TLSIdentity, cluster: Cluster) -> None:
        self.addr, self.identity, self.cluster = addr, identity, cluster
        self._hosts = 1

    async def join(self, role: str) -> TLSIdentity:
        """Joins a new node with this role to the swarm, and returns its TLS identity."""
        self._hosts += 1
        joined = await join_client.join_cluster(
            [self.addr],
            getattr(self.cluster.join_tokens, role),
            hostname=f"h{self._hosts}",
            addr=f"192.0.2.{self._hosts}",
            availability="active",
            check_data_path_port=lambda _port: None,
        )
        return joined.identity


@asynccontextmanager
async def whole_manager(folder: Path, **options: Any) -> AsyncIterator[WholeManager]:
    """Founds a swarm with one whole manager in this process, and yields the manager once it leads. Nothing listens
    at the address of its etcd. ``options`` are those of ``running_manager``.
    """
    addr = f"127.0.0.1:{free_port('127.0.0.1')}"
    _, identity, bootstrap = new_cluster(
        "127.0.0.1",
        addr,
        NodeAvailability.ACTIVE,
        ("10.0.0.0/8",),
        24,
        4789,
        NodeDescription(hostname="h1"),
        InitOptions(etcd_endpoints=(f"127.0.0.1:{free_port('127.0.0.1')}",)),
    )
    data = folder / "manager"
    data.mkdir(parents=True)
    save_bootstrap(data / "bootstrap.msgpack", bootstrap, Keyring(data / "raft", Disk()))
    async with running_manager(folder, addr, identity, **options) as client:
        await eventually(client.list_nodes, "the manager leads")
        yield WholeManager(addr, identity, bootstrap.cluster)


@asynccontextmanager
async def running_manager(
    folder: Path,
    addr: str,
    identity: TLSIdentity,
    peers: Sequence[str] = (),
    *,
    collectors: CollectorRegistry | None = None,
    serves_service_metrics: bool = False,
) -> AsyncIterator[ShorthandClient]:
    """Runs the manager with this certificate and these files, and yields a client of it."""
    data, certs, run = (folder / name for name in ("manager", "certs", "run"))
    for made in (data, run):
        made.mkdir(parents=True, exist_ok=True)
    identity.save(certs)
    failures: list[Exception] = []
    manager = Manager(
        ManagerConfig(
            data_dir=data,
            listen=addr,
            advertise=addr,
            peers=peers,
            certs_dir=certs,
            run_dir=run,
            serves_service_metrics=serves_service_metrics,
        ),
        identity=identity,
        clock=SystemClock(),
        collectors=collectors or CollectorRegistry(),
        on_failure=failures.append,
    )
    client = ShorthandClient(identity, addr)
    try:
        await manager.start()
        yield client
    finally:
        await client.close()
        await manager.stop()
    if failures:
        pytest.fail(f"the manager failed: {failures[0]}")
