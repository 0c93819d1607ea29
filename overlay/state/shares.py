"""Splits the desired state by object, and says what stands in for an object for which planning fails. Pure.

A service gets the first of these substitutes that can be planned:

1. Its last good entry, with its present tasks.
2. Its last good entry, with those of its last good tasks that still exist.
3. Its entry and tasks without the names that users have chosen. Only DNS depends on those.
4. Nothing but the protected domains that must stay, closed to all clients.

A last good entry loses the ports, addresses and domains that another object has by now. It also loses its ports if
the service has since got an allowlist where it had none. `kept_domains` has the same rule for domains.

The Docker Engine publishes a task's port in mode ``host``, so the port's allowlist is never left out. It keeps its
last good allowlist, or else admits nobody.

A network keeps its last good entry, or else loses its name. It is left out only if no protection depends on it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.etcd.model import (
    NOBODY,
    EndpointEntry,
    NetworkEntry,
    OverlayState,
    PublishedPort,
    RestrictedPort,
    ServiceEntry,
    ServiceNetwork,
)
from pyswarm.overlay.state.kept_domains import CLOSED, kept_options, must_stay
from pyswarm.overlay.state.order import Endpoints

#: The ID and name of the sample service, and of its network.
SAMPLE_ID = "sample"
_SAMPLE_SUBNET = IPv4Network("198.18.0.0/16")


class StateShare(msgspec.Struct):
    """What the desired state says about one object. The share of a service has its entry and its tasks' endpoints.
    That of a task has the endpoint of a standalone container, or the task's restricted ports in mode ``host``, by
    node ID.
    """

    network: NetworkEntry | None = None
    service: ServiceEntry | None = None
    endpoints: Endpoints = {}
    restricted: dict[str, list[RestrictedPort]] = {}


Shares = Mapping[FailedObject, StateShare]


class StateSplitter(NamedTuple):
    """Splits the desired state. ``is_per_network`` is for a planner that plans only the tasks on the networks
    that the state lists, and leaves the other networks as they are.
    """

    is_per_network: bool = False

    def split(self, whole: OverlayState) -> dict[FailedObject, StateShare]:
        """Returns the share of each network, service and task. The nodes belong to no share."""
        shares = defaultdict[FailedObject, StateShare](StateShare)
        for network_id, network in whole.networks.items():
            shares[FailedObject("network", network_id)].network = network
        for service_id, service in whole.services.items():
            shares[FailedObject("service", service_id)].service = service
        for key, endpoint in whole.endpoints.items():
            if endpoint.service_id:
                shares[FailedObject("service", endpoint.service_id)].endpoints[key] = endpoint
            else:
                shares[FailedObject("task", endpoint.endpoint_id)].endpoints[key] = endpoint
        for node_id, node in whole.nodes.items():
            for port in node.restricted or ():
                shares[FailedObject("task", port.task_id)].restricted.setdefault(node_id, []).append(port)
        return dict(shares)

    def join(self, whole: OverlayState, shares: Shares) -> OverlayState:
        """Returns a state with the nodes of ``whole``, and with these shares."""
        networks, services, endpoints = {}, {}, {}
        restricted = defaultdict[str, list[RestrictedPort]](list)
        for key, share in shares.items():
            if share.network is not None:
                networks[key.id] = share.network
            if share.service is not None:
                services[key.id] = share.service
            endpoints.update(share.endpoints)
            for node_id, ports in share.restricted.items():
                restricted[node_id] += ports
        nodes = {
            node_id: replace(node, restricted=tuple(restricted[node_id])) if node.restricted else node
            for node_id, node in whole.nodes.items()
        }
        return OverlayState(nodes, networks, endpoints, services, whole.synced)

    def sample(self, whole: OverlayState) -> StateShare:
        """Returns a service with a port, a domain and a virtual IP, and with a task on each node."""
        ports, places = (PublishedPort("tcp", 1, 1),), (ServiceNetwork(SAMPLE_ID, str(_SAMPLE_SUBNET[-2])),)
        service = ServiceEntry(
            SAMPLE_ID, SAMPLE_ID, places, ports, SAMPLE_ID, domains=(Domain(SAMPLE_ID),), ipv6_ports=ports
        )
        task = EndpointEntry("", SAMPLE_ID, "", "", "", SAMPLE_ID, SAMPLE_ID, ready=True, ports=ports, http_port=1)
        endpoints = {
            (SAMPLE_ID, node_id): replace(task, endpoint_id=node_id, addr=str(addr), node_id=node_id)
            for node_id, addr in zip(whole.nodes, _SAMPLE_SUBNET.hosts(), strict=False)
        }
        return StateShare(service=service, endpoints=endpoints)

    def rank(self, key: FailedObject) -> int:
        """Returns 1 for the kind of object that is the more likely culprit, and otherwise 0. The mesh reads the
        networks only once any service needs it, and a planner per network reads a task only with its network.
        """
        return int((key.kind == "network") != self.is_per_network)

    def substitutes(self, culprit: FailedObject, wanted: Shares, last_good: Shares) -> Iterator[StateShare]:
        """Yields the substitutes for the culprit's share, the best first."""
        share, former = wanted[culprit], last_good.get(culprit, StateShare())
        if share.network is not None:
            if former.network is not None:
                yield former
            yield StateShare(network=replace(share.network, name=share.network.network_id))
            if self.is_per_network or not _protects(share.network, wanted.values()):
                yield StateShare()
        elif share.restricted:
            yield from _allowlist_substitutes(share, former)
        else:
            others = [other for key, other in wanted.items() if key != culprit]
            former_others = [other for key, other in last_good.items() if key != culprit]
            yield from _service_substitutes(share, former, others, _domains_of([*others, *former_others]))


def _protects(network: NetworkEntry, shares: Collection[StateShare]) -> bool:
    """Returns whether the network has containers whose isolation or encryption depends on its entry."""
    has_rules = bool(network.internal or network.transport or network.isolation)
    return has_rules and any(network_id == network.network_id for s in shares for network_id, _ in s.endpoints)


def _allowlist_substitutes(share: StateShare, former: StateShare) -> Iterator[StateShare]:
    former_ports = [port for ports in former.restricted.values() for port in ports]
    wanted_ports = [port for ports in share.restricted.values() for port in ports]
    if {(p.protocol, p.port) for p in wanted_ports} == {(p.protocol, p.port) for p in former_ports if p.allow}:
        yield former
    closed = {
        node_id: [replace(port, allow=NOBODY, host_ip="") for port in ports]
        for node_id, ports in share.restricted.items()
    }
    yield StateShare(restricted=closed)


def _service_substitutes(
    share: StateShare, former: StateShare, others: Collection[StateShare], other_domains: Collection[Domain]
) -> Iterator[StateShare]:
    """Yields the substitutes for a service or a standalone container. ``others`` are the wanted shares of all
    other objects, and ``other_domains`` are their wanted and former domains.
    """
    entry, closed = share.service, None
    if entry is not None:
        staying = must_stay(entry.domains or (), entry.domain_options or DomainOptions(), other_domains)
        if staying:
            closed = ServiceEntry(
                entry.service_id,
                entry.service_id,
                mesh_network_id=entry.mesh_network_id,
                domains=tuple(staying),
                domain_options=CLOSED,
                scaled_to_zero=True,
            )
        if former.service is not None:
            entry = _kept_entry(former.service, entry, others, staying)
            yield StateShare(service=entry, endpoints=share.endpoints)
    if former.service is not None or former.endpoints:
        yield StateShare(service=entry, endpoints=_surviving(former.endpoints, share.endpoints))
    endpoints = {key: _nameless_endpoint(endpoint) for key, endpoint in share.endpoints.items()}
    yield StateShare(service=entry and _nameless_entry(entry), endpoints=endpoints)
    yield StateShare(service=closed)


def _kept_entry(
    former: ServiceEntry, wanted: ServiceEntry, others: Collection[StateShare], staying: Collection[Domain]
) -> ServiceEntry:
    """Returns a service's last good entry as far as it may be kept, with the domains ``staying``."""
    services = [other.service for other in others if other.service is not None]
    lost_ports = {_number(port) for service in services for port in service.ports}
    lost_ports |= {_number(port) for port in wanted.ipv6_only_ports or ()} - {
        _number(port) for port in former.ipv6_only_ports or ()
    }
    if wanted.ports_allow and not former.ports_allow:
        lost_ports.update(map(_number, former.ports))

    def kept(ports: tuple[PublishedPort, ...] | msgspec.UnsetType) -> tuple[PublishedPort, ...]:
        return tuple(port for port in ports or () if _number(port) not in lost_ports)

    taken = {(e.network_id, e.addr) for other in others for e in other.endpoints.values()}
    for service in services:
        taken.update((place.network_id, place.vip or place.fixed or "") for place in service.networks)
    places = [
        place
        for place in former.networks
        if not (addr := place.vip or place.fixed) or (place.network_id, addr) not in taken
    ]
    taken_domains = _domains_of(others)
    domains = [domain for domain in former.domains or () if domain not in taken_domains]
    return replace(
        former,
        networks=tuple(places),
        ports=kept(former.ports),
        ipv6_ports=kept(former.ipv6_ports),
        ipv6_only_ports=kept(former.ipv6_only_ports),
        domains=tuple(dict.fromkeys((*domains, *staying))),
        domain_options=kept_options(
            former.domain_options or DomainOptions(), wanted.domain_options or DomainOptions()
        ),
        # Hosts ignore the domains of a service without such a network.
        mesh_network_id=former.mesh_network_id or wanted.mesh_network_id,
    )


def _number(port: PublishedPort) -> tuple[str, int]:
    return port.protocol, port.published


def _domains_of(shares: Collection[StateShare]) -> set[Domain]:
    return {domain for share in shares if share.service is not None for domain in share.service.domains or ()}


def _surviving(former: Endpoints, wanted: Endpoints) -> Endpoints:
    """Returns the former endpoints of the tasks that still exist, each as ready as it is now. The address of a
    task that has ended may be another task's.
    """
    # A task whose endpoint on an encrypted network is missing would be reached without encryption.
    incomplete = {task_id for _, task_id in wanted.keys() - former.keys()}
    return {
        key: replace(former[key], ready=endpoint.ready, open_to_peers=endpoint.open_to_peers)
        for key, endpoint in wanted.items()
        if endpoint.endpoint_id not in incomplete
    }


def _nameless_entry(entry: ServiceEntry) -> ServiceEntry:
    places = tuple(replace(place, aliases=()) for place in entry.networks)
    return replace(entry, name=entry.service_id, networks=places)


def _nameless_endpoint(endpoint: EndpointEntry) -> EndpointEntry:
    return replace(endpoint, service_name=endpoint.service_id, names=msgspec.UNSET, hostnames=msgspec.UNSET)
