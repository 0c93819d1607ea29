"""Finds the volumes whose node is gone: the node was removed, or its agent does not report. Pure."""

from datetime import datetime, timedelta

from pyswarm.common.causes import NodeCause
from pyswarm.common.types import Node, Volume
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone

#: How long after its host has left a node may still count as seen. Managers that were not told of the leave
#: usually wait about 15 s for the node, and the clocks of two hosts differ.
LEAVE_TOLERANCE = timedelta(seconds=30)


def stranded_volumes(view: View) -> list[Volume]:
    """Returns the volumes whose node is gone, and that have data or a claim of a slot. Volumes that only global
    services have used are left out.
    """
    stranded = []
    for volume in view.volumes.values():
        keeps_data = any(claim.slot for claim in volume.claims) if volume.claims else Dataset(volume).was_made
        if keeps_data and is_gone(view, volume.node_id):
            stranded.append(volume)
    return stranded


def is_needed(view: View, volume: Volume) -> bool:
    """Returns whether a service replica that keeps data in the volume has a task that was not told to stop. The
    volume's list of users alone does not show that, because it outlasts removed services and replicas.
    """
    slots = (view.tasks.by_slot(claim.service_id, claim.slot) for claim in volume.claims)
    return any(task.is_wanted for tasks in slots for task in tasks)


def hostname_of(view: View, volume: Volume) -> str:
    """Returns the host name of a volume's node, also if the node was removed."""
    if (removed := Dataset(volume).removed_host) is not None:
        return removed.hostname
    return view.nodes.find(volume.node_id).description.hostname


def last_seen_at(view: View, volume: Volume) -> datetime:
    """Returns until when the volume's node, which is down or was removed, is known to have run."""
    if (removed := Dataset(volume).removed_host) is not None:
        return removed.last_seen_at
    return down_since(view, view.nodes.find(volume.node_id))


def is_missing_since_restore(node: Node | None) -> bool:
    """Returns whether a node counts as lost with the swarm's managers, and has not reported since the restore."""
    return node is not None and node.status.cause is NodeCause.NOT_RESTORED


def down_since(view: View, node: Node) -> datetime:
    """Returns until when a node whose agent no longer reports is known to have run."""
    if is_missing_since_restore(node):
        # The node's status has the time of the swarm's restore, and its host may have left long before that.
        started = (task.status.running_since for task in view.tasks.by_node(node.id))
        return max(filter(None, started), default=node.created_at)
    return node.status.since or node.updated_at


def rejoined_as(view: View, hostname: str, seen_at: datetime) -> Node | None:
    """Returns a node that is up and has joined under the host name of a node that is gone since ``seen_at``, or
    None. Use it only for advice, because a name is no proof.
    """
    newer = (node for node in view.nodes.named(hostname) if node.created_at >= seen_at - LEAVE_TOLERANCE)
    return next((node for node in newer if not node.status.is_away), None)
