"""Keeps an error in one check of the status, or in the examination of one service, from failing the rest. Pure.

- The status then has an error of its own for that check or service, so the swarm does not look healthy.
- The problems that the check would have listed are unknown, and so must not be announced as resolved.
- A user who is limited to stacks does not get the error of a check, which may name the objects of other stacks.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import Enum

from pyswarm.common.errors import NotLeader
from pyswarm.common.runtime.failures import describe
from pyswarm.common.types import Service
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.status import Problem, ProblemKey, Severity
from pyswarm.manager.monitoring.status.nodes import INACTIVE_PROBLEM_ID, LEADER_PROBLEM_ID
from pyswarm.manager.monitoring.status.own_failures import REPORT_REMEDY, SUPPORT_COMMAND

_UNEXAMINED = "unexamined"


class Check(Enum):
    """A check of the status, with the problems that depend on it, each as ``KIND`` or ``KIND/SUBJECT``. The first
    value names the check in the ID of its own problem.
    """

    LEADER = "leader", LEADER_PROBLEM_ID
    NODES = "nodes", "node"
    HANGING_STEPS = "hanging-steps", "node"
    HANGING_REMOVALS = "hanging-removals", "node"
    NETWORKS = "networks", "network"
    TUNNELS = "tunnels", "network"
    FIREWALLS = "firewalls", "network"
    CLOCKS = "clocks", "node"
    SYNCHRONOUS_STANDBYS = "synchronous-standbys", "volume"
    MISSING_VOLUMES = "missing-volumes", "volume"
    VOLUME_SPACE = "volume-space", "volume"
    MISSING_IMAGES = "missing-images", "service"
    CERTIFICATES = "certificates", "domain"
    REQUESTS = "requests", "domain"
    FAILURES = "failures", "node"
    ELECTIONS = "elections", "swarm/elections"
    INACTIVE_NODES = "inactive-nodes", INACTIVE_PROBLEM_ID
    COPIES = "copies", "backup", "volume"
    NOTIFICATIONS = "notifications", "swarm/notify"
    DAMAGED_BACKUPS = "damaged-backups", "backup"
    DRILLS = "drills", "backup/drill"
    UNRESTORABLE_PATHS = "unrestorable-paths", "volume"
    ZONES = "zones", "domain"
    LOST_HISTORY = "lost-history", "backup", "node"
    UNSENT_DATA = "unsent-data", "volume"
    SET_ASIDE_VOLUMES = "set-aside-volumes", "volume"
    OUTDATED_COPIES = "outdated-copies", "volume"
    KEEPERS = "keepers", "node"
    UNSAVED_IMAGES = "unsaved-images", "swarm/unsaved-images"
    PROMOTIONS = "promotions", "node"
    CONFLICTS = "conflicts", "node"
    ROLLBACKS = "rollbacks", "swarm/rollback"
    # These only add hints and explanations.
    PLACEMENTS = "placements"
    HOST_LOSSES = "host-losses"
    REBALANCING = "rebalancing"
    OPERATIONS = "operations"
    UNPROTECTED_DATA = "unprotected-data"
    OPEN_PORTS = "open-ports"
    CLEAR_TRAFFIC = "clear-traffic"
    IGNORED_LIMITS = "ignored-limits"
    NEWER_IMAGES = "newer-images"
    CANARIES = "canaries"
    SUBJECTS = "subjects"

    def __init__(self, label: str, *scopes: str) -> None:
        self.label = label
        self.problem_id = f"swarm/check/{label}"
        self.scopes = scopes


class Checks:
    """Collects the errors that arise while one status is computed."""

    def __init__(self) -> None:
        #: The first error of each check and service that has failed.
        self.errors: dict[FailedObject, Exception] = {}
        self._checks: dict[Check, FailedObject] = {}
        #: The services whose health is unknown.
        self.unexamined: dict[FailedObject, Service] = {}

    @contextmanager
    def running(self, check: Check) -> Iterator[None]:
        """Encloses a check. An exception ends the block, and is then suppressed, unless it is NotLeader."""
        try:
            yield
        except NotLeader:
            raise
        except Exception as exc:  # noqa: BLE001 - it becomes a problem of the status
            self.errors.setdefault(self._checks.setdefault(check, FailedObject("check", check.label)), exc)

    @contextmanager
    def examining(self, service: Service) -> Iterator[None]:
        """Encloses the work for one service. An exception ends the block, and is then suppressed."""
        try:
            yield
        except Exception as exc:  # noqa: BLE001 - it becomes a problem of the status
            self.errors.setdefault(FailedObject("service", service.id), exc)
            self.unexamined[FailedObject("service", service.id)] = service

    def problems(self, *, is_limited: bool) -> Iterator[Problem]:
        """Yields an error for each failed check and service. ``is_limited`` says that the caller is limited to
        stacks.
        """
        for check, key in self._checks.items():
            error, detail = describe(self.errors[key])
            title = f"The check of {check.label.replace('-', ' ')} has failed"
            yield Problem(
                severity=Severity.ERROR,
                kind="swarm",
                subject_id="check",
                aspect=check.label,
                name="",
                title=title if is_limited else f"{title}: {error}",
                cause="This status lacks what the check would have found. All other checks have run.",
                detail="" if is_limited else detail,
                remedy=REPORT_REMEDY,
                commands=(SUPPORT_COMMAND,),
            )
        for key, service in self.unexamined.items():
            error, detail = describe(self.errors[key])
            yield Problem(
                severity=Severity.ERROR,
                kind="service",
                subject_id=service.id,
                aspect=_UNEXAMINED,
                name=service.spec.name,
                title=f"The health of service {service.spec.name} is unknown: {error}",
                cause="pyswarm has failed to examine the service. That does not affect its tasks.",
                detail="" if is_limited else detail,
                remedy=REPORT_REMEDY,
                commands=(SUPPORT_COMMAND,),
            )


def unexamined_id(service: Service) -> str:
    """Returns the ID of the problem that a service's health is unknown."""
    return ProblemKey("service", service.id, _UNEXAMINED).id


def is_unchecked(key: ProblemKey, listed: Sequence[Problem]) -> bool:
    """Returns whether a status with the problems ``listed`` may lack this problem only because a check has failed.
    A drained node is a problem only while a service waits for it, so that problem depends on every service.
    """
    listed_ids = {problem.id for problem in listed}
    if key.id == INACTIVE_PROBLEM_ID and any(problem.aspect == _UNEXAMINED for problem in listed):
        return True
    scopes = {key.kind, key._replace(aspect="").id}
    return any(check.problem_id in listed_ids and not scopes.isdisjoint(check.scopes) for check in Check)
