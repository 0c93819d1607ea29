"""What a node checks before it changes anything: addresses, pools, availability."""

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.host_addresses import HostAddress, candidates
from pyswarm.common.types import HostRoute
from pyswarm.daemon.addresses import (
    addr_to_announce,
    check_listen_addr,
    choose_advertise_addr,
    choose_data_path_addr,
    choose_manager_addrs,
    leading_to_managers,
)
from pyswarm.daemon.certificates.join_port import join_endpoint
from pyswarm.daemon.membership.init_options import check_availability, check_etcd_endpoints, check_pools

ETH0 = HostAddress("eth0", "192.0.2.1")
ETH1 = HostAddress("eth1", "198.51.100.1")


def test_a_host_with_one_address_advertises_it() -> None:
    assert choose_advertise_addr("", [ETH0]) == "192.0.2.1"


def test_swarm_advertise_announces_only_an_address_that_the_host_has() -> None:
    both, lost = {ETH0.addr, ETH1.addr}, "203.0.113.1"
    assert addr_to_announce("", ETH1.addr, both, [ETH0, ETH1], 2377) == ETH1.addr
    assert addr_to_announce("", lost, {ETH0.addr}, [ETH0], 2377) == ETH0.addr
    assert addr_to_announce("eth1", lost, both, [ETH0, ETH1], 2377) == ETH1.addr
    for found in ([], [ETH0, ETH1]):
        with pytest.raises(InvalidArgument, match=f"no longer has {lost}.*'pyswarm swarm advertise ADDRESS'"):
            addr_to_announce("", lost, both, found, 2377)
    with pytest.raises(InvalidArgument, match="it is not an address of this host"):
        addr_to_announce(lost, lost, both, [ETH0, ETH1], 2377)


def test_a_host_with_several_addresses_asks_for_advertise_addr_as_docker_does() -> None:
    with pytest.raises(InvalidArgument) as refusal:
        choose_advertise_addr("", [ETH0, ETH1])
    assert str(refusal.value) == (
        "could not choose an IP address to advertise since this system has multiple addresses on different "
        "interfaces (192.0.2.1 on eth0 and 198.51.100.1 on eth1) - specify one with --advertise-addr"
    )


LAN, VPN = HostAddress("eth2", "192.168.1.2"), HostAddress("vpn0", "100.64.0.3")


@pytest.mark.parametrize(
    ("sources", "listen_ip", "expected"),
    [
        ({"192.0.2.9": ETH0.addr}, "0.0.0.0", [ETH0]),
        ({"100.64.0.1": VPN.addr}, "0.0.0.0", [VPN]),
        ({"100.64.0.1": VPN.addr, "10.1.1.1": ""}, VPN.addr, [VPN]),
        pytest.param({"203.0.113.1": LAN.addr}, "0.0.0.0", [ETH0, LAN, VPN], id="behind NAT"),
        pytest.param(
            {"192.168.1.9": LAN.addr, "100.64.0.1": VPN.addr}, "0.0.0.0", [ETH0, LAN, VPN], id="two ways"
        ),
        pytest.param({"100.64.0.1": VPN.addr}, ETH0.addr, [ETH0, LAN, VPN], id="listens elsewhere"),
        pytest.param({"127.0.0.1": "127.0.0.1"}, "0.0.0.0", [ETH0, LAN, VPN], id="a local tunnel"),
        pytest.param({"192.0.2.9": ""}, "0.0.0.0", [ETH0, LAN, VPN], id="no route"),
    ],
)
def test_a_joining_host_takes_the_address_that_leads_to_the_managers(
    sources: dict[str, str], listen_ip: str, expected: list[HostAddress]
) -> None:
    assert list(leading_to_managers([ETH0, LAN, VPN], sources, listen_ip)) == expected


@pytest.mark.parametrize("remote", ["2001:db8::1", "2001:db8::1:2377", "[2001:db8::1]"])
def test_an_ipv6_address_of_a_manager_is_called_so(remote: str) -> None:
    with pytest.raises(InvalidArgument, match="managers accept only IPv4"):
        join_endpoint(remote)


@pytest.mark.parametrize(
    ("wanted", "addr"), [("eth1", "198.51.100.1"), ("192.0.2.1", "192.0.2.1"), ("192.0.2.1:2377", "192.0.2.1")]
)
def test_an_address_or_an_interface_can_be_named(wanted: str, addr: str) -> None:
    assert choose_advertise_addr(wanted, [ETH0, ETH1]) == addr


@pytest.mark.parametrize("wanted", ["eth9", "192.0.2.300", "0.0.0.0", "224.0.0.1", "::1", "192.0.2.1:80", "a b"])
def test_an_address_that_the_host_lacks_cannot_be_advertised(wanted: str) -> None:
    with pytest.raises(InvalidArgument, match="--advertise-addr"):
        choose_advertise_addr(wanted, [ETH0, ETH1])


def test_interfaces_of_containers_and_of_the_overlay_are_never_advertised() -> None:
    def link(name: str, *addrs: str) -> dict[str, object]:
        return {"ifname": name, "addr_info": [{"family": "inet", "local": a} for a in addrs]}

    links = [
        link("lo", "127.0.0.1"),
        link("docker0", "172.17.0.1"),
        link("pswb4097", "10.0.0.1"),
        link("veth12", "10.9.9.9"),
        link("eth0", "192.0.2.1", "169.254.1.1"),
        {},
    ]
    assert candidates(links) == (ETH0,)


@pytest.mark.parametrize(
    ("advertise", "listen", "chosen"),
    [
        ("", "", ("192.0.2.1", "0.0.0.0:2377")),
        ("", "192.0.2.1", ("192.0.2.1", "192.0.2.1:2377")),
        ("", "eth0:12000", ("192.0.2.1", "192.0.2.1:12000")),
        ("eth0", "0.0.0.0:12000", ("192.0.2.1", "0.0.0.0:12000")),
        ("eth0:12000", "0.0.0.0:12000", ("192.0.2.1", "0.0.0.0:12000")),
        ("192.0.2.1:12000", "0.0.0.0:2377", ("192.0.2.1", "0.0.0.0:12000")),
    ],
)
def test_a_manager_listens_on_the_port_that_it_advertises(
    advertise: str, listen: str, chosen: tuple[str, str]
) -> None:
    assert choose_manager_addrs(advertise, listen, [ETH0]) == chosen


@pytest.mark.parametrize("advertise", ["eth0:12001", "eth0:2377"])
def test_different_ports_to_listen_on_and_to_advertise_are_refused(advertise: str) -> None:
    with pytest.raises(
        InvalidArgument, match=f'--advertise-addr "{advertise}": the manager listens on port 12000'
    ):
        choose_manager_addrs(advertise, "0.0.0.0:12000", [ETH0])


def test_a_data_path_address_is_named_by_itself_or_by_its_interface() -> None:
    for same in ("", "eth0", "192.0.2.1", "192.0.2.1:2377"):
        assert choose_data_path_addr(same, "192.0.2.1", [ETH0, ETH1]) == ""
    for other in ("eth1", ETH1.addr):
        assert choose_data_path_addr(other, "192.0.2.1", [ETH0, ETH1]) == ETH1.addr


@pytest.mark.parametrize(
    ("wanted", "reason"),
    [
        ("eth9", "it must be an IPv4 address or an interface"),
        ("fd00::1", "it must be an IPv4 address or an interface"),
        ("eth1:4789", "it takes no port"),
        ("0.0.0.0", "other hosts cannot reach"),
        ("127.0.0.1", "other hosts cannot reach"),
    ],
)
def test_an_unusable_data_path_address_is_refused_by_name(wanted: str, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=f'--data-path-addr "{wanted}": {reason}'):
        choose_data_path_addr(wanted, "192.0.2.1", [ETH0, ETH1])


def test_the_loopback_can_be_advertised_only_in_a_swarm_of_one_host() -> None:
    assert choose_manager_addrs("127.0.0.1", "", [ETH0], alone=True) == ("127.0.0.1", "0.0.0.0:2377")
    with pytest.raises(InvalidArgument, match="other hosts cannot reach that address"):
        choose_manager_addrs("127.0.0.1", "", [ETH0])


@pytest.mark.parametrize(
    "value", ["host:2377", "1.2.3", "0.0.0.0:0", "0.0.0.0:65535", "0.0.0.0:x", "0.0.0.0:2378", "0.0.0.0:9323"]
)
def test_listen_addresses_are_checked(value: str) -> None:
    with pytest.raises(InvalidArgument, match="--listen-addr"):
        check_listen_addr(value)


def test_the_default_pool_and_size_are_dockers() -> None:
    assert check_pools((), 0) == (("10.0.0.0/8",), 24)


@pytest.mark.parametrize(
    ("pools", "size"),
    [
        (("10.0.0.0/8", "10.1.0.0/16"), 24),
        (("x",), 24),
        (("10.0.0.1/8",), 24),
        (("10.0.0.0/28",), 24),
        (("127.0.0.0/8",), 24),
        (("0.0.0.0/0",), 24),
        (("10.0.0.0/\u0668",), 24),
        ((), 30),
        ((), -1),
    ],
)
def test_invalid_address_pools_are_refused(pools: tuple[str, ...], size: int) -> None:
    with pytest.raises(InvalidArgument, match="--default-addr-pool"):
        check_pools(pools, size)


def test_a_pool_that_overlaps_a_route_of_the_host_is_refused() -> None:
    routes = (HostRoute("10.8.0.0/16", "tun0"),)
    assert check_pools((), 0, routes) == check_pools((), 0), "the rest of it will do"
    with pytest.raises(InvalidArgument, match=r"10.8.0.0/16, to which this host has a route \(tun0\)"):
        check_pools(("10.8.4.0/22",), 24, routes)


def test_an_invalid_availability_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="only active, pause and drain"):
        check_availability("busy")


@pytest.mark.parametrize(
    "url", ["192.0.2.1:2379", "192.0.2.1", "ftp://a:1", "http://", "http://a:x", "http://[::1", ""]
)
def test_an_etcd_endpoint_needs_a_scheme_and_a_host(url: str) -> None:
    assert check_etcd_endpoints(["http://a:2379", "https://b"]) == ("http://a:2379", "https://b")
    with pytest.raises(InvalidArgument, match="--etcd-endpoints"):
        check_etcd_endpoints([url])


@pytest.mark.parametrize(
    "addr", ["", ":2377", "h:x", "h:0", "h:65535", "h:99999", "h:\u00b2", "h:\u0663", "http://h:2377"]
)
def test_a_managers_address_is_checked(addr: str) -> None:
    with pytest.raises(InvalidArgument):
        join_endpoint(addr)


def test_a_joining_node_uses_the_port_after_that_of_the_manager() -> None:
    assert join_endpoint("192.0.2.1:2377") == "192.0.2.1:2378"
    assert join_endpoint("192.0.2.1") == "192.0.2.1:2378"
