"""The plan that says what happens to services and data if a host is lost. Not stored."""

from datetime import datetime
from enum import StrEnum

from pyswarm.common.types.base import Object


class LossOutcome(StrEnum):
    """What becomes of a service that has tasks or data on a lost host."""

    #: The service continues on other hosts, without any command.
    CONTINUES = "continues"
    #: The service continues after ``node failover``, usually from copies of its volumes.
    FAILOVER = "failover"
    #: The service cannot continue.
    BLOCKED = "blocked"


class DrainEffect(StrEnum):
    """What a drain of a host, without ``--move-data``, does to a service until the host is active again."""

    NONE = "none"
    FEWER_TASKS = "fewer-tasks"
    DOWN = "down"


class LossObstacle(Object, frozen=True, omit_defaults=False):
    """Why something cannot continue after the loss of a host, and what to change. Both are phrases without a full
    stop.
    """

    cause: str = ""
    remedy: str = ""
    #: Whether the obstacle is uncertain, because a host that might take over has not answered.
    is_unknown: bool = False


class VolumePlan(Object, frozen=True, omit_defaults=False):
    """The plan for one volume of a lost host: whether it is replaced by its standby (a copy on another node), by a
    backup or by an empty volume, and how many seconds of writes that loses.
    """

    volume_id: str = ""
    name: str = ""
    #: The kind of the copy: ``standby``, ``backup``, or ``cache`` for a volume that starts without data. Empty if
    #: no copy can be used.
    source: str = ""
    backup_id: str = ""
    #: The copy has all that was written before this time. None for a copy that lacks nothing, for a cache, and if
    #: no copy can be used.
    copied_at: datetime | None = None
    #: How many seconds of writes are lost: from ``copied_at`` until now, unless the host is known to have stopped
    #: writing earlier.
    loss_s: int = 0
    #: The restore or failover that is already replacing the volume.
    operation_id: str = ""
    #: Another host that is down, and has a newer copy.
    newer_hostname: str = ""
    #: Whether the copy is a synchronous standby with every acknowledged write.
    is_current: bool = False
    #: Whether the copy is a synchronous standby that may lack acknowledged writes. DRBD tells nobody when a
    #: standby's disk fails, so the copy may even be older than ``copied_at``.
    is_in_doubt: bool = False
    #: Whether a task writes this volume together with another volume whose copy is of another moment.
    is_mixed: bool = False
    #: The ``loss_s`` with ``--consistent``, if that chooses other copies.
    consistent_loss_s: int | None = None
    #: The size of the backup if it has large data, and else 0.
    large_bytes: int = 0
    #: How long the restore of that data is expected to take; None if no rate was measured.
    restore_s: int | None = None
    #: The name or, for an anonymous volume, its service and mount.
    display_name: str = ""
    #: Empty unless all services that keep data in the volume are in one project or stack.
    project: str = ""
    #: The size of the volume's newest backup, or else its fixed size.
    size_bytes: int = 0

    @property
    def is_cache(self) -> bool:
        """Whether the user has declared the volume's data to be a disposable cache, so that the volume starts
        empty on its new host.
        """
        return self.source == "cache"


class GroupPlan(Object, frozen=True, omit_defaults=False):
    """The plan for volumes of a lost host that must go to one node, together with the services that mount them. It
    has either that node or a ``problem``.
    """

    volumes: tuple[VolumePlan, ...] = ()
    service_ids: tuple[str, ...] = ()
    node_id: str = ""
    hostname: str = ""
    problem: LossObstacle | None = None
    #: Whether the group fails over without a command.
    is_automatic: bool = False


class ServicePlan(Object, frozen=True, omit_defaults=False):
    """The plan for one service that has tasks or data on a lost host."""

    service_id: str = ""
    name: str = ""
    outcome: LossOutcome = LossOutcome.CONTINUES
    #: The hosts to which the tasks go. The scheduler may choose other hosts for tasks without data.
    hostnames: tuple[str, ...] = ()
    #: The names of its volumes on the host.
    volumes: tuple[str, ...] = ()
    #: Whether the service is stopped, scaled to zero or has ended, so that only its data moves.
    is_idle: bool = False
    #: Set if the service is blocked, or continues with fewer tasks.
    problem: LossObstacle | None = None
    notes: tuple[str, ...] = ()
    #: The plan in words that follow the service's name. Set in replies only.
    text: str = ""
    #: The service's project or stack. Set in replies only.
    project: str = ""
    if_drained: DrainEffect = DrainEffect.NONE


class HostLossPlan(Object, frozen=True, omit_defaults=False):
    """The plan for the loss of one host: what would happen if the host were lost now, or what is left to do if it
    ``is_down``.
    """

    node_id: str = ""
    hostname: str = ""
    is_down: bool = False
    #: Set if the remaining managers have no quorum.
    quorum: LossObstacle | None = None
    services: tuple[ServicePlan, ...] = ()
    groups: tuple[GroupPlan, ...] = ()
    #: The domains that resolve to this host only.
    domains: tuple[str, ...] = ()
    #: The backup stores and hosts that could not be searched for newer backups. Set in replies only.
    unread_stores: tuple[str, ...] = ()
    #: Sentences that name the files that have differed from a backup, and the secrets that are newer than a copy.
    #: Set in replies only.
    mismatches: tuple[str, ...] = ()
    #: The plan in one sentence. Set in replies only.
    summary: str = ""
    #: Identifies the plan, so that a user's confirmation applies to no other. Set in replies only.
    token: str = ""

    @property
    def blocked(self) -> list[ServicePlan]:
        """The services that cannot continue."""
        return [service for service in self.services if service.outcome is LossOutcome.BLOCKED]

    @property
    def is_survivable(self) -> bool:
        """Whether everything can continue after the loss of the host: the managers keep their quorum, no service
        is blocked, and no domain resolves only to this host.
        """
        return self.quorum is None and not self.blocked and not self.domains
