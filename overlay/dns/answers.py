"""Answers DNS queries for the cluster's names, given the state in etcd and the networks of the client. Pure.

- A client finds only the names on its own networks, and gets the addresses on one of these networks.
- A service's name or alias resolves to its virtual IP or, without one, to its ready tasks. ``tasks.NAME`` resolves
  to its ready tasks.
- The services and containers that have a name are ranked, and only those of the best rank on the client's networks
  are returned. The client's own stack comes first, so that another stack's ``db`` does not take its requests.
- A short name that the client's stack declares, or that one of its services has on any network, leads only into
  that stack. ``NAME.NETWORK`` still leads to any holder on that network.
- A user who may manage only certain stacks must not get the requests of other stacks by choosing an alias or a
  hostname. So the names in these stacks come last.
- A name that several stacks have is not answered until the state lists the client, and so tells its stack.
- A container's names and hostnames resolve to its address, but a service of the same rank with the same name on
  that network takes precedence.
- On an isolated network, a client finds only what it may reach. If it finds a name there, the holders in its own
  project come first.

A name is resolved only when somebody asks for it, so that a new state needs little more than an update of the
index of names.
"""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import IntEnum, auto

import msgspec

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types import NetworkTransport
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.overlay.etcd.model import EndpointEntry, EndpointKey, OverlayState, ServiceEntry, endpoint_name
from pyswarm.overlay.state.index import TermIndex
from pyswarm.overlay.state.isolation import Standing, party_of, project_of, standing_of
from pyswarm.overlay.state.peers import PeerAddrs, stack_of, starting_peers

A, PTR, MX, AAAA, ANY = 1, 12, 15, 28, 255
NOERROR, SERVFAIL, NXDOMAIN = 0, 2, 3
_REVERSE = ("in-addr", "arpa")
_MAX_LABEL_BYTES, _MAX_NAME_BYTES = 63, 253
_NOTHING = OverlayState()

_Standings = tuple[tuple[str, Standing | None], ...]
"""The ID of each of a client's isolated networks, with the client's standing there if the state lists it yet."""


class Answer(msgspec.Struct, frozen=True):
    """The cluster's answer to a DNS query: addresses, or the ``name`` for a reverse lookup.

    With neither of them and NOERROR, the name exists but has no record of the requested type. ``virtual`` is true
    if a service's virtual IP is among the addresses. Such an address works only once the nftables table that
    translates virtual IPs is loaded in the client's container. ``lacks_client`` marks a failure that ends as soon
    as the state lists the client.
    """

    addrs: tuple[str, ...] = ()
    virtual: bool = False
    name: str = ""
    rcode: int = NOERROR
    lacks_client: bool = False


class _Rank(IntEnum):
    """The precedence among services and containers that have the same DNS name, from the point of view of one
    client. A lower value wins.

    It keeps a stack's requests within the stack, and keeps an isolated stack (a stack of a limited user) from
    capturing other stacks' requests with an alias or hostname.
    """

    OWN_STACK = auto()
    NOT_ISOLATED = auto()
    #: A service or task name of another isolated stack. Service names are unique in the swarm, and so are the
    #: names derived from them.
    SERVICE_NAME = auto()
    ALIAS = auto()


class _Records(msgspec.Struct):
    """The addresses to which one DNS name resolves, by network.

    ``virtual`` has the virtual IPs among them, and ``idle`` the virtual IPs without a ready task. ``unlisted`` has
    the containers with this name that other containers do not find yet, or no longer find.
    """

    addrs: dict[str, dict[str, None]] = {}
    virtual: set[str] = set()
    idle: set[str] = set()
    unlisted: list[EndpointEntry] = []

    def add(self, network_id: str, addrs: Iterable[str]) -> None:
        """Adds addresses for the name on a network. With no addresses, it still records that the name exists on
        that network.
        """
        self.addrs.setdefault(network_id, {}).update(dict.fromkeys(addrs))

    def add_containers(self, endpoints: Sequence[EndpointEntry]) -> None:
        """Adds the addresses of the containers to which this DNS name refers directly, for example as a container
        name or hostname. The containers that are left out are noted in ``unlisted``.

        A ready container is always added. A container that has started but is not ready is added only if no
        container with the name is ready on its network. So a task's successor takes over the name once it is
        healthy.
        """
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
    """An index of the cluster's DNS names, which answers queries from the state last given to `follow`. Names are
    in lower case, and resolve to virtual IPs or container addresses, by network.
    """

    def __init__(self, state: OverlayState = _NOTHING) -> None:
        self._state = _NOTHING
        self._endpoints = TermIndex[EndpointKey, EndpointEntry, str](_endpoint_names)
        self._services = TermIndex[str, ServiceEntry, str](_service_names)
        # Caches the results of `_ranked` for the current state, by its arguments.
        self._cache: dict[tuple[str, str, str | None, _Standings], dict[_Rank, _Records]] = {}
        self._peers: dict[str, PeerAddrs] = {}  # by stack
        self._subnets: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = []
        self._network_ids: dict[str, set[str]] = {}  # by network name in lower case
        self._ranks: dict[str, int] = {}  # by network id
        self._isolated: dict[str, NetworkIsolation] = {}  # by network id; only those in mode ``on``
        self.follow(state)

    def follow(self, state: OverlayState) -> None:
        """Updates the index to ``state``, from which later queries are answered."""
        if state is self._state:
            return
        before, self._state = self._state, state
        self._endpoints.follow(state.endpoints)
        self._services.follow(state.services)
        self._peers = starting_peers(state)
        if state.networks != before.networks:
            # Encrypted networks come first, then the order in which Docker searches a container's networks.
            networks = sorted(
                state.networks.values(),
                key=lambda n: (n.transport is not NetworkTransport.ENCRYPTED, bool(n.internal), n.name),
            )
            self._ranks = {network.network_id: rank for rank, network in enumerate(networks)}
            self._subnets = [ipaddress.ip_network(network.subnet, strict=False) for network in networks]
            self._isolated = {
                network.network_id: network.isolation
                for network in networks
                if network.isolation and network.isolation.mode is IsolationMode.ON
            }
            self._network_ids = {}
            for network in networks:
                self._network_ids.setdefault(network.name.lower(), set()).add(network.network_id)
        self._cache.clear()

    def _ranked(
        self, name: str, client_stack: str = "", peers_of: str | None = None, standings: _Standings = ()
    ) -> dict[_Rank, _Records]:
        """Returns the addresses of the services and containers that have the DNS name ``name``, grouped by their
        precedence (`_Rank`) for a client.

        ``client_stack`` is the client's stack, or empty if it has none. The client's own stack comes first, and
        aliases in other isolated stacks come last. ``peers_of`` is the client's stack if the client reaches
        starting tasks of that stack.
        What the client's ``standings`` keep it from reaching is left out.
        """
        ranked = self._cache.get((name, client_stack, peers_of, standings))
        if ranked is None:
            holders = defaultdict[_Rank, tuple[list[ServiceEntry], list[EndpointEntry]]](lambda: ([], []))
            services, endpoints = self._reachable(name, standings)
            preferred = _preferred_projects(services, endpoints, standings)

            def rank_of(holder: ServiceEntry | EndpointEntry) -> _Rank:
                is_preferred = bool(preferred) and project_of(self._state, holder) in preferred
                return _Rank.OWN_STACK if is_preferred else _rank(self._state, holder, name, client_stack)

            for service in services:
                holders[rank_of(service)][0].append(service)
            for endpoint in endpoints:
                holders[rank_of(endpoint)][1].append(endpoint)
            peers = {} if peers_of is None else self._peers[peers_of]
            ranked = {rank: self._find(name, *of_rank, peers) for rank, of_rank in holders.items()}
            if ranked:  # Unknown names are not cached, as there is no limit to their number.
                self._cache[name, client_stack, peers_of, standings] = ranked
        return ranked

    def _reachable(
        self, name: str, standings: _Standings
    ) -> tuple[Collection[ServiceEntry], Collection[EndpointEntry]]:
        """Returns the services and endpoints that have a DNS name, without their places on the isolated networks
        on which a client with these ``standings`` does not reach them.
        """
        if not standings:
            return self._services[name], self._endpoints[name]
        services = []
        for service in self._services[name]:
            places = (place for place in service.networks if self._reaches(standings, service, place.network_id))
            services.append(msgspec.structs.replace(service, networks=tuple(places)))
        return services, [e for e in self._endpoints[name] if self._reaches(standings, e, e.network_id)]

    def _reaches(self, standings: _Standings, holder: ServiceEntry | EndpointEntry, network_id: str) -> bool:
        for isolated_id, standing in standings:
            if isolated_id == network_id:
                other = standing_of(self._state, holder, self._isolated[network_id])
                return standing is not None and standing.reaches(other)
        return True

    def _standings(self, networks: frozenset[str], own_addrs: Collection[str]) -> _Standings:
        if not self._isolated:
            return ()
        standings = []
        for network_id in sorted(networks & self._isolated.keys()):
            own = self._endpoint_at(own_addrs, frozenset({network_id}))
            standing = None if own is None else standing_of(self._state, own, self._isolated[network_id])
            standings.append((network_id, standing))
        return tuple(standings)

    def lacks_client(self, networks: frozenset[str], own_addrs: Collection[str]) -> bool:
        """Returns whether a client is on an isolated network on which the state does not list it yet. Until the
        state does, the client finds nothing on that network.
        """
        return any(standing is None for _, standing in self._standings(networks, own_addrs))

    def hides(self, addr: str, networks: frozenset[str], own_addrs: Collection[str]) -> bool:
        """Returns whether ``addr`` belongs to a container that isolation keeps a client from reaching."""
        standings = self._standings(networks, own_addrs)
        holders = self._endpoints[_reverse_name(addr)] if standings and addr not in own_addrs else ()
        return any(not self._reaches(standings, endpoint, endpoint.network_id) for endpoint in holders)

    def _find(
        self, name: str, services: Sequence[ServiceEntry], endpoints: Sequence[EndpointEntry], peers: PeerAddrs
    ) -> _Records:
        """Returns the addresses to which the DNS name ``name`` resolves, by network, given ``services`` and
        ``endpoints`` that have this name. On each network, a service takes precedence over a container with the
        same name. The starting tasks in ``peers`` count as ready.
        """
        records, containers = _Records(), []
        placed = {(service.service_id, place.network_id) for service in services for place in service.networks}
        for endpoint in endpoints:
            service_name = endpoint.service_name.lower()
            if not service_name or name not in (service_name, f"tasks.{service_name}"):
                containers.append(endpoint)
            # The tasks of a service that is gone, or left the network, keep its name until they have ended.
            elif name != service_name or (endpoint.service_id, endpoint.network_id) not in placed:
                is_peer = endpoint.addr in peers.get((endpoint.service_id, endpoint.network_id), ())
                records.add(endpoint.network_id, [endpoint.addr] if endpoint.ready or is_peer else [])
        for service in services:
            self._add_service(records, name, service, peers)
        # A container has its names unless a service has them on that network.
        records.add_containers([endpoint for endpoint in containers if endpoint.network_id not in records.addrs])
        return records

    def _add_service(self, records: _Records, name: str, service: ServiceEntry, peers: PeerAddrs) -> None:
        for place in service.networks:
            aliases = [alias.lower() for alias in place.aliases]
            tasks = self._ready_tasks(service, place.network_id)
            tasks += peers.get((service.service_id, place.network_id), ())
            if name in [f"tasks.{alias}" for alias in aliases]:
                records.add(place.network_id, tasks)
            if name != service.name.lower() and name not in aliases:
                continue
            if place.fixed and not tasks:
                # A ready task comes first, because it has another address until an update has replaced it.
                tasks = [place.fixed]
            records.add(place.network_id, [place.vip] if place.vip else tasks)
            if place.vip:
                records.virtual.add(place.vip)
                if not tasks:
                    records.idle.add(place.vip)

    def _ready_tasks(self, service: ServiceEntry, network_id: str) -> list[str]:
        """Returns the addresses of a service's ready tasks on a network."""
        place = service.service_id, network_id
        return [
            endpoint.addr
            for endpoint in self._endpoints[f"tasks.{service.name.lower()}"]
            if endpoint.ready and (endpoint.service_id, endpoint.network_id) == place
        ]

    def _interpretations(self, labels: Sequence[str]) -> Iterator[tuple[str, set[str] | None]]:
        """Yields each way to interpret a queried name: first the whole name with None, then for each split into
        NAME.NETWORK the NAME with the IDs of the networks of that name. Both parts may contain dots.
        """
        # A dot inside a label is no separator, and no name of ours has one.
        if any("." in label for label in labels):
            return
        yield ".".join(labels), None
        for split in range(len(labels) - 1, 0, -1):
            if network_ids := self._network_ids.get(".".join(labels[split:])):
                yield ".".join(labels[:split]), network_ids

    def service_ids(self, labels: Sequence[str]) -> set[str]:
        """Returns the IDs of the services that have a queried name, or whose tasks have it."""
        names = [name for name, _ in self._interpretations(labels)]
        found = {service.service_id for name in names for service in self._services[name]}
        return found.union(e.service_id for name in names for e in self._endpoints[name] if e.service_id)

    def concerns(self, labels: Sequence[str]) -> bool:
        """Returns whether the query is a reverse lookup, or the cluster has the name on some network. The answer
        to such a query can depend on the networks of the client.
        """
        all_records = (
            records for name, _ in self._interpretations(labels) for records in self._ranked(name).values()
        )
        return _is_reverse(labels) or any(records.addrs for records in all_records)

    def answer(
        self, labels: Sequence[str], qtype: int, networks: frozenset[str], own_addrs: Collection[str] = ()
    ) -> Answer | None:
        """Returns the cluster's answer to a query from a client on these networks, or None if other name servers
        are to be asked.

        ``own_addrs`` are the client's addresses. With them, a container finds itself before the state says that it
        has started.
        """
        if _is_reverse(labels):
            return self._reverse(labels, qtype, networks, own_addrs)
        # A hostname or an alias may be a public domain, whose other records are outside the cluster.
        if qtype not in (A, AAAA, MX, ANY) and not may_be_ours(labels):
            return None
        client = self._endpoint_at(own_addrs, networks)
        if client is None and own_addrs and self._is_in_several_stacks(labels, networks):
            return Answer(rcode=SERVFAIL, lacks_client=True)
        stack = _stack_name(self._state, client) if client is not None else ""
        own_stack = stack_of(self._state, client)
        peers_of = own_stack if own_stack in self._peers else None
        standings = self._standings(networks, own_addrs)
        # The rank takes precedence over how the name is split, as an alias may be spelled like NAME.NETWORK.
        candidates: list[tuple[_Rank, _Records, frozenset[str]]] = []
        for name, named_networks in self._interpretations(labels):
            searched = networks if named_networks is None else networks & named_networks
            for rank, records in self._ranked(name, stack, peers_of, standings).items():
                candidates.append((rank, records, searched))
        for rank, records, searched in sorted(candidates, key=lambda candidate: candidate[0]):
            if (answer := self._addresses(records, searched, own_addrs)) is None:
                continue
            if rank is not _Rank.OWN_STACK and stack in self._declaring_stacks(labels):
                # The engine is not asked either, as it knows the other stack's containers on this host.
                return Answer(rcode=NXDOMAIN)
            return answer if qtype in (A, ANY) else Answer()
        return None

    def _declaring_stacks(self, labels: Sequence[str]) -> set[str]:
        """Returns the stacks that declare a queried short name, or have a service with that name."""
        holders = self._services[".".join(labels)] if may_be_ours(labels) else ()
        return {_stack_name(self._state, service) for service in holders} - {""}

    def _is_in_several_stacks(self, labels: Sequence[str], networks: frozenset[str]) -> bool:
        """Returns whether more than one stack has a queried name on these networks. Whatever is outside of any
        stack counts as one stack. A stack that declares the name counts too, if a client on these networks may be
        one of its tasks.
        """
        holders: list[ServiceEntry | EndpointEntry] = []
        for name, named_networks in self._interpretations(labels):
            searched = networks if named_networks is None else networks & named_networks
            holders += [s for s in self._services[name] if any(p.network_id in searched for p in s.networks)]
            holders += [endpoint for endpoint in self._endpoints[name] if endpoint.network_id in searched]
        stacks = {_stack_name(self._state, holder) for holder in holders}
        if len(stacks) != 1 or not (declaring := self._declaring_stacks(labels) - stacks):
            return len(stacks) > 1
        candidates = (s for s in self._state.services.values() if s.networks and s.stack in declaring)
        return any(all(place.network_id in networks for place in service.networks) for service in candidates)

    def _endpoint_at(self, addrs: Collection[str], networks: frozenset[str]) -> EndpointEntry | None:
        """Returns the endpoint that has one of ``addrs`` on one of ``networks``."""
        for addr in addrs:
            for endpoint in self._endpoints[_reverse_name(addr)]:
                if endpoint.addr == addr and endpoint.network_id in networks:
                    return endpoint
        return None

    def _addresses(self, records: _Records, networks: frozenset[str], own_addrs: Collection[str]) -> Answer | None:
        """Returns an answer with the name's addresses on the first of these networks that has any, so that no task
        is listed twice. A network with only virtual IPs that lack a ready task comes last.

        Without such addresses, a client that has the name itself gets its own address. Otherwise the answer is
        empty if the name exists on one of the networks, and None if it does not.
        """
        order = sorted(networks, key=lambda network_id: self._ranks.get(network_id, 0))
        seen = [records.addrs[network_id] for network_id in order if network_id in records.addrs]
        # An update that moves a service to another network gives it a virtual IP there before it has any task
        # there.
        serving = [addrs for addrs in seen if not records.idle.issuperset(addrs)]
        if found := next(filter(None, serving or seen), None):
            return Answer(addrs=tuple(found), virtual=not records.virtual.isdisjoint(found))
        own = {endpoint.network_id: endpoint.addr for endpoint in records.unlisted if endpoint.addr in own_addrs}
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
        """Returns the DNS name for a reverse lookup of ``addr`` on one of these networks: the service's name for a
        virtual IP, and ``CONTAINER.NETWORK`` for a container.

        Returns an empty string if nothing has the address, or the name is not valid in DNS. A standalone container
        that is not ready is found only by itself, that is, if ``addr`` is among the client's ``own_addrs``.
        """
        services, endpoints = self._reachable(_reverse_name(addr), self._standings(networks, own_addrs))
        for service in services:
            if any(place.vip == addr and place.network_id in networks for place in service.networks):
                return service.name.lower() if _is_valid(service.name) else ""
        for endpoint in endpoints:
            network = self._state.networks.get(endpoint.network_id)
            runs = endpoint.service_name or endpoint.ready or addr in own_addrs
            if runs and endpoint.addr == addr and network is not None and network.network_id in networks:
                name = f"{_container_name(endpoint)}.{network.name.lower()}"
                return name if _is_valid(name) else ""
        return ""


def _stack_name(state: OverlayState, holder: ServiceEntry | EndpointEntry) -> str:
    """Returns the stack of a service or container, or an empty string if it has none."""
    return holder.isolated_stack or party_of(state, holder).stack


def _rank(state: OverlayState, holder: ServiceEntry | EndpointEntry, name: str, client_stack: str) -> _Rank:
    if client_stack and _stack_name(state, holder) == client_stack:
        return _Rank.OWN_STACK
    if not holder.isolated_stack:
        return _Rank.NOT_ISOLATED
    own_names = (holder.name.lower(),) if isinstance(holder, ServiceEntry) else _task_names(holder)
    return _Rank.SERVICE_NAME if name in own_names else _Rank.ALIAS


def _preferred_projects(
    services: Iterable[ServiceEntry], endpoints: Iterable[EndpointEntry], standings: _Standings
) -> set[str]:
    """Returns the client's project on each isolated network on which one of these holders of a name is. So a name
    that exists only on other networks is ranked as if no network were isolated.
    """
    if not standings:
        return set()
    network_ids = {place.network_id for service in services for place in service.networks}
    network_ids.update(endpoint.network_id for endpoint in endpoints)
    return {standing.project for id_, standing in standings if standing is not None and id_ in network_ids}


def _endpoint_names(endpoint: EndpointEntry) -> Iterator[str]:
    yield _reverse_name(endpoint.addr)
    yield from (name.lower() for name in (*(endpoint.names or ()), *(endpoint.hostnames or ())))
    yield from _task_names(endpoint)


def _task_names(endpoint: EndpointEntry) -> Iterator[str]:
    """Yields the DNS names that a task derives from its service's name: the service's name, ``tasks.SERVICE``, its
    container's name and the task's name.
    """
    if service := endpoint.service_name.lower():
        yield from (service, f"tasks.{service}", _container_name(endpoint))
        yield endpoint_name(endpoint).lower()


def _container_name(endpoint: EndpointEntry) -> str:
    """Returns the Docker name of the endpoint's container in lower case. For a standalone container it is empty
    while the name is not known yet.
    """
    if not endpoint.service_name:
        return endpoint.names[0].lower() if endpoint.names else ""
    slot = endpoint.place or endpoint.slot or endpoint.node_id
    return f"{endpoint.service_name}.{slot}.{endpoint.endpoint_id}".lower()


def _is_valid(name: str) -> bool:
    """Returns whether a name is short enough for a DNS message, and has no empty label. The engine allows longer
    names.
    """
    encoded = name.encode()
    labels_fit = all(0 < len(label) <= _MAX_LABEL_BYTES for label in encoded.split(b"."))
    return labels_fit and len(encoded) <= _MAX_NAME_BYTES


def _service_names(service: ServiceEntry) -> Iterator[str]:
    yield service.name.lower()
    for name in service.declared_names or ():
        yield from (name, f"tasks.{name}")
    for place in service.networks:
        for alias in place.aliases:
            yield from (alias.lower(), f"tasks.{alias.lower()}")
        if place.vip:
            yield _reverse_name(place.vip)


def _reverse_name(addr: str) -> str:
    """Returns the ``in-addr.arpa`` name for the reverse lookup of an IPv4 address."""
    return ".".join([*reversed(addr.split(".")), *_REVERSE])


def may_be_ours(labels: Sequence[str]) -> bool:
    """Returns whether a DNS name looks like a name of the cluster and not a public one: a single label,
    ``tasks.NAME``, or ``NAME.NUMBER``.
    """
    return len(labels) == 1 or (len(labels) == 2 and (labels[0] == "tasks" or labels[1].isdecimal()))


def rotated(addrs: Sequence[str], turn: int) -> list[str]:
    """Returns the addresses rotated by ``turn`` positions, for round-robin answers."""
    at = turn % len(addrs) if addrs else 0
    return [*addrs[at:], *addrs[:at]]


def _is_reverse(labels: Sequence[str]) -> bool:
    return len(labels) == 6 and tuple(labels[4:]) == _REVERSE
