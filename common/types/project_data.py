"""Requests to back up or restore all data of a Compose project, and their answers. Not stored."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import Object, Since


class ProjectBackupRequest(Object, frozen=True):
    """Before a deployment, only data with a schedule is backed up, and that says where to and with what pause."""

    is_for_deployment: bool = False
    store: str = ""
    max_pause_s: float = 0.0
    #: The backup after a move from Docker Compose, of a project whose data has no schedule.
    is_first: Annotated[bool, Since(6)] = False

    @property
    def is_automatic(self) -> bool:
        """Whether the user has not asked for the backup, so that it has to spare large data."""
        return self.is_for_deployment or self.is_first


class ProjectRestoreRequest(Object, frozen=True):
    """Chooses what each volume gets: one of ``backups``, or the data that a restore has ``replaced`` at that time,
    or else its newest backup up to the time ``at``."""

    backups: tuple[str, ...] = ()
    replaced: str = ""
    at: datetime | None = None
    #: The services are not started again.
    stay_stopped: bool = False


class UnsentRestoreRequest(Object, frozen=True):
    """Names the unsent data of one task as ``NODE/VOLUME`` or ``NODE:/PATH``, and a backup of each in the same
    order. A request for the plan has no backups."""

    copies: tuple[str, ...] = ()
    backups: tuple[str, ...] = ()


class Part(Object, frozen=True):
    """A volume or path with its host. Its backup has all that was written before ``at``."""

    volume: str = ""
    backup_id: str = ""
    at: datetime | None = None
    #: Why nothing is done with it; empty otherwise.
    reason: str = ""
    #: The unsent data that it gets, with its host.
    unsent: str = ""
    #: The recorded paths that lie in that unsent data, and must not be deleted with it.
    spared: tuple[str, ...] = ()
    #: The host on which it is restored, if its own host is gone.
    new_host: str = ""


class ProjectData(Object, frozen=True):
    """What a backup or a restore covers."""

    parts: tuple[Part, ...] = ()
    left_out: tuple[Part, ...] = ()
    #: The IDs of the operations that were begun.
    operations: tuple[str, ...] = ()
    #: Nothing was begun, as this backup or measuring is in progress: ask again.
    waits_for: str = ""
    #: The parts that are mount points, whose backups are restored while the project is stopped.
    mount_points: tuple[str, ...] = ()
    #: The project that is stopped while unsent data returns. Empty unless all its services are in one project.
    project: str = ""
