"""Computes the content of a container's table of virtual IPs, and the steps that bring it there. Pure.

Each container has, in its own network namespace, a table that turns a service's virtual IP into the address of one
of its ready tasks, for each new connection that the container opens. So the client's address stays unchanged, no
proxy is involved, and a task can connect to its own service. The virtual IP of a service without ready tasks
refuses connections at once.

    table ip pswarm
      map vips           virtual IP -> goto its chain, or refuse without ready tasks
      counter datagrams  flows other than TCP's that were routed to a task
      chain out          (nat, output) for TCP, UDP, SCTP and ICMP: ip daddr vmap @vips
      chain refuse       reset or unreachable
      map t<hex>         one per virtual IP: its tasks' addresses, numbered from 0
      chain v<hex>       one per virtual IP: count all but TCP, then dnat to one of its tasks, by chance

The kernel consults a nat chain for the first packet of a flow only. A chain for all packets would take 2 % of the
time of each, whatever is in it.

A table is loaded whole into a container that has none, and then changed where it differs, each time in one
transaction: another task costs the same, however many there are. Open connections stay with their task until it is
gone. The kernel cannot tell when a flow without a connection ends, so those are routed to another task as soon as
their own is withdrawn.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from socket import inet_aton
from typing import Any

import msgspec

from pyswarm.overlay.etcd.model import EndpointEntry, EndpointKey, OverlayState
from pyswarm.overlay.index import TermIndex
from pyswarm.overlay.types.addresses import is_ipv4
from pyswarm.overlay.types.flows import Flow

TABLE = "pswarm"
COUNTER = "datagrams"
REFUSE = "refuse"
#: Virtual IP -> the addresses of its ready tasks, in order.
VipTable = Mapping[str, tuple[str, ...]]

_HOOKS = {("out", "nat", -105)}
#: UDP and ICMP: flows without a connection.
DATAGRAM_PROTOCOLS = (17, 1)


class ReadyTasks:
    """The addresses of ready tasks, in order, by service and network. Those of a service are sorted again only
    when they change."""

    def __init__(self) -> None:
        self._endpoints = TermIndex[EndpointKey, EndpointEntry, tuple[str, str]](
            lambda endpoint: [(endpoint.service_id, endpoint.network_id)] if endpoint.ready else []
        )
        self._addrs: dict[tuple[str, str], tuple[str, ...]] = {}

    def follow(self, endpoints: Mapping[EndpointKey, EndpointEntry]) -> None:
        """Has the tasks among these endpoints from now on."""
        for place in self._endpoints.follow(endpoints):
            addrs = [endpoint.addr for endpoint in self._endpoints[place] if is_ipv4(endpoint.addr)]
            self._addrs[place] = tuple(sorted(addrs, key=inet_aton))
            if not addrs:
                del self._addrs[place]

    def behind(self, service_id: str, network_id: str) -> tuple[str, ...]:
        """Returns the addresses of a service's tasks on a network."""
        return self._addrs.get((service_id, network_id), ())


def tables(
    state: OverlayState, network_sets: Iterable[frozenset[str]], tasks: ReadyTasks | None = None
) -> dict[frozenset[str], VipTable]:
    """Returns the table for each set of networks that a container is on. ``tasks`` saves work if it has followed
    an earlier state.

    What is stored in etcd becomes part of commands, so only addresses in their usual form are accepted.
    """
    tasks = ReadyTasks() if tasks is None else tasks
    tasks.follow(state.endpoints)
    by_network: dict[str, dict[str, tuple[str, ...]]] = {}
    for service in state.services.values():
        for place in service.networks:
            if is_ipv4(place.vip):
                addrs = tasks.behind(service.service_id, place.network_id)
                by_network.setdefault(place.network_id, {})[place.vip] = addrs
    return {
        networks: {
            vip: addrs for network in sorted(networks) for vip, addrs in by_network.get(network, {}).items()
        }
        for networks in set(network_sets)
    }


class VipAction(Enum):
    """What a step does with virtual IPs, or with the chain of one."""

    UNMAP = auto()  # out of the map
    FLUSH_CHAIN = auto()  # its chain has no rules
    DELETE_CHAIN = auto()  # its chain and its map
    CREATE_CHAIN = auto()  # its map and its chain
    REMOVE_TASKS = auto()  # tasks out of its map
    ADD_TASKS = auto()  # tasks into its map
    FILL_CHAIN = auto()  # its chain routes to the tasks of its map
    MAP = auto()  # into the map
    REFUSE = auto()  # into the map, to be refused


class VipStep(msgspec.Struct, frozen=True):
    """One step from a table to another. ``tasks``: numbers and addresses in a virtual IP's map; ``count``: how
    many the map has when the chain is filled."""

    what: VipAction
    vips: tuple[str, ...]
    tasks: tuple[tuple[int, str], ...] = ()
    count: int = 0


def steps(have: VipTable, want: VipTable) -> Iterator[VipStep]:
    """Yields the steps from the table ``have`` to the table ``want``, in an order in which nothing is removed
    while it is used."""
    changed = [vip for vip in {**have, **want} if have.get(vip) != want.get(vip)]
    led, lead = [vip for vip in changed if have.get(vip)], [vip for vip in changed if want.get(vip)]
    ended, begun = [vip for vip in led if vip not in lead], [vip for vip in lead if vip not in led]
    unmapped = [vip for vip in changed if vip in have and not (have[vip] and want.get(vip))]
    found = [
        VipStep(VipAction.UNMAP, tuple(unmapped)),
        *(VipStep(VipAction.FLUSH_CHAIN, (vip,)) for vip in led),
        *(VipStep(VipAction.DELETE_CHAIN, (vip,)) for vip in ended),
        *(VipStep(VipAction.CREATE_CHAIN, (vip,)) for vip in begun),
        *(step for vip in lead for step in _renumbered(vip, have.get(vip, ()), want[vip])),
        *(VipStep(VipAction.FILL_CHAIN, (vip,), count=len(want[vip])) for vip in lead),
        VipStep(VipAction.MAP, tuple(begun)),
        VipStep(VipAction.REFUSE, tuple(vip for vip in changed if want.get(vip) == ())),
    ]
    return (step for step in found if step.vips)


def _renumbered(vip: str, have: tuple[str, ...], want: tuple[str, ...]) -> Iterator[VipStep]:
    """Replaces only those tasks whose number or address is new; most new tasks have the highest address."""
    before, after = set(enumerate(have)), set(enumerate(want))
    for what, tasks in ((VipAction.REMOVE_TASKS, before - after), (VipAction.ADD_TASKS, after - before)):
        if tasks:
            yield VipStep(what, (vip,), tuple(sorted(tasks)))


def chain_of(vip: str) -> str:
    """Returns the name of a virtual IP's chain."""
    return f"v{int(ipaddress.IPv4Address(vip)):08x}"


def map_of(vip: str) -> str:
    """Returns the name of a virtual IP's map of tasks."""
    return f"t{int(ipaddress.IPv4Address(vip)):08x}"


def parse(objects: Iterable[Mapping[str, Any]]) -> VipTable | None:
    """Returns a table's content from its listing in nftables' JSON; None when it does not have our form.

    A container that may change its own network can put anything there.
    """
    try:
        return _parsed(objects)
    except (AttributeError, LookupError, TypeError, ValueError, StopIteration):
        return None


def _parsed(objects: Iterable[Mapping[str, Any]]) -> VipTable | None:
    mapped: dict[str, str] = {}
    chains: dict[str, list[Any]] = {}
    choices: dict[str, dict[int, str]] = {}
    hooks: set[tuple[str, str, int]] = set()
    counters: list[str] = []
    for item in objects:
        kind, body = next(iter(item.items()))
        if kind == "map" and body["name"] == "vips":
            mapped = {vip: goal.get("goto", {}).get("target", "") for vip, goal in body.get("elem", [])}
        elif kind == "map":
            choices[body["name"]] = dict(body.get("elem", []))
        elif kind == "chain":
            chains.setdefault(body["name"], [])
            if "hook" in body:
                hooks.add((body["name"], body["type"], body["prio"]))
        elif kind == "rule":
            chains.setdefault(body["chain"], []).append(body["expr"])
        elif kind == "counter":
            counters.append(body["name"])
        elif kind not in ("metainfo", "table"):
            return None
    if counters != [COUNTER]:
        return None
    if hooks != _HOOKS or [len(chains.pop(name, [])) for name in ("out", REFUSE)] != [1, 2]:
        return None
    led = {vip: chain for vip, chain in mapped.items() if chain != REFUSE}
    if set(led.values()) != set(chains) or any(led[vip] != chain_of(vip) for vip in led):
        return None
    if {map_of(vip) for vip in led} != set(choices) or not all(is_ipv4(vip) for vip in mapped):
        return None
    refused = dict.fromkeys(mapped.keys() - led.keys(), ())
    return refused | {vip: _addresses(chains[chain], map_of(vip), choices) for vip, chain in led.items()}


def _addresses(rules: list[Any], name: str, choices: Mapping[str, Mapping[int, str]]) -> tuple[str, ...]:
    """Returns the addresses that a chain routes to by the map of this name. Raises LookupError or ValueError if it
    does not have our form."""
    counted, ((led,),) = rules[0], rules[1:]
    target, there = led["dnat"]["addr"]["map"], choices[name]
    if "counter" not in counted[1] or target["data"] != f"@{name}" or target["key"]["numgen"]["mod"] != len(there):
        raise ValueError(name)
    return tuple(there[number] for number in range(len(there)))


def withdrawn(have: VipTable, want: VipTable) -> frozenset[str]:
    """Returns the virtual IPs that have lost a task."""
    return frozenset(vip for vip, addrs in have.items() if set(addrs) - set(want.get(vip, ())))


def can_wait(have: VipTable, want: VipTable) -> bool:
    """Whether ``want`` only has further tasks behind virtual IPs that lead to some already. Then every connection
    succeeds with ``have`` too."""
    return have.keys() == want.keys() and all(
        addrs == want[vip] or (addrs and set(addrs) <= set(want[vip])) for vip, addrs in have.items()
    )


def gone(have: VipTable, want: VipTable, there: Collection[str]) -> frozenset[str]:
    """Returns the addresses that some virtual IP has lost and whose task has ended, so that they are not in
    ``there`` either."""
    return frozenset(
        addr
        for vip, addrs in have.items()
        for addr in addrs
        if addr not in there and addr not in want.get(vip, ())
    )


def is_stale(flow: Flow, vips: Collection[str], want: VipTable, lost: Collection[str] = ()) -> bool:
    """Whether a flow to one of ``vips`` goes to a task that is no longer behind it, and would continue to do so.

    That is a UDP client or a ping that keeps its port or number, or a connection that was not answered yet. An
    answered one may continue while its task ends. But ``lost`` addresses will never send the packets that end it,
    and a new connection from the same port would be taken for a part of it.
    """
    if flow.sent_to not in vips or flow.routed_to in want.get(flow.sent_to, ()):
        return False
    return flow.protocol in DATAGRAM_PROTOCOLS or not flow.answered or flow.routed_to in lost
