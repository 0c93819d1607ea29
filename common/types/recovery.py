"""The plan for restoring the volumes of lost nodes. Not stored."""

from datetime import datetime

from pyswarm.common.types.base import Object


class LostNode(Object, frozen=True):
    """A node whose volumes may need to be restored on other nodes: it is down, and not only because its Docker
    Engine is, or it was removed while services had data on it.
    """

    id: str
    hostname: str = ""
    is_removed: bool = False


class PlannedRestore(Object, frozen=True):
    """The plan for one lost volume: the backup to restore and the node to restore it on, or else the ``problem``
    that prevents a restore.
    """

    volume_id: str
    #: ``HOST/NAME`` of the lost volume.
    name: str
    backup_id: str = ""
    backup_at: datetime | None = None
    node_id: str = ""
    hostname: str = ""
    problem: str = ""
    #: Set once the restore has begun.
    operation_id: str = ""
    #: Whether a task writes this volume together with another volume whose copy is of another moment.
    is_mixed: bool = False
    #: The time of its copy with ``--consistent``, if that chooses other copies.
    consistent_at: datetime | None = None


class RecoveryPlan(Object, frozen=True):
    """The plan for restoring the volumes of lost nodes from their backups, including the restores that have
    begun.
    """

    nodes: tuple[LostNode, ...] = ()
    volumes: tuple[PlannedRestore, ...] = ()
    #: The backup stores and hosts that could not be searched for newer backups.
    unread_stores: tuple[str, ...] = ()
    #: Sentences that name the secrets which are newer than the backups.
    mismatches: tuple[str, ...] = ()
