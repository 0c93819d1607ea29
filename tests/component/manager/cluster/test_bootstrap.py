"""The first objects of a new cluster."""

from pathlib import Path

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.types import Cluster, Node
from pyswarm.manager.cluster.membership.bootstrap import BootstrapFile, save_bootstrap, store_bootstrap
from pyswarm.manager.consensus.raft import Keyring
from pyswarm.manager.consensus.raft.disk import Disk


@pytest.mark.parametrize(
    ("pool", "subnets"),
    [
        (("10.0.0.0/8",), ["10.213.0.0/24"]),
        (("10.7.0.0/23", "10.9.0.0/16"), ["10.7.0.0/24"]),
        (("10.7.0.0/24",), []),
    ],
)
async def test_a_new_cluster_starts_with_its_first_node_and_the_ingress_network(
    tmp_path: Path, pool: tuple[str, ...], subnets: list[str]
) -> None:
    store, _ = local_store(VirtualClock())
    path = tmp_path / "bootstrap"
    cluster = Cluster(id="c", default_addr_pool=pool)
    keys = Keyring(tmp_path, Disk())
    save_bootstrap(path, BootstrapFile(cluster=cluster, node=Node(id="n1")), keys)
    assert b"10.7" not in path.read_bytes()
    await store_bootstrap(store, path, keys)
    assert store.view.nodes.find("n1").mesh_index == 1
    assert [(n.spec.name, n.subnet, n.vni) for n in store.view.networks.values()] == [
        ("ingress", subnet, 4096) for subnet in subnets
    ]
    assert not path.exists()
    await store_bootstrap(store, path, keys)
    store.validate()
