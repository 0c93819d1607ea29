"""A volume's synchronous standby: the managers' record, what a host is told, what it reports, and what it asks.

The protocol is in docs/design/failover.md.
"""

import enum
from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object

#: A number that a node reports. The limit leaves room for counting on.
Count = Annotated[int, msgspec.Meta(ge=0, lt=2**62)]


class Stage(enum.Enum):
    """How the two hosts of a volume relate."""

    #: An ordinary volume. The record stays, so that a former standby that returns can be told.
    OFF = ""
    #: The primary's disk is the volume, whatever state DRBD gives it. Neither host connects.
    ALONE = "alone"
    #: Both hosts connect, and either disk may have the last write.
    PAIRED = "paired"


class Roles(Object, frozen=True):
    """Which host is what. A host saves them before it acts on them, and never goes back to earlier ones."""

    #: Rises with every change of the other fields.
    generation: Count = 0
    stage: Stage = Stage.OFF
    #: The number of the DRBD resource, which gives its device and its port.
    resource: Count = 0
    primary_id: str = ""
    #: Empty while no node can have it.
    standby_id: str = ""
    #: A standby whose metadata was created before this generation starts again, and is sent everything.
    full_sync_generation: Count = 0
    #: Copies from before this generation may have writes that a user has given up, except that of ``chosen_id``.
    diverged_generation: Count = 0
    chosen_id: str = ""


class Intent(enum.Enum):
    """The change of roles that the managers are preparing. No host may connect meanwhile."""

    NONE = ""
    #: The primary disconnects, to continue without this standby.
    SEPARATE = "separate"
    #: The primary unmounts and becomes secondary, for a move. ``TAKE_OVER`` follows.
    DEMOTE = "demote"
    #: The standby disconnects, and becomes the primary if it has every write.
    TAKE_OVER = "take-over"
    #: The same, but a user has accepted that it may lack writes.
    FORCE = "force"


class Synchronous(Object, frozen=True):
    """The stored record. Only ``manager.volume_data.roles.decisions`` makes new ones."""

    roles: Roles = Roles()
    #: Rises with every granted request, new intent and new roles. A report counts only for the counter it names.
    counter: Count = 0
    #: The primary has seen both disks up to date, and no request was granted since.
    is_current: bool = False
    intent: Intent = Intent.NONE
    #: The record is from a backup of the swarm, and the hosts have not confirmed it. Nothing is granted.
    is_restored: bool = False
    #: The node that a running move needs as the standby.
    move_target_id: str = ""
    #: When ``is_current`` last ended, by the leader's clock; None unless the standby still has that copy. Only
    #: for users.
    outdated_at: datetime | None = None


class SyncOrder(Object, frozen=True):
    """What a node is told about a volume: as its primary, its standby, or because it has reported a copy."""

    uid: str = ""
    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"
    labels: dict[str, str] = {}
    state: Synchronous = Synchronous()
    #: The replication addresses of this node and of the other one; the second is empty without a standby.
    address: str = ""
    peer_address: str = ""


class Role(enum.Enum):
    """DRBD's role of a resource on a host."""

    #: The resource is not configured in the kernel.
    DOWN = ""
    SECONDARY = "secondary"
    PRIMARY = "primary"


class DrbdConnection(enum.Enum):
    """DRBD's connection states, as far as they differ for the protocol."""

    #: Only StandAlone, or no connection configured: DRBD does not connect by itself.
    STANDALONE = ""
    #: Every state that is neither of the others, also Disconnecting.
    CONNECTING = "connecting"
    #: Connected, also during a resynchronization.
    CONNECTED = "connected"


class DrbdDisk(enum.Enum):
    """DRBD's disk states."""

    #: DUnknown, a resource that is down, and the passing states Attaching, Negotiating, Failed and Detaching.
    UNKNOWN = ""
    DISKLESS = "diskless"
    INCONSISTENT = "inconsistent"
    OUTDATED = "outdated"
    CONSISTENT = "consistent"
    UP_TO_DATE = "up-to-date"


class DrbdCopy(Object, frozen=True):
    """What a host has of a volume. DRBD's fields are from one reading."""

    #: As saved on the host. They outlast the copy's data, until the volume is removed.
    roles: Roles = Roles()
    has_image: bool = False
    #: The generation in which DRBD's metadata was created here; 0 without metadata.
    metadata_generation: Count = 0
    role: Role = Role.DOWN
    connection: DrbdConnection = DrbdConnection.STANDALONE
    disk: DrbdDisk = DrbdDisk.UNKNOWN
    peer_disk: DrbdDisk = DrbdDisk.UNKNOWN
    #: DRBD has frozen its I/O.
    is_suspended: bool = False
    #: The file system is mounted: from DRBD's device if there is metadata, and else from the image.
    is_mounted: bool = False
    #: A running container or a job uses the mount.
    is_in_use: bool = False
    #: Of the file system where it is mounted, and else of the image.
    size_bytes: Count = 0
    #: What a resynchronization has yet to send.
    out_of_sync_bytes: Count = 0
    #: Why the last step has failed; empty once one succeeds or none is left.
    error: str = ""


class SyncReport(Object, frozen=True):
    """A host's copy, read after it got the order with this ``counter``, and between two steps."""

    uid: str = ""
    name: str = ""
    #: 0 if the host has had no order for the volume since its daemon started.
    counter: Count = 0
    copy: DrbdCopy = DrbdCopy()


class FenceRequest(Object, frozen=True):
    """Asks the managers to record that the standby may lack writes. They take the node from its certificate."""

    uid: str = ""
    #: From the agent, before it connects. Otherwise it is from DRBD's fence-peer handler.
    is_for_connect: bool = False
    #: Of the roles that the host has saved. Needed only to connect.
    generation: Count = 0


class FenceVerdict(enum.Enum):
    """The answer to a ``FenceRequest``."""

    #: Ask again, as after any error.
    RETRY = ""
    #: It is committed. The handler exits with 4, or the agent connects.
    GRANTED = "granted"
    #: Another host is the primary. The handler exits with 1, which leaves I/O frozen.
    REFUSED = "refused"


class FenceAnswer(Object, frozen=True):
    """The reply to a ``FenceRequest``."""

    verdict: FenceVerdict = FenceVerdict.RETRY
