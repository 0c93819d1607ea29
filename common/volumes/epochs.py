"""The label that records the identity and epoch of a volume that has replaced a lost or removed volume.

The epoch counts a volume's failovers and recoveries. A swarm that is restored from an earlier backup finds the
newer volume by this label.
"""

import re
from collections.abc import Mapping

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replica

EPOCH_LABEL = "com.pyswarm.epoch"
#: The label's value. It includes the volume's name, because a volume with a size keeps its labels when it is
#: renamed.
_VALUE = re.compile(r"(?P<uid>[^/]+)/(?P<epoch>[0-9]{1,9})/(?P<name>.+)")
#: More failovers and restores than a volume has between a swarm's backup and its restore.
_UNKNOWN_EPOCHS = 1000


def successor_epoch(lost: Volume) -> int:
    """Returns the epoch for the volume that replaces ``lost``, which is normally the next epoch.

    If a node is known to have a newer copy, the result is far higher. It must exceed that copy's epoch, which the
    swarm does not store.
    """
    return lost.replication.epoch + 1 + (_UNKNOWN_EPOCHS if lost.replication.newer_node_id else 0)


def epoch_label(uid: str, epoch: int, name: str) -> dict[str, str]:
    """Returns the label that records a new volume's identity, epoch and name, as a dictionary with one entry."""
    return {EPOCH_LABEL: f"{uid}/{epoch}/{name}"}


def restored_replica(name: str, labels: Mapping[str, str]) -> Replica | None:
    """Returns the replica that the epoch label of a node's volume describes. Returns None if the volume has no
    such label, or the label is for another name.
    """
    found = _VALUE.fullmatch(labels.get(EPOCH_LABEL, ""))
    if found is None or found["name"] != name:
        return None
    return Replica(uid=found["uid"], name=name, epoch=int(found["epoch"]), is_live=True, is_restored=True)
