"""The plan for restoring the volumes of lost nodes. Not stored."""

from datetime import datetime

from pyswarm.common.types.base import Object


class LostNode(Object, frozen=True):
    """A node that is not ready, or that was removed while slots had data on it."""

    id: str
    hostname: str = ""
    is_removed: bool = False


class PlannedRestore(Object, frozen=True):
    """A lost volume, called ``HOST/NAME``, with the backup and the node to restore it from and on; or else the
    ``problem``. ``operation_id`` is set once the restore has begun."""

    volume_id: str
    name: str
    backup_id: str = ""
    backup_at: datetime | None = None
    node_id: str = ""
    hostname: str = ""
    problem: str = ""
    operation_id: str = ""
    #: A task writes it together with a volume whose copy is of another moment.
    is_mixed: bool = False
    #: The time of its copy with ``--consistent``, if that chooses other copies.
    consistent_at: datetime | None = None


class RecoveryPlan(Object, frozen=True):
    """What a recovery does, or has begun."""

    nodes: tuple[LostNode, ...] = ()
    volumes: tuple[PlannedRestore, ...] = ()
