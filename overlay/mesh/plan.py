"""Computes this host's part of the mesh from the cluster's state, and the operations that bring the kernel there.
Pure, and without memory, as `overlay.forwarding.plan`.

The host at which a connection to a published port arrives forwards it (DNAT) to a ready task and marks it. The
mark chooses its route: through the mesh's device, or straight to a local task. On the task's host, the mark says
which host the connection came from, and replies are routed back to that one whatever the client's address is. So
the task sees the client's address, and the entry host undoes the change of destination.

Between hosts, packets carry the task's address on the network. The task's host forwards them to its address on the
egress bridge, through which its replies leave. A server that does not choose the source address of its answers, as
many do over UDP, then answers from the address it was asked at.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Network, collapse_addresses
from typing import NamedTuple

import msgspec

from pyswarm.overlay.etcd.model import MAX_MESH_INDEX, EndpointEntry, OverlayState, PublishedPort, ServiceEntry
from pyswarm.overlay.mesh import names
from pyswarm.overlay.mesh.guard import guard_table
from pyswarm.overlay.mesh.ruleset import mesh_table
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types.addresses import normal_addr, normal_host
from pyswarm.overlay.types.mesh import (
    DelAddr,
    DelRoute,
    DelRule,
    KernelMesh,
    Mesh,
    MeshBackend,
    MeshLink,
    MeshOp,
    MeshRoute,
    MeshRule,
    Publication,
    PutAddr,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.network import (
    DeleteLink,
    DelFdbSelf,
    DelNeighbour,
    PutFdbSelf,
    PutNeighbour,
    TunnelDevice,
    Underlay,
)

_MAIN_TABLE = 254
_ANYWHERE = "0.0.0.0"  # noqa: S104 - a destination, not an address to listen on


class MeshHost(msgspec.Struct, frozen=True):
    """What the plan needs to know of this host. ``egress_addrs`` has the address of each local task on the egress
    bridge, by its id. ``egress_subnets`` are those of the egress bridges. ``attached`` has the VNIs of the
    networks that have a device here, or are about to."""

    node_id: str
    underlay: Underlay
    transport: Transport
    egress_addrs: Mapping[str, str] = {}
    egress_subnets: tuple[str, ...] = ()
    attached: frozenset[int] = frozenset()


def desired_mesh(state: OverlayState, here: MeshHost) -> Mesh:
    """Returns the desired state of this host. While no service publishes a port, that is the guard, and the routes
    to the other hosts, which are needed for probing them."""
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
    )
    return msgspec.structs.replace(mesh, guard=guard)


def _valid_hosts(addrs: Iterable[str]) -> list[str]:
    return sorted({host for addr in addrs if (host := normal_host(addr, "")) is not None})


def _published(state: OverlayState, here: MeshHost, members: list[str]) -> Mesh:
    node_id = here.node_id
    services = {s.service_id: s for s in state.services.values() if s.ports and s.mesh_network_id}
    peers = _peers(state, here)
    own = state.nodes[node_id].mesh_index if node_id in state.nodes else 0
    between = _between_hosts(own, peers, here)
    if not services:
        return between if peers else Mesh()
    reachable = {node_id: 0} | ({node: index for index, (node, _) in peers.items()} if own else {})
    holders = _holders(state, services, reachable)
    local = {
        addr: here.egress_addrs.get(task.endpoint_id, "")
        for addr, (task, _) in holders.items()
        if task.node_id == node_id
    }
    publications = _publications(services, holders, local)
    targets = {(addr, p.protocol, p.target) for addr in local for p in holders[addr].ports}
    table = mesh_table(
        publications=publications,
        origins={names.mesh_mac(index): names.origin_mark(index) for index in peers},
        members=members,
        inside=_disjoint([*(n.subnet for n in state.networks.values()), *here.egress_subnets]),
        targets=sorted(targets),
        egress_addrs={addr: way for addr, way in sorted(local.items()) if way},
        mtu=here.transport.mtu(here.underlay),
    )
    if not own:
        return Mesh(table=table, publications=publications)
    remote = {addr: reachable[task.node_id] for addr, (task, _) in holders.items() if task.node_id != node_id}
    return msgspec.structs.replace(
        between,
        rules=_rules(peers),
        routes=between.routes | _routes(peers, remote),
        table=table,
        publications=publications,
    )


def _between_hosts(own: int, peers: Mapping[int, tuple[str, str]], here: MeshHost) -> Mesh:
    """Returns the device and the routes to the other hosts; nothing for a host without a number of its own."""
    if not own:
        return Mesh()
    params, mtu = here.transport.params(names.VNI, here.underlay), here.transport.mtu(here.underlay)
    device = TunnelDevice(names.DEVICE, params, mtu, names.ALIAS, names.mesh_mac(own))
    there = (MeshRoute(_MAIN_TABLE, names.mesh_addr(index), src=names.mesh_addr(own)) for index in peers)
    return Mesh(
        link=MeshLink(device, names.mesh_addr(own)),
        fdb={names.mesh_mac(index): host for index, (_, host) in peers.items()},
        neighbours={names.mesh_addr(index): names.mesh_mac(index) for index in peers},
        routes=frozenset(there),
    )


def probe_addrs(state: OverlayState, node_id: str) -> dict[str, str]:
    """Returns the other hosts with the mesh address of each; empty for one that has none, or if this host has
    none."""
    own = state.nodes[node_id].mesh_index if node_id in state.nodes else 0
    return {
        node.node_id: names.mesh_addr(node.mesh_index) if own and 1 <= node.mesh_index <= MAX_MESH_INDEX else ""
        for node in state.nodes.values()
        if node.node_id != node_id
    }


def _disjoint(subnets: Iterable[str]) -> list[str]:
    """Merges the subnets so that each address is in only one of them, as nftables requires."""
    parsed = [IPv4Network(subnet, strict=False) for subnet in subnets if subnet and ":" not in subnet]
    return [str(subnet) for subnet in sorted(collapse_addresses(parsed))]


def _peers(state: OverlayState, here: MeshHost) -> dict[int, tuple[str, str]]:
    """Returns the other hosts in the mesh: their number -> (node, destination). Two hosts with one number
    must not happen; if they do, every host chooses the same one."""
    peers: dict[int, tuple[str, str]] = {}
    hosts = here.transport.peers(state.nodes.values(), here.node_id, here.underlay.addr)
    for node_id, host in sorted(hosts.items()):
        if 1 <= (index := state.nodes[node_id].mesh_index) <= MAX_MESH_INDEX:
            peers.setdefault(index, (node_id, host))
    own = state.nodes.get(here.node_id)
    if own is not None:
        peers.pop(own.mesh_index, None)
    return peers


class _Holder(NamedTuple):
    """The task that has an address, and the published ports that are forwarded to it, with the task's own
    targets."""

    task: EndpointEntry
    ports: tuple[PublishedPort, ...]


def _ports_of(endpoint: EndpointEntry, services: Mapping[str, ServiceEntry]) -> tuple[PublishedPort, ...]:
    """Returns the published ports that are forwarded to a task at this endpoint.

    An update changes the service before its tasks. Those that it has not replaced yet, or never will because it
    failed, still listen on their old ports, and are reached on the network on which these were published.
    """
    service = services.get(endpoint.service_id)
    if service is None or endpoint.ports is msgspec.UNSET:
        return ()
    return _as_made(service.ports, endpoint.ports)


@lru_cache(maxsize=1 << 10)  # the same for most tasks of a service
def _as_made(now: tuple[PublishedPort, ...], made: tuple[PublishedPort, ...]) -> tuple[PublishedPort, ...]:
    """Returns those ports that a service has ``now`` and that a task ``made`` with others can serve. One that it
    was made with keeps its target; a new one is forwarded only if the task is known to listen on its target."""
    known = {(port.protocol, port.published): port for port in made}
    listening = {(port.protocol, port.target) for port in made}
    served = (known.get((port.protocol, port.published), port) for port in now)
    return tuple(port for port in served if (port.protocol, port.target) in listening)


def _holders(
    state: OverlayState, services: Mapping[str, ServiceEntry], reachable: dict[str, int]
) -> dict[str, _Holder]:
    """Returns whose task has each address, among those that can be reached. Two tasks with one address must not
    happen; if they do, a ready one wins, as in the network itself, and among equals every host chooses the same
    one."""
    holders: dict[str, _Holder] = {}
    for endpoint in state.endpoints.values():
        if endpoint.node_id not in reachable or not (ports := _ports_of(endpoint, services)):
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
    """Returns one publication for each published port. Two services with one port must not happen; if they do, the
    first by id has it."""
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
    """Returns the routing rules. Packets from the mesh are routed like any other. Of the rest, those for a task
    get the route to it, and those without a host's number leave after three rules, however many hosts there
    are."""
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


def _routes(peers: Iterable[int], remote: dict[str, int]) -> frozenset[MeshRoute]:
    vias = {index: names.mesh_addr(index) for index in peers}  # hosts are few, tasks many
    back = (MeshRoute(names.origin_table(index), _ANYWHERE, via=via) for index, via in vias.items())
    tasks = (MeshRoute(names.TASKS_TABLE, addr, via=vias[index]) for addr, index in remote.items())
    return frozenset((*back, *tasks))


# --- from the kernel's state to the desired one


def plan_mesh(want: Mesh, have: KernelMesh, transport: Transport) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the operations before the table of nftables is changed, and those after: a route exists before
    packets are forwarded to it, and is removed when none are any more."""
    before, after, fresh = _plan_link(want, have, transport)
    if fresh:
        settings = {(device, name): v for (device, name), v in have.settings.items() if device != names.DEVICE}
        have = KernelMesh(rules=have.rules, settings=settings)
    before += [PutFdbSelf(names.DEVICE, mac, dst) for mac, dst in want.fdb.items() if have.fdb.get(mac) != dst]
    before += [
        PutNeighbour(names.DEVICE, addr, mac)
        for addr, mac in want.neighbours.items()
        if have.neighbours.get(addr) != mac
    ]
    new_routes, old_routes = _plan_routes(want.routes, frozenset(have.routes))
    before += new_routes
    before += _plan_settings(want, have.settings)
    rules = Counter(have.rules)
    before += [PutRule(rule) for rule in sorted(want.rules - rules.keys(), key=lambda r: -r.priority)]
    after += [DelRule(rule) for rule in (rules - Counter(want.rules)).elements()]
    after += old_routes
    if have.link is not None and want.link is not None and not fresh:
        after += [DelNeighbour(names.DEVICE, addr) for addr in have.neighbours if addr not in want.neighbours]
        after += [DelFdbSelf(names.DEVICE, mac) for mac in have.fdb if mac not in want.fdb]
    if have.link is not None and want.link is None:
        after.append(DeleteLink(names.DEVICE))
    return before, after


def only_tasks_differ(one: Mesh, other: Mesh) -> bool:
    """Whether both have the same hosts and networks, so that `plan_tasks` leads from one to the other."""
    bare = msgspec.structs.replace(one, routes=frozenset(), table=None, publications=())
    return bare == msgspec.structs.replace(other, routes=frozenset(), table=None, publications=())


def plan_tasks(
    want: Mesh, known: Mesh, settings: Mapping[tuple[str, str], str]
) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the same as `plan_mesh` when ``known`` is in place and only tasks have changed."""
    before, after = _plan_routes(want.routes, known.routes)
    return [*before, *_plan_settings(want, settings)], after


def _plan_routes(want: frozenset[MeshRoute], have: frozenset[MeshRoute]) -> tuple[list[MeshOp], list[MeshOp]]:
    new = want - have
    replaced = {route.key for route in new}
    return [PutRoute(route) for route in new], [DelRoute(r) for r in have - want if r.key not in replaced]


def _plan_link(want: Mesh, have: KernelMesh, transport: Transport) -> tuple[list[MeshOp], list[MeshOp], bool]:
    """Returns the operations on the device, before and after, and whether it is recreated, which removes its
    routes."""
    link = want.link
    if link is None:
        return [], [], False
    create, finish = transport.plan_device(link.device, have.link)
    addrs = frozenset() if create else have.addrs
    put = [] if link.addr in addrs else [PutAddr(names.DEVICE, link.addr)]
    return [*create, *put, *finish], [DelAddr(names.DEVICE, a) for a in sorted(addrs - {link.addr})], bool(create)


def _plan_settings(want: Mesh, have: Mapping[tuple[str, str], str]) -> list[MeshOp]:
    """Returns the changes of settings.

    Packets arrive on the mesh's device although the route to their sender leads elsewhere, by design. The reverse
    path filter would drop them, so it is set to consider marks there, and to 2 (loose), which outweighs a
    host-wide 1 (strict). The setting of the egress bridges makes 127.0.0.1:port work.
    """
    local = "1" if want.table is not None else "0"
    bridges = {device for device, _ in have if device in names.EGRESS_BRIDGES}
    wanted = {(bridge, "route_localnet"): local for bridge in bridges}
    if want.guard is not None and (bridges or want.table is not None):
        wanted |= _forwarding(bridges, want, have)
    if want.link is not None:
        wanted |= {
            (names.DEVICE, "rp_filter"): "2",
            (names.DEVICE, "src_valid_mark"): "1",
            (names.DEVICE, "route_localnet"): local,
        }
    return [
        SetSetting(device, name, value)
        for (device, name), value in wanted.items()
        if have.get((device, name)) != value
    ]


def _forwarding(bridges: set[str], want: Mesh, have: Mapping[tuple[str, str], str]) -> dict[tuple[str, str], str]:
    """Returns the settings that let the host forward packets for tasks; otherwise no task reaches the outside, and
    no published port a task. If the host's owner has allowed forwarding for some devices only, with ours among
    them, that stays. A host that leaves the swarm keeps its settings, as its engine needs them."""
    ours = bridges | ({names.DEVICE} if want.link is not None and want.table is not None else set())
    passes = any(have.get((device, "forwarding")) == "1" for device in ours)
    if passes or have.get(names.FORWARDING) == "1":
        return {(device, "forwarding"): "1" for device in ours}
    return {names.FORWARDING: "1"}
