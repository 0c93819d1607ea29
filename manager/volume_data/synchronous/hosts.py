"""Decides which node gets a volume's synchronous standby (its DRBD replica), and whether a group can fail over to
its standby. Pure.

1. The synchronous volumes of a group, which must be on one node, have their standbys on one node too.
2. That node must be able to run DRBD and the group's services, must not be drained except for a reboot, and must
   have no other volume of the same name. For a new standby it also needs room.
3. A standby stays where it is while its node is suitable and its copy has not failed, even if the node is down for
   less than ``REPLACE_AFTER``, as in a reboot. The next choice is the node of an asynchronous standby.
4. Otherwise a node with capacity for the group's tasks is preferred, then a node that the managers' quorum does
   not need, and then the node with the fewest standbys.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.nodes.reboots import is_retiring
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service, Volume
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.groups import Group, left_behind
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits
from pyswarm.manager.volume_data.operations.targets import TargetCapacity, require_open
from pyswarm.manager.volume_data.roles.nodes import standby_id, why_incapable, why_no_room
from pyswarm.manager.volume_data.standby.decisions import REPLACE_AFTER

_MAX_REASONS = _MAX_NAMES = 3


class StandbyHostChoice(NamedTuple):
    """The node that was chosen for the synchronous standbys of volumes that fail over together or, if ``node_id``
    is empty, the reason why no node can have them.
    """

    node_id: str = ""
    reason: str = ""


def why_unfit(node: Node, services: Iterable[Service]) -> str:
    """Returns why a node cannot keep a DRBD copy of a volume that these services use, even if it has a copy
    already, or an empty text if it can.
    """
    if is_retiring(node):
        return "it is drained"
    for service in services:
        if mismatch := Fitness(service, {}).mismatch(node):
            return f"it {mismatch}"
    return why_incapable(node)


def listed(view: View, reasons: Mapping[str, str]) -> str:
    """Returns one line that lists nodes with their ``reasons``, which are by node ID. Nodes with the same reason
    are named together, and the most frequent reason is first.
    """
    names: dict[str, list[str]] = {}
    for name, reason in sorted((view.nodes.display_name(node_id), reason) for node_id, reason in reasons.items()):
        names.setdefault(reason, []).append(name)
    ranked = sorted(names, key=lambda reason: -len(names[reason]))
    shown = [f"{abridged(names[reason], _MAX_NAMES)}: {reason}" for reason in ranked[:_MAX_REASONS]]
    others = sum(len(names[reason]) for reason in ranked[_MAX_REASONS:])
    more = [f"and {others} more"] if others else []
    return "; ".join(shown + more) or "the swarm has no other node"


def takes_quorum(view: View, node_id: str) -> bool:
    """Returns whether the node is one of fewer than three managers, so that its loss would cost them their
    quorum.
    """
    managers = view.nodes.managers()
    return len(managers) < 3 and any(node.id == node_id for node in managers)


def choose_standby(
    view: View,
    group: Group,
    volumes: Sequence[Volume],
    now: datetime,
    *,
    failed: Container[str] = (),
    promised: Mapping[str, int] | None = None,
) -> StandbyHostChoice:
    """Chooses the node for the synchronous standbys of ``volumes``, which are on one node and fail over together
    with ``group``. The present standby's node is kept as long as it is suitable.

    ``failed`` are the nodes whose copies do not work. ``promised`` has the bytes that nodes have yet to reserve
    for other standbys.
    """
    present, reasons = [standby_id(volume) for volume in volumes], {}

    def fits(node: Node) -> bool:
        reasons[node.id] = _why_not_standby(
            view, node, group, volumes, now, failed=failed, promised=promised or {}
        )
        return not reasons[node.id]

    others = {node.id: node for node in view.nodes.values() if node.id != volumes[0].node_id}
    for node_id in (*present, *(volume.replication.standby_node_id for volume in group.volumes)):
        if node_id in others and fits(others[node_id]):
            return StandbyHostChoice(node_id)
    load = Counter(map(standby_id, view.volumes.values()))
    ranked = sorted(
        filter(fits, others.values()),
        key=lambda n: (takes_quorum(view, n.id), ignores_memory_limits(group, n), load[n.id], n.id),
    )
    if not ranked:
        return StandbyHostChoice(reason=listed(view, reasons))
    roomy = (node for node in ranked if not TargetCapacity(view, [node]).obstacle(group, node.id))
    return StandbyHostChoice(next(roomy, ranked[0]).id)


def _why_not_standby(
    view: View,
    node: Node,
    group: Group,
    volumes: Sequence[Volume],
    now: datetime,
    *,
    failed: Container[str],
    promised: Mapping[str, int],
) -> str:
    """Returns why the node cannot keep or get the standbys of ``volumes``, or an empty text if it can."""
    if reason := why_unfit(node, group.services.values()) or _name_taken(view, node, volumes):
        return reason
    if node.id in failed:
        return "its copy has failed"
    new = [volume for volume in volumes if standby_id(volume) != node.id]
    if not new:
        is_rebooting = now - (node.status.since or node.updated_at) < REPLACE_AFTER
        if is_rebooting or not node.status.is_away:
            return ""
    # An asynchronous standby on that node is deleted, which frees its space.
    freed_bytes = sum(
        volume.settings.size_bytes for volume in new if volume.replication.standby_node_id == node.id
    )
    return why_no_room(node, [volume.settings for volume in new], promised.get(node.id, 0) - freed_bytes)


def _name_taken(view: View, node: Node, volumes: Sequence[Volume]) -> str:
    removed = view.cluster.removed_standbys if view.cluster is not None else ()
    for name in (volume.spec.name for volume in volumes):
        if volume_id(node.id, name) in view.volumes or any(
            (r.node_id, r.name) == (node.id, name) for r in removed
        ):
            return f"it has another volume {name}"
    return ""


def failover_obstacle(view: View, group: Group) -> str:
    """Returns why a group could not fail over by itself even if its volumes' DRBD standbys have every write, for
    example because its tasks could not run on the standby's node. Returns an empty text if it finds no such
    reason.
    """
    first = group.volumes[0]
    for volume in group.volumes:
        name = volume.spec.name
        if not volume.is_on_drbd:
            return f"volume {name} is used together with it, and has no synchronous standby"
        if (volume.node_id, standby_id(volume)) != (first.node_id, standby_id(first)):
            return f"volume {name} is used together with it, and is on other hosts"
        if (service := next(left_behind(view, volume), None)) is not None:
            return f"the tasks of {service.spec.name} would not follow volume {name}"
    if (node := view.nodes.get(standby_id(first))) is None:
        return "it has no standby"
    try:
        require_open(group, node)
    except FailedPrecondition as exc:
        return str(exc)
    if reason := _name_taken(view, node, group.volumes):
        return f"{view.nodes.display_name(node.id)}: {reason}"
    return TargetCapacity(view, [node]).obstacle(group, node.id)
