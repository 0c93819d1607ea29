"""The objects that are stored in etcd, and the cluster's desired state that they form together.

Pure data, without storage or transport. Values are stored as JSON, so every field has a plain type. Every new
field needs a default, because hosts of two versions read the same keys during an upgrade.
"""

import msgspec

from pyswarm.common.network.fence import Fence
from pyswarm.common.types import Domain, DomainOptions, DomainTarget, NetworkTransport

MAX_MESH_INDEX = 4094
"""Hosts are numbered from 1 in the routing mesh; the number has twelve bits in packets' marks."""


class ReplicatedPort(msgspec.Struct, frozen=True):
    """The port of a synchronous volume, and the node with its other copy; empty while there is none."""

    port: int
    peer_id: str = ""


class RestrictedPort(msgspec.Struct, frozen=True):
    """A published port that only the networks in ``allow`` reach; all do if that is empty. The last two fields are
    for mode ``host``."""

    protocol: str
    port: int
    allow: tuple[str, ...]
    task_id: str = ""
    host_ip: str = ""


class NodeEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A host of the cluster and its data-path address, ``underlay_addr``."""

    node_id: str
    hostname: str
    underlay_addr: str
    #: The host's number in the routing mesh, from 1; 0 while it has none.
    mesh_index: int = 0
    #: The address that the host advertises, if that is another one.
    advertise_addr: str = ""
    #: Its public WireGuard key in base64, if it has one.
    wireguard_key: str = ""
    #: The swarm is encrypted, and so is the whole routing mesh. The same on all nodes.
    encrypted: bool = False
    #: The address of its router, if it is behind NAT. Other nodes may then have the same ``underlay_addr``.
    public_addr: str = ""
    #: It is a manager with WireGuard, which relays for hosts that cannot reach each other.
    relay: bool = False
    #: For each synchronous volume of which it has a copy.
    replicates: tuple[ReplicatedPort, ...] = ()
    #: The ports of its tasks in mode ``host`` that are restricted. Written only if there are any.
    restricted: tuple[RestrictedPort, ...] | msgspec.UnsetType = msgspec.UNSET


class NetworkEntry(msgspec.Struct, frozen=True):
    """A cluster network: its VNI on the wire and its subnet, the same on every host. ``internal`` networks have no
    connection to the outside; the field is written only for them."""

    network_id: str
    name: str
    vni: int
    subnet: str
    gateway: str
    mtu: int
    internal: bool | msgspec.UnsetType = msgspec.UNSET
    #: Written only if it is not VXLAN.
    transport: NetworkTransport | msgspec.UnsetType = msgspec.UNSET


class PublishedPort(msgspec.Struct, frozen=True):
    """The port ``published`` of every host forwards to the port ``target`` of the service's ready tasks."""

    protocol: str
    published: int
    target: int


class EndpointEntry(msgspec.Struct, frozen=True):
    """One container on one network: its address, its MAC, and its host.

    `endpoint_id` is the task's id. `addr` has no mask.
    """

    endpoint_id: str
    network_id: str
    addr: str
    mac: str
    node_id: str
    service_id: str = ""
    service_name: str = ""
    slot: int = 0
    ready: bool = False
    #: The slot as users see it, where that is not its number. Written only then.
    place: str | msgspec.UnsetType = msgspec.UNSET
    #: The names of a user's own container on the network. Written only if it has any.
    names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: The ingress ports that the task was made with, if they are reached on this network; its service may have
    #: others by now. Written only while the service publishes any.
    ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Its host does not report. Nothing is sent to it, and nothing waits for it. But if only the daemon is down,
    #: the container still sends requests, and the answers need its forwarding entries. Written only then.
    away: bool | msgspec.UnsetType = msgspec.UNSET
    #: The container's hostname, if the user chose one, and its short id from its start on. Written only if it has
    #: either.
    hostnames: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: The task is not ready, but its own names resolve: it is starting, not healthy yet, or paused. Written only
    #: then.
    started: bool | msgspec.UnsetType = msgspec.UNSET
    #: As ``ServiceEntry.isolated_stack``. A task keeps its names for a while after its service is removed.
    isolated_stack: str | msgspec.UnsetType = msgspec.UNSET
    #: The port to which proxies send requests, if they reach the task on this network. Written only once
    #: it is known.
    http_port: int | msgspec.UnsetType = msgspec.UNSET
    #: Written only with ``http_port``, and unless it is the default.
    domain_target: DomainTarget | msgspec.UnsetType = msgspec.UNSET

    @property
    def http_ports(self) -> set[int]:
        """All ports to which proxies send requests."""
        return (
            {self.http_port, *(self.domain_target or DomainTarget()).ports.values()} if self.http_port else set()
        )


def endpoint_name(endpoint: EndpointEntry) -> str:
    """Returns the task's name as users see it: ``web.3``; for a user's own container its name; otherwise its
    id."""
    if not endpoint.service_name:
        return endpoint.names[0] if endpoint.names else endpoint.endpoint_id
    slot = endpoint.place or (str(endpoint.slot) if endpoint.slot else endpoint.endpoint_id)
    return f"{endpoint.service_name}.{slot}"


class ServiceNetwork(msgspec.Struct, frozen=True):
    """A service on one network: its virtual IP there (no mask; empty with ``dnsrr``) and its aliases."""

    network_id: str
    vip: str = ""
    aliases: tuple[str, ...] = ()


class ServiceEntry(msgspec.Struct, frozen=True):
    """How a service is reached. ``ports`` are the ingress ones, on whose network new tasks are reached
    (``mesh_network_id``). With ``prefer_local``, written only if set, a host forwards only to its own tasks while
    it has ready ones."""

    service_id: str
    name: str
    networks: tuple[ServiceNetwork, ...] = ()
    ports: tuple[PublishedPort, ...] = ()
    mesh_network_id: str = ""
    prefer_local: bool | msgspec.UnsetType = msgspec.UNSET
    #: Its stack, if a limited operator may have chosen its names, which then rank last for other stacks. Written
    #: only then.
    isolated_stack: str | msgspec.UnsetType = msgspec.UNSET
    #: Written only if it has any.
    domains: tuple[Domain, ...] | msgspec.UnsetType = msgspec.UNSET
    #: These two are written only if ``Endpoint.has_domain_options``, or if one of its names has a protected path.
    domain_options: DomainOptions | msgspec.UnsetType = msgspec.UNSET
    domain_target: DomainTarget | msgspec.UnsetType = msgspec.UNSET
    #: It has domains and is to have no task. Written only then.
    scaled_to_zero: bool | msgspec.UnsetType = msgspec.UNSET
    #: The networks of the clients that reach its published ports. Written only if not all do.
    ports_allow: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Only in etcd, where it takes the place of ``ports`` if there is ``ports_allow``.
    restricted_ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Those of ``ports`` that answer over IPv6. Written only if there are any.
    ipv6_ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Those of ``ports`` that are closed to IPv4 clients. Written only if there are any. In etcd, ``ports`` lacks
    #: them, because a host of release 0.5 would open them.
    ipv6_only_ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET

    @property
    def uses_mesh(self) -> bool:
        """Whether published ports or the proxy lead to its tasks."""
        return bool(self.ports or self.domains)


EndpointKey = tuple[str, str]
"""(network_id, endpoint_id)"""

EntryKey = tuple[str, object]
"""An entry: the field of ``OverlayState`` that it is in, and its key there."""


class Synced(msgspec.Struct, frozen=True):
    """The leader has written the whole state, with this fence. ``asked`` is the newest fence up to this one that
    every host reports when it has applied the state, because the leader is about to stop a task that must not be
    found any more; (0, 0) if there was none."""

    fence: Fence
    asked: Fence = (0, 0)


class OverlayState(msgspec.Struct, frozen=True):
    """The desired state of the whole cluster's overlay, as one snapshot.

    Snapshots share these mappings, so nobody may change them.
    """

    nodes: dict[str, NodeEntry] = {}
    networks: dict[str, NetworkEntry] = {}
    endpoints: dict[EndpointKey, EndpointEntry] = {}
    services: dict[str, ServiceEntry] = {}
    synced: Synced | None = None


def needs_tunnel(state: OverlayState) -> bool:
    """Whether anything in the swarm is encrypted. Every host then takes part, for the published ports."""
    return any(node.encrypted for node in state.nodes.values()) or any(
        network.transport is NetworkTransport.ENCRYPTED for network in state.networks.values()
    )


def replicates(state: OverlayState) -> bool:
    """Whether the swarm has a synchronous volume. Every host then runs the tunnel, as any may get a copy."""
    return any(node.replicates for node in state.nodes.values())
