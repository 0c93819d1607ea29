"""Finds the faults of a host's own network for which no firewall is to blame, for the status. Pure.

The faults are a full connection tracking table, an address that two machines have, a route that covers an overlay
network or diverts the tunnel between hosts, the lack of WireGuard in an encrypted swarm, published ports that fail
over IPv6, and a saved ruleset that will not load.
"""

from collections.abc import Iterator, Mapping

from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.text import one_line
from pyswarm.common.types import HostRoute, Network, Node, NodeAvailability, NodeState
from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.common.types.network import network_of
from pyswarm.common.types.node import overlapping_route
from pyswarm.common.types.paths import HostNetwork
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.ipv6_ports import ipv6_port_problem
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.nodes.nat import public_addr
from pyswarm.manager.resources.allocator.transports import is_encrypted
from pyswarm.manager.tasks.scheduler.routes import SwarmRoutes, keeps_network_up

_MAX_DEVICE_CHARS = 15
_MAX_PATH_CHARS = 200


def host_network_problems(view: View, reports: Mapping[str, HostNetwork]) -> Iterator[tuple[set[str], Problem]]:
    """Yields the problems of the hosts' own networks, such as a duplicate address or a full connection tracking
    table. Each comes with the IDs of the nodes whose failing probes it explains. ``reports`` are the nodes' own
    findings, by node ID.
    """
    ready = []
    for node_id, report in reports.items():
        node = view.nodes.get(node_id)
        if node is not None and node.status.state is NodeState.READY:
            ready.append((node, report))
        if node is not None and report.unloadable_ruleset:
            yield (
                set(),
                last_known(node, _ruleset_problem(node, one_line(report.unloadable_ruleset, _MAX_PATH_CHARS))),
            )
    for problem in _covered_networks(view):
        yield set(), problem
    yield from _wireguard_problems(view)
    contested: set[str] = set()
    for holder, report in ready:
        for owner in filter(None, map(view.nodes.get, report.has_addrs_of)):
            if owner.effective_data_path_addr not in contested and _is_conflict(holder, owner):
                contested.add(owner.effective_data_path_addr)
                yield _shared_addr(holder, owner)
    for node, report in ready:
        if report.rival_mac and node.effective_data_path_addr not in contested:
            title = f"Another machine has the address of node {node.display_name}"
            cause = f"The machine with the MAC address {report.rival_mac} also has {node.effective_data_path_addr}"
            yield {node.id}, _addr_problem(node, title, cause, "Give that machine another address.")
        if report.conntrack.is_nearly_full:
            yield {node.id} if report.conntrack.is_full else set(), _conntrack_problem(node, report.conntrack)
        if report.diverting_device:
            yield {node.id}, _diversion_problem(node, report.diverting_device)
        if report.ipv6_faults:
            yield set(), ipv6_port_problem(node, report.ipv6_faults)


def _wireguard_problems(view: View) -> Iterator[tuple[set[str], Problem]]:
    """Yields an error for each ready node of an encrypted swarm that has no WireGuard, with the node's ID."""
    if not is_encrypted(view):
        return
    for node in view.nodes.values():
        if node.status.state is not NodeState.READY or not node.description.wireguard_error:
            continue
        name = node.display_name
        problem = Problem(
            severity=Severity.ERROR,
            kind="network",
            subject_id=node.id,
            aspect="wireguard",
            name=name,
            title=f"Node {name} cannot use WireGuard",
            cause=f"{sentence(node.description.wireguard_error)} The swarm is encrypted, so the node gets no "
            "tasks of encrypted networks, and forwards no published ports.",
            remedy=f"Correct that on {name}, or remove the node.",
        )
        yield {node.id}, problem


def _covered_networks(view: View) -> Iterator[Problem]:
    """Yields a warning for each overlay network that has tasks, and each ready host with a route that overlaps the
    network's subnet. A paused or drained host is left out unless it has containers on the network.
    """
    nodes = [node for node in view.nodes.values() if node.status.state is NodeState.READY]
    routes = SwarmRoutes(nodes)
    for network in view.networks.values():
        if not routes.overlap(network.subnet) or not view.tasks.by_network(network.id):
            continue
        for node in nodes:
            if route := overlapping_route(network_of(network.subnet), node.description.routes):
                is_up = keeps_network_up(view.tasks.by_node(node.id), network.id)
                if is_up or node.spec.availability is NodeAvailability.ACTIVE:
                    yield _route_problem(node, network, route, is_up=is_up)


def _route_problem(node: Node, network: Network, route: HostRoute, *, is_up: bool) -> Problem:
    name = node.display_name
    effect = f"So {name} gets no tasks on that network."
    if is_up:
        effect = (
            f"Its tasks on {name} still run, but cannot start again there after a reboot, or after they have all "
            "stopped."
        )
    return Problem(
        severity=Severity.WARNING,
        kind="network",
        subject_id=node.id,
        aspect=f"route/{network.id}",
        name=name,
        title=f"A route of {name} overlaps with the network {network.spec.name}",
        cause=f"The network's subnet {network.subnet} overlaps with {route.described_for(name)}. {effect}",
        remedy=f"Remove that route on {name}, for example by having its VPN no longer accept the route. Or "
        "remove the network with its services, and deploy them again: a new network without a fixed subnet avoids "
        "all routes.",
    )


def _diversion_problem(node: Node, device: str) -> Problem:
    name = node.display_name
    rule = quoted_command("ip rule add priority 5000 from", node.effective_data_path_addr, "lookup", "main")
    return Problem(
        severity=Severity.ERROR,
        kind="network",
        subject_id=node.id,
        aspect="diverted",
        name=name,
        title=f"A route of {name} takes the packets for the swarm's tunnel",
        cause=f"Probes through the tunnel fail, and {name} sends the packets for other hosts through "
        f"{one_line(device, _MAX_DEVICE_CHARS)}, probably because of a VPN's default route.",
        remedy=f"Exclude the addresses of the other hosts from the VPN, or run {rule} on {name}, now and at "
        "each boot. Then check again.",
        commands=(command_line("pyswarm network check"),),
    )


def _ruleset_problem(node: Node, path: str) -> Problem:
    name = node.display_name
    return Problem(
        severity=Severity.WARNING,
        kind="network",
        subject_id=node.id,
        aspect="saved-ruleset",
        name=name,
        title=f"Node {name} will boot without its firewall",
        cause=f"Its saved ruleset {path} has the table of a routed network. That table names a device that does "
        "not exist at boot, so a kernel before 6.16 refuses the whole ruleset.",
        remedy=f"On {name}, delete the tables pyswarm_routed_* from that file. pyswarm creates them by itself.",
    )


def _is_conflict(holder: Node, owner: Node) -> bool:
    """Returns whether it is a fault that the host ``holder`` has the address of the node ``owner``.

    It is no fault if either host has a public address behind NAT, and so may have any local address. Nor is it one
    if ``owner`` is not ready and both nodes use the address for overlay traffic, as when a host has joined again
    as a new node.
    """
    if public_addr(holder.description) or public_addr(owner.description):
        return False
    is_successor = holder.effective_data_path_addr == owner.effective_data_path_addr
    return owner.status.state is NodeState.READY or not is_successor


def _shared_addr(holder: Node, owner: Node) -> tuple[set[str], Problem]:
    addr, name = owner.effective_data_path_addr, holder.display_name
    title = f"Nodes {' and '.join(sorted((name, owner.display_name)))} have the same address"
    if holder.effective_data_path_addr == addr:
        remedy = "Give one of them another address."
        return {holder.id, owner.id}, _addr_problem(owner, title, f"Both use {addr}", remedy)
    cause = f"An interface of {name} has {addr}, the address of {owner.display_name}"
    return {owner.id}, _addr_problem(
        owner, title, cause, f"Remove the address from {name}; 'ip addr' there shows it."
    )


def _addr_problem(node: Node, title: str, cause: str, remedy: str) -> Problem:
    return Problem(
        severity=Severity.ERROR,
        kind="network",
        subject_id=node.id,
        aspect="address",
        name=node.display_name,
        title=title,
        cause=f"{cause}, so packets between hosts go astray.",
        remedy=f"{remedy} Then check again.",
        commands=(command_line("pyswarm network check"),),
    )


def _conntrack_problem(node: Node, usage: ConntrackUsage) -> Problem:
    name = node.display_name
    return Problem(
        severity=Severity.ERROR if usage.is_full else Severity.WARNING,
        kind="network",
        subject_id=node.id,
        aspect="conntrack",
        name=name,
        title=f"The connection tracking table of {name} is {usage.state}",
        cause=f"It has {usage.entries} of {usage.limit} entries. At the limit, the kernel drops new connections "
        "to and from the host and its containers.",
        remedy=f"On {name}, {usage.remedy}.",
    )
