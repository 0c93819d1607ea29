"""The objects that are stored in etcd, and the cluster's desired state that they form together.

Pure data, without storage or transport. Values are stored as JSON, so every field has a plain type. Every new
field needs a default, because hosts of two versions read the same keys during an upgrade.
"""

import msgspec

from pyswarm.common.network.fence import Fence
from pyswarm.common.types import Domain, DomainOptions, DomainTarget, NetworkTransport
from pyswarm.common.types.network import NetworkIsolation

MAX_MESH_INDEX = 4094
"""The highest number of a host in the routing mesh. Numbers begin at 1, and take twelve bits of a packet mark."""

#: An allowlist that admits no client.
NOBODY = ("0.0.0.0/32",)


class ReplicatedPort(msgspec.Struct, frozen=True):
    """The TCP port on which DRBD replicates a synchronous volume, and the node that has the volume's other copy.
    ``peer_id`` is empty while there is no other copy.
    """

    port: int
    peer_id: str = ""


class RestrictedPort(msgspec.Struct, frozen=True):
    """A published port that only clients in the subnets ``allow`` may reach, or all clients if that is empty.
    ``task_id`` and ``host_ip`` are set only for a port in mode ``host``.
    """

    protocol: str
    port: int
    allow: tuple[str, ...]
    task_id: str = ""
    host_ip: str = ""


class NodeEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A host of the cluster as etcd stores it. ``underlay_addr`` is its data-path address, to which other hosts
    send the traffic of containers.
    """

    node_id: str
    hostname: str
    underlay_addr: str
    #: The host's number in the routing mesh, from 1; 0 while it has none.
    mesh_index: int = 0
    #: The address that the host advertises, if it differs from ``underlay_addr``.
    advertise_addr: str = ""
    #: Its public WireGuard key in base64, if it has one.
    wireguard_key: str = ""
    #: Whether the swarm is encrypted, and with it the whole routing mesh. It is the same on all nodes.
    encrypted: bool = False
    #: The address of its router, if it is behind NAT. Other nodes may then have the same ``underlay_addr``.
    public_addr: str = ""
    #: Whether the host is a manager with WireGuard, which relays for hosts that cannot reach each other.
    relay: bool = False
    #: The replication port of each synchronous volume of which the host has a copy.
    replicates: tuple[ReplicatedPort, ...] = ()
    #: The ports of its tasks in mode ``host`` that are restricted, or were when the task was created. Written only
    #: if there are any.
    restricted: tuple[RestrictedPort, ...] | msgspec.UnsetType = msgspec.UNSET


class NetworkEntry(msgspec.Struct, frozen=True):
    """A cluster network as etcd stores it, with its VNI and its subnet, which are the same on every host. An
    ``internal`` network has no connection to the outside; that field is written only for such networks.
    """

    network_id: str
    name: str
    vni: int
    subnet: str
    gateway: str
    mtu: int
    internal: bool | msgspec.UnsetType = msgspec.UNSET
    #: Written only if it is not VXLAN.
    transport: NetworkTransport | msgspec.UnsetType = msgspec.UNSET
    #: Written only if its mode is not ``off``.
    isolation: NetworkIsolation | msgspec.UnsetType = msgspec.UNSET


class PublishedPort(msgspec.Struct, frozen=True):
    """A port of the routing mesh: the port ``published`` of every host forwards to the port ``target`` of the
    service's ready tasks.
    """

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
    #: The slot as users see it. Written only if that differs from ``slot``.
    place: str | msgspec.UnsetType = msgspec.UNSET
    #: The names of a standalone container on the network. Written only if it has any.
    names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: The ingress ports that the task was made with, if they are reached on this network; its service may have
    #: others by now. Written only while the service publishes any.
    ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Whether the container's host has stopped reporting to the leader. No client is sent to the container, and
    #: nothing waits for it. But if only the daemon is down, the container still sends requests, and the answers
    #: need its forwarding entries. Written only if true.
    away: bool | msgspec.UnsetType = msgspec.UNSET
    #: The container's hostname, if the user chose one, and its short id from its start on. Written only if it has
    #: either.
    hostnames: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Whether the task has started but is not ready, for example because it is not healthy yet or is paused. Its
    #: own names then resolve, unless a ready container on the network has the same name. Written only if true, and
    #: not for a task that is unhealthy, away or told to stop.
    started: bool | msgspec.UnsetType = msgspec.UNSET
    #: Whether the tasks of the same stack reach this starting task while its service has no ready task. Written
    #: only if true.
    open_to_peers: bool | msgspec.UnsetType = msgspec.UNSET
    #: As ``ServiceEntry.isolated_stack``. A task keeps its names for a while after its service is removed.
    isolated_stack: str | msgspec.UnsetType = msgspec.UNSET
    #: The port to which proxies send requests, if they reach the task on this network. Written only once
    #: it is known.
    http_port: int | msgspec.UnsetType = msgspec.UNSET
    #: How proxies reach the task, beyond ``http_port``. Written only with ``http_port``, and only if it is not the
    #: default.
    domain_target: DomainTarget | msgspec.UnsetType = msgspec.UNSET
    #: The stack for which the task was made, whose containers it still reaches after its service is removed.
    #: Written only on an isolated network.
    stack: str | msgspec.UnsetType = msgspec.UNSET

    @property
    def http_ports(self) -> set[int]:
        """All ports of this task to which the HTTPS proxies send requests: its main port ``http_port``, and the
        ports that single domains name. The set is empty if ``http_port`` is not set.
        """
        return (
            {self.http_port, *(self.domain_target or DomainTarget()).ports.values()} if self.http_port else set()
        )


def endpoint_name(endpoint: EndpointEntry) -> str:
    """Returns the name that users see for an endpoint's container: for example ``web.3`` for a task, and the name
    of a standalone container, or its ID if it has no name.
    """
    if not endpoint.service_name:
        return endpoint.names[0] if endpoint.names else endpoint.endpoint_id
    slot = endpoint.place or (str(endpoint.slot) if endpoint.slot else endpoint.endpoint_id)
    return f"{endpoint.service_name}.{slot}"


class ServiceNetwork(msgspec.Struct, frozen=True):
    """A service on one network: its virtual IP there (no mask; empty with ``dnsrr``) and its aliases."""

    network_id: str
    vip: str = ""
    aliases: tuple[str, ...] = ()
    #: The fixed address that the service has in place of a virtual IP. Written only if it has one.
    fixed: str | msgspec.UnsetType = msgspec.UNSET


class ServiceEntry(msgspec.Struct, frozen=True):
    """A service as etcd stores it, with what hosts need to send traffic to it: virtual IPs, aliases, published
    ports and domains.

    ``ports`` are its ports in mode ``ingress``, which reach new tasks on the network ``mesh_network_id``. With
    ``prefer_local``, which is written only if true, a host sends new connections to these ports only to its own
    tasks while any of them is ready. The host's HTTPS proxy does the same for the domains, unless their sessions
    are sticky.
    """

    service_id: str
    name: str
    networks: tuple[ServiceNetwork, ...] = ()
    ports: tuple[PublishedPort, ...] = ()
    mesh_network_id: str = ""
    prefer_local: bool | msgspec.UnsetType = msgspec.UNSET
    #: The service's stack, written only if an operator with limited rights may have chosen the service's names.
    #: For containers of other stacks, these names then rank last.
    isolated_stack: str | msgspec.UnsetType = msgspec.UNSET
    #: The domains under which the HTTPS proxy serves it. Written only if it has any.
    domains: tuple[Domain, ...] | msgspec.UnsetType = msgspec.UNSET
    #: These two are written only if ``Endpoint.has_domain_options``.
    domain_options: DomainOptions | msgspec.UnsetType = msgspec.UNSET
    domain_target: DomainTarget | msgspec.UnsetType = msgspec.UNSET
    #: Whether the service has domains and is stopped or scaled to zero tasks. Written only if true.
    scaled_to_zero: bool | msgspec.UnsetType = msgspec.UNSET
    #: The subnets of the clients that may reach its published ports. Written only if access is restricted.
    ports_allow: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Those of ``ports`` that answer over IPv6. Written only if there are any.
    ipv6_ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: Those of ``ports`` that are closed to IPv4 clients. Written only if there are any.
    ipv6_only_ports: tuple[PublishedPort, ...] | msgspec.UnsetType = msgspec.UNSET
    #: The service's stack or Compose project. Written only if it has one.
    stack: str | msgspec.UnsetType = msgspec.UNSET
    #: The short names that ``stack`` declares, in lower case. Written only in an entry that stands for no service.
    declared_names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET

    @property
    def uses_mesh(self) -> bool:
        """Whether the service has ingress ports or domains, so that the routing mesh leads to its tasks."""
        return bool(self.ports or self.domains)


EndpointKey = tuple[str, str]
"""(network_id, endpoint_id)"""

EntryKey = tuple[str, object]
"""An entry: the field of ``OverlayState`` that it is in, and its key there."""


class Synced(msgspec.Struct, frozen=True):
    """Marks that the leader has finished writing a state to etcd. ``fence`` is the leader's Raft term and index of
    that write.

    ``asked`` is the newest fence, up to this one, for which this host has to confirm that it has applied the
    state. The leader asks for that, for example, when a write takes a task out of load balancing, as no host may
    send new traffic to a task that stops. After a host has listed all keys, it counts the present write as asked,
    since it may have missed a request.
    """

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
    """Returns whether the swarm or any of its networks is encrypted. Every host then needs the WireGuard tunnel,
    as every host serves the published ports.
    """
    return any(node.encrypted for node in state.nodes.values()) or any(
        network.transport is NetworkTransport.ENCRYPTED for network in state.networks.values()
    )


def replicates(state: OverlayState) -> bool:
    """Returns whether the swarm has a synchronously replicated volume. Every host then needs the WireGuard tunnel,
    as any host may get a copy.
    """
    return any(node.replicates for node in state.nodes.values())
