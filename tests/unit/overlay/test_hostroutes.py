"""Which of a host's routes have real destinations, which a cluster network could make unreachable."""

from ipaddress import IPv4Network

from pyswarm.common.types import HostRoute
from pyswarm.overlay.host.hostroutes import specific_routes
from pyswarm.overlay.linux.routing import PlainRoute

NAMES = {1: "eth0", 2: "docker0", 3: "pswb4097", 4: "pswin", 5: "tun0", 0: ""}


def found(*routes: tuple[str, int, bool]) -> list[HostRoute]:
    return list(specific_routes((PlainRoute(IPv4Network(dst), *rest) for dst, *rest in routes), NAMES))  # type: ignore[arg-type]


def test_real_destinations_are_listed_once_with_the_widest_first() -> None:
    assert found(
        ("192.168.44.0/24", 1, False), ("10.9.0.7/32", 5, True), ("172.17.0.0/16", 2, False),
        ("192.168.44.0/24", 1, True), ("10.9.0.0/24", 0, True),
    ) == [
        HostRoute("172.17.0.0/16", "docker0"), HostRoute("10.9.0.0/24", ""),
        HostRoute("192.168.44.0/24", "eth0"), HostRoute("10.9.0.7/32", "tun0"),
    ]  # fmt: skip


def test_routes_of_the_cluster_and_default_routes_are_left_out() -> None:
    assert found(("10.0.1.0/24", 3, False), ("169.254.224.0/20", 4, False)) == []
    assert found(("0.0.0.0/0", 1, True), ("0.0.0.0/1", 5, False), ("128.0.0.0/1", 5, True)) == []
    # A route to a gateway need not have a real destination; one to a device has its neighbours.
    assert found(("10.0.0.0/8", 1, True), ("172.16.0.0/12", 1, True)) == []
    assert found(("10.0.0.0/8", 1, False)) == [HostRoute("10.0.0.0/8", "eth0")]
