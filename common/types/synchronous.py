"""The types for a volume's synchronous standby. They are what the managers store about it, what the leader tells
the two hosts, and what these report and request.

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
    """How far DRBD replicates a volume: not at all (``OFF``), with only the host that writes to it (``ALONE``), or
    connected to a standby host that gets every write (``PAIRED``).
    """

    #: The volume is an ordinary one. The record stays, so that a former standby that returns can be told so.
    OFF = ""
    #: The primary's disk is the volume, whatever state DRBD gives it. Neither host connects.
    ALONE = "alone"
    #: Both hosts connect, and either disk may have the last write.
    PAIRED = "paired"


class Roles(Object, frozen=True):
    """Says, for a volume that DRBD replicates, which node is the primary and which the standby. A host saves the
    roles to its disk before it acts on them, and never goes back to earlier roles.
    """

    #: Rises with every change of the other fields.
    generation: Count = 0
    stage: Stage = Stage.OFF
    #: The number of the DRBD resource, which gives its device and its port.
    resource: Count = 0
    primary_id: str = ""
    #: Empty while no node can have the standby.
    standby_id: str = ""
    #: A standby whose metadata was created before this generation starts again, and is sent everything.
    full_sync_generation: Count = 0
    #: Copies from before this generation may have writes that a user has given up.
    diverged_generation: Count = 0
    #: The node whose copy is the exception to ``diverged_generation``.
    chosen_id: str = ""


class Intent(enum.Enum):
    """The change that the managers are preparing for a volume that DRBD replicates, such as making its standby
    host the primary. Neither host may open the DRBD connection meanwhile.
    """

    NONE = ""
    #: The primary disconnects, to continue without this standby.
    SEPARATE = "separate"
    #: The primary unmounts and becomes secondary, for a move. ``PROMOTE`` follows.
    DEMOTE = "demote"
    #: The standby disconnects, and becomes the primary if it has every write.
    PROMOTE = "take-over"
    #: The standby disconnects and becomes the primary, and a user has accepted that it may lack writes.
    FORCE = "force"


class Synchronous(Object, frozen=True):
    """What the managers store about a volume that DRBD replicates synchronously: which node is the primary and
    which the standby, and whether the standby has every write. The rules for changing the roles are in
    ``manager.volume_data.roles.decisions``.
    """

    roles: Roles = Roles()
    #: Rises with every granted request, new intent and new roles. A report counts only for the counter it names.
    counter: Count = 0
    #: Whether the standby has every write: the primary has seen both disks up to date, and no ``FenceRequest`` was
    #: granted since.
    is_current: bool = False
    intent: Intent = Intent.NONE
    #: Whether the record is from a backup of the swarm, and the hosts have not confirmed it. No request is granted
    #: meanwhile.
    is_restored: bool = False
    #: The node that a running move needs as the standby.
    move_target_id: str = ""
    #: When ``is_current`` last ended, by the leader's clock; None unless the standby still has the copy of that
    #: time. It is only shown to users.
    outdated_at: datetime | None = None


class SyncOrder(Object, frozen=True):
    """What the leader tells a node about a volume that DRBD replicates synchronously, such as its size, the two
    hosts' roles and their addresses. A node gets it because it is the volume's primary or standby, or has reported
    a copy of it.
    """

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
    """The role that DRBD gives a resource on one host."""

    #: The resource is not configured in the kernel.
    DOWN = ""
    SECONDARY = "secondary"
    PRIMARY = "primary"


class DrbdConnection(enum.Enum):
    """The state of DRBD's connection to the other host, reduced to the differences that matter for failover."""

    #: Only StandAlone, or no connection configured: DRBD does not connect by itself.
    STANDALONE = ""
    #: Every state that is neither of the others, also Disconnecting.
    CONNECTING = "connecting"
    #: Connected, also during a resynchronization.
    CONNECTED = "connected"


class DrbdDisk(enum.Enum):
    """The state that DRBD gives the disk of one host."""

    #: DUnknown, a resource that is down, and the passing states Attaching, Negotiating, Failed and Detaching.
    UNKNOWN = ""
    DISKLESS = "diskless"
    INCONSISTENT = "inconsistent"
    OUTDATED = "outdated"
    CONSISTENT = "consistent"
    UP_TO_DATE = "up-to-date"


class DrbdCopy(Object, frozen=True):
    """The state of a host's copy of a volume that DRBD replicates, such as its DRBD role, connection and disk
    state, and whether it is mounted. The fields that come from DRBD were all read at the same moment.
    """

    #: The roles as the host has saved them. They outlast the copy's data, until the volume is removed.
    roles: Roles = Roles()
    #: Whether the host has the image file with the volume's data.
    has_image: bool = False
    #: The generation in which DRBD's metadata was created here; 0 without metadata.
    metadata_generation: Count = 0
    role: Role = Role.DOWN
    connection: DrbdConnection = DrbdConnection.STANDALONE
    disk: DrbdDisk = DrbdDisk.UNKNOWN
    peer_disk: DrbdDisk = DrbdDisk.UNKNOWN
    #: Whether DRBD has frozen the volume's I/O.
    is_suspended: bool = False
    #: Whether the file system is mounted: from DRBD's device if there is metadata, and else from the image.
    is_mounted: bool = False
    #: Whether a running container or a job uses the mount.
    is_in_use: bool = False
    #: The size of the file system if it is mounted from DRBD's device, and else the size of the image.
    size_bytes: Count = 0
    #: What a resynchronization has yet to send.
    out_of_sync_bytes: Count = 0
    #: Why the last step has failed; empty once one succeeds or none is left.
    error: str = ""


class SyncReport(Object, frozen=True):
    """A host's report to the leader of the state of its copy of a volume that DRBD replicates.

    The host read that state after it got the leader's ``SyncOrder`` with this ``counter``, and not in the middle
    of an action such as mounting or connecting.
    """

    uid: str = ""
    name: str = ""
    #: 0 if the host has had no order for the volume since its daemon started.
    counter: Count = 0
    copy: DrbdCopy = DrbdCopy()


class FenceRequest(Object, frozen=True):
    """A host's request that the managers record that the standby copy of a DRBD volume may lack writes, so that
    the standby no longer counts as up to date. A host sends it before it writes on without the standby, and before
    it connects DRBD. The managers take the requesting node from its certificate.
    """

    uid: str = ""
    #: Whether the agent asks, before it connects. Otherwise DRBD's fence-peer handler asks.
    is_for_connect: bool = False
    #: The generation of the roles that the host has saved. It is needed only to connect.
    generation: Count = 0


class FenceVerdict(enum.Enum):
    """The managers' decision when a host asks whether it may write to a DRBD volume without its standby, or
    connect to the other host: it may, it may not because another host is the primary, or it has to ask again.
    """

    #: Ask again, as after any error.
    RETRY = ""
    #: The record is committed. The handler exits with 4, or the agent connects.
    GRANTED = "granted"
    #: Another host is the primary. The handler exits with 1, which leaves I/O frozen.
    REFUSED = "refused"


class FenceAnswer(Object, frozen=True):
    """The managers' reply to a host that has asked whether it may write to a DRBD volume without its standby, or
    connect to the other host.
    """

    verdict: FenceVerdict = FenceVerdict.RETRY
