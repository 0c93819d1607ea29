"""The label in which a volume that has replaced a lost or removed one has its epoch. A swarm that is restored from
an earlier backup finds the volume by it."""

import re
from collections.abc import Mapping

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replica

EPOCH_LABEL = "com.pyswarm.epoch"
#: With the name, as a volume with a size keeps its labels when it is renamed.
_VALUE = re.compile(r"(?P<uid>[^/]+)/(?P<epoch>[0-9]{1,9})/(?P<name>.+)")
#: More failovers and restores than a volume has between a swarm's backup and its restore.
_UNKNOWN_EPOCHS = 1000


def successor_epoch(lost: Volume) -> int:
    """The epoch of the volume that replaces ``lost``. It is also above a later one that cannot be reached, of
    which the swarm stores only the node."""
    return lost.replication.epoch + 1 + (_UNKNOWN_EPOCHS if lost.replication.newer_node_id else 0)


def epoch_label(uid: str, epoch: int, name: str) -> dict[str, str]:
    """The label of a volume that is made with that identity and epoch."""
    return {EPOCH_LABEL: f"{uid}/{epoch}/{name}"}


def restored_replica(name: str, labels: Mapping[str, str]) -> Replica | None:
    """What the label of a node's volume says, if it has one."""
    found = _VALUE.fullmatch(labels.get(EPOCH_LABEL, ""))
    if found is None or found["name"] != name:
        return None
    return Replica(uid=found["uid"], name=name, epoch=int(found["epoch"]), is_live=True, is_restored=True)
