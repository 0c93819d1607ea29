"""Requests to back up or restore all data of a Compose project, and their answers. Not stored."""

from datetime import datetime

from pyswarm.common.types.base import Object


class ProjectBackupRequest(Object, frozen=True):
    """A request to back up the volumes and paths of a Compose project."""

    #: Whether it is the backup before a deployment. Only data with a schedule is then backed up, and the schedule
    #: decides on the store and the pause.
    is_for_deployment: bool = False
    store: str = ""
    #: For how long the backup may pause containers.
    max_pause_s: float = 0.0
    #: Whether it is the backup after a move from Docker Compose, of a project whose data has no schedule.
    is_first: bool = False
    #: Whether the backup waits for a slow measurement of data whose size is unknown, and does not leave it out.
    waits_for_sizes: bool = False
    #: Whether only the volumes that one task writes form a set, so that a failure affects no other task's volumes.
    is_by_task: bool = False

    @property
    def is_automatic(self) -> bool:
        """Whether the backup is made without the user asking for it: before a deployment, or after the swarm has
        taken over the project from Docker Compose. Such a backup has to leave out large data.
        """
        return self.is_for_deployment or self.is_first


class ProjectRestoreRequest(Object, frozen=True):
    """A request to restore the volumes and paths of a Compose project.

    A volume gets one of ``backups``, or the data that an earlier restore has replaced at the time ``replaced``.
    With neither, it usually gets its newest backup, up to the time ``at`` if that is set. An older backup may be
    chosen so that volumes which are written together are of one moment.
    """

    backups: tuple[str, ...] = ()
    replaced: str = ""
    at: datetime | None = None
    #: Whether the services stay stopped after the restore.
    stay_stopped: bool = False
    #: The read-only store whose backups are restored. If it is empty, the leader chooses.
    store: str = ""


class UnsentRestoreRequest(Object, frozen=True):
    """A request to bring back volumes as a failover has left them on their former host. These copies have unsent
    writes, which never reached the copy that took over.

    ``backups`` has a backup of each of the ``copies``, and is empty in a request that only asks what would be
    done.
    """

    #: The copies, each as ``NODE/VOLUME`` or ``NODE:/PATH``. ``NODE/PROJECT@ID`` stands for several.
    copies: tuple[str, ...] = ()
    #: A backup of each copy, in the same order.
    backups: tuple[str, ...] = ()


class Part(Object, frozen=True):
    """One volume or path in the backup or restore of a project's data. For a restore, ``backup_id`` names the
    backup that is used, if any. For a backup, it names the volume's newest backup so far.
    """

    #: ``HOST/NAME`` or ``HOST:/PATH``.
    volume: str = ""
    #: What a text calls the volume, without its host. If it is empty, the name is used.
    display_name: str = ""
    backup_id: str = ""
    #: The backup has all that was written before this time.
    at: datetime | None = None
    #: Why the volume is left out; empty otherwise.
    reason: str = ""
    #: Whether the reason is that the volume has too much data for an automatic backup.
    is_too_large: bool = False
    #: Whether such a volume's schedule backs it up in the background. Otherwise it gets no backups.
    is_left_to_schedule: bool = False
    #: Whether the reason is that the default schedule has found the volume too busy for any backup.
    is_too_busy: bool = False
    #: Whether the reason is that the volume's size is not known yet.
    is_unmeasured: bool = False
    #: For a backup: whether the volume has a schedule of its own, and not the swarm's default schedule.
    has_own_schedule: bool = False
    #: For a backup: the ID of the operation that backs the volume up. The previous release leaves it empty.
    operation_id: str = ""
    #: The copy with unsent data that the volume gets, with its host.
    unsent: str = ""
    #: The recorded paths that lie in that unsent data, and must not be deleted with it.
    spared: tuple[str, ...] = ()
    #: Until when that host is known to have run before the failover, if that is known.
    seen_at: datetime | None = None
    #: The host on which the volume is restored, if its own host is gone.
    new_host: str = ""
    #: What a restore's plan says about the backups of the removed volumes whose place the volume has taken, or
    #: about the unsent data.
    note: str = ""


class ProjectData(Object, frozen=True):
    """The reply to a request to back up or restore a project's data: which volumes and paths are covered, and
    which are left out.
    """

    parts: tuple[Part, ...] = ()
    left_out: tuple[Part, ...] = ()
    #: The IDs of the operations that were begun.
    operations: tuple[str, ...] = ()
    #: Names a backup, a measurement or a search that is in progress. If it is set, nothing was begun, and the
    #: client asks again.
    waits_for: str = ""
    #: What the user has to know about the operations that were begun.
    warnings: tuple[str, ...] = ()
    #: The parts that are mount points, whose backups are restored while the project is stopped.
    mount_points: tuple[str, ...] = ()
    #: The backup stores and hosts that the plan of a restore could not search for newer backups.
    unread_stores: tuple[str, ...] = ()
    #: Sentences that name the secrets which are newer than the data that a restore would put back.
    mismatches: tuple[str, ...] = ()
    #: The volumes that the backup before a deployment does not cover, because they have no backup schedule.
    unscheduled: tuple[str, ...] = ()
    #: The project that is stopped while unsent data returns. Empty unless all its services are in one project.
    project: str = ""
    #: The read-only store from which a restore takes the backups. Empty if they are this swarm's own.
    store: str = ""
