"""What ``node reboot`` changes, and what it waits for. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.provision.plan import upgrade_order, why_quorum_needs
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import REBOOT_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, NodeSpec, Volume


def mark(spec: NodeSpec) -> bool:
    """Labels the node with the settings to restore, unless an earlier run has. Returns whether it has changed."""
    labels = spec.get("Labels") or {}
    order = (spec.get("Pyswarm") or {}).get("DrainOrder") or "stop-first"
    spec["Labels"] = {REBOOT_LABEL: f"{spec['Availability']},{order}", **labels}
    return REBOOT_LABEL not in labels


def drain(spec: NodeSpec) -> bool:
    """Drains the node, start-first."""
    _set(spec, "drain", "start-first")
    return True


def restore(spec: NodeSpec) -> bool:
    """Gives a marked node its earlier settings."""
    if (before := (spec.get("Labels") or {}).get(REBOOT_LABEL)) is None:
        return False
    availability, _, order = before.partition(",")
    _set(spec, availability if availability in ("pause", "drain") else "active", order or "stop-first")
    return True


def finish(spec: NodeSpec) -> bool:
    """Restores the node, and removes its mark."""
    return restore(spec) and spec["Labels"].pop(REBOOT_LABEL) is not None


def is_marked(node: Node) -> bool:
    """Whether a run has begun with the node, and has not finished."""
    return REBOOT_LABEL in (node["Spec"].get("Labels") or {})


def next_node(nodes: Sequence[Node]) -> Node:
    """A node that a killed run has left is first, as it may still be drained."""
    return min(upgrade_order(nodes), key=lambda node: not is_marked(node))


def finish_command(node: Node) -> str:
    """The command that gives the node its availability back, and removes its mark."""
    spec = node["Spec"].copy()
    restore(spec)
    return command_line(
        "pyswarm node update",
        option("--availability", spec["Availability"]),
        option("--label-rm", REBOOT_LABEL),
        node["ID"],
    )


def _set(spec: NodeSpec, availability: str, order: str) -> None:
    spec["Availability"] = availability
    spec["Pyswarm"] = {**(spec.get("Pyswarm") or {}), "DrainOrder": order}


def is_needed_for_quorum(node_id: str, nodes: Sequence[Node]) -> bool:
    """Whether the node is a manager without which the swarm has no quorum."""
    manager_ids = {node["ID"] for node in nodes if node.get("ManagerStatus")}
    return node_id in manager_ids and (len(manager_ids) < 3 or bool(why_quorum_needs(node_id, nodes)))


def why_quorum_forbids(node_id: str, nodes: Sequence[Node], accepted_ids: Collection[str]) -> str:
    """Returns why the quorum forbids a node's reboot now, or nothing if the node may reboot.

    ``accepted_ids`` are the nodes for whose reboots the user has accepted a loss of the quorum.
    """
    if node_id in accepted_ids or not is_needed_for_quorum(node_id, nodes):
        return ""
    return why_quorum_needs(node_id, nodes) or "its restart would lose the quorum, as there are fewer managers now"


def standby_of(volume: Volume) -> str:
    """The host of the volume's standby, if that has a complete copy."""
    standby = volume["Pyswarm"].get("Standby", {})
    is_complete = standby["State"] == "current" if standby.get("State") else standby.get("Age") is not None
    return standby.get("Hostname", "") if is_complete else ""


def should_move(volume: Volume) -> bool:
    """A synchronous standby would take over by a failover, also for a task that only waits for the volume."""
    about = volume["Pyswarm"]
    return bool(standby_of(volume) and (about.get("UsedBy") or about["Standby"].get("State")))


def zones_with(node_id: str, zones: Iterable[Any]) -> frozenset[str]:
    """The names of the zones that have records of the node."""
    return frozenset(zone["Name"] for zone, host in _records(node_id, zones) if host["Published"])


def why_in_dns(node_id: str, zones: Iterable[Any]) -> str:
    """Why visitors may still be sent to the node; empty if they are not, or no other host could take them."""
    for zone, host in _records(node_id, zones):
        if host["Published"] and not host["Last"]:
            return f"the zone {zone['Name']} still has its address{': ' * bool(zone['Error'])}{zone['Error']}"
    return ""


def cached_for_s(node_id: str, zones: Iterable[Any]) -> int:
    """For how long resolvers may still have the node's address."""
    return max((host["CachedFor"] for _, host in _records(node_id, zones) if not host["Published"]), default=0)


def _records(node_id: str, zones: Iterable[Any]) -> list[tuple[Any, Any]]:
    return [(zone, host) for zone in zones for host in zone["Hosts"] if host["NodeID"] == node_id]


class Health(NamedTuple):
    """What is wrong with a swarm, and which volumes have a standby."""

    #: The title of each problem, by its id and severity.
    problems: dict[tuple[str, str], str]
    missing_tasks: int
    with_standby: frozenset[str]
    is_stale: bool


def health_of(status: Any, volumes: Iterable[Volume]) -> Health:
    """Leaves out that nodes are being rebooted."""
    problems = (each for each in status["Problems"] if not re.fullmatch("node/.+/reboot", each["ID"]))
    tasks = status["Summary"]["Tasks"]
    return Health(
        {(each["ID"], each["Severity"]): each["Title"] for each in problems},
        max(tasks["Desired"] - tasks["Running"], 0),
        frozenset(volume["Name"] for volume in volumes if standby_of(volume)),
        status["Stale"],
    )


def why_worse(now: Health, before: Health) -> str:
    """What is worse than before; empty if nothing is."""
    if now.is_stale:
        return "the swarm has no leader"
    for (problem_id, severity), title in now.problems.items():
        if not {(problem_id, severity), (problem_id, "error")} & before.problems.keys():
            return title
    if now.missing_tasks > before.missing_tasks:
        return "not all tasks run"
    if lacking := before.with_standby - now.with_standby:
        return f"the standby of {min(lacking)} is not complete"
    return ""


def why_not_in_dns(node_id: str, zones: Sequence[Any], before: Collection[str]) -> str:
    """Which zone that had records of the node has none yet."""
    lacking = {zone["Name"] for zone in zones if zone["Name"] in before} - zones_with(node_id, zones)
    return f"the zone {min(lacking)} does not have its address yet" if lacking else ""
