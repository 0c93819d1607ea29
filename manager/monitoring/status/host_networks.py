"""The faults of a host's own network that make probes fail although no firewall blocks them: a full connection
tracking table, and an address that two machines have. Pure."""

from collections.abc import Iterator, Mapping

from pyswarm.common.command_lines import command_line
from pyswarm.common.types import Node, NodeState
from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.common.types.paths import HostNetwork
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import node_name
from pyswarm.manager.nodes.nat import public_addr


def host_network_problems(view: View, reports: Mapping[str, HostNetwork]) -> Iterator[tuple[set[str], Problem]]:
    """Each problem with the ids of the nodes whose failing probes it explains. ``reports`` are by node id."""
    ready = [
        (node, report)
        for node_id, report in reports.items()
        if (node := view.nodes.get(node_id)) is not None and node.status.state is NodeState.READY
    ]
    contested: set[str] = set()
    for holder, report in ready:
        for owner in filter(None, map(view.nodes.get, report.has_addrs_of)):
            if owner.effective_data_path_addr not in contested and _is_conflict(holder, owner):
                contested.add(owner.effective_data_path_addr)
                yield _shared_addr(holder, owner)
    for node, report in ready:
        if report.rival_mac and node.effective_data_path_addr not in contested:
            title = f"Another machine has the address of node {node_name(node)}"
            cause = f"The machine with the MAC address {report.rival_mac} also has {node.effective_data_path_addr}"
            yield {node.id}, _addr_problem(node, title, cause, "Give that machine another address.")
        if report.conntrack.is_nearly_full:
            yield {node.id} if report.conntrack.is_full else set(), _conntrack_problem(node, report.conntrack)


def _is_conflict(holder: Node, owner: Node) -> bool:
    """Hosts behind NAT may have any address, and a host that has joined again has that of its old node."""
    if public_addr(holder.description) or public_addr(owner.description):
        return False
    is_successor = holder.effective_data_path_addr == owner.effective_data_path_addr
    return owner.status.state is NodeState.READY or not is_successor


def _shared_addr(holder: Node, owner: Node) -> tuple[set[str], Problem]:
    addr, name = owner.effective_data_path_addr, node_name(holder)
    title = f"Nodes {' and '.join(sorted((name, node_name(owner))))} have the same address"
    if holder.effective_data_path_addr == addr:
        remedy = "Give one of them another address."
        return {holder.id, owner.id}, _addr_problem(owner, title, f"Both use {addr}", remedy)
    cause = f"An interface of {name} has {addr}, the address of {node_name(owner)}"
    return {owner.id}, _addr_problem(owner, title, cause, f"Remove it from {name}; 'ip addr' there shows it.")


def _addr_problem(node: Node, title: str, cause: str, remedy: str) -> Problem:
    return Problem(
        id=f"network/{node.id}/address",
        severity=Severity.ERROR,
        kind="network",
        name=node_name(node),
        title=title,
        cause=f"{cause}, so packets between hosts go astray.",
        remedy=f"{remedy} Then check again.",
        commands=(command_line("pyswarm network check"),),
    )


def _conntrack_problem(node: Node, usage: ConntrackUsage) -> Problem:
    name = node_name(node)
    return Problem(
        id=f"network/{node.id}/conntrack",
        severity=Severity.ERROR if usage.is_full else Severity.WARNING,
        kind="network",
        name=name,
        title=f"The connection tracking table of {name} is {usage.state}",
        cause=f"It has {usage.entries} of {usage.limit} entries. At the limit, the kernel drops new connections "
        "to and from the host and its containers.",
        remedy=f"On {name}, {usage.remedy}.",
    )
