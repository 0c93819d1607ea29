"""Which ports get a relay, and which are closed to IPv4 clients."""

from collections.abc import Iterable

import msgspec
import pytest

from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror
from pyswarm.overlay.etcd.model import OverlayState, PublishedPort, ServiceEntry
from pyswarm.overlay.ipv6.plan import RelayPlan, RelayPort, plan_relays, wanted_ports
from pyswarm.overlay.mesh.allow import allow_table, restricted_ports

WEB, NAMES = RelayPort("tcp", 8080), RelayPort("udp", 53)
BOTH, ONLY_IPV6 = PublishedPort("tcp", 8080, 80), PublishedPort("tcp", 8081, 80)
SERVICE = ServiceEntry(
    "s", "web", ports=(BOTH, ONLY_IPV6), ipv6_ports=(BOTH, ONLY_IPV6), ipv6_only_ports=(ONLY_IPV6,)
)


def test_a_relay_waits_for_the_mesh_to_start_but_not_to_end() -> None:
    assert plan_relays(wanted={WEB: 1, NAMES: 1}, in_mesh={WEB}, running=set()) == RelayPlan([], [WEB], [])
    assert plan_relays(wanted={WEB: 1}, in_mesh=set(), running={WEB}) == RelayPlan([], [], [])
    assert plan_relays(wanted={}, in_mesh={WEB}, running={WEB}) == RelayPlan([WEB], [], [])


def test_within_a_rank_running_relays_stay_and_tcp_comes_first() -> None:
    running = {RelayPort("udp", 10_000 + number) for number in range(MAX_IPV6_PORTS - 1)}
    wanted = dict.fromkeys([*running, WEB, NAMES], 1)
    assert plan_relays(wanted=wanted, in_mesh=set(wanted), running=running) == RelayPlan([], [WEB], [NAMES])


def ports(protocol: str, first: int, count: int, step: int = 1) -> set[RelayPort]:
    return {RelayPort(protocol, first + step * number) for number in range(count)}


def relayed(running: set[RelayPort], **services: Iterable[RelayPort]) -> set[RelayPort]:
    """Returns the ports that have a relay after the plan for these services' ports is carried out."""
    entries = {
        name: ServiceEntry(name, name, ipv6_ports=tuple(PublishedPort(*port, 80) for port in published))
        for name, published in services.items()
    }
    wanted = wanted_ports(OverlayState(services=entries))
    plan = plan_relays(wanted=wanted, in_mesh=set(wanted), running=running)
    result = running - set(plan.stop) | set(plan.start)
    assert set(plan.beyond_limit) == wanted.keys() - result
    return result


@pytest.mark.parametrize("many", [ports("udp", 100, 300), ports("tcp", 100, 300), ports("tcp", 100, 300, step=2)])
def test_a_service_with_too_many_ports_leaves_relays_to_a_later_service(many: set[RelayPort]) -> None:
    later = {WEB, NAMES, *ports("udp", 9000, 20)}
    running = relayed(relayed(set(), many=many), many=many, later=later)
    assert later <= running
    assert len(running) == MAX_IPV6_PORTS
    assert relayed(running, many=many, later=later) == running


@pytest.mark.parametrize("count", [199, 300])
def test_a_long_range_takes_no_relay_from_a_neighbour_or_from_its_own_services_single_ports(count: int) -> None:
    earlier, later = ports("udp", 9000, 200), ports("tcp", 100, count)
    running = relayed(earlier, earlier=earlier, later=later)
    assert earlier <= running
    assert {WEB, NAMES} <= relayed(running, earlier=earlier, later={*later, WEB, NAMES})


def test_a_port_on_ipv6_alone_admits_no_ipv4_client_whatever_its_list_says() -> None:
    service = msgspec.structs.replace(SERVICE, ports_allow=("192.0.2.0/24", "2001:db8::/32"))
    table = allow_table(restricted_ports(OverlayState(services={"s": service}), "n1"))
    assert table is not None

    def lists(chain: str) -> list[list[str]]:
        names = [rule.partition("@")[2].split()[0] for rule in table.chains[chain].rules if "@" in rule]
        return sorted(list(table.sets[name].elements) for name in names)

    assert lists("tcp_8080") == [["192.0.2.0/24"], ["2001:db8::/32"]]
    assert lists("tcp_8081") == [[], ["192.0.2.0/24"], ["2001:db8::/32"], ["::/0"]]


def test_a_port_on_ipv6_alone_is_listed_once_in_etcd() -> None:
    keys = KeyLayout()
    ((key, value),) = keys.flatten(OverlayState(services={"s": SERVICE})).items()
    assert [port["published"] for port in msgspec.json.decode(value)["ports"]] == [8080]
    mirror = Mirror(keys)
    mirror.apply(key, value)
    assert mirror.snapshot().services == {"s": SERVICE}
