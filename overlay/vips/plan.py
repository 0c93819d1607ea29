"""Computes the content of a container's table of virtual IPs, and the steps that bring it there. Pure.

The rules:

- Each container whose networks have virtual IPs has an nftables table in its own network namespace. For each new
  connection that the container opens or forwards, the table turns a service's virtual IP into the address of a
  random ready task. So the client's address stays unchanged, no proxy is involved, and a task can connect to its
  own service.
- The virtual IP of a service without ready tasks refuses connections at once, except for the clients that reach
  its starting tasks (`overlay.state.peers`). Its UDP and ICMP flows lead to `SINK` until it has a task.
- A table is loaded whole if it is missing or malformed, or if the kernel refuses a change. Otherwise it is changed
  only where it differs, each time in one transaction. So one more task costs the same, however many there are.
- Established connections stay with their task until the task is gone, or its host has stopped reporting.
- UDP and ICMP flows move to another task as soon as their task is withdrawn, as the kernel cannot tell when they
  end.

The table looks like this:

    table ip pswarm
      map vips           virtual IP -> goto its chain, or refuse without ready tasks
      counter datagrams  flows other than TCP's that were routed to a task or to the sink
      chain out          (nat, output) for TCP, UDP, SCTP and ICMP: ip daddr vmap @vips
      chain forwarded    (nat, prerouting) the same rule, for clients behind the container
      chain refuse       TCP and SCTP are refused; the others are counted, and lead to the sink
      map t<hex>         one per virtual IP: its tasks' addresses, numbered from 0
      chain v<hex>       one per virtual IP: count all but TCP, then dnat to a random task

It has only nat chains, which the kernel consults for the first packet of a flow. A chain for all packets would
add 2 % to the time of each packet, whatever is in the chain.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from socket import inet_aton
from typing import Any, NamedTuple

import msgspec

from pyswarm.overlay.etcd.model import EndpointEntry, EndpointKey, OverlayState
from pyswarm.overlay.state.index import TermIndex
from pyswarm.overlay.state.peers import PeerAddrs, stack_of, starting_peers
from pyswarm.overlay.types.addresses import is_ipv4
from pyswarm.overlay.types.flows import Flow
from pyswarm.overlay.vips.base_chains import BASE_CHAINS, PRIORITY

TABLE = "pswarm"
COUNTER = "datagrams"
REFUSE = "refuse"
#: Where datagrams are lost without an error, as dropping them in the sender's namespace makes ``sendto`` fail.
#: This is the broadcast address of the loopback device, for which the kernel sends no ICMP error and answers no
#: ping. No socket can have the port.
SINK = ("127.255.255.255", 0)
#: Virtual IP -> the addresses of its ready tasks, in order.
VipTable = Mapping[str, tuple[str, ...]]

_HOOKS = {(chain, "nat", PRIORITY) for chain in BASE_CHAINS}
_REFUSE_RULES = 5
#: UDP and ICMP: flows without a connection.
DATAGRAM_PROTOCOLS = (17, 1)


class ReadyTasks:
    """An index of the addresses of ready tasks, by service and network. An address keeps its position among its
    service's addresses where it can, because each position that changes is written to every container's table.
    """

    def __init__(self) -> None:
        self._endpoints = TermIndex[EndpointKey, EndpointEntry, tuple[str, str]](
            lambda endpoint: [(endpoint.service_id, endpoint.network_id)] if endpoint.ready else []
        )
        self._addrs: dict[tuple[str, str], tuple[str, ...]] = {}

    def follow(self, endpoints: Mapping[EndpointKey, EndpointEntry]) -> None:
        """Updates the index to the ready tasks among ``endpoints``."""
        for place in self._endpoints.follow(endpoints):
            addrs = {endpoint.addr for endpoint in self._endpoints[place] if is_ipv4(endpoint.addr)}
            self._addrs[place] = _in_former_positions(addrs, self._addrs.get(place, ()))
            if not addrs:
                del self._addrs[place]

    def behind(self, service_id: str, network_id: str) -> tuple[str, ...]:
        """Returns the addresses of a service's ready tasks on a network."""
        return self._addrs.get((service_id, network_id), ())


def _in_former_positions(addrs: set[str], former: tuple[str, ...]) -> tuple[str, ...]:
    """Returns ``addrs`` in an order in which as many as possible have their position in ``former``. New addresses,
    and those whose position is beyond the new end, fill the other positions in ascending order.
    """
    kept = {position: addr for position, addr in enumerate(former[: len(addrs)]) if addr in addrs}
    others = iter(sorted(addrs.difference(kept.values()), key=inet_aton))
    return tuple(kept.get(position) or next(others) for position in range(len(addrs)))


def tables(
    state: OverlayState, network_sets: Iterable[frozenset[str]], tasks: ReadyTasks | None = None
) -> dict[frozenset[str], VipTable]:
    """Returns, for each of ``network_sets`` (the sets of networks that containers are on), a mapping from each
    service's virtual IP on these networks to the addresses of its ready tasks. This is the desired content of such
    a container's nftables table. Passing the ``tasks`` index from an earlier call saves work.

    Addresses from etcd become part of commands, so only IPv4 addresses in their usual form are accepted.
    """
    tasks = ReadyTasks() if tasks is None else tasks
    tasks.follow(state.endpoints)
    by_network: dict[str, dict[str, tuple[str, ...]]] = {}
    for service in state.services.values():
        for place in service.networks:
            if is_ipv4(place.vip):
                addrs = tasks.behind(service.service_id, place.network_id)
                by_network.setdefault(place.network_id, {})[place.vip] = addrs
    by_network_set: dict[frozenset[str], VipTable] = {}
    for networks in set(network_sets):
        table: dict[str, tuple[str, ...]] = {}
        for network_id in sorted(networks):
            table.update(by_network.get(network_id, {}))
        by_network_set[networks] = table
    return by_network_set


def tables_of_peers(
    state: OverlayState, clients: Mapping[str, frozenset[str]], usual: Mapping[frozenset[str], VipTable]
) -> dict[str, VipTable]:
    """Returns the tables of those tasks that also reach starting tasks of their stack. ``clients`` has the
    networks of each container by its ID, and ``usual`` is the result of `tables`.
    """
    peers = starting_peers(state)
    if not peers:
        return {}
    found: dict[str, VipTable] = {}
    shared: dict[tuple[frozenset[str], str], VipTable] = {}
    for client_id, networks in clients.items():
        own = (state.endpoints.get((network_id, client_id)) for network_id in networks)
        stack = stack_of(state, next(filter(None, own), None))
        if stack is None or stack not in peers:
            continue
        if (networks, stack) not in shared:
            shared[networks, stack] = _with_peers(usual[networks], state, peers[stack])
        found[client_id] = shared[networks, stack]
    return found


def _with_peers(table: VipTable, state: OverlayState, peers: PeerAddrs) -> VipTable:
    """Returns ``table`` with the starting tasks behind those virtual IPs that it has."""
    result = dict(table)
    for (service_id, network_id), addrs in peers.items():
        for place in state.services[service_id].networks:
            if place.network_id == network_id and place.vip in table:
                result[place.vip] = tuple(filter(is_ipv4, addrs))
    return result


class VipAction(Enum):
    """The kinds of change to the nftables table in a container that translates services' virtual IPs to task
    addresses. Each virtual IP with ready tasks has a chain and a map of tasks there, besides its entry in the
    verdict map of all virtual IPs.
    """

    UNMAP = auto()  # removes entries from the map of virtual IPs
    FLUSH_CHAIN = auto()  # removes all rules of a virtual IP's chain
    DELETE_CHAIN = auto()  # deletes the chain and the map of tasks
    CREATE_CHAIN = auto()  # creates the map of tasks and the chain
    REMOVE_TASKS = auto()  # removes tasks from the map of tasks
    ADD_TASKS = auto()  # adds tasks to the map of tasks
    FILL_CHAIN = auto()  # adds the rules that choose a task from the map
    MAP = auto()  # adds entries that lead to each virtual IP's chain
    REFUSE = auto()  # adds entries that refuse connections


class VipStep(msgspec.Struct, frozen=True):
    """One change to the nftables table in a container that translates virtual IPs to task addresses: the action
    ``what``, applied to ``vips``.

    Each virtual IP with ready tasks has a map from numbers to task addresses. ``tasks`` has the entries to add to
    or remove from that map. ``count`` is the map's size, for the action that adds the rule which picks a random
    entry.
    """

    what: VipAction
    vips: tuple[str, ...]
    tasks: tuple[tuple[int, str], ...] = ()
    count: int = 0


def steps(have: VipTable, want: VipTable) -> Iterator[VipStep]:
    """Yields the steps that change a container's nftables table from ``have`` to ``want``, each of which maps
    virtual IPs to task addresses. In their order, no chain or map is removed while something refers to it.
    """
    changed = [vip for vip in {**have, **want} if have.get(vip) != want.get(vip)]
    had_tasks = [vip for vip in changed if have.get(vip)]
    has_tasks = [vip for vip in changed if want.get(vip)]
    lost_all_tasks = [vip for vip in had_tasks if vip not in has_tasks]
    got_first_tasks = [vip for vip in has_tasks if vip not in had_tasks]
    # The entry in the map of virtual IPs stays only if it leads to the virtual IP's chain before and after.
    unmapped = [vip for vip in changed if vip in have and not (have[vip] and want.get(vip))]
    found = [
        VipStep(VipAction.UNMAP, tuple(unmapped)),
        *(VipStep(VipAction.FLUSH_CHAIN, (vip,)) for vip in had_tasks),
        *(VipStep(VipAction.DELETE_CHAIN, (vip,)) for vip in lost_all_tasks),
        *(VipStep(VipAction.CREATE_CHAIN, (vip,)) for vip in got_first_tasks),
        *(step for vip in has_tasks for step in _renumbered(vip, have.get(vip, ()), want[vip])),
        *(VipStep(VipAction.FILL_CHAIN, (vip,), count=len(want[vip])) for vip in has_tasks),
        VipStep(VipAction.MAP, tuple(got_first_tasks)),
        VipStep(VipAction.REFUSE, tuple(vip for vip in changed if want.get(vip) == ())),
    ]
    return (step for step in found if step.vips)


def _renumbered(vip: str, have: tuple[str, ...], want: tuple[str, ...]) -> Iterator[VipStep]:
    """Yields the steps that change a virtual IP's numbered map of tasks from ``have`` to ``want``. Only entries
    whose number or address differs are replaced; they are few, as `ReadyTasks` keeps the positions.
    """
    before, after = set(enumerate(have)), set(enumerate(want))
    for what, tasks in ((VipAction.REMOVE_TASKS, before - after), (VipAction.ADD_TASKS, after - before)):
        if tasks:
            yield VipStep(what, (vip,), tuple(sorted(tasks)))


def chain_of(vip: str) -> str:
    """Returns the name of the nftables chain that forwards connections to the virtual IP ``vip`` to a task."""
    return f"v{int(ipaddress.IPv4Address(vip)):08x}"


def map_of(vip: str) -> str:
    """Returns the name of the nftables map that holds the addresses of the tasks behind the virtual IP ``vip``."""
    return f"t{int(ipaddress.IPv4Address(vip)):08x}"


def parse(objects: Iterable[Mapping[str, Any]]) -> VipTable | None:
    """Returns the task addresses of each virtual IP, read from the JSON listing of a container's nftables table.
    Returns None if the table lacks the structure that pyswarm gives it.

    A container that may change its own network can put anything into the table.
    """
    try:
        listing = _read_listing(objects)
        return None if listing is None else _table_of(listing)
    except (AttributeError, LookupError, TypeError, ValueError, StopIteration):
        return None


class _TableListing(NamedTuple):
    """The objects that nftables lists in a container's table of virtual IPs, sorted by kind."""

    #: The chain to which each virtual IP leads.
    mapped: dict[str, str]
    #: The rules of each chain.
    chains: dict[str, list[Any]]
    #: The elements of each map of tasks.
    choices: dict[str, dict[int, str]]
    #: The name, type and priority of each base chain.
    hooks: set[tuple[str, str, int]]
    counters: list[str]


def _read_listing(objects: Iterable[Mapping[str, Any]]) -> _TableListing | None:
    """Sorts the objects in nftables' JSON listing of a table by kind. Returns None if an object is of a kind that
    a table of virtual IPs does not have.
    """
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
    return _TableListing(mapped, chains, choices, hooks, counters)


def _table_of(listing: _TableListing) -> VipTable | None:
    """Returns the virtual IPs and their tasks in a listed table, or None if its chains, maps and counter are not
    the expected ones. Removes the fixed chains from ``listing``, and may raise for a malformed rule.
    """
    mapped, chains, choices, hooks, counters = listing
    if counters != [COUNTER]:
        return None
    rule_counts = dict.fromkeys(BASE_CHAINS, 1) | {REFUSE: _REFUSE_RULES}
    if hooks != _HOOKS or {name: len(chains.pop(name, [])) for name in rule_counts} != rule_counts:
        return None
    with_tasks = {vip: chain for vip, chain in mapped.items() if chain != REFUSE}
    if set(with_tasks.values()) != set(chains) or any(with_tasks[vip] != chain_of(vip) for vip in with_tasks):
        return None
    if {map_of(vip) for vip in with_tasks} != set(choices) or not all(is_ipv4(vip) for vip in mapped):
        return None
    refused = dict.fromkeys(mapped.keys() - with_tasks.keys(), ())
    return refused | {vip: _addresses(chains[chain], map_of(vip), choices) for vip, chain in with_tasks.items()}


def _addresses(rules: list[Any], name: str, choices: Mapping[str, Mapping[int, str]]) -> tuple[str, ...]:
    """Returns the task addresses to which a virtual IP's nftables chain with these ``rules`` forwards, read from
    the map ``name`` in ``choices``. Raises an exception, such as LookupError or ValueError, if the chain lacks the
    structure that pyswarm gives it.
    """
    counting, ((forwarding,),) = rules[0], rules[1:]
    target, tasks = forwarding["dnat"]["addr"]["map"], choices[name]
    if (
        "counter" not in counting[1]
        or target["data"] != f"@{name}"
        or target["key"]["numgen"]["mod"] != len(tasks)
    ):
        raise ValueError(name)
    return tuple(tasks[number] for number in range(len(tasks)))


def withdrawn(have: VipTable, want: VipTable) -> frozenset[str]:
    """Returns the virtual IPs that have a destination in ``have`` which they no longer have in ``want``: a task,
    or the `SINK` of a virtual IP without tasks.
    """
    return frozenset(vip for vip in have if _destinations(have, vip) - _destinations(want, vip))


def _destinations(table: VipTable, vip: str) -> set[str]:
    return set(table[vip] or SINK[:1]) if vip in table else set()


def can_wait(have: VipTable, want: VipTable) -> bool:
    """Returns whether the change from ``have`` to ``want`` may be delayed, because it only adds tasks to virtual
    IPs that already have some. Every connection then succeeds with ``have`` too.
    """
    return have.keys() == want.keys() and all(
        addrs == want[vip] or (addrs and set(addrs) <= set(want[vip])) for vip, addrs in have.items()
    )


def gone(have: VipTable, want: VipTable, live_addrs: Collection[str]) -> frozenset[str]:
    """Returns the addresses of ended tasks: those that a virtual IP has in ``have`` but not in ``want``, and that
    are not in ``live_addrs``, the addresses of tasks that run or are ending.
    """
    ended = set()
    for vip, addrs in have.items():
        for addr in addrs:
            if addr not in live_addrs and addr not in want.get(vip, ()):
                ended.add(addr)
    return frozenset(ended)


def is_stale(flow: Flow, vips: Collection[str], want: VipTable, lost: Collection[str] = ()) -> bool:
    """Returns whether a conntrack flow should be deleted, because it goes to one of ``vips`` and is forwarded to a
    task that is no longer behind that virtual IP in ``want``.

    This applies to a UDP client or a ping that keeps its port or number, and to a connection that was not answered
    yet. An answered connection may continue while its task ends, unless the task's address is in ``lost``. Such a
    task will never send the packets that end the connection, and a new connection from the same port would be
    taken for a part of it.
    """
    if flow.sent_to not in vips or flow.routed_to in want.get(flow.sent_to, ()):
        return False
    return flow.protocol in DATAGRAM_PROTOCOLS or not flow.answered or flow.routed_to in lost
