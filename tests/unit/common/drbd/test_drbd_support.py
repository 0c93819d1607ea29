"""What a node reports of DRBD, and the addresses of replication."""

from ipaddress import IPv4Network

import pytest

from pyswarm.common.drbd.replication_network import REPLICATION_SUBNET, replication_addr
from pyswarm.common.drbd.support import DrbdSupport, drbd_support, why_no_synchronous_volumes, with_drbd_support
from pyswarm.common.types import Node, NodeDescription
from pyswarm.overlay.etcd.model import MAX_MESH_INDEX
from pyswarm.overlay.types.names import ALL_ADDRS
from pyswarm.overlay.types.wireguard import TUNNEL_SUBNET


@pytest.mark.parametrize(
    ("support", "advice"),
    [
        (DrbdSupport("8.4.11", True), ()),
        (DrbdSupport("8.4.11", False), ("drbd-utils",)),
        (DrbdSupport("", True), ("linux-modules-extra", "linux-image-extra-virtual")),
        (DrbdSupport("9.2.12", True), ("has version 9.2.12",)),
        (DrbdSupport("8.40.1", True), ("has version 8.40.1",)),
        (DrbdSupport(), ("linux-modules-extra", "drbd-utils")),
    ],
)
def test_managers_learn_what_a_node_lacks(support: DrbdSupport, advice: tuple[str, ...]) -> None:
    node = Node(id="n", description=with_drbd_support(NodeDescription(), support))
    assert drbd_support(node.description) == support
    why = why_no_synchronous_volumes(node)
    assert bool(why) == bool(advice)
    assert all(word in why for word in advice)


def test_drbd_is_of_no_use_without_wireguard() -> None:
    description = with_drbd_support(NodeDescription(wireguard_error="it has none"), DrbdSupport("8.4.11", True))
    why = why_no_synchronous_volumes(Node(id="n", description=description))
    assert why == "replication needs WireGuard, but it has none"


def test_every_node_has_a_replication_address_apart_from_the_tunnel_and_the_mesh() -> None:
    assert (replication_addr(1), replication_addr(MAX_MESH_INDEX)) == ("169.254.192.1", "169.254.207.254")
    assert not REPLICATION_SUBNET.overlaps(TUNNEL_SUBNET)
    assert not REPLICATION_SUBNET.overlaps(IPv4Network(ALL_ADDRS))
