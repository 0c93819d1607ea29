"""Who may join, and what hosts make of a data-path address."""

from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.etcd_lab import free_port
from support.mesh_plans import desired, endpoint, state
from support.store import local_store

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Node, NodeAvailability, NodeDescription, NodeState, NodeStatus
from pyswarm.daemon.membership import join_client
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.manager.cluster.membership import joining
from pyswarm.manager.cluster.overlaymap.entries import node_entry

DATA_PATH = "198.51.100.2"


class Swarm:
    """One manager, through which the host h2 joins."""

    def __init__(self) -> None:
        self.store, _ = local_store(SystemClock())
        host = NodeDescription(hostname="h0")
        _, self.identity, self.first = new_cluster(
            "127.0.0.1", "0.0.0.0:2377", NodeAvailability.ACTIVE, (), 0, 0, host, InitOptions()
        )
        self.port = free_port("127.0.0.1")

    async def add(self, name: str, data_path_addr: str = "") -> None:
        """Adds a node that is ready."""
        node = Node(
            id=name,
            description=NodeDescription(hostname=name),
            status=NodeStatus(state=NodeState.READY),
            underlay_addr="192.0.2.7",
            data_path_addr=data_path_addr,
        )
        await self.store.update(lambda tx: tx.create(node))

    async def join(self, data_path_addr: str) -> Node:
        """Returns the stored node."""
        joined = await join_client.join_cluster(
            [f"127.0.0.1:{self.port - 1}"],
            self.first.cluster.join_tokens.worker,
            hostname="h2",
            addr="192.0.2.2",
            data_path_addr=data_path_addr,
            availability="active",
        )
        return self.store.view.nodes.find(joined.reply.node_id)

    def hostnames(self) -> set[str]:
        return {node.description.hostname for node in self.store.view.nodes.values()}


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.store.update(lambda tx: tx.create(swarm.first.cluster))
    leads = SimpleNamespace(is_leader=True)
    server = joining.JoinServer(identity=swarm.identity, store=swarm.store, raft=leads, clock=SystemClock())
    await server.start("127.0.0.1", swarm.port)
    yield swarm
    await server.stop()


async def test_frames_use_the_data_path_and_published_ports_know_both_addresses(swarm: Swarm) -> None:
    await swarm.add("new")
    node = await swarm.join(DATA_PATH)
    assert (node.status.addr, node.data_path_addr) == ("192.0.2.2", DATA_PATH)
    known = state(endpoint(5, 2), nodes=2)
    entry = replace(node_entry(node), node_id="n2", mesh_index=2)
    mesh = desired(replace(known, nodes={**known.nodes, "n2": entry}))
    assert mesh.guard is not None
    assert mesh.table is not None
    assert list(mesh.fdb.values()) == [DATA_PATH]
    assert set(mesh.guard.sets["members"].elements) == {"192.0.2.1", DATA_PATH}
    assert set(mesh.table.sets["members"].elements) == {"192.0.2.1", "192.0.2.2", DATA_PATH}


async def test_a_host_of_an_older_release_is_refused(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_client, "SCHEMA", 9)
    with pytest.raises(FailedPrecondition, match=r"^h2 runs pyswarm 0\.9: upgrade it to 0\.10 first.*a8691a2c"):
        await swarm.join("")
    assert swarm.hostnames() == set()


async def test_an_address_of_another_node_or_of_no_host_is_refused(swarm: Swarm) -> None:
    await swarm.add("new", DATA_PATH)
    for taken in (DATA_PATH, "192.0.2.7"):
        with pytest.raises(FailedPrecondition, match=f"the data-path address {taken} is that of node new"):
            await swarm.join(taken)
    with pytest.raises(InvalidArgument, match="invalid data-path address"):
        await swarm.join("224.0.0.1")
    assert swarm.hostnames() == {"new"}
