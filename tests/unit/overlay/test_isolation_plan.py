"""The table of an isolated network, whose rules are interpreted here, and the owners of its ports."""

import re
from itertools import permutations
from typing import NamedTuple

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.overlay.antispoof.plan import BridgePort
from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState, ServiceEntry
from pyswarm.overlay.isolation import plan
from pyswarm.overlay.isolation.plan import LocalIsolation, LocalMember, PortOwner
from pyswarm.overlay.types.network import LocalNetwork
from pyswarm.overlay.types.nftables import NftTable, listed

NETWORK = LocalNetwork("net", "proxy", 4097, "10.0.0.0/24", "10.0.0.1", 1450)
BRIDGE, TUNNEL = "pswb4097", "pswv4097"
HOSTS = ("h1", "h2")
#: Only the first is shared. The second has taken its name in another stack.
PARTIES = [Party(name, stack) for name, stack in (("hub", "edge"), ("hub", "shop"), ("a", "shop"), ("b", "blog"))]
PARTIES += [Party("plain"), Party("other")]


class Placed(NamedTuple):
    """A container, which is standalone if it has no service."""

    number: int
    host: str
    party: Party
    has_service: bool

    @property
    def member(self) -> LocalMember:
        service_id = f"{self.party.stack}/{self.party.name}" if self.has_service else ""
        addr, mac = f"10.0.0.{self.number}", f"02:42:00:00:00:{self.number:02x}"
        name, stack = self.party.name, self.party.stack
        return LocalMember(
            task_id=f"t{self.number}", addr=addr, mac=mac, name=name, service_id=service_id, stack=stack
        )

    @property
    def port(self) -> BridgePort:
        return BridgePort(
            f"veth{self.number}", BRIDGE, self.member.mac, frozenset({self.member.addr}), self.number
        )

    def may_reach(self, other: "Placed") -> bool:
        if PARTIES[0] in (self.party, other.party):
            return True
        is_same_service = self.has_service and other.has_service and self.party == other.party
        return self.party.stack == other.party.stack != "" or is_same_service


@st.composite
def containers(draw: st.DrawFn) -> list[Placed]:
    drawn = st.tuples(st.sampled_from(HOSTS), st.sampled_from(PARTIES), st.booleans())
    listed_ = enumerate(draw(st.lists(drawn, min_size=2, max_size=8)), 2)
    return [Placed(n, host, party, has_service or bool(party.stack)) for n, (host, party, has_service) in listed_]


def state_of(placed: list[Placed]) -> OverlayState:
    state = OverlayState()
    for container in placed:
        endpoint = plan.endpoint_of(container.member, "net", OverlayState())
        state.endpoints["net", endpoint.endpoint_id] = replace(endpoint, node_id=container.host)
    return state


def table_of(
    host: str, placed: list[Placed], state: OverlayState, mode: str = "on", owned: bool = True
) -> NftTable:
    here = [container for container in placed if container.host == host]
    settings = NetworkIsolation(IsolationMode(mode), (PARTIES[0],))
    wanted = LocalIsolation(NETWORK, settings, tuple(container.member for container in here))
    owners = {container.port.name: PortOwner(container.member.task_id) for container in here if owned}
    return plan.table(wanted, plan.groups_of(wanted, state, host), [container.port for container in here], owners)


def verdict(table: NftTable, chain: str, frame: dict[str, str]) -> str:
    """Returns what a chain does with an IPv6 frame, which no rule for IPv4 or ARP matches."""
    for rule in table.chains[chain].rules:
        if rule.startswith(("ip ", "arp ", "meta pkttype", "ether type arp", "jump record")):
            continue
        if found := re.fullmatch(r"(\w+) vmap @(\w+)", rule):
            action = table.sets[found[2]].elements.get(frame[found[1]], "")
        elif found := re.fullmatch(r"(.+?) (!= )?@(\w+) (.+)", rule):
            is_in = " . ".join(frame[part] for part in found[1].split(" . ")) in table.sets[found[3]].elements
            action = found[4] if is_in != bool(found[2]) else ""
        elif found := re.fullmatch(r'(\w+) ("[^"]+") (.+)', rule):
            action = found[3] if re.fullmatch(found[2].replace("*", ".*"), frame[found[1]]) else ""
        else:
            action = rule
        if action:
            return verdict(table, action.removeprefix("goto "), frame) if action.startswith("goto ") else action
    return "accept"


def passes(table: NftTable, host: str, source: Placed, target: Placed, source_mac: str = "") -> bool:
    """Returns whether one host passes a frame between two containers."""
    into, out = (f'"{end.port.name if end.host == host else TUNNEL}"' for end in (source, target))
    frame = {"iifname": into, "oifname": out, "ether daddr": target.member.mac}
    frame["ether saddr"] = source_mac or source.member.mac
    return verdict(table, "arrive", frame) == verdict(table, "pass", frame) == "accept"


@given(containers())
def test_each_host_alone_passes_exactly_the_allowed_pairs(placed: list[Placed]) -> None:
    tables = {host: table_of(host, placed, state_of(placed)) for host in HOSTS}
    for source, target in permutations(placed, 2):
        for host in {source.host, target.host}:
            assert passes(tables[host], host, source, target) == source.may_reach(target)


@given(containers())
def test_report_drops_nothing(placed: list[Placed]) -> None:
    table = table_of("h1", placed, OverlayState(), "report")
    assert all(
        passes(table, "h1", source, target, "02:00:00:00:00:99") for source, target in permutations(placed, 2)
    )


@given(containers(), st.data())
def test_an_outdated_state_on_one_host_opens_nothing(placed: list[Placed], data: st.DataObject) -> None:
    """For h1, each address still belongs to an earlier task of any project."""
    earlier = [c._replace(party=data.draw(st.sampled_from(PARTIES)), has_service=True) for c in placed]
    stale = OverlayState()
    for (_, task_id), endpoint in state_of(earlier).endpoints.items():
        stale.endpoints["net", f"old-{task_id}"] = replace(endpoint, endpoint_id=f"old-{task_id}")
    tables = {"h1": table_of("h1", placed, stale), "h2": table_of("h2", placed, state_of(placed))}
    for source, target in permutations(placed, 2):
        if all(passes(tables[host], host, source, target) for host in (source.host, target.host)):
            assert source.may_reach(target)


@given(containers())
def test_no_port_sends_with_another_containers_mac(placed: list[Placed]) -> None:
    table = table_of("h1", placed, state_of(placed))
    for source, other in permutations(placed, 2):
        if source.host == "h1":
            assert not any(passes(table, "h1", source, target, other.member.mac) for target in placed)


@given(containers())
def test_ports_without_an_owner_get_nothing_and_new_ports_change_no_chain(placed: list[Placed]) -> None:
    table = table_of("h1", placed, state_of(placed), owned=False)
    for source, target in permutations(placed, 2):
        assert "h1" not in (source.host, target.host) or not passes(table, "h1", source, target)
    with_owners = table_of("h1", placed, state_of(placed))
    assert (table.chains, table.sets.keys()) == (with_owners.chains, with_owners.sets.keys())


def test_the_services_present_stack_counts_and_an_invalid_mac_is_left_out() -> None:
    web, db = Placed(2, "h1", PARTIES[2], True), Placed(3, "h2", PARTIES[3], True)
    state = state_of([web, db])
    state.services[db.member.service_id] = ServiceEntry(db.member.service_id, "b", stack="shop")
    state.endpoints["net", "bad"] = EndpointEntry(
        "bad", "net", "10.0.0.9", "x }", "h2", "bad", "bad", stack="shop"
    )
    table = table_of("h1", [web, db], state)
    assert passes(table, "h1", web, db)
    assert "x }" not in str(table)


HUB, ROUTER = Placed(2, "h1", PARTIES[0], True), Placed(3, "h1", PARTIES[2], True)
MEMBERS = [replace(HUB.member, pid=20), replace(ROUTER.member, pid=30)]


def test_an_address_tells_the_owner_only_of_a_port_that_has_just_appeared() -> None:
    found = plan.port_owners([HUB.port, ROUTER.port], {}, MEMBERS, namespaces={}, appeared={ROUTER.port.name})
    assert found == {ROUTER.port.name: PortOwner("t3", ROUTER.port.mac)}


def test_a_port_keeps_its_owner_whatever_addresses_it_takes() -> None:
    posing = replace(ROUTER.port, mac=HUB.member.mac, addrs=HUB.port.addrs)
    for owner in (PortOwner("t3"), PortOwner("t3", ROUTER.port.mac)):
        before = {posing.name: owner}
        assert plan.port_owners([posing], before, MEMBERS, namespaces={"t2": 2}, appeared=()) == before


def test_the_process_decides_between_two_addresses() -> None:
    posing = replace(ROUTER.port, addrs=HUB.port.addrs | ROUTER.port.addrs)
    assert not plan.port_owners([posing], {}, MEMBERS, namespaces={}, appeared={posing.name})
    assert plan.unconfirmed([posing], {}, MEMBERS) == MEMBERS
    found = plan.port_owners([posing], {}, MEMBERS, namespaces={"t2": 2, "t3": 3}, appeared=())
    assert found == {posing.name: PortOwner("t3")}
    assert not plan.unconfirmed([posing], found, MEMBERS)


def test_an_address_that_has_its_port_gives_no_second_port_and_ends_with_its_task() -> None:
    twin, before = replace(HUB.port, name="veth9", nsid=9), {HUB.port.name: PortOwner("t2")}
    assert plan.port_owners([HUB.port, twin], before, MEMBERS, namespaces={}, appeared={"veth9"}) == before
    assert not plan.port_owners([HUB.port], before, MEMBERS[1:], namespaces={}, appeared=())


def test_the_kernels_counts_are_no_change_of_the_table() -> None:
    head = "table bridge t {\n\tset refused {\n\t\tsize 4096%s\n\t\ttimeout 1d%s\n\t}\n}"
    counted = head % ("\t# count 1", "\n\t\telements = { 10.0.0.2 . 10.0.0.3 . 1 counter packets 1 bytes 84 }")
    assert listed(counted) == listed(head % ("", ""))
