"""The identity of a volume's data, and the states of its copies on hosts.

docs/adr/0013-data-has-an-identity.md has the rules.
"""

import enum
from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object

#: For how long the trash keeps a deleted volume, unless the swarm's settings say otherwise.
DEFAULT_TRASH_S = 7 * 24 * 3600


class CopyState(enum.Enum):
    """The state of what a host has under one volume name or path. Each copy has exactly one state. Not stored."""

    #: The copy that tasks mount.
    CURRENT = "current"
    #: A replica on another host that is ready to take over.
    STANDBY = "standby"
    #: A copy that a restore has not completed.
    INCOMING = "incoming"
    #: Old data that still has the volume's name, although the volume has continued on another host.
    OUTDATED = "outdated"
    #: Data that is kept under another name, or in the trash. ``SetAside`` says why.
    SET_ASIDE = "set-aside"
    #: Data that Docker Compose has taken back from the swarm.
    MOVED_OUT = "moved-out"
    #: A volume of which the swarm knows nothing.
    UNMANAGED = "unmanaged"


class SetAsideReason(enum.Enum):
    """Why a copy was set aside."""

    #: The volume has continued on another host from an older copy, so this copy may have writes that it lacks.
    UNSENT = "unsent"
    #: A restore has given the volume other data.
    REPLACED = "replaced"
    #: The copy was a standby, and may be the last copy of some writes.
    STANDBY = "standby"
    #: A user has deleted the volume, and the copy has come back from the trash to be swapped in.
    DELETED = "deleted"


class SetAside(Object, frozen=True):
    """Records whose data a copy has, and why, when and by which operation the copy was set aside."""

    reason: SetAsideReason = SetAsideReason.UNSENT
    #: When the data stopped being current. For unsent data that is the failover, and not the host's return.
    at: datetime = EPOCH
    #: For unsent data, until when its host is known to have run before the failover. None if it is not known.
    seen_at: datetime | None = None
    #: The operation that the user has started, such as a node's failover or a project's restore. Copies with the
    #: same ID belong together. Empty if it is not known, or if no operation was involved.
    operation_id: str = ""
    #: The identity (``Volume.uid``) of the volume that had this data. Empty if it is not known.
    uid: str = ""
    #: The name or path of that volume.
    name: str = ""
    #: Whether ``volume restore-unsent`` has given the volume this data again. Only the managers' records have it.
    is_returned: bool = False


class Provenance(Object, frozen=True):
    """Records for whom a volume was made, and whether a file has called it external."""

    #: The stack or Compose project for which the swarm or Docker Compose has made the volume. Empty if somebody
    #: else has made the volume, or if nothing shows who has.
    made_for: str = ""
    #: Whether any deployed file has declared the volume external. It is never reset.
    is_external: bool = False


class Predecessor(Object, frozen=True):
    """Names a removed volume whose place a project's new volume has taken, and says until when it existed."""

    uid: str = ""
    name: str = ""
    removed_at: datetime = EPOCH


class MovedAway(Object, frozen=True):
    """A host's mark on a path that has continued on another host, so that its own files there are outdated."""

    #: Until when the files were current, by the leader's clock.
    at: datetime = EPOCH
    #: The host that has the path now.
    hostname: str = ""

    def is_after(self, recorded_at: datetime | None) -> bool:
        """Returns whether the path has left after a restored swarm had recorded it on this host. ``recorded_at``
        is None if the record is not from the swarm's backup, so that the swarm knows of all moves.
        """
        return recorded_at is not None and self.at > recorded_at


class TrashEntry(Object, frozen=True):
    """A deleted volume in the trash of a host. The managers do not store it."""

    #: Tells apart the entries of one name.
    id: str = ""
    name: str = ""
    labels: dict[str, str] = {}
    #: The identity that the volume had. Empty if the managers had no record, or took no part in the deletion.
    uid: str = ""
    deleted_at: datetime = EPOCH
    #: When the entry is deleted, if its disk stays as full as it is.
    expires_at: datetime = EPOCH
    #: If the entry's disk is short of room: the age from which a large entry may be deleted. Otherwise 0.
    grace_s: int = 0
    #: The disk space that the entry takes; 0 until the host has measured it.
    disk_bytes: int = 0
    #: The size and file system of a volume with a size; 0 and empty for a plain volume.
    size_bytes: int = 0
    file_system: str = ""
    #: Set if the volume had been set aside before it was deleted. It is set aside again when it is undeleted.
    set_aside: SetAside | None = None
    #: The managers fill in the node.
    node_id: str = ""
    hostname: str = ""
    #: The replica and mount of an anonymous volume. The managers fill it in for a volume that had a record.
    display_name: str = ""
    #: In a list for clients: the reference to all that was deleted with the entry, while the trash has all of it.
    deletion: str = ""


class Undeletion(Object, frozen=True):
    """The order for a node to turn an entry of its trash into a volume again. Repeating the order is harmless."""

    entry_id: str = ""
    #: The name that the volume gets, which must be free.
    name: str = ""
    #: If given, the volume comes back as a copy that is set aside, for example to be swapped in afterwards.
    set_aside: SetAside | None = None
