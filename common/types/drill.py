"""The request for a restore drill, its plan, and the stored results of a project's drills and rehearsals."""

import hashlib
from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version
from pyswarm.common.types.drill_order import DrillCause, DrillLevel, DrillReport


class DrillRequest(Object, frozen=True):
    """A request to drill a project. Not stored."""

    #: Whether the services with large data take part.
    includes_large: bool = False
    #: Whether the drill is a rehearsal: the copies get today's settings, and the newer images that are known.
    is_rehearsal: bool = False


class ImageChange(Object, frozen=True):
    """The image that a service has, and the image that it gets in an update. Both have a tag and a digest."""

    service: str = ""
    old: str = ""
    new: str = ""


class LeftOutService(Object, frozen=True):
    """A service of which a drill starts no copy."""

    name: str = ""
    #: A clause such as ``it needs the host's network``.
    reason: str = ""


class DrillPlan(Object, frozen=True):
    """What a drill restores and starts, and on which host, as users see it."""

    hostname: str = ""
    #: The time of each backup, by the name of its volume or path.
    backups: dict[str, datetime] = {}
    #: The names of the services that get a copy, in the order in which they start.
    services: tuple[str, ...] = ()
    #: Those of the ``services`` that have a check.
    checked: tuple[str, ...] = ()
    left_out: tuple[LeftOutService, ...] = ()
    #: What the drill does not test, and where the copy may differ from what ran, in lines for people.
    notes: tuple[str, ...] = ()
    #: Empty unless the drill has begun.
    operation_id: str = ""
    #: How many volumes and paths with data the project has; 0 if the swarm could not store that yet.
    volume_count: int = 0
    #: The services whose check is left out by their label, their data's size, a permission or the seal.
    untested: tuple[str, ...] = ()
    #: The services whose check is left out for any other reason, which fails the drill.
    blocked: tuple[str, ...] = ()
    #: For a rehearsal: the update that it tests, and those of the ``services`` that are jobs.
    images: tuple[ImageChange, ...] = ()
    jobs: tuple[str, ...] = ()


class DrillResult(Object, frozen=True):
    """The outcome of one drill. If the leader has refused the drill, the plan is empty."""

    at: datetime = EPOCH
    plan: DrillPlan = DrillPlan()
    report: DrillReport = DrillReport()

    @property
    def outcome(self) -> str:
        """``passed``, ``failed``, or ``not run`` if the drill says nothing about the backups."""
        if not self.report.error:
            return "passed"
        return "not run" if self.report.cause in (None, DrillCause.NO_ROOM, DrillCause.NOT_SEALED) else "failed"

    @property
    def is_partial(self) -> bool:
        """Whether the drill has left out a volume or a check."""
        return len(self.plan.backups) < self.plan.volume_count or bool(self.plan.untested)


class ProjectDrills(Object, frozen=True):
    """The stored record of a project's drills. ``id`` is the project's name. Cancelled drills leave no trace."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    last: DrillResult = DrillResult()
    #: The highest level that a drill of the project has reached.
    best_level: DrillLevel = DrillLevel.NONE
    #: How many drills in a row have stayed below the level that is expected of the project.
    shortfalls: int = 0
    #: The last drill whose restore has failed, until a later drill has restored the backups.
    failed_restore: DrillResult | None = None


class Rehearsal(Object, frozen=True):
    """The stored record of a project's last rehearsal of an update. ``id`` is the project's name."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    #: The outcome with the newer images.
    result: DrillResult = DrillResult()
    #: If the copy has failed: the outcome with the images that the project had, on the same backups.
    baseline: DrillReport | None = None
    #: A hash of the project's settings when the rehearsal began.
    project_key: str = ""
    is_scheduled: bool = False

    @property
    def update_id(self) -> str:
        """The ID by which ``compose update`` names the update. Another rehearsal of the same update keeps it."""
        images = " ".join(f"{change.service}={change.new}" for change in self.result.plan.images)
        return hashlib.sha256(f"{self.project_key} {images}".encode()).hexdigest()[:12]


class RehearsalInfo(Object, frozen=True):
    """A project's last rehearsal, as clients get it. Not stored."""

    rehearsal: Rehearsal
    #: Whether the project is still as it was rehearsed.
    is_current: bool
    #: Whether it is a stack, and no Compose project.
    is_stack: bool = False
