"""Decides whether a node can be one of the two hosts of a volume that DRBD replicates. Pure."""

from collections.abc import Sequence

from pyswarm.common.drbd.support import why_no_synchronous_volumes
from pyswarm.common.types import Node, NodeAvailability, NodeState, Volume
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.reserve import BESIDE_RESERVE
from pyswarm.common.volumes.settings import FILE_SYSTEM_PACKAGES


def standby_id(volume: Volume) -> str:
    """Returns the ID of the node that has the volume's synchronous standby, or an empty text."""
    state = volume.replication.synchronous
    return state.roles.standby_id if state is not None else ""


def why_incapable(node: Node) -> str:
    """Returns why a node can be neither primary nor standby of a volume that DRBD replicates, with the remedy, or
    an empty text if it can.
    """
    if node.status.state is NodeState.UNKNOWN:
        return "it has not connected to the leader yet"
    return why_no_synchronous_volumes(node)


def why_no_room(node: Node, new: Sequence[VolumeSettings], promised_bytes: int = 0) -> str:
    """Returns why a node cannot get DRBD copies of volumes with the ``new`` settings now: it is not ready or not
    active, or lacks their file system or the disk space. Returns an empty text if it can. ``promised_bytes`` of
    its free space are taken already.
    """
    if node.status.state is not NodeState.READY:
        return "it is not ready"
    if node.spec.availability is not NodeAvailability.ACTIVE:
        return "it is paused"
    if (space := node.description.volume_space) is None:
        return ""
    for settings in new:
        if settings.file_system not in space.file_systems:
            return f"it needs the package {FILE_SYSTEM_PACKAGES[settings.file_system]}"
    needed, free = sum(settings.size_bytes for settings in new), max(space.free_bytes - promised_bytes, 0)
    if new and needed > free:
        return f"it has {human_bytes(free)} free {BESIDE_RESERVE}, and needs {human_bytes(needed)}"
    return ""
