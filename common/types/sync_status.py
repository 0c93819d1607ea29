"""What users are told about a synchronous standby. It decides nothing about the volume's data."""

import enum
from datetime import datetime

from pyswarm.common.types.base import Object


class Condition(enum.Enum):
    """The state of a volume with a synchronous standby, as the leader last saw it."""

    #: The hosts are setting up, connecting, or ending the replication.
    PENDING = "pending"
    RESYNCHRONIZING = "resynchronizing"
    CURRENT = "current"
    FAILING_OVER = "failing-over"

    # The primary continues alone.
    NO_HOST = "no-host"
    DEGRADED = "degraded"
    STANDBY_ERROR = "standby-error"

    # Nothing is written.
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
    """It is stored, so that every manager can explain the volume."""

    condition: Condition = Condition.PENDING
    #: When that condition began.
    since: datetime | None = None
    #: A host's error, why no node can have the standby, or why the group cannot fail over.
    detail: str = ""
    #: What a resynchronization has yet to send. It is stored at most every few seconds.
    out_of_sync_bytes: int = 0
    #: Of the file system, as its host has last reported it.
    size_bytes: int = 0
