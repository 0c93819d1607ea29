"""Answers names of the cluster, given the state in etcd and the networks of who asks. Pure.

What a name stands for is found when somebody asks for it, so that a new state costs little, however many tasks
there are.

A limited operator must not get the requests of other stacks by choosing an alias or a hostname. So the holders of
a name are ranked, and only those of the best rank on the client's networks are returned. In a swarm without such
operators all have the same rank.
"""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import IntEnum, auto

import msgspec

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.etcd.model import EndpointEntry, EndpointKey, OverlayState, ServiceEntry, endpoint_name
from pyswarm.overlay.index import TermIndex

A, PTR, MX, AAAA, ANY = 1, 12, 15, 28, 255
NOERROR, NXDOMAIN = 0, 3
_REVERSE = ("in-addr", "arpa")
_MAX_LABEL_BYTES, _MAX_NAME_BYTES = 63, 253
_NOTHING = OverlayState()


class Answer(msgspec.Struct, frozen=True):
    """What the cluster answers. Without addresses and name: the name exists, but has nothing of the kind asked
    for.

    ``virtual``: a virtual IP is among the addresses, which works only once the asker's table is loaded.
    """

    addrs: tuple[str, ...] = ()
    virtual: bool = False
    name: str = ""
    rcode: int = NOERROR


class _Rank(IntEnum):
    """Who holds a name, as a client sees it; the best first."""

    OWN_STACK = auto()
    NOT_ISOLATED = auto()
    #: Of another isolated stack. Service names are unique in the swarm, and so are those derived from them.
    SERVICE_NAME = auto()
    ALIAS = auto()


class _Records(msgspec.Struct):
    """What a name stands for: addresses by network. ``virtual`` has the virtual IPs among them, and ``idle`` those
    without a ready task behind them. ``unlisted`` has the containers with this name that others do not find yet,
    or any more."""

    addrs: dict[str, dict[str, None]] = {}
    virtual: set[str] = set()
    idle: set[str] = set()
    unlisted: list[EndpointEntry] = []

    def add(self, network_id: str, addrs: Iterable[str]) -> None:
        """Adds a network, or more addresses to one that is there."""
        self.addrs.setdefault(network_id, {}).update(dict.fromkeys(addrs))

    def add_containers(self, endpoints: Sequence[EndpointEntry]) -> None:
        """Adds containers that have this as a name of their own. One that has only started counts if none is
        ready, so that a task's successor gets the name once it is healthy."""
        with_ready = {endpoint.network_id for endpoint in endpoints if endpoint.ready}
        for endpoint in endpoints:
            if endpoint.ready or (endpoint.started and endpoint.network_id not in with_ready):
                self.add(endpoint.network_id, [endpoint.addr])
                continue
            self.unlisted.append(endpoint)
            if endpoint.service_name:
                # Otherwise the engine would answer for a task that is about to stop, but only on its host.
                self.add(endpoint.network_id, [])


class ClusterNames:
    """The names in one state of the cluster, in lower case, with their addresses by network: virtual IPs, or those
    of containers."""

    def __init__(self, state: OverlayState = _NOTHING) -> None:
        self._state = _NOTHING
        self._endpoints = TermIndex[EndpointKey, EndpointEntry, str](_endpoint_names)
        self._services = TermIndex[str, ServiceEntry, str](_service_names)
        # By name and the client's isolated stack, for the queries since the last state.
        self._meanings: dict[tuple[str, str], dict[_Rank, _Records]] = {}
        self._subnets: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = []
        self._network_ids: dict[str, set[str]] = {}  # by name in lower case
        self._ranks: dict[str, int] = {}  # by network id
        self.follow(state)

    def follow(self, state: OverlayState) -> None:
        """Answers from this state from now on."""
        if state is self._state:
            return
        before, self._state = self._state, state
        self._endpoints.follow(state.endpoints)
        self._services.follow(state.services)
        if state.networks != before.networks:
            # Encrypted ones first, then the order in which Docker searches a container's networks.
            networks = sorted(
                state.networks.values(),
                key=lambda n: (n.transport is not NetworkTransport.ENCRYPTED, bool(n.internal), n.name),
            )
            self._ranks = {network.network_id: rank for rank, network in enumerate(networks)}
            self._subnets = [ipaddress.ip_network(network.subnet, strict=False) for network in networks]
            self._network_ids = {}
            for network in networks:
                self._network_ids.setdefault(network.name.lower(), set()).add(network.network_id)
        self._meanings.clear()

    def _ranked(self, name: str, client_stack: str = "") -> dict[_Rank, _Records]:
        ranked = self._meanings.get((name, client_stack))
        if ranked is None:
            holders = defaultdict[_Rank, tuple[list[ServiceEntry], list[EndpointEntry]]](lambda: ([], []))
            for service in self._services[name]:
                holders[_rank(service, name, client_stack)][0].append(service)
            for endpoint in self._endpoints[name]:
                holders[_rank(endpoint, name, client_stack)][1].append(endpoint)
            ranked = {rank: self._find(name, *each) for rank, each in holders.items()}
            if ranked:  # others are without end
                self._meanings[name, client_stack] = ranked
        return ranked

    def _find(self, name: str, services: Sequence[ServiceEntry], endpoints: Sequence[EndpointEntry]) -> _Records:
        meaning, containers = _Records(), []
        placed = {(service.service_id, place.network_id) for service in services for place in service.networks}
        for endpoint in endpoints:
            service_name = endpoint.service_name.lower()
            if not service_name or name not in (service_name, f"tasks.{service_name}"):
                containers.append(endpoint)
            # The tasks of a service that is gone, or left the network, keep its name until they have ended.
            elif name != service_name or (endpoint.service_id, endpoint.network_id) not in placed:
                meaning.add(endpoint.network_id, [endpoint.addr] if endpoint.ready else [])
        for service in services:
            self._add_service(meaning, name, service)
        # A container has its names unless a service has them on that network.
        meaning.add_containers([endpoint for endpoint in containers if endpoint.network_id not in meaning.addrs])
        return meaning

    def _add_service(self, meaning: _Records, name: str, service: ServiceEntry) -> None:
        for place in service.networks:
            aliases = [alias.lower() for alias in place.aliases]
            tasks = self._ready_tasks(service, place.network_id)
            if name in [f"tasks.{alias}" for alias in aliases]:
                meaning.add(place.network_id, tasks)
            if name != service.name.lower() and name not in aliases:
                continue
            meaning.add(place.network_id, [place.vip] if place.vip else tasks)
            if place.vip:
                meaning.virtual.add(place.vip)
                if not tasks:
                    meaning.idle.add(place.vip)

    def _ready_tasks(self, service: ServiceEntry, network_id: str) -> list[str]:
        """Returns the addresses of a service's ready tasks on a network."""
        place = service.service_id, network_id
        return [
            endpoint.addr
            for endpoint in self._endpoints[f"tasks.{service.name.lower()}"]
            if endpoint.ready and (endpoint.service_id, endpoint.network_id) == place
        ]

    def _readings(self, labels: Sequence[str]) -> Iterator[tuple[str, set[str] | None]]:
        """Yields the whole name, then each way to read it as NAME.NETWORK, with the ids of that network. Both
        parts may contain dots."""
        # A dot inside a label is no separator, and no name of ours has one.
        if any("." in label for label in labels):
            return
        yield ".".join(labels), None
        for split in range(len(labels) - 1, 0, -1):
            if network_ids := self._network_ids.get(".".join(labels[split:])):
                yield ".".join(labels[:split]), network_ids

    def concerns(self, labels: Sequence[str]) -> bool:
        """Whether the answer depends on who asks. Other names are the same for everybody, and not the
        cluster's."""
        meanings = (meaning for name, _ in self._readings(labels) for meaning in self._ranked(name).values())
        return _is_reverse(labels) or any(meaning.addrs for meaning in meanings)

    def answer(
        self, labels: Sequence[str], qtype: int, networks: frozenset[str], own_addrs: Collection[str] = ()
    ) -> Answer | None:
        """Returns the answer for a client on these networks; None when other name servers are to be asked.
        ``own_addrs`` are the client's addresses: it finds itself before the state says that it has started."""
        if _is_reverse(labels):
            return self._reverse(labels, qtype, networks, own_addrs)
        # A hostname or an alias may be a public domain, whose other records are outside the cluster.
        if qtype not in (A, AAAA, MX, ANY) and not may_be_ours(labels):
            return None
        stack = self._stack_at(own_addrs, networks)
        # The rank counts before the reading, as an alias may be spelled like NAME.NETWORK.
        candidates = [
            (rank, meaning, networks if only is None else networks & only)
            for name, only in self._readings(labels)
            for rank, meaning in self._ranked(name, stack).items()
        ]
        for _, meaning, searched in sorted(candidates, key=lambda candidate: candidate[0]):
            if (answer := self._addresses(meaning, searched, own_addrs)) is not None:
                return answer if qtype in (A, ANY) else Answer()
        return None

    def _stack_at(self, addrs: Collection[str], networks: frozenset[str]) -> str:
        """Returns the isolated stack of the container with these addresses; empty if it is in none."""
        endpoints = (
            endpoint
            for addr in addrs
            for endpoint in self._endpoints[_reverse_name(addr)]
            if endpoint.addr == addr and endpoint.network_id in networks
        )
        return next((endpoint.isolated_stack or "" for endpoint in endpoints), "")

    def _addresses(self, meaning: _Records, networks: frozenset[str], own_addrs: Collection[str]) -> Answer | None:
        """Returns the addresses on the first of these networks that has the name, so that no task is listed
        twice."""
        order = sorted(networks, key=lambda network_id: self._ranks.get(network_id, 0))
        seen = [meaning.addrs[network_id] for network_id in order if network_id in meaning.addrs]
        # An update that takes a service to another network gives it its virtual IP there before any task is.
        serving = [addrs for addrs in seen if not meaning.idle.issuperset(addrs)]
        if found := next(filter(None, serving or seen), None):
            return Answer(addrs=tuple(found), virtual=not meaning.virtual.isdisjoint(found))
        own = {endpoint.network_id: endpoint.addr for endpoint in meaning.unlisted if endpoint.addr in own_addrs}
        if addr := next((own[network_id] for network_id in order if network_id in own), ""):
            return Answer(addrs=(addr,))
        return Answer() if seen else None

    def _reverse(
        self, labels: Sequence[str], qtype: int, networks: frozenset[str], own_addrs: Collection[str]
    ) -> Answer | None:
        try:
            addr = ipaddress.IPv4Address(".".join(reversed(labels[:4])))
        except ValueError:
            return None
        if name := self._name_at(str(addr), networks, own_addrs):
            return Answer(name=name) if qtype in (PTR, ANY) else Answer()
        # Other name servers do not know our addresses, and this asker must not learn what is on other networks.
        return Answer(rcode=NXDOMAIN) if any(addr in subnet for subnet in self._subnets) else None

    def _name_at(self, addr: str, networks: frozenset[str], own_addrs: Collection[str]) -> str:
        """Returns the name of who has this address on one of these networks."""
        for service in self._services[_reverse_name(addr)]:
            if any(place.vip == addr and place.network_id in networks for place in service.networks):
                return service.name.lower()
        for endpoint in self._endpoints[_reverse_name(addr)]:
            network = self._state.networks.get(endpoint.network_id)
            runs = endpoint.service_name or endpoint.ready or addr in own_addrs
            if runs and endpoint.addr == addr and network is not None and network.network_id in networks:
                name = f"{_container_name(endpoint)}.{network.name.lower()}"
                return name if _is_valid(name) else ""
        return ""


def _rank(holder: ServiceEntry | EndpointEntry, name: str, client_stack: str) -> _Rank:
    if not holder.isolated_stack:
        return _Rank.NOT_ISOLATED
    if holder.isolated_stack == client_stack:
        return _Rank.OWN_STACK
    own_names = (holder.name.lower(),) if isinstance(holder, ServiceEntry) else _task_names(holder)
    return _Rank.SERVICE_NAME if name in own_names else _Rank.ALIAS


def _endpoint_names(endpoint: EndpointEntry) -> Iterator[str]:
    yield _reverse_name(endpoint.addr)
    yield from (name.lower() for name in (*(endpoint.names or ()), *(endpoint.hostnames or ())))
    yield from _task_names(endpoint)


def _task_names(endpoint: EndpointEntry) -> Iterator[str]:
    """Yields the names that a task has by its service's name."""
    if service := endpoint.service_name.lower():
        yield from (service, f"tasks.{service}", _container_name(endpoint))
        yield endpoint_name(endpoint).lower()


def _container_name(endpoint: EndpointEntry) -> str:
    """Returns the engine's name for the container; that of a user's own one may not be known yet."""
    if not endpoint.service_name:
        return endpoint.names[0].lower() if endpoint.names else ""
    slot = endpoint.place or endpoint.slot or endpoint.node_id
    return f"{endpoint.service_name}.{slot}.{endpoint.endpoint_id}".lower()


def _is_valid(name: str) -> bool:
    """Whether a name fits into a DNS message. The engine allows longer ones."""
    encoded = name.encode()
    labels_fit = all(0 < len(label) <= _MAX_LABEL_BYTES for label in encoded.split(b"."))
    return labels_fit and len(encoded) <= _MAX_NAME_BYTES


def _service_names(service: ServiceEntry) -> Iterator[str]:
    yield service.name.lower()
    for place in service.networks:
        for alias in place.aliases:
            yield from (alias.lower(), f"tasks.{alias.lower()}")
        if place.vip:
            yield _reverse_name(place.vip)


def _reverse_name(addr: str) -> str:
    """Returns the name by which an address is looked up."""
    return ".".join([*reversed(addr.split(".")), *_REVERSE])


def may_be_ours(labels: Sequence[str]) -> bool:
    """Whether a name has a form that only the cluster's names have."""
    return len(labels) == 1 or (len(labels) == 2 and (labels[0] == "tasks" or labels[1].isdecimal()))


def rotated(addrs: Sequence[str], turn: int) -> list[str]:
    """Returns the same addresses, beginning with another one at each ``turn``."""
    at = turn % len(addrs) if addrs else 0
    return [*addrs[at:], *addrs[:at]]


def _is_reverse(labels: Sequence[str]) -> bool:
    return len(labels) == 6 and tuple(labels[4:]) == _REVERSE
