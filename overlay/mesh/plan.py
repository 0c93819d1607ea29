"""Computes this host's part of the routing mesh from the cluster's state. Pure, and like `overlay.forwarding.plan`
it keeps nothing between calls that affects the result.

The rules:

- The entry host, at which a connection to a published port arrives, forwards it (DNAT) to a ready task and marks
  it. The mark chooses the route: through the mesh's device, or straight to a local task.
- On the task's host, the mark names the entry host, and replies are routed back there whatever the client's
  address is. So the task sees the client's address, and the entry host undoes the DNAT.
- Between hosts, packets carry the task's address on its overlay network. The task's host forwards them to the
  task's address on the egress bridge, through which its replies leave. A server that does not choose the source
  address of its answers, as is common over UDP, then answers from the address at which it was asked.
- A task on an encrypted network, and any task of an encrypted swarm, is reached through the encrypted device only.
- During an update, a task keeps the target ports that it was created with.
- If two hosts have one mesh index, two tasks one address, or two services one port, a fixed order decides between
  them, so that the hosts agree.
"""

from collections.abc import Callable, Iterable, Mapping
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
from pyswarm.overlay.mesh import names
from pyswarm.overlay.mesh.guard import guard_table
from pyswarm.overlay.mesh.proxy import PROXY_RULES, proxy_routes
from pyswarm.overlay.mesh.ruleset import Encryption, mesh_table
from pyswarm.overlay.transport.base import Transport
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

_ANYWHERE = "0.0.0.0"  # noqa: S104 - a destination, not an address to listen on

#: The other hosts on one device: mesh index -> (node ID, address to which the tunnel sends that host's packets).
_Peers = Mapping[int, tuple[str, str]]


class MeshHost(msgspec.Struct, frozen=True):
    """The facts about this host that the mesh's plan needs besides the cluster's state.

    - ``egress_addrs`` maps the ID of each local task to its address on the egress bridge.
    - ``egress_subnets`` are the subnets of the egress bridges.
    - ``attached`` has the VNIs of the networks that have a device here, or are about to get one.
    - ``encrypted`` is the encrypted transport, or None if the host cannot encrypt.
    - ``has_timeouts`` says whether the kernel supports conntrack timeouts for single flows.
    """

    node_id: str
    underlay: Underlay
    transport: Transport
    egress_addrs: Mapping[str, str] = {}
    egress_subnets: tuple[str, ...] = ()
    attached: frozenset[int] = frozenset()
    encrypted: Transport | None = None
    has_timeouts: bool = False


def desired_mesh(state: OverlayState, here: MeshHost) -> Mesh:
    """Returns the desired state of the routing mesh on this host.

    While nothing needs the mesh's nftables table, the result has the guard's table, and the devices and routes
    that are needed to probe the other hosts.
    """
    data_path_addrs = [node.underlay_addr for node in state.nodes.values()]
    advertised = [node.advertise_addr for node in state.nodes.values() if node.advertise_addr]
    networks = {n.vni: n.internal is True for n in sorted(state.networks.values(), key=lambda n: n.vni)}
    # A host connects to published ports from either address, but sends frames from its data path only.
    mesh = _published(state, here, _valid_hosts([*data_path_addrs, *advertised]))
    guard = guard_table(
        members=_valid_hosts(data_path_addrs),
        here=here.underlay,
        attached=here.attached,
        networks=networks,
        transport=here.transport,
        closed=mesh.table is None,
        devices=names.DEVICES if mesh.encrypted.link else (names.DEVICE,),
        routed=_disjoint([n.subnet for n in state.networks.values() if n.transport is NetworkTransport.ROUTED]),
    )
    return msgspec.structs.replace(mesh, guard=guard)


def _valid_hosts(addrs: Iterable[str]) -> list[str]:
    """Returns the valid host addresses among ``addrs``, normalized, sorted and without duplicates."""
    return sorted({host for addr in addrs if (host := normal_host(addr, "")) is not None})


def _published(state: OverlayState, here: MeshHost, members: list[str]) -> Mesh:
    """Returns the desired mesh except for the guard: devices, routing rules, routes, XFRM policies, the mesh's
    nftables table and the proxy's routes. ``members`` are the addresses of the cluster's hosts.
    """
    node_id = here.node_id
    services = {s.service_id: s for s in state.services.values() if s.uses_mesh and s.mesh_network_id}
    transports = _transports(state, here)
    peers = {device: _peers(state, here, transport) for device, transport in transports.items()}
    between = _between_hosts(state, here, transports, peers)
    proxied = [service for service in services.values() if service.domains]
    # The tasks of a removed service still finish their requests.
    has_proxy = bool(proxied) or any(each.http_port for each in state.endpoints.values())
    # With encryption, the proxy's rules stay after the last domain is gone, as its connections may last longer.
    if has_proxy or names.ENCRYPTED_DEVICE in transports:
        between = msgspec.structs.replace(between, rules=PROXY_RULES)
    secret = _encrypted_tasks(state, node_id)
    secret_here = [e for e in state.endpoints.values() if e.node_id == node_id and e.endpoint_id in secret]
    if not (services or has_proxy or secret_here):
        return between if any(peers.values()) else Mesh()
    indexes = {device: {node: index for index, (node, _) in on.items()} for device, on in peers.items()}

    def device_of(task: EndpointEntry) -> str:
        return names.ENCRYPTED_DEVICE if task.endpoint_id in secret else names.DEVICE

    holders = _holders(
        state, services, lambda e: e.node_id == node_id or e.node_id in indexes.get(device_of(e), ())
    )
    local = {
        addr: here.egress_addrs.get(task.endpoint_id, "")
        for addr, (task, _) in holders.items()
        if task.node_id == node_id
    }
    publications = _publications(services, holders, local)
    targets = {(addr, p.protocol, p.target) for addr in local for p in holders[addr].ports}
    targets |= {(addr, "tcp", port) for addr in local for port in holders[addr].task.http_ports}
    encryption = None
    if secret or names.ENCRYPTED_DEVICE in transports:
        addrs = {addr for addr, (task, _) in holders.items() if task.endpoint_id in secret}
        addrs |= {way for task in secret_here if (way := here.egress_addrs.get(task.endpoint_id))}
        encryption = Encryption((here.encrypted or here.transport).mtu(here.underlay), sorted(addrs))
    table = mesh_table(
        publications=publications,
        origins={names.mesh_mac(index): names.origin_mark(index) for on in peers.values() for index in on},
        members=members,
        inside=_disjoint([*(n.subnet for n in state.networks.values()), *here.egress_subnets]),
        targets=sorted(targets),
        egress_addrs={addr: way for addr, way in sorted(local.items()) if way},
        mtu=here.transport.mtu(here.underlay),
        encryption=encryption,
        has_timeouts=here.has_timeouts,
    )
    remote = {
        addr: (device_of(task), indexes[device_of(task)][task.node_id])
        for addr, (task, _) in holders.items()
        if task.node_id != node_id
    }
    rules = _rules(peers.get(names.DEVICE, ())) if transports else frozenset()
    if encryption is not None:
        rules |= _encryption_rules(peers.get(names.ENCRYPTED_DEVICE, ()), only=names.DEVICE not in transports)
    own_addrs = {each.link.device.name: each.link.addr for each in (between, between.encrypted) if each.link}
    sources = {addr: own_addrs[device] for addr, (device, _) in remote.items()}
    return msgspec.structs.replace(
        between,
        rules=between.rules | rules,
        routes=between.routes | _routes(peers, remote),
        policies=_policies(state, secret_here, here.egress_subnets),
        table=table,
        publications=publications,
        proxy_routes=proxy_routes(proxied, {addr: task for addr, (task, _) in holders.items()}, local, sources),
    )


def _is_swarm_encrypted(state: OverlayState, node_id: str) -> bool:
    return node_id in state.nodes and state.nodes[node_id].encrypted


def _transports(state: OverlayState, here: MeshHost) -> dict[str, Transport]:
    """Returns the mesh devices that this host needs, each with its transport. Returns none while the host has no
    mesh index.
    """
    own = state.nodes.get(here.node_id)
    if own is None or not own.mesh_index:
        return {}
    found = {} if own.encrypted else {names.DEVICE: here.transport}
    # A host has a key long before anything is encrypted, but no tunnel.
    if here.encrypted is not None and own.wireguard_key and needs_tunnel(state):
        found[names.ENCRYPTED_DEVICE] = here.encrypted
    return found


def _encrypted_tasks(state: OverlayState, node_id: str) -> set[str]:
    """Returns the ids of the containers that are on an encrypted network, or in an encrypted swarm."""
    everything = _is_swarm_encrypted(state, node_id)
    networks = {n.network_id for n in state.networks.values() if n.transport is NetworkTransport.ENCRYPTED}
    if not everything and not networks:
        return set()
    return {e.endpoint_id for e in state.endpoints.values() if everything or e.network_id in networks}


def _policies(
    state: OverlayState, endpoints: Iterable[EndpointEntry], egress_subnets: Iterable[str]
) -> frozenset[BlockPolicy]:
    """Returns the XFRM policies that block unmarked packets from and to the subnets of ``endpoints`` and of the
    egress bridges. Returns none if no endpoint is on a known network.
    """
    subnets = {state.networks[e.network_id].subnet for e in endpoints if e.network_id in state.networks}
    blocked = _disjoint([*subnets, *egress_subnets]) if subnets else []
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
        own = state.nodes[here.node_id].mesh_index
        params, mtu = transport.params(names.VNI, here.underlay), transport.mtu(here.underlay)
        addr = names.mesh_addr(own, name)
        devices[name] = MeshDevice(
            link=MeshLink(TunnelDevice(name, params, mtu, names.ALIAS, names.mesh_mac(own)), addr),
            fdb={names.mesh_mac(index): host for index, (_, host) in peers[name].items()},
            neighbours={names.mesh_addr(index, name): names.mesh_mac(index) for index in peers[name]},
        )
        routes += [MeshRoute(names.MAIN_TABLE, there, src=addr, device=name) for there in devices[name].neighbours]
    clear, encrypted = devices.values()
    return Mesh(clear.link, clear.fdb, clear.neighbours, encrypted, routes=frozenset(routes))


def probe_device(state: OverlayState, node_id: str) -> str:
    """Returns the name of the mesh device through which this host probes all other hosts."""
    return names.ENCRYPTED_DEVICE if _is_swarm_encrypted(state, node_id) else names.DEVICE


def probe_addrs(state: OverlayState, node_id: str) -> dict[str, str]:
    """Returns the address at which each other host is probed through `probe_device`, by node ID. The address is
    empty if the other host or this host has no mesh index.
    """
    own = state.nodes[node_id].mesh_index if node_id in state.nodes else 0
    device = probe_device(state, node_id)
    return {
        node.node_id: names.mesh_addr(node.mesh_index, device)
        if own and 1 <= node.mesh_index <= MAX_MESH_INDEX
        else ""
        for node in state.nodes.values()
        if node.node_id != node_id
    }


def _disjoint(subnets: Iterable[str]) -> list[str]:
    """Returns the IPv4 subnets among ``subnets``, sorted and merged so that they do not overlap, as nftables
    requires.
    """
    parsed = [IPv4Network(subnet, strict=False) for subnet in subnets if subnet and ":" not in subnet]
    return [str(subnet) for subnet in sorted(collapse_addresses(parsed))]


def _peers(state: OverlayState, here: MeshHost, transport: Transport) -> _Peers:
    """Returns the other hosts that a transport reaches, by mesh index. Two hosts should never have the same index;
    if they do, the lower node ID wins, so that the hosts agree.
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


class _Holder(NamedTuple):
    """The task that has a certain overlay address, and the published ports that are forwarded to it. The ports
    have the target ports on which this task listens.
    """

    task: EndpointEntry
    ports: tuple[PublishedPort, ...]


def _ports_of(endpoint: EndpointEntry, services: Mapping[str, ServiceEntry]) -> tuple[PublishedPort, ...]:
    """Returns the published ports that are forwarded to a task at this endpoint.

    An update changes the service before its tasks. Tasks that the update has not replaced yet, or never will
    because it failed, still listen on their old ports, and are reached on the network on which those ports were
    published.
    """
    service = services.get(endpoint.service_id)
    if service is None or endpoint.ports is msgspec.UNSET:
        return ()
    return _as_made(service.ports, endpoint.ports)


@lru_cache(maxsize=1 << 10)  # Most tasks of a service have the same ports.
def _as_made(now: tuple[PublishedPort, ...], made: tuple[PublishedPort, ...]) -> tuple[PublishedPort, ...]:
    """Returns the currently published ports of a service that one of its tasks can serve, given the ports that the
    task was created with.

    A port that the task was created with keeps its old target port. A newly published port is included only if the
    task is known to listen on its target port.
    """
    known = {(port.protocol, port.published): port for port in made}
    listening = {(port.protocol, port.target) for port in made}
    served = (known.get((port.protocol, port.published), port) for port in now)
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
    """Returns one publication for each published TCP or UDP port, with the tasks behind the port. A local task
    without an address on the egress bridge is left out.

    Two services should never publish the same port; if they do, the service with the lower ID gets it.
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


def _rules(peers: Iterable[int]) -> frozenset[MeshRule]:
    """Returns the routing rules that route packets by their mark, given the mesh indexes of the other hosts.

    Packets that arrive on the mesh's device skip these rules. Packets for a task use the table of routes to tasks,
    and replies use the table of their entry host. Packets without a host's mark leave after three rules, however
    many hosts there are.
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


def _encryption_rules(peers: Iterable[int], *, only: bool) -> frozenset[MeshRule]:
    """Returns the additional routing rules of a host with encryption, given the mesh indexes of the hosts on the
    encrypted device.

    A packet whose encrypted route is missing is dropped, as the next route would send it unencrypted. If the
    encrypted device is the ``only`` device, it also carries the replies of connections that began before the swarm
    was encrypted.
    """
    end, bit = names.END_PRIORITY, 0 if only else names.ENCRYPTED_MARK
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
    """Returns the routes back to each entry host, the routes to the tasks on other hosts, and a blackhole route
    for each encrypted task among them.

    ``remote`` maps the address of each task on another host to the device and that host's mesh index. The
    blackholes stop packets to and from an encrypted task that have lost their mark.
    """
    # Each host's address is computed once, as there are many more tasks than hosts.
    vias = {(device, index): names.mesh_addr(index, device) for device, on in peers.items() for index in on}
    back = (
        MeshRoute(names.origin_table(index, device), _ANYWHERE, via=via, device=device)
        for (device, index), via in vias.items()
    )
    tasks = (MeshRoute(names.TASKS_TABLE, addr, via=vias[way], device=way[0]) for addr, way in remote.items())
    blackholes = (
        MeshRoute(names.BLACKHOLE_TABLE, addr, device="")
        for addr, (device, _) in remote.items()
        if device == names.ENCRYPTED_DEVICE
    )
    return frozenset((*back, *tasks, *blackholes))
