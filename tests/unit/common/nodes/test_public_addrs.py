"""Where a node's public addresses come from."""

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.host_addresses import public_candidates
from pyswarm.common.nodes.public_addrs import check_public_addr_label, public_addrs, with_public_addrs
from pyswarm.common.types import Node, NodeDescription, NodeSpec


def test_only_lasting_public_addresses_of_the_hosts_own_interfaces_count() -> None:
    addrs = ("10.0.0.5", "100.64.0.1", "169.254.0.1", "203.0.113.1", "fe80::1", "fd00::1", "2001:db8::1")
    passing = [{"local": "2001:db8::2", "temporary": True}, {"local": "2001:db8::3", "deprecated": True}, {}]
    links = [
        {"ifname": "lo", "addr_info": [{"local": "127.0.0.1"}, {"local": "::1"}]},
        {"ifname": "eth0", "addr_info": [*({"local": addr} for addr in addrs), *passing]},
        {"ifname": "docker0", "addr_info": [{"local": "198.51.100.1"}]},
    ]
    assert public_candidates(links) == ("203.0.113.1", "2001:db8::1")


def test_ipv4_and_the_hosts_own_come_first_and_earlier_managers_can_store_them() -> None:
    description = with_public_addrs(NodeDescription(), ["2001:db8::1", "203.0.113.1", "-oProxyCommand=x"])
    node = Node(
        id="n", spec=NodeSpec(labels={"pyswarm.public-addr": "203.0.113.9, 203.0.113.1"}), description=description
    )
    assert public_addrs(node) == ["203.0.113.1", "203.0.113.9", "2001:db8::1"]


@pytest.mark.parametrize(
    "value", ["h1.example.org", "203.0.113.1:80", "0.0.0.0", "fe80::1%eth0", "192.0.2.1," * 9]
)
def test_a_label_with_anything_but_a_few_addresses_is_refused(value: str) -> None:
    with pytest.raises(InvalidArgument, match=r"pyswarm\.public-addr"):
        check_public_addr_label(value)
