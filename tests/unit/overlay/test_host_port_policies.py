"""Which packets the XFRM policies of restricted ports in mode ``host`` name."""

from pyswarm.overlay.etcd.model import RestrictedPort
from pyswarm.overlay.mesh.allow import host_port_policies

ALLOW, HOST_ADDRS = ("198.51.100.0/24",), ("192.0.2.1", "172.18.0.1")


def destinations(port: RestrictedPort) -> set[tuple[str, bool]]:
    return {(policy.dst, policy.is_forwarded) for policy in host_port_policies([port], HOST_ADDRS)}


def test_forwarded_packets_are_blocked_only_if_they_were_sent_to_the_host() -> None:
    assert destinations(RestrictedPort("tcp", 443, ALLOW, "task")) == {
        ("0.0.0.0/0", False),
        ("::/0", False),
        ("192.0.2.1/32", True),
        ("172.18.0.1/32", True),
    }


def test_a_port_on_one_address_leaves_the_others_alone() -> None:
    port = RestrictedPort("udp", 53, ALLOW, "task", "2001:db8::1")
    assert destinations(port) == {("2001:db8::1/128", False), ("2001:db8::1/128", True)}


def test_ports_of_the_mesh_and_lifted_allowlists_get_no_policy() -> None:
    assert not destinations(RestrictedPort("tcp", 443, ALLOW))
    assert not destinations(RestrictedPort("tcp", 443, (), "task"))


def test_a_range_takes_few_policies_which_cover_no_other_port() -> None:
    numbers = [9998, *range(10_001, 11_000), 65_535]
    ports = [RestrictedPort("udp", number, ALLOW, "task", "192.0.2.1") for number in numbers]
    blocks = [policy.ports for policy in host_port_policies(ports, HOST_ADDRS) if policy.is_forwarded]
    assert sorted(number for block in blocks for number in block) == numbers
    assert all(len(block).bit_count() == 1 and block.start % len(block) == 0 for block in blocks)
    assert len(blocks) < 20
