"""The table of the jobs that the leader gives to nodes (``agent.volumes.jobs``). Here a job is the work that one
node does for one step of a long operation on volumes, such as a backup or a move, or for the upkeep of volumes'
copies.

Nodes with other releases of pyswarm know a job by its name and its encoding, so neither may change. A request or
result of the type ``None`` is empty, ``bytes`` are sent as they are, and all others are MessagePack.
"""

from dataclasses import dataclass
from typing import Generic, TypeVar

from pyswarm.common.types.backup import (
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    CheckOrder,
    CompareOrder,
    CompareResult,
    CopyOrder,
    CopyResult,
    PruneOrder,
    ReadOrder,
    RestoreOrder,
    Survey,
)
from pyswarm.common.types.baseline import EditOrder
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.drill_order import DrillOrder, DrillReport
from pyswarm.common.types.move import ByteCount, MovedVolume, MoveRound
from pyswarm.common.types.replacement import FormerData, Inode, Swap
from pyswarm.common.types.replication import Epoch, Replica, ReplicaOrder
from pyswarm.common.types.task import Task

Request = TypeVar("Request")
Result = TypeVar("Result")

_EMPTY = type(None)
MovedVolumes = tuple[MovedVolume, ...]


@dataclass(frozen=True)
class JobKind(Generic[Request, Result]):
    """Declares one kind of work that the leader can give to a node as a step of an operation on volumes, such as a
    backup: its name on the wire, and the types of its request and result. The type checker checks the job's
    senders and its handler against these types.
    """

    name: str
    request: type[Request]
    result: type[Result]


#: A job that does nothing but end the operation's previous job on that node.
NOTHING = JobKind("", _EMPTY, _EMPTY)

CREATE_BACKUP = JobKind("backup.create", BackupOrder, BackupResult)
CREATE_BACKUP_SET = JobKind("backup.create-set", BackupSetOrder, BackupSetResult)
#: The first half of ``CREATE_BACKUP_SET``: the node captures the volumes, and keeps the copies for a later order
#: with ``is_captured``.
CAPTURE_VOLUMES = JobKind("backup.capture", BackupSetOrder, BackupSetResult)
SURVEY_VOLUMES = JobKind("backup.survey", list[str], dict[str, Survey])
#: The result describes the damage, if there is any.
CHECK_BACKUPS = JobKind("backup.check", CheckOrder, bytes)
COMPARE_BACKUP = JobKind("backup.compare", CompareOrder, CompareResult)
DOWNLOAD_BACKUP = JobKind("backup.download", ReadOrder, _EMPTY)
RESTORE_BACKUP = JobKind("backup.restore", RestoreOrder, _EMPTY)
DISCARD_RESTORE = JobKind("backup.discard", str, _EMPTY)
COPY_BACKUPS = JobKind("backup.copy", CopyOrder, CopyResult)
PRUNE_BACKUPS = JobKind("backup.prune", PruneOrder, _EMPTY)
#: Deletes snapshots without pruning, for a repository that is damaged.
DROP_BACKUPS = JobKind("backup.drop", PruneOrder, _EMPTY)

#: While it runs, the ``result`` of its status is the report so far.
RUN_DRILL = JobKind("drill.run", DrillOrder, DrillReport)

PREPARE_REPLACEMENT = JobKind("replacement.prepare", Swap, _EMPTY)
#: The result is the inode of the new data.
CHECK_REPLACEMENT = JobKind("replacement.check", Swap, Inode)
SWAP_REPLACEMENT = JobKind("replacement.swap", Swap, FormerData)
DISCARD_REPLACEMENT = JobKind("replacement.discard", Swap, _EMPTY)

MEASURE_MOVE = JobKind("move.measure", MovedVolumes, MovedVolumes)
PREPARE_MOVE = JobKind("move.prepare", MovedVolumes, _EMPTY)
#: The target of a move gets the images of the tasks that will follow the volumes.
PROVIDE_IMAGES = JobKind("move.images", list[Task], _EMPTY)
SEND_MOVE = JobKind("move.send", MoveRound, ByteCount)
RECEIVE_MOVE = JobKind("move.receive", MoveRound, _EMPTY)
INSTALL_MOVE = JobKind("move.install", MovedVolume, _EMPTY)
REMOVE_MOVED = JobKind("move.remove", MovedVolumes, _EMPTY)
DISCARD_MOVE = JobKind("move.discard", MovedVolumes, _EMPTY)

PREPARE_CONVERSION = JobKind("conversion.prepare", VolumeConversion, _EMPTY)
COPY_CONVERSION = JobKind("conversion.copy", VolumeConversion, _EMPTY)
SWITCH_CONVERSION = JobKind("conversion.switch", VolumeConversion, _EMPTY)
ABORT_CONVERSION = JobKind("conversion.abort", VolumeConversion, _EMPTY)

RECEIVE_EDITS = JobKind("sync.receive", EditOrder, _EMPTY)
#: The result is empty if the edits were written, and ``changed`` if they were not because the volume has changed.
WRITE_EDITS = JobKind("sync.write", EditOrder, bytes)
DISCARD_EDITS = JobKind("sync.discard", EditOrder, _EMPTY)

LIST_REPLICAS = JobKind("replica.list", _EMPTY, list[Replica])
PREPARE_REPLICA = JobKind("replica.prepare", ReplicaOrder, _EMPTY)
#: Takes the snapshots of one moment, which the orders with the same ``set_id`` then send.
SNAPSHOT_REPLICAS = JobKind("replica.snapshot", list[ReplicaOrder], _EMPTY)
SEND_REPLICA = JobKind("replica.send", ReplicaOrder, ByteCount)
RECEIVE_REPLICA = JobKind("replica.receive", ReplicaOrder, _EMPTY)
PROMOTE_REPLICA = JobKind("replica.promote", ReplicaOrder, Epoch)
UNDO_PROMOTION = JobKind("replica.undo-promotion", ReplicaOrder, _EMPTY)
DROP_REPLICA = JobKind("replica.drop", ReplicaOrder, _EMPTY)
FORGET_REPLICA = JobKind("replica.forget", ReplicaOrder, _EMPTY)
#: Makes an outdated copy an ordinary volume under its present name.
DISOWN_REPLICA = JobKind("replica.disown", ReplicaOrder, _EMPTY)
#: The result of these three is the name under which the data is kept, if there was any.
RELEASE_REPLICA = JobKind("replica.release", ReplicaOrder, str)
SET_ASIDE = JobKind("replica.set-aside", ReplicaOrder, str)
SET_ASIDE_BY_NAME = JobKind("replica.set-aside-by-name", ReplicaOrder, str)
