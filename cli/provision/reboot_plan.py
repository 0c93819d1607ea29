"""Decides what ``node reboot`` changes, and what it waits for. Pure.

The rules:

1. Before a node is changed, it is *marked*: a label stores its availability and drain order (whether replacement
   tasks start before the node's tasks stop). The label lets a later run give them back if this run is killed.
2. A node that is still marked is rebooted first. Then come unhealthy nodes, workers, managers, and the leader
   last.
3. The node's DNS records must be gone, also from the caches of resolvers, unless no other host could take its
   visitors.
4. A volume with a complete standby moves there if it is in use, or if the standby is synchronous.
5. The node is drained start-first.
6. A reboot may lose the quorum only if the user has accepted that for this node (``reboot_checks.py``).
7. The next host follows once the swarm has a leader, no new or graver problem, no more missing tasks than before,
   and all the complete standbys that it had before, and once the rebooted node's DNS records are back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.provision.plan import upgrade_order, why_quorum_needs
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import REBOOT_LABEL
from pyswarm.common.types.status import ProblemKey

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, NodeSpec, Volume


def mark(spec: NodeSpec) -> bool:
    """Stores the node's availability and drain order (``stop-first`` or ``start-first``) in its label
    ``pyswarm.reboot``, so that they can be restored after the reboot.

    The label of an earlier run is kept. Returns whether the spec has changed.
    """
    labels = spec.get("Labels") or {}
    order = (spec.get("Pyswarm") or {}).get("DrainOrder") or "stop-first"
    spec["Labels"] = {REBOOT_LABEL: f"{spec['Availability']},{order}", **labels}
    return REBOOT_LABEL not in labels


def drain(spec: NodeSpec) -> bool:
    """Sets the availability in the node's spec to ``drain``, with the drain order ``start-first``, in which
    replacement tasks start before the node's tasks stop. Always returns True, which tells the caller to store the
    spec.
    """
    _set(spec, "drain", "start-first")
    return True


def restore(spec: NodeSpec) -> bool:
    """Sets the availability and drain order (``stop-first`` or ``start-first``) in the node's spec back to the
    values that its label ``pyswarm.reboot`` has saved.

    Returns True, or False without any change if the spec has no such label.
    """
    if (before := (spec.get("Labels") or {}).get(REBOOT_LABEL)) is None:
        return False
    availability, _, order = before.partition(",")
    _set(spec, availability if availability in ("pause", "drain") else "active", order or "stop-first")
    return True


def finish(spec: NodeSpec) -> bool:
    """Restores the availability and drain order that the label ``pyswarm.reboot`` has saved in the node's spec,
    and removes that label. Returns whether the spec had the label.
    """
    if not restore(spec):
        return False
    del spec["Labels"][REBOOT_LABEL]
    return True


def is_marked(node: Node) -> bool:
    """Returns whether the node has the label ``pyswarm.reboot``, which means that a run of ``node reboot`` has
    begun with it and has not finished.
    """
    return REBOOT_LABEL in (node["Spec"].get("Labels") or {})


def next_node(nodes: Sequence[Node]) -> Node:
    """Returns the node to reboot next. Unhealthy nodes come first, then workers, then managers, and the leader
    last.

    A node that still has the label ``pyswarm.reboot`` from a killed run comes before all others, as it may still
    be drained.
    """
    return min(upgrade_order(nodes), key=lambda node: not is_marked(node))


def finish_command(node: Node) -> str:
    """Returns the command with which the user can give the node its availability from before the reboot back, and
    remove its label ``pyswarm.reboot``.
    """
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
    """Returns whether the node is a manager without which the swarm has no quorum."""
    manager_ids = {node["ID"] for node in nodes if node.get("ManagerStatus")}
    return node_id in manager_ids and (len(manager_ids) < 3 or bool(why_quorum_needs(node_id, nodes)))


def why_quorum_forbids(node_id: str, nodes: Sequence[Node], accepted_ids: Collection[str]) -> str:
    """Returns why the quorum forbids a node's reboot now, or an empty text if the node may reboot.

    ``accepted_ids`` are the nodes for whose reboots the user has accepted a loss of the quorum.
    """
    if node_id in accepted_ids or not is_needed_for_quorum(node_id, nodes):
        return ""
    return why_quorum_needs(node_id, nodes) or "its restart would lose the quorum, as there are fewer managers now"


def standby_of(volume: Volume) -> str:
    """Returns the hostname or ID of the node that has the volume's standby. Returns "" if there is no standby, or
    its copy is not complete.
    """
    standby = volume["Pyswarm"].get("Standby", {})
    is_complete = standby["State"] == "current" if standby.get("State") else standby.get("Age") is not None
    return (standby.get("NodeRef") or standby.get("Hostname", "")) if is_complete else ""


def should_move(volume: Volume) -> bool:
    """Returns whether the volume should move to its standby before its own host reboots.

    A volume that is not in use moves too if its standby is complete and synchronous. That standby would otherwise
    take over by a failover, even for a task that only waits for the volume.
    """
    about = volume["Pyswarm"]
    return bool(standby_of(volume) and (about.get("UsedBy") or about["Standby"].get("State")))


def zones_with(node_id: str, zones: Iterable[Any]) -> frozenset[str]:
    """Returns the names of the DNS zones that publish records of the node."""
    return frozenset(zone["Name"] for zone, host in _records(node_id, zones) if host["Published"])


def why_in_dns(node_id: str, zones: Iterable[Any]) -> str:
    """Returns a sentence that names a DNS zone which still publishes the node's address, or an empty text if none
    does.

    A zone does not count if no other host could take the node's visitors, as the records then stay.
    """
    for zone, host in _records(node_id, zones):
        if host["Published"] and not host["Last"]:
            reason = f"the zone {zone['Name']} still has its address"
            return f"{reason}: {zone['Error']}" if zone["Error"] else reason
    return ""


def cached_for_s(node_id: str, zones: Iterable[Any]) -> int:
    """Returns for how many more seconds resolvers may have the node's withdrawn DNS records in their caches."""
    return max((host["CachedFor"] for _, host in _records(node_id, zones) if not host["Published"]), default=0)


def _records(node_id: str, zones: Iterable[Any]) -> list[tuple[Any, Any]]:
    """Returns each DNS zone that lists the node among its hosts, with that entry, which says for example whether
    the node's address is published.
    """
    return [(zone, host) for zone in zones for host in zone["Hosts"] if host["NodeID"] == node_id]


class Health(NamedTuple):
    """A summary of a swarm's health, to compare before and after a reboot.

    ``problems`` are the errors and warnings of ``pyswarm status``. ``missing_tasks`` counts the desired tasks that
    do not run. ``with_standby`` names the volumes that have a complete copy on another host. ``is_stale`` says
    that the swarm has no leader.
    """

    #: The title of each problem, by its id and severity.
    problems: dict[tuple[str, str], str]
    missing_tasks: int
    with_standby: frozenset[str]
    is_stale: bool


def health_of(status: Any, volumes: Iterable[Volume]) -> Health:
    """Returns a summary of the swarm's health, from the response of ``GET /pyswarm/status`` and its volumes. The
    warning that a node is being rebooted is left out.
    """
    # A daemon of the previous release sends no ``Aspect``.
    problems = (problem for problem in status["Problems"] if ProblemKey.decode(problem["ID"]).aspect != "reboot")
    tasks = status["Summary"]["Tasks"]
    return Health(
        {(problem["ID"], problem["Severity"]): problem["Title"] for problem in problems},
        max(tasks["Desired"] - tasks["Running"], 0),
        frozenset(volume["Name"] for volume in volumes if standby_of(volume)),
        status["Stale"],
    )


def why_worse(now: Health, before: Health) -> str:
    """Returns one way in which the swarm is less healthy ``now`` than ``before``, or an empty text if there is
    none.
    """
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
    """Returns a sentence that names a DNS zone which published the node's address before the reboot (``before``),
    and does not publish it again yet. Returns "" if there is no such zone.
    """
    lacking = {zone["Name"] for zone in zones if zone["Name"] in before} - zones_with(node_id, zones)
    return f"the zone {min(lacking)} does not have its address yet" if lacking else ""
