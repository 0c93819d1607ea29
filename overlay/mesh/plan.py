"""Computes this host's part of the routing mesh from the cluster's state. Pure: it keeps nothing between calls
that affects the result.

The rules:

- The entry host, at which a connection to a published port arrives, forwards it (DNAT) to a ready task and sets a
  firewall mark. The mark chooses the route: through the mesh's VXLAN device, or straight to a local task.
- On the task's host, the mark names the entry host, and replies are routed back there whatever the client's
  address is. So the task sees the address of a client outside the cluster, and the entry host undoes the DNAT.
  Clients on the cluster's own hosts and networks are usually masqueraded.
- Between hosts, packets carry the task's address on its overlay network. The task's host forwards them to the
  task's address on the egress bridge (the counterpart of ``docker_gwbridge``), through which its replies leave. A
  server that does not choose the source address of its answers, as is common over UDP, then answers from the
  address at which it was asked.
- From other hosts, a task on an encrypted network, and any task of an encrypted swarm, is reached only through a
  second VXLAN device, whose packets WireGuard encrypts.
- Port 53 is left to the host's own name server on a loopback address.
- During an update, a task keeps the target ports that it was created with.
- If two hosts have the same number in the mesh, two tasks one address, or two services one port, a fixed order
  decides between them, so that the hosts agree.
"""

from collections.abc import Callable, Iterable, Mapping, Set
from functools import lru_cache
from ipaddress import IPv4Network, collapse_addresses
from typing import NamedTuple

import msgspec

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.etcd.model import (
    MAX_MESH_INDEX,
    EndpointEntry,
    OverlayState,
    PublishedPort,
    ServiceEntry,
    needs_tunnel,
)
from pyswarm.overlay.mesh.allow import restricted_mesh_ports
from pyswarm.overlay.mesh.guard import guard_table
from pyswarm.overlay.mesh.proxy import PROXY_RULES, proxy_routes
from pyswarm.overlay.mesh.ruleset import Encryption, mesh_table
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types import names
from pyswarm.overlay.types.addresses import normal_addr, normal_host
from pyswarm.overlay.types.mesh import (
    BlockPolicy,
    Mesh,
    MeshBackend,
    MeshDevice,
    MeshLink,
    MeshRoute,
    MeshRule,
    Publication,
)
from pyswarm.overlay.types.network import (
    TunnelDevice,
    Underlay,
)
from pyswarm.overlay.types.proxy import ProxyRoute

_ANYWHERE = "0.0.0.0"  # noqa: S104 - a destination, not an address to listen on

#: The other hosts on one device: mesh index -> (node ID, address to which the tunnel sends that host's packets).
_Peers = Mapping[int, tuple[str, str]]


class MeshHost(msgspec.Struct, frozen=True):
    """The facts about this host that are needed, besides the cluster's state, to compute its part of the routing
    mesh.

    - ``underlay`` is the host's data-path address and interface.
    - ``transport`` describes the unencrypted tunnel to other hosts. ``encrypted`` describes the encrypted tunnel,
      and is None if the host cannot encrypt.
    - ``egress_addrs`` maps the ID of each local task to its address on the egress bridge. ``egress_subnets`` are
      the subnets of such bridges.
    - ``attached`` has the VNIs of the networks that have a VXLAN device here, or are about to get one.
    - ``has_timeouts`` says whether the kernel supports conntrack timeouts for single flows.
    - ``stub_resolvers`` are the loopback addresses with a name server, if a service publishes port 53.
    """

    node_id: str
    underlay: Underlay
    transport: Transport
    egress_addrs: Mapping[str, str] = {}
    egress_subnets: tuple[str, ...] = ()
    attached: frozenset[int] = frozenset()
    encrypted: Transport | None = None
    has_timeouts: bool = False
    stub_resolvers: frozenset[str] = frozenset()


class _Holder(NamedTuple):
    """The task that has a certain overlay address, and the published ports that are forwarded to it. The ports
    have the target ports on which this task listens.
    """

    task: EndpointEntry
    ports: tuple[PublishedPort, ...]


class _ForwardedTasks(NamedTuple):
    """The tasks to which this host's published ports or proxy forward, keyed by their overlay addresses."""

    holders: dict[str, _Holder]
    #: Each local task's address on the egress bridge, which is empty if its container does not run.
    local: dict[str, str]
    #: For each task on another host, the device that reaches the task and that host's mesh index.
    remote: dict[str, tuple[str, int]]


def desired_mesh(state: OverlayState, here: MeshHost) -> Mesh:
    """Returns the desired state of the routing mesh on this host: network devices, routing, nftables tables and
    the HTTPS proxy's routes.

    The result always has the guard, the nftables table that isolates the overlay networks. While no published
    port, domain or local encrypted task needs the mesh's own nftables table, that table is None. The devices and
    routes through which this host pings the other hosts remain.
    """
    data_path_addrs = [node.underlay_addr for node in state.nodes.values()]
    advertised = [node.advertise_addr for node in state.nodes.values() if node.advertise_addr]
    networks = {n.vni: n.internal is True for n in sorted(state.networks.values(), key=lambda n: n.vni)}
    # A host connects to published ports from either address, but sends frames from its data path only.
    mesh = _mesh_without_guard(state, here, _valid_hosts([*data_path_addrs, *advertised]))
    guard = guard_table(
        members=_valid_hosts(data_path_addrs),
        here=here.underlay,
        attached=here.attached,
        networks=networks,
        transport=here.transport,
        closed=mesh.table is None,
        devices=names.DEVICES if mesh.encrypted.link else (names.DEVICE,),
        routed=_merged_subnets(
            [n.subnet for n in state.networks.values() if n.transport is NetworkTransport.ROUTED]
        ),
    )
    return msgspec.structs.replace(mesh, guard=guard)


def _valid_hosts(addrs: Iterable[str]) -> list[str]:
    """Returns the valid host addresses among ``addrs``, normalized, sorted and without duplicates."""
    return sorted({host for addr in addrs if (host := normal_host(addr, "")) is not None})


def _mesh_without_guard(state: OverlayState, here: MeshHost, members: list[str]) -> Mesh:
    """Returns the desired state of the routing mesh on this host: devices, routing rules, routes, XFRM policies,
    the mesh's nftables table and the HTTPS proxy's routes. The guard (the nftables table that isolates the overlay
    networks) is left for the caller to add. ``members`` are the addresses of the cluster's hosts.
    """
    services = {s.service_id: s for s in state.services.values() if s.uses_mesh and s.mesh_network_id}
    transports = _transports(state, here)
    peers = {device: _peers(state, here, transport) for device, transport in transports.items()}
    base = _between_hosts(state, here, transports, peers)

    proxied = [service for service in services.values() if service.domains]
    # The tasks of a removed service still finish their requests.
    has_proxy = bool(proxied) or any(endpoint.http_port for endpoint in state.endpoints.values())
    # With encryption, the proxy's rules stay after the last domain is gone, as its connections may last longer.
    if has_proxy or names.ENCRYPTED_DEVICE in transports:
        base = msgspec.structs.replace(base, rules=PROXY_RULES)

    encrypted_task_ids = _encrypted_task_ids(state, here.node_id)
    local_encrypted_tasks = _local_endpoints(state, here.node_id, encrypted_task_ids)
    if not (services or has_proxy or local_encrypted_tasks):
        return base if any(peers.values()) else Mesh()

    tasks = _forwarded_tasks(state, here, services, peers, encrypted_task_ids)
    publications = _publications(services, tasks.holders, tasks.local)
    encryption = None
    if encrypted_task_ids or names.ENCRYPTED_DEVICE in transports:
        encryption = _encryption(here, tasks, encrypted_task_ids, local_encrypted_tasks)
    table = mesh_table(
        publications=publications,
        origins=_origin_marks(peers),
        members=members,
        inside=_merged_subnets([*(n.subnet for n in state.networks.values()), *here.egress_subnets]),
        targets=_local_targets(tasks),
        egress_addrs={addr: egress_addr for addr, egress_addr in sorted(tasks.local.items()) if egress_addr},
        mtu=here.transport.mtu(here.underlay),
        encryption=encryption,
        has_timeouts=here.has_timeouts,
        restricted=sorted({(port.protocol, port.port) for port in restricted_mesh_ports(state)}),
        stub_resolvers=here.stub_resolvers,
    )
    return msgspec.structs.replace(
        base,
        rules=base.rules | _routing_rules(peers, has_encryption=encryption is not None),
        routes=base.routes | _routes(peers, tasks.remote),
        policies=_policies(state, local_encrypted_tasks, here.egress_subnets),
        table=table,
        publications=publications,
        proxy_routes=_routes_for_proxy(proxied, tasks, base),
    )


def _local_endpoints(state: OverlayState, node_id: str, task_ids: Set[str]) -> list[EndpointEntry]:
    """Returns the endpoints of the tasks among ``task_ids`` that run on the host ``node_id``."""
    return [
        endpoint
        for endpoint in state.endpoints.values()
        if endpoint.node_id == node_id and endpoint.endpoint_id in task_ids
    ]


def _forwarded_tasks(
    state: OverlayState,
    here: MeshHost,
    services: Mapping[str, ServiceEntry],
    peers: Mapping[str, _Peers],
    encrypted_task_ids: Set[str],
) -> _ForwardedTasks:
    """Returns the tasks to which published ports or the HTTPS proxy forward, and how this host reaches each of
    them.

    ``peers`` has the hosts that each of the routing mesh's two VXLAN devices reaches. The tasks in
    ``encrypted_task_ids`` need the encrypted device, and the others the unencrypted one. A task on another host is
    left out if its device does not reach that host.
    """
    mesh_indexes: dict[str, dict[str, int]] = {}  # by device, and then by node ID
    for device, hosts in peers.items():
        mesh_indexes[device] = {node_id: index for index, (node_id, _) in hosts.items()}

    def device_of(task: EndpointEntry) -> str:
        return names.ENCRYPTED_DEVICE if task.endpoint_id in encrypted_task_ids else names.DEVICE

    def is_reachable(task: EndpointEntry) -> bool:
        return task.node_id == here.node_id or task.node_id in mesh_indexes.get(device_of(task), ())

    holders = _holders(state, services, is_reachable)
    local: dict[str, str] = {}
    remote: dict[str, tuple[str, int]] = {}
    for addr, (task, _) in holders.items():
        if task.node_id == here.node_id:
            local[addr] = here.egress_addrs.get(task.endpoint_id, "")
        else:
            device = device_of(task)
            remote[addr] = device, mesh_indexes[device][task.node_id]
    return _ForwardedTasks(holders, local, remote)


def _local_targets(tasks: _ForwardedTasks) -> list[tuple[str, str, int]]:
    """Returns the overlay address, protocol and port of everything that other hosts may reach in this host's tasks
    through the mesh: the target ports of published ports, and the HTTP ports that the HTTPS proxies use.
    """
    targets: set[tuple[str, str, int]] = set()
    for addr in tasks.local:
        task, ports = tasks.holders[addr]
        targets.update((addr, port.protocol, port.target) for port in ports)
        targets.update((addr, "tcp", http_port) for http_port in task.http_ports)
    return sorted(targets)


def _encryption(
    here: MeshHost,
    tasks: _ForwardedTasks,
    encrypted_task_ids: Set[str],
    local_encrypted_tasks: Iterable[EndpointEntry],
) -> Encryption:
    """Returns what the routing mesh's nftables table needs for encryption: the MTU of the mesh's encrypted VXLAN
    device, and the addresses of the tasks whose traffic must be encrypted. Their packets must not arrive on the
    unencrypted device.
    """
    addrs = {addr for addr, (task, _) in tasks.holders.items() if task.endpoint_id in encrypted_task_ids}
    for task in local_encrypted_tasks:
        if egress_addr := here.egress_addrs.get(task.endpoint_id):
            addrs.add(egress_addr)
    transport = here.encrypted or here.transport
    return Encryption(transport.mtu(here.underlay), sorted(addrs))


def _origin_marks(peers: Mapping[str, _Peers]) -> dict[str, int]:
    """Returns, for each other host, the firewall mark of the connections that this other host forwards here. The
    key is the MAC address of that host's VXLAN devices in the routing mesh.
    """
    return {names.mesh_mac(index): names.origin_mark(index) for hosts in peers.values() for index in hosts}


def _routing_rules(peers: Mapping[str, _Peers], *, has_encryption: bool) -> frozenset[MeshRule]:
    """Returns the routing rules (``ip rule``) that route the routing mesh's packets by their firewall mark,
    including the rules for encrypted traffic if ``has_encryption``. ``peers`` maps each of this host's VXLAN
    devices in the mesh to the other hosts that the device reaches.
    """
    rules: frozenset[MeshRule] = frozenset()
    if peers:
        rules = _mark_rules(peers.get(names.DEVICE, ()))
    if has_encryption:
        rules |= _encryption_rules(peers.get(names.ENCRYPTED_DEVICE, ()), is_only_device=names.DEVICE not in peers)
    return rules


def _routes_for_proxy(
    services: Iterable[ServiceEntry], tasks: _ForwardedTasks, mesh: Mesh
) -> tuple[ProxyRoute, ...]:
    """Returns the HTTPS proxy's routes for ``services``. A route has a service's domains, and the addresses of the
    tasks that serve them.

    The proxy connects to a task on another host from this host's address on the VXLAN device of ``mesh`` that
    reaches the task.
    """
    own_addrs = {link.device.name: link.addr for link in (mesh.link, mesh.encrypted.link) if link is not None}
    source_addrs = {addr: own_addrs[device] for addr, (device, _) in tasks.remote.items()}
    endpoints = {addr: holder.task for addr, holder in tasks.holders.items()}
    return proxy_routes(services, endpoints, tasks.local, source_addrs)


def _is_swarm_encrypted(state: OverlayState, node_id: str) -> bool:
    return node_id in state.nodes and state.nodes[node_id].encrypted


def _transports(state: OverlayState, here: MeshHost) -> dict[str, Transport]:
    """Returns the names of the VXLAN devices that this host needs for the routing mesh, each with its transport.
    The result is empty while the host has not been assigned a number in the mesh.
    """
    own = state.nodes.get(here.node_id)
    if own is None or not own.mesh_index:
        return {}
    found = {} if own.encrypted else {names.DEVICE: here.transport}
    # A host has a key long before anything is encrypted, but no tunnel.
    if here.encrypted is not None and own.wireguard_key and needs_tunnel(state):
        found[names.ENCRYPTED_DEVICE] = here.encrypted
    return found


def _encrypted_task_ids(state: OverlayState, node_id: str) -> set[str]:
    """Returns the ids of the containers that are on an encrypted network, or in an encrypted swarm."""
    everything = _is_swarm_encrypted(state, node_id)
    networks = {n.network_id for n in state.networks.values() if n.transport is NetworkTransport.ENCRYPTED}
    if not everything and not networks:
        return set()
    return {e.endpoint_id for e in state.endpoints.values() if everything or e.network_id in networks}


def _policies(
    state: OverlayState, endpoints: Iterable[EndpointEntry], egress_subnets: Iterable[str]
) -> frozenset[BlockPolicy]:
    """Returns the XFRM policies that keep the traffic of encrypted tasks from being forwarded unencrypted. They
    block forwarded packets that lack the routing mesh's firewall marks, and come from or go to ``egress_subnets``
    or the overlay network of one of the ``endpoints`` (the local encrypted tasks). Returns none if no endpoint is
    on a network in ``state``.
    """
    subnets = {state.networks[e.network_id].subnet for e in endpoints if e.network_id in state.networks}
    blocked = _merged_subnets([*subnets, *egress_subnets]) if subnets else []
    return frozenset(BlockPolicy(subnet, outbound) for subnet in blocked for outbound in (False, True))


def _between_hosts(
    state: OverlayState, here: MeshHost, transports: Mapping[str, Transport], peers: Mapping[str, _Peers]
) -> Mesh:
    """Returns the part of the mesh that connects this host to the other hosts: its devices with their FDB and
    neighbour entries, and a route to each host.
    """
    devices = dict.fromkeys(names.DEVICES, MeshDevice())
    routes = []
    for name, transport in transports.items():
        own_index = state.nodes[here.node_id].mesh_index
        params, mtu = transport.params(names.VNI, here.underlay), transport.mtu(here.underlay)
        addr = names.mesh_addr(own_index, name)
        devices[name] = MeshDevice(
            link=MeshLink(TunnelDevice(name, params, mtu, names.ALIAS, names.mesh_mac(own_index)), addr),
            fdb={names.mesh_mac(index): host for index, (_, host) in peers[name].items()},
            neighbours={names.mesh_addr(index, name): names.mesh_mac(index) for index in peers[name]},
        )
        routes += [
            MeshRoute(names.MAIN_TABLE, peer_addr, src=addr, device=name) for peer_addr in devices[name].neighbours
        ]
    clear, encrypted = devices.values()
    return Mesh(clear.link, clear.fdb, clear.neighbours, encrypted, routes=frozenset(routes))


def probe_device(state: OverlayState, node_id: str) -> str:
    """Returns the name of the routing mesh's VXLAN device through which the host ``node_id`` pings the other hosts
    to test the tunnel: the encrypted device in an encrypted swarm, and otherwise the unencrypted device.
    """
    return names.ENCRYPTED_DEVICE if _is_swarm_encrypted(state, node_id) else names.DEVICE


def probe_addrs(state: OverlayState, node_id: str) -> dict[str, str]:
    """Returns, by node ID, the address in the routing mesh at which the host ``node_id`` pings each other host to
    test the tunnel. The address is empty if one of the two hosts has not been assigned a valid number in the mesh.
    """
    own_index = state.nodes[node_id].mesh_index if node_id in state.nodes else 0
    device = probe_device(state, node_id)
    addrs = {}
    for node in state.nodes.values():
        if node.node_id == node_id:
            continue
        if own_index and 1 <= node.mesh_index <= MAX_MESH_INDEX:
            addrs[node.node_id] = names.mesh_addr(node.mesh_index, device)
        else:
            addrs[node.node_id] = ""
    return addrs


def _merged_subnets(subnets: Iterable[str]) -> list[str]:
    """Returns the IPv4 subnets among ``subnets``, sorted and merged so that they do not overlap, as nftables
    requires.
    """
    parsed = [IPv4Network(subnet, strict=False) for subnet in subnets if subnet and ":" not in subnet]
    return [str(subnet) for subnet in sorted(collapse_addresses(parsed))]


def _peers(state: OverlayState, here: MeshHost, transport: Transport) -> _Peers:
    """Returns the other hosts that this host reaches through the tunnel ``transport``, as a mapping from each
    host's number in the routing mesh to its node ID and the tunnel's destination address.

    Two hosts should never have the same number. If they do, the lower node ID wins, so that the hosts agree. A
    host with this host's own number is left out.
    """
    peers: dict[int, tuple[str, str]] = {}
    hosts = transport.peers(state.nodes.values(), here.node_id, here.underlay.addr)
    for node_id, host in sorted(hosts.items()):
        if 1 <= (index := state.nodes[node_id].mesh_index) <= MAX_MESH_INDEX:
            peers.setdefault(index, (node_id, host))
    own = state.nodes.get(here.node_id)
    if own is not None:
        peers.pop(own.mesh_index, None)
    return peers


def _ports_of(endpoint: EndpointEntry, services: Mapping[str, ServiceEntry]) -> tuple[PublishedPort, ...]:
    """Returns the published ports that are forwarded to ``endpoint``.

    An update changes the service before its tasks. Tasks that the update has not replaced yet, or never will
    because it failed, still listen on their old ports, and are reached on the network on which those ports were
    published.
    """
    service = services.get(endpoint.service_id)
    if service is None or endpoint.ports is msgspec.UNSET:
        return ()
    return _servable_ports(service.ports, endpoint.ports)


@lru_cache(maxsize=1 << 10)  # Most tasks of a service have the same ports.
def _servable_ports(
    current_ports: tuple[PublishedPort, ...], task_ports: tuple[PublishedPort, ...]
) -> tuple[PublishedPort, ...]:
    """Returns the currently published ports of a service that one of its tasks can serve, given the ports that the
    task was created with.

    A port that the task was created with keeps its old target port. A newly published port is included only if the
    task is known to listen on its target port.
    """
    known = {(port.protocol, port.published): port for port in task_ports}
    listening = {(port.protocol, port.target) for port in task_ports}
    served = (known.get((port.protocol, port.published), port) for port in current_ports)
    return tuple(port for port in served if (port.protocol, port.target) in listening)


def _holders(
    state: OverlayState, services: Mapping[str, ServiceEntry], reachable: Callable[[EndpointEntry], bool]
) -> dict[str, _Holder]:
    """Returns the tasks to which published ports or the proxy forward, by IPv4 address on their network. Tasks
    that are not ``reachable`` are left out.

    Two tasks should never have the same address. If they do, a ready task wins, as in the network itself, and then
    the higher ID, so that the hosts agree.
    """
    holders: dict[str, _Holder] = {}
    for endpoint in state.endpoints.values():
        ports = _ports_of(endpoint, services)
        if not (ports or endpoint.http_port) or not reachable(endpoint):
            continue
        addr = normal_addr(endpoint.addr)
        if addr is None or ":" in addr:
            continue
        rival = holders.get(addr)
        if rival is None or (endpoint.ready, endpoint.endpoint_id) > (rival.task.ready, rival.task.endpoint_id):
            holders[addr] = _Holder(endpoint, ports)
    return holders


def _publications(
    services: dict[str, ServiceEntry], holders: dict[str, _Holder], local: dict[str, str]
) -> tuple[Publication, ...]:
    """Returns a `Publication` for each published TCP or UDP port of ``services``: the port, and the tasks that
    serve it.

    ``holders`` has the tasks by their overlay addresses. ``local`` maps the overlay address of each task on this
    host to its address on the egress bridge; a task for which that address is empty is left out. Two services
    should never publish the same port; if they do, the service with the lower ID gets it.
    """
    backends: dict[tuple[str, str, int], list[MeshBackend]] = {}
    for addr, (task, ports) in sorted(holders.items()):
        egress_addr = local.get(addr, "")
        if egress_addr or addr not in local:
            for port in ports:
                behind = backends.setdefault((task.service_id, port.protocol, port.published), [])
                behind.append(MeshBackend(addr, port.target, egress_addr, task.ready))
    found: dict[tuple[str, int], Publication] = {}
    for service_id in sorted(services):
        service = services[service_id]
        for port in service.ports:
            if port.protocol in ("tcp", "udp"):
                publication = Publication(
                    port.protocol,
                    port.published,
                    tuple(backends.get((service_id, port.protocol, port.published), ())),
                    service.prefer_local is True,
                )
                found.setdefault((port.protocol, port.published), publication)
    return tuple(found[key] for key in sorted(found))


def _mark_rules(peers: Iterable[int]) -> frozenset[MeshRule]:
    """Returns the routing rules (``ip rule``) that route the routing mesh's packets by their firewall mark.
    ``peers`` are the other hosts' numbers in the mesh.

    Packets that arrive on the mesh's unencrypted VXLAN device skip these rules. Packets for a task use the routing
    table with the routes to tasks. Replies use the routing table that leads back to the host at which the client's
    connection arrived. There is one such rule for each host, and packets without ``ORIGIN_MARK`` skip them all.
    """
    end = names.END_PRIORITY
    return frozenset(
        (
            MeshRule(names.SKIP_PRIORITY, "goto", end, device=names.DEVICE),
            MeshRule(names.TASKS_PRIORITY, "lookup", names.TASKS_TABLE, names.ENTRY_MARK, names.ENTRY_MARK),
            MeshRule(names.UNMARKED_PRIORITY, "goto", end, names.ORIGIN_MARK, names.ORIGIN_MARK, invert=True),
            *(
                MeshRule(
                    names.FIRST_ORIGIN_PRIORITY + index,
                    "lookup",
                    names.origin_table(index),
                    names.origin_mark(index),
                    names.ORIGIN_MASK,
                )
                for index in peers
            ),
            MeshRule(end, "nop"),
        )
    )


def _encryption_rules(peers: Iterable[int], *, is_only_device: bool) -> frozenset[MeshRule]:
    """Returns the additional routing rules (``ip rule``) of a host with encrypted traffic in the routing mesh.
    ``peers`` are the numbers in the mesh of the hosts that the encrypted VXLAN device reaches.

    A packet whose encrypted route is missing is dropped, as the next route would send it unencrypted. If the
    encrypted device is the mesh's only device, it also carries the replies of connections that began before the
    swarm was encrypted.
    """
    end = names.END_PRIORITY
    bit = 0 if is_only_device else names.ENCRYPTED_MARK
    back = (
        MeshRule(
            names.ENCRYPTED_ORIGIN_PRIORITY,
            "lookup",
            names.origin_table(index, names.ENCRYPTED_DEVICE),
            names.origin_mark(index) | bit,
            names.ORIGIN_MASK | bit,
        )
        for index in peers
    )
    return frozenset(
        (
            MeshRule(names.SKIP_PRIORITY, "goto", end, device=names.ENCRYPTED_DEVICE),
            MeshRule(names.CHECKED_PRIORITY, "goto", end, names.CHECKED_MARK, names.ORIGIN_MASK),
            *back,
            MeshRule(names.NO_ORIGIN_PRIORITY, "blackhole", 0, names.ORIGIN_MARK | bit, names.ORIGIN_MARK | bit),
            MeshRule(end, "nop"),
            MeshRule(names.BLACKHOLE_PRIORITY, "lookup", names.BLACKHOLE_TABLE),
        )
    )


def _routes(peers: Mapping[str, _Peers], remote: Mapping[str, tuple[str, int]]) -> frozenset[MeshRoute]:
    """Returns the routing mesh's kernel routes: a route to each other host for replies to the connections which
    that host has forwarded here, a route to each task in ``remote``, and a blackhole route for each of these tasks
    whose traffic is encrypted.

    ``remote`` maps the address of each task on another host to the VXLAN device that reaches the task, and that
    host's number in the mesh. The blackholes stop packets to an encrypted task that have lost their firewall mark.
    """
    # Each host's address is computed once, as there are many more tasks than hosts.
    vias = {(device, index): names.mesh_addr(index, device) for device, hosts in peers.items() for index in hosts}
    back = (
        MeshRoute(names.origin_table(index, device), _ANYWHERE, via=via, device=device)
        for (device, index), via in vias.items()
    )
    tasks = (
        MeshRoute(names.TASKS_TABLE, addr, via=vias[device, index], device=device)
        for addr, (device, index) in remote.items()
    )
    blackholes = (
        MeshRoute(names.BLACKHOLE_TABLE, addr, device="")
        for addr, (device, _) in remote.items()
        if device == names.ENCRYPTED_DEVICE
    )
    return frozenset((*back, *tasks, *blackholes))
