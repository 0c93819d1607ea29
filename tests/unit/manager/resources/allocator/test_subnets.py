"""Which subnet a new network gets if the user does not choose one."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from pyswarm.common.types import Cluster, HostRoute, Network, NetworkSpec, Node, NodeDescription
from pyswarm.manager.resources.allocator.subnets import allocate_network


def subnet_of(
    nodes: int,
    cluster: Cluster | None = None,
    *,
    ingress: bool = False,
    routes: Sequence[str] = (),
    addr: str = "",
    device: str = "eth0",
) -> str:
    there = {f"n{number}": Node(id=f"n{number}") for number in range(nodes)}
    led = tuple(HostRoute(subnet, device) for subnet in routes)
    there["n0"] = Node(id="n0", underlay_addr=addr, description=NodeDescription(routes=led))
    view: Any = SimpleNamespace(cluster=cluster or Cluster(id="c"), nodes=there, networks={})
    return allocate_network(view, Network(id="n", spec=NetworkSpec(name="app", ingress=ingress))).subnet


@pytest.mark.parametrize(
    ("nodes", "subnet"), [(1, "10.213.1.0/24"), (15, "10.213.1.0/24"), (100, "10.213.8.0/21")]
)
def test_a_network_has_room_for_the_tasks_of_all_hosts(nodes: int, subnet: str) -> None:
    assert subnet_of(nodes) == subnet


def test_a_network_gets_a_usual_subnet_if_no_large_one_is_left() -> None:
    below = ("10.0.0.0/9", "10.128.0.0/10", "10.192.0.0/13", "10.200.0.0/22")
    above = ("10.200.8.0/21", "10.200.16.0/20", "10.200.32.0/19", "10.200.64.0/18", "10.200.128.0/17")
    rest = ("10.201.0.0/16", "10.202.0.0/15", "10.204.0.0/14", "10.208.0.0/12", "10.224.0.0/11")
    assert subnet_of(100, routes=(*below, *above, *rest)) == "10.200.4.0/24"


def test_configured_pools_and_subnet_sizes_are_kept() -> None:
    assert subnet_of(100, ingress=True) == "10.213.0.0/24"
    assert subnet_of(100, Cluster(id="c", subnet_size=26)) == "10.213.0.64/26"
    assert subnet_of(1, Cluster(id="c", subnet_size=12)) == "10.16.0.0/12"
    assert subnet_of(100, Cluster(id="c", default_addr_pool=("172.30.0.0/16",))) == "172.30.1.0/24"


@pytest.mark.parametrize(
    ("host", "subnet"),
    [
        ({"addr": "10.0.16.5"}, "10.213.1.0/24"),
        ({"addr": "10.0.16.5", "ingress": True}, "10.213.0.0/24"),
        ({"addr": "203.0.113.1", "routes": ["10.213.16.0/24"]}, "10.214.0.0/24"),
        ({"addr": "10.213.9.9", "routes": ["10.0.0.1/32"]}, "10.214.0.0/24"),
        ({"addr": "203.0.113.1", "routes": ["10.213.16.0/24"], "device": "docker0"}, "10.213.1.0/24"),
        ({"addr": "192.168.1.5"}, "10.213.1.0/24"),
    ],
)
def test_the_providers_network_around_a_private_address_is_avoided(host: dict[str, Any], subnet: str) -> None:
    assert subnet_of(1, **host) == subnet


@pytest.mark.parametrize(
    ("pool", "subnet"), [("172.16.0.0/12", "172.17.0.0/24"), ("172.16.128.0/17", "172.16.129.0/24")]
)
def test_a_pool_is_used_inside_the_providers_network_only_if_it_has_nothing_else(pool: str, subnet: str) -> None:
    assert subnet_of(1, Cluster(id="c", default_addr_pool=(pool,)), addr="172.16.0.5") == subnet
