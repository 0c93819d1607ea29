"""What users are told about a volume's synchronous standby. The record that says which host may write is in
``common.types.synchronous``.
"""

import enum
from datetime import datetime

import msgspec

from pyswarm.common.causes import SyncCause
from pyswarm.common.types.base import Object


class Condition(enum.Enum):
    """The state of a volume that DRBD replicates synchronously to a standby on another node, as the leader last
    saw it, such as ``current``, ``resynchronizing`` or ``degraded``.
    """

    #: The hosts are setting up, connecting, or ending the replication.
    PENDING = "pending"
    RESYNCHRONIZING = "resynchronizing"
    CURRENT = "current"
    FAILING_OVER = "failing-over"

    # In these three, the primary continues alone: no node can have the standby, the standby is down or not
    # connected, or the standby's host reports an error.
    NO_HOST = "no-host"
    DEGRADED = "degraded"
    STANDBY_ERROR = "standby-error"

    # In the remaining conditions, the volume has no primary that is known to write. In the first of them, the
    # primary's host reports an error.
    PRIMARY_ERROR = "primary-error"
    #: The primary is lost, and the standby is current, but the group cannot run there.
    BLOCKED = "blocked"
    # These have the values of ``manager.volume_data.roles.decisions.Doubt``, which describes them.
    RESTORED = "restored"
    STANDBY_OUTDATED = "standby-outdated"
    STANDBY_DOWN = "standby-down"
    STANDBY_RESTARTED = "standby-restarted"
    PRIMARY_CONNECTED = "primary-connected"
    PRIMARY_RESTARTED = "primary-restarted"


class SyncStatus(Object, frozen=True):
    """The state of a volume's synchronous replication through DRBD, such as ``current`` or ``degraded``, with
    details for users. It is stored, so that every manager can explain the volume's state.
    """

    condition: Condition = Condition.PENDING
    #: When that condition began.
    since: datetime | None = None
    #: For example a host's error, why no node can have the standby, or why the volume cannot fail over together
    #: with the volumes that must be on one node with it.
    detail: str = ""
    #: What a resynchronization has yet to send. It is stored at most every few seconds.
    out_of_sync_bytes: int = 0
    #: The size of the volume's file system, as its host has last reported it.
    size_bytes: int = 0
    #: What ``detail`` says.
    cause: SyncCause | None = msgspec.field(default=None, name="NotedCause")
