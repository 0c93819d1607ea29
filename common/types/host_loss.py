"""The plan for the loss of a host. Not stored."""

from datetime import datetime
from enum import StrEnum

from pyswarm.common.types.base import Object


class LossOutcome(StrEnum):
    """What becomes of a service that has tasks or data on the host."""

    #: On other hosts, without any command.
    CONTINUES = "continues"
    #: From copies of its volumes, after ``node failover``.
    FAILOVER = "failover"
    BLOCKED = "blocked"


class LossObstacle(Object, frozen=True, omit_defaults=False):
    """Why something cannot continue, and what to change. Both are phrases without a full stop."""

    cause: str = ""
    remedy: str = ""
    #: A host has not answered, and may turn out to be able.
    is_unknown: bool = False


class VolumePlan(Object, frozen=True, omit_defaults=False):
    """A volume of the host, and the copy that replaces it."""

    volume_id: str = ""
    name: str = ""
    #: ``standby``, ``backup``, or ``cache`` for one that starts without data; empty if no copy can be used.
    source: str = ""
    backup_id: str = ""
    #: The copy has all that was written before this time. None for one that lacks nothing.
    copied_at: datetime | None = None
    #: The time from then until the host was last seen, or until now if it is up.
    loss_s: int = 0
    #: The restore or failover that is already replacing it.
    operation_id: str = ""
    #: Another host that is down, and has a newer copy.
    newer_hostname: str = ""
    #: The copy is a synchronous standby with every acknowledged write.
    is_current: bool = False
    #: The copy is a synchronous standby without that assurance. DRBD tells nobody when a standby's disk fails, so
    #: it may be older than ``copied_at``.
    is_in_doubt: bool = False
    #: A task writes it together with a volume whose copy is of another moment.
    is_mixed: bool = False
    #: The ``loss_s`` with ``--consistent``, if that chooses other copies.
    consistent_loss_s: int | None = None

    @property
    def is_cache(self) -> bool:
        """Whether its data is discarded."""
        return self.source == "cache"


class GroupPlan(Object, frozen=True, omit_defaults=False):
    """Volumes that go to one node together with the services that mount them. It has a node or a ``problem``."""

    volumes: tuple[VolumePlan, ...] = ()
    service_ids: tuple[str, ...] = ()
    node_id: str = ""
    hostname: str = ""
    problem: LossObstacle | None = None
    #: It fails over without a command.
    is_automatic: bool = False


class ServicePlan(Object, frozen=True, omit_defaults=False):
    """A service that has tasks or data on the host."""

    service_id: str = ""
    name: str = ""
    outcome: LossOutcome = LossOutcome.CONTINUES
    #: Where the tasks go. The scheduler may choose other hosts for those without data.
    hostnames: tuple[str, ...] = ()
    #: The names of its volumes on the host.
    volumes: tuple[str, ...] = ()
    #: It is stopped, scaled to zero or has ended, so only its data moves.
    is_idle: bool = False
    #: Set if it is blocked, or continues with fewer tasks.
    problem: LossObstacle | None = None
    notes: tuple[str, ...] = ()
    #: All of this in words, to follow the service's name. Set in replies only.
    text: str = ""


class HostLossPlan(Object, frozen=True, omit_defaults=False):
    """What happens if a host is lost now, or what is left to do if it ``is_down``."""

    node_id: str = ""
    hostname: str = ""
    is_down: bool = False
    #: Set if the other managers are no majority.
    quorum: LossObstacle | None = None
    services: tuple[ServicePlan, ...] = ()
    groups: tuple[GroupPlan, ...] = ()
    #: The domains that resolve to this host only.
    domains: tuple[str, ...] = ()
    #: ``node failover`` is refused until all managers are upgraded.
    needs_upgrade: bool = False
    #: The plan in one sentence. Set in replies only.
    summary: str = ""
    #: Lets a confirmation apply to this plan only. Set in replies only.
    token: str = ""

    @property
    def blocked(self) -> list[ServicePlan]:
        """The services that cannot continue."""
        return [service for service in self.services if service.outcome is LossOutcome.BLOCKED]

    @property
    def is_survivable(self) -> bool:
        """Whether the swarm, all services and all domains continue."""
        return self.quorum is None and not self.blocked and not self.domains
