"""Which ports get a relay, and which are closed to IPv4 clients."""

import msgspec

from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror
from pyswarm.overlay.etcd.model import OverlayState, PublishedPort, ServiceEntry
from pyswarm.overlay.ipv6.plan import RelayPlan, RelayPort, plan_relays
from pyswarm.overlay.mesh.allow import allow_table, restricted_ports

WEB, NAMES = RelayPort("tcp", 8080), RelayPort("udp", 53)
BOTH, ONLY_IPV6 = PublishedPort("tcp", 8080, 80), PublishedPort("tcp", 8081, 80)
SERVICE = ServiceEntry(
    "s", "web", ports=(BOTH, ONLY_IPV6), ipv6_ports=(BOTH, ONLY_IPV6), ipv6_only_ports=(ONLY_IPV6,)
)


def test_a_relay_waits_for_the_mesh_to_start_but_not_to_end() -> None:
    assert plan_relays(wanted={WEB, NAMES}, in_mesh={WEB}, running=set()) == RelayPlan([], [WEB], [])
    assert plan_relays(wanted={WEB}, in_mesh=set(), running={WEB}) == RelayPlan([], [], [])
    assert plan_relays(wanted=set(), in_mesh={WEB}, running={WEB}) == RelayPlan([WEB], [], [])


def test_beyond_the_limit_running_relays_stay_and_tcp_comes_first() -> None:
    running = {RelayPort("udp", 10_000 + number) for number in range(MAX_IPV6_PORTS - 1)}
    wanted = {*running, WEB, NAMES}
    assert plan_relays(wanted=wanted, in_mesh=wanted, running=running) == RelayPlan([], [WEB], [NAMES])


def test_a_port_on_ipv6_alone_admits_no_ipv4_client_whatever_its_list_says() -> None:
    service = msgspec.structs.replace(SERVICE, ports_allow=("192.0.2.0/24", "2001:db8::/32"))
    table = allow_table(restricted_ports(OverlayState(services={"s": service}), "n1"))
    assert table is not None

    def lists(chain: str) -> list[list[str]]:
        names = [rule.partition("@")[2].split()[0] for rule in table.chains[chain].rules if "@" in rule]
        return sorted(list(table.sets[name].elements) for name in names)

    assert lists("tcp_8080") == [["192.0.2.0/24"], ["2001:db8::/32"]]
    assert lists("tcp_8081") == [[], ["192.0.2.0/24"], ["2001:db8::/32"], ["::/0"]]


def test_an_earlier_host_does_not_learn_of_a_port_on_ipv6_alone() -> None:
    keys = KeyLayout()
    ((key, value),) = keys.flatten(OverlayState(services={"s": SERVICE})).items()
    assert [port["published"] for port in msgspec.json.decode(value)["ports"]] == [8080]
    mirror = Mirror(keys)
    mirror.apply(key, value)
    assert mirror.snapshot().services == {"s": SERVICE}
