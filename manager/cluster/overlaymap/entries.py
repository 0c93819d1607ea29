"""Converts the replicated store's nodes, networks, services and tasks into entries of the overlay map, the data in
etcd from which hosts set up overlay networks. Pure.
"""

from collections.abc import Collection, Hashable, Iterable, Mapping

import msgspec

from pyswarm.common.docker.hostname import MAX_BYTES
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.name_templates import expand_names
from pyswarm.common.docker.templates import has_template, template_values
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.services.port_families import families_of
from pyswarm.common.services.published_ports import (
    allowed_at_creation,
    is_on_loopback,
    restricted_host_ports,
    with_same_number,
)
from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.types import (
    PREFER_LOCAL_LABEL,
    DomainTarget,
    Endpoint,
    Network,
    NetworkTransport,
    Node,
    PortConfig,
    Service,
    Task,
    TaskState,
    Volume,
)
from pyswarm.common.types.task import SHORT_ID_CHARS
from pyswarm.manager.nodes.nat import public_addr
from pyswarm.manager.resources.allocator.replicated_ports import replicated
from pyswarm.overlay.etcd.model import (
    NOBODY,
    EndpointEntry,
    NetworkEntry,
    NodeEntry,
    PublishedPort,
    ReplicatedPort,
    RestrictedPort,
    ServiceEntry,
    ServiceNetwork,
)

_ALL_OF_IPV4 = ("0.0.0.0/0",)
_LOOPBACK = ("127.0.0.0/8", "::1/128")


def replicated_ports(volumes: Iterable[Volume]) -> dict[str, tuple[ReplicatedPort, ...]]:
    """Returns, by node ID, the DRBD ports of the node's synchronously replicated volumes, each with the ID of the
    peer node, which is empty if the volume has no standby node. Nodes without such ports are left out.
    """
    found: dict[str, list[ReplicatedPort]] = {}
    for port, primary_id, standby_id in sorted(replicated(volumes)):
        found.setdefault(primary_id, []).append(ReplicatedPort(port, standby_id))
        if standby_id:
            found.setdefault(standby_id, []).append(ReplicatedPort(port, primary_id))
    return {node_id: tuple(ports) for node_id, ports in found.items()}


def node_entry(
    node: Node,
    *,
    encrypted: bool = False,
    replicates: tuple[ReplicatedPort, ...] = (),
    restricted: tuple[RestrictedPort, ...] = (),
) -> NodeEntry:
    """Returns a node's entry in the overlay map, which tells other hosts how to reach the node.

    ``encrypted`` says whether the swarm is encrypted. ``replicates`` are the DRBD ports of the node's replicated
    volumes, and ``restricted`` the host ports of its tasks that only certain client networks may reach.
    """
    return NodeEntry(
        node_id=node.id,
        hostname=node.description.hostname,
        underlay_addr=node.effective_data_path_addr,
        mesh_index=node.mesh_index,
        advertise_addr=node.underlay_addr if node.data_path_addr else "",
        wireguard_key=node.description.wireguard_key,
        encrypted=encrypted,
        public_addr=public_addr(node.description),
        relay=node.manager_status is not None and bool(node.description.wireguard_key),
        replicates=replicates,
        restricted=restricted or msgspec.UNSET,
    )


def restricted_ports(
    task: Task, service: Service | None, known: tuple[RestrictedPort, ...]
) -> tuple[RestrictedPort, ...]:
    """Returns the task's published ports in mode ``host`` that only certain client networks may reach, each with
    the list of those networks. The result is empty once the task has ended.

    The list is the service's current list. If the service has no list and no longer publishes the port, the port
    keeps its former list: that in ``known``, which is the previous result for this task, or else that in the
    task's labels. If the task was created with a list, its ports are returned even when the list is empty now,
    because the node's agent waits for them. A port that is withheld from IPv6 admits only IPv4 clients.
    A port that an update has moved to a loopback address, or that canaries have removed, closes at once.
    """
    if not task.ports or task.status.state.ended:
        return ()
    endpoint = service.endpoint if service is not None else Endpoint()
    published = {(port.protocol, port.published_port) for port in endpoint.ports}
    found = []
    for port in task.ports:
        if port.publish_mode != "host":
            continue
        if service is not None and (allow := _remaining_clients(port, service)):
            chosen = (
                p
                for p in task.status.port_status
                if (p.protocol, p.target_port) == (port.protocol, port.target_port)
            )
            numbers = {port.published_port} if port.published_port else {p.published_port for p in chosen}
            found += [
                RestrictedPort(port.protocol, number, allow, task.id, port.host_ip) for number in sorted(numbers)
            ]
            continue
        allow = endpoint.ports_allow
        if not allow and (port.protocol, port.published_port) not in published:
            former = [
                old.allow for old in known if (old.protocol, old.port) == (port.protocol, port.published_port)
            ]
            allow = former[0] if former else allowed_at_creation(task)
        if not allow and service is not None and _is_withheld_from_ipv6(port, task, service):
            allow = _ALL_OF_IPV4
        if allow or restricted_host_ports(task):
            found.append(RestrictedPort(port.protocol, port.published_port, allow, task.id, port.host_ip))
    return tuple(found)


def _remaining_clients(port: PortConfig, service: Service) -> tuple[str, ...]:
    """Returns the only clients that may still reach a task's port in mode ``host``, if an update has closed the
    port before it has replaced the task. The result is empty for any other port.
    """
    if port in service.endpoint.ports:
        return ()
    if not (present := with_same_number(port, service.endpoint.ports)):
        return NOBODY if service.canaries is not None else ()
    return _LOOPBACK if all(map(is_on_loopback, present)) and not is_on_loopback(port) else ()


def _is_withheld_from_ipv6(port: PortConfig, task: Task, service: Service) -> bool:
    """Returns whether a task's port in mode ``host`` has to be closed to the IPv6 clients that the engine would
    relay. A port with an address has only that address's IP version.
    """
    if port.host_ip or not port.published_port:
        return False
    families = families_of(versions_of(service).newest.spec, service.endpoint, [task])
    return families.is_withheld(port.protocol, port.published_port, port.target_port)


def service_entry(
    service: Service,
    confined: Collection[str] = (),
    *,
    has_ipv6: bool = False,
    tasks: Iterable[Task] = (),
) -> ServiceEntry:
    """Returns a service's entry in the overlay map, with the names, virtual IPs, ports and domains by which the
    service is reached.

    ``confined`` are the stacks that have or had an operator who is limited to certain stacks. ``has_ipv6`` says
    whether the swarm publishes ports over IPv6 too. The service's ``tasks`` tell which ports serve its domains.
    """
    versions, replicated = versions_of(service), service.spec.mode.replicated
    has_no_replicas = service.stopped is not None or (replicated is not None and replicated.replicas == 0)
    has_options = service.endpoint.has_domain_options
    ipv6_ports, ipv6_only_ports = _ipv6_ports(service, tasks) if has_ipv6 else ((), ())
    return ServiceEntry(
        service_id=service.id,
        name=service.spec.name,
        networks=_networks(versions.running, service.endpoint),
        ports=_ingress(service.endpoint.ports),
        mesh_network_id=service.endpoint.mesh_network_id or versions.stable.endpoint.mesh_network_id,
        prefer_local=True if service.spec.labels.get(PREFER_LOCAL_LABEL) == "true" else msgspec.UNSET,
        isolated_stack=_stack_among(confined, service.spec.labels),
        domains=service.endpoint.domains or msgspec.UNSET,
        domain_options=service.endpoint.domain_options if has_options else msgspec.UNSET,
        domain_target=service.endpoint.domain_target if has_options else msgspec.UNSET,
        scaled_to_zero=True if has_no_replicas and service.endpoint.domains else msgspec.UNSET,
        ports_allow=service.endpoint.ports_allow or msgspec.UNSET,
        ipv6_ports=ipv6_ports or msgspec.UNSET,
        ipv6_only_ports=ipv6_only_ports or msgspec.UNSET,
        stack=service.spec.labels.get(STACK_LABEL) or msgspec.UNSET,
    )


def _networks(versions: Iterable[ServiceVersion], endpoint: Endpoint) -> tuple[ServiceNetwork, ...]:
    """Returns the networks of all these versions of a service, each with the aliases of all versions."""
    vips = {vip.network_id: vip.addr.partition("/")[0] for vip in endpoint.virtual_ips}
    aliases: dict[str, dict[str, None]] = {}
    for version in versions:
        for attached in version.template.networks:
            aliases.setdefault(attached.target, {}).update(dict.fromkeys(attached.aliases))
    fixed = {target: addr.partition("/")[0] for target, addr in endpoint.fixed_addresses.items()}
    return tuple(
        ServiceNetwork(target, vips.get(target, ""), tuple(names), fixed.get(target, msgspec.UNSET))
        for target, names in aliases.items()
    )


def _ipv6_ports(
    service: Service, tasks: Iterable[Task]
) -> tuple[tuple[PublishedPort, ...], tuple[PublishedPort, ...]]:
    """Returns two tuples of the service's ingress ports: those that answer over IPv6, and those that do not answer
    over IPv4.
    """
    families = families_of(versions_of(service).newest.spec, service.endpoint, tasks)
    ports = _ingress(service.endpoint.ports)
    return (
        tuple(port for port in ports if families.has_ipv6(port.protocol, port.published, port.target)),
        tuple(port for port in ports if not families.has_ipv4(port.protocol, port.published, port.target)),
    )


def _stack_among(stacks: Collection[str], labels: Mapping[str, str]) -> str | msgspec.UnsetType:
    """Returns the stack name in the label ``com.docker.stack.namespace`` if it is one of ``stacks``, and otherwise
    UNSET.
    """
    return stack if (stack := labels.get(STACK_LABEL, "")) in stacks else msgspec.UNSET


def _ingress(ports: Iterable[PortConfig]) -> tuple[PublishedPort, ...]:
    return tuple(
        PublishedPort(protocol=p.protocol, published=p.published_port, target=p.target_port)
        for p in ports
        if p.publish_mode == "ingress"
    )


def _mesh_ports(
    task: Task, network_id: str, service: ServiceEntry | None
) -> tuple[PublishedPort, ...] | msgspec.UnsetType:
    """Returns the ingress ports that the routing mesh forwards to the task on the network ``network_id``. The
    tuple is empty unless that is the one network through which the routing mesh reaches the task.

    Returns UNSET if there is no service, or the service publishes no ingress ports.
    """
    if service is None or not service.ports:
        return msgspec.UNSET
    return _ingress(task.ports) if network_id == task.mesh_network_id else ()


def _http_port(task: Task, network_id: str) -> int | msgspec.UnsetType:
    """Returns the container port to which the hosts' HTTP proxy sends the requests for those of the task's domains
    that name no port of their own. Returns UNSET if the task has no such port, or if ``network_id`` is not the
    task's first network.

    The proxy uses a task's first network, as published ports do.
    """
    port = task.http_port
    return port if port and network_id == task.networks[0].network_id else msgspec.UNSET


def _domain_target(task: Task, network_id: str) -> DomainTarget | msgspec.UnsetType:
    is_needed = task.domain_target != DomainTarget() and _http_port(task, network_id)
    return task.domain_target if is_needed else msgspec.UNSET


def network_entry(network: Network) -> NetworkEntry:
    """Returns a network's entry in the overlay map, with what hosts need to set the network up."""
    return NetworkEntry(
        network_id=network.id,
        name=network.spec.name,
        vni=network.vni,
        subnet=network.subnet,
        gateway=network.gateway,
        mtu=network.mtu,
        internal=True if network.spec.internal else msgspec.UNSET,
        transport=msgspec.UNSET if network.transport is NetworkTransport.VXLAN else network.transport,
        isolation=msgspec.UNSET if network.isolation.mode is IsolationMode.OFF else network.isolation,
    )


def _marked_away(endpoint: EndpointEntry) -> EndpointEntry:
    """Returns a copy of a task's endpoint that is marked as away and not ready. It is used while the task's node
    is away, so that the task gets no new connections.
    """
    unset = msgspec.UNSET
    return msgspec.structs.replace(endpoint, ready=False, started=unset, open_to_peers=unset, away=True)


def _has_started(task: Task) -> bool:
    """Returns whether a service's task is in the state ``starting`` or a later state, is in service, and was
    not told to stop.

    Returns False for a task that only stands for a standalone container's attachment to a network.
    """
    begun = task.status.state.rank >= TaskState.STARTING.rank
    return begun and task.is_wanted and not task.status.is_out_of_service and not task.is_attachment


def _hostnames(task: Task, node: Node) -> tuple[str, ...]:
    """Returns the container's hostname and short ID, as far as they are known and short enough to be used as DNS
    names.

    The ID is left out until the task reaches the state ``starting``, which saves a write to etcd.
    """
    hostname = task.spec.container_spec.hostname
    if has_template(hostname):
        (expanded,) = expand_names((hostname,), template_values(task, node.description))
        hostname = expanded.text if expanded is not None else ""
    container = task.status.container_status if task.status.state.rank >= TaskState.STARTING.rank else None
    short_id = container.container_id[:SHORT_ID_CHARS] if container is not None else ""
    return tuple(name for name in dict.fromkeys((hostname, short_id)) if 0 < len(name) <= MAX_BYTES)


def is_ready(task: Task) -> bool:
    """Returns whether the task should get traffic: it is serving and is not stopped. A task that is told to stop
    gets none, so that it can be taken out of service discovery before its container stops.
    """
    return task.is_serving and not task.status.is_stopped


def reached_by(task: Task) -> Hashable:
    """Returns a hashable value that describes how clients reach the task.

    Another replica of the service with an equal value counts as able to take the task's connections. An update of
    the service may change the value.
    """
    return frozenset(task.network_ids), _ingress(task.ports), task.mesh_network_id, bool(task.http_port)


def endpoints_of(
    task: Task,
    node: Node,
    networks: dict[str, NetworkEntry],
    service: ServiceEntry | None,
    confined: Collection[str] = (),
    is_spared: bool = False,
    open_to_peers: bool = False,
) -> dict[tuple[str, str], EndpointEntry]:
    """Returns the task's endpoints by (network ID, task ID). The result is empty before the task is assigned to a
    node and after it has ended.

    With ``is_spared``, the endpoints are marked as not ready, so that other replicas get the connections. They are
    also marked as not ready if the node is away. ``confined`` are the stacks that have or had an operator who is
    limited to certain stacks.
    """
    if not TaskState.ASSIGNED.rank <= task.status.state.rank <= TaskState.RUNNING.rank:
        return {}
    own_names, hostnames = task.own_names, _hostnames(task, node)
    ready = is_ready(task) and not is_spared
    stack = task.service_labels.get(STACK_LABEL) or msgspec.UNSET
    found = {
        (attached.network_id, task.id): EndpointEntry(
            endpoint_id=task.id,
            network_id=attached.network_id,
            addr=attached.addr.partition("/")[0],
            mac=attached.mac,
            node_id=task.node_id,
            service_id=task.service_id,
            service_name=task.service_name,
            slot=task.slot,
            place=msgspec.UNSET if task.number in (None, task.slot) else task.slot_name,
            names=own_names or msgspec.UNSET,
            ports=_mesh_ports(task, attached.network_id, service),
            http_port=_http_port(task, attached.network_id),
            domain_target=_domain_target(task, attached.network_id),
            ready=ready,
            hostnames=hostnames or msgspec.UNSET,
            started=True if not ready and _has_started(task) else msgspec.UNSET,
            open_to_peers=open_to_peers or msgspec.UNSET,
            isolated_stack=service.isolated_stack if service else _stack_among(confined, task.service_labels),
            stack=stack if networks[attached.network_id].isolation else msgspec.UNSET,
        )
        for attached in task.networks
        if attached.network_id in networks and attached.addr
    }
    return {key: _marked_away(endpoint) for key, endpoint in found.items()} if node.status.is_away else found
