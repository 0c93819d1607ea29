"""The table of the jobs that the leader has nodes do for operations on volumes (``agent.volumes.jobs``).

Nodes of other releases know a job by its action and its encoding, so neither may change. Requests and results are
encoded as those of queries are (``proto.queries``).
"""

from dataclasses import dataclass
from typing import Generic, TypeVar

from pyswarm.common.types.backup import (
    BackupOrder,
    BackupSetOrder,
    BackupSetResult,
    CheckOrder,
    CopyOrder,
    CopyResult,
    PruneOrder,
    ReadOrder,
    RestoreOrder,
    Survey,
)
from pyswarm.common.types.baseline import SyncOrder
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.move import ByteCount, MovedVolume, MoveRound
from pyswarm.common.types.replacement import FormerData, Inode, Swap
from pyswarm.common.types.replication import Epoch, Replica, ReplicaOrder

Request = TypeVar("Request")
Result = TypeVar("Result")

_EMPTY = type(None)
MovedVolumes = tuple[MovedVolume, ...]


@dataclass(frozen=True)
class Action(Generic[Request, Result]):
    """One kind of job. The type checker compares its orders and its handler with it."""

    name: str
    request: type[Request]
    result: type[Result]


#: Only ends the operation's previous job on that node.
NOTHING = Action("", _EMPTY, _EMPTY)

#: The result is an encoded ``BackupResult`` if the order has ``reports_pause``, and else a ``Snapshot``.
CREATE_BACKUP = Action("backup.create", BackupOrder, bytes)
CREATE_BACKUP_SET = Action("backup.create-set", BackupSetOrder, BackupSetResult)
#: Only the first half of that: the node keeps its copies for an order with ``is_captured``.
CAPTURE_VOLUMES = Action("backup.capture", BackupSetOrder, BackupSetResult)
SURVEY_VOLUMES = Action("backup.survey", list[str], dict[str, Survey])
VERIFY_BACKUP = Action("backup.verify", ReadOrder, _EMPTY)
#: The result describes the damage, if there is any.
CHECK_BACKUPS = Action("backup.check", CheckOrder, bytes)
DOWNLOAD_BACKUP = Action("backup.download", ReadOrder, _EMPTY)
RESTORE_BACKUP = Action("backup.restore", RestoreOrder, _EMPTY)
DISCARD_RESTORE = Action("backup.discard", str, _EMPTY)
COPY_BACKUPS = Action("backup.copy", CopyOrder, CopyResult)
PRUNE_BACKUPS = Action("backup.prune", PruneOrder, _EMPTY)
#: Deletes snapshots without pruning, for a repository that is damaged.
DROP_BACKUPS = Action("backup.drop", PruneOrder, _EMPTY)

PREPARE_REPLACEMENT = Action("replacement.prepare", Swap, _EMPTY)
#: The result is the inode of the new data.
CHECK_REPLACEMENT = Action("replacement.check", Swap, Inode)
SWAP_REPLACEMENT = Action("replacement.swap", Swap, FormerData)
DISCARD_REPLACEMENT = Action("replacement.discard", Swap, _EMPTY)

MEASURE_MOVE = Action("move.measure", MovedVolumes, MovedVolumes)
PREPARE_MOVE = Action("move.prepare", MovedVolumes, _EMPTY)
SEND_MOVE = Action("move.send", MoveRound, ByteCount)
RECEIVE_MOVE = Action("move.receive", MoveRound, _EMPTY)
INSTALL_MOVE = Action("move.install", MovedVolume, _EMPTY)
REMOVE_MOVED = Action("move.remove", MovedVolumes, _EMPTY)
DISCARD_MOVE = Action("move.discard", MovedVolumes, _EMPTY)

PREPARE_CONVERSION = Action("conversion.prepare", VolumeConversion, _EMPTY)
COPY_CONVERSION = Action("conversion.copy", VolumeConversion, _EMPTY)
SWITCH_CONVERSION = Action("conversion.switch", VolumeConversion, _EMPTY)
ABORT_CONVERSION = Action("conversion.abort", VolumeConversion, _EMPTY)

RECEIVE_EDITS = Action("sync.receive", SyncOrder, _EMPTY)
#: The result is empty unless the volume has changed, and nothing was written.
WRITE_EDITS = Action("sync.write", SyncOrder, bytes)
DISCARD_EDITS = Action("sync.discard", SyncOrder, _EMPTY)

LIST_REPLICAS = Action("replica.list", _EMPTY, list[Replica])
PREPARE_REPLICA = Action("replica.prepare", ReplicaOrder, _EMPTY)
#: Takes the snapshots of one moment, which the orders with the same ``set_id`` then send.
SNAPSHOT_REPLICAS = Action("replica.snapshot", list[ReplicaOrder], _EMPTY)
SEND_REPLICA = Action("replica.send", ReplicaOrder, ByteCount)
RECEIVE_REPLICA = Action("replica.receive", ReplicaOrder, _EMPTY)
PROMOTE_REPLICA = Action("replica.promote", ReplicaOrder, Epoch)
UNDO_PROMOTION = Action("replica.undo-promotion", ReplicaOrder, _EMPTY)
DROP_REPLICA = Action("replica.drop", ReplicaOrder, _EMPTY)
FORGET_REPLICA = Action("replica.forget", ReplicaOrder, _EMPTY)
#: Makes an outdated copy an ordinary volume under its present name. Needs ``features.MOVED_OUT_VOLUMES``.
DISOWN_REPLICA = Action("replica.disown", ReplicaOrder, _EMPTY)
#: The result of these three is the name under which the data is kept, if there was any.
RELEASE_REPLICA = Action("replica.release", ReplicaOrder, str)
SET_ASIDE = Action("replica.set-aside", ReplicaOrder, str)
SET_ASIDE_BY_NAME = Action("replica.set-aside-by-name", ReplicaOrder, str)
