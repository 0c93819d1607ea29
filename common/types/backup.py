"""Backups of volumes, and the orders with which nodes make and read them."""

import enum
from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.types.backup_store import Repository, RepositoryGrant
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.volume import ImageMount, VolumeSettings

_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class BackupSpec(Object, frozen=True):
    """The volume as it was when it was backed up. ``labels`` have its stack."""

    name: str = ""
    hostname: str = ""
    labels: dict[str, str] = {}
    settings: VolumeSettings = VolumeSettings()
    image_mount: Annotated[ImageMount | None, Since(4)] = None


class Snapshot(Object, frozen=True):
    """A restic snapshot: the size of its files, and by how much its repository grew. A node reports this."""

    id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size_bytes: _Bytes = 0
    added_bytes: _Bytes = 0
    #: How many device files were left out.
    skipped_devices: _Bytes = 0
    #: What the files take of a disk, where holes and further hard links take nothing; 0 if it is not known.
    disk_bytes: Annotated[_Bytes, Since(6)] = 0


class BackupState(enum.Enum):
    """What is known of a backup's data. A ``SUSPECT`` one shares its repository with damage, and was not read
    since that was found."""

    GOOD = "good"
    SUSPECT = "suspect"
    DAMAGED = "damaged"
    MISSING = "missing"


class Backup(Object, frozen=True):
    """The managers' record of a backup. Retention goes by these, never by what a repository lists, which a node
    could have filled with false snapshots."""

    id: str
    snapshot: Snapshot
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: Annotated[BackupSpec, Since(3)] = BackupSpec()
    repository: Repository = Repository()
    #: All that was written before this time is in the backup.
    started_at: datetime = EPOCH
    verified_at: datetime | None = None
    #: Only scheduled backups expire.
    is_scheduled: bool = False
    #: Users no longer see it. The record stays until its data is deleted.
    is_removed: bool = False
    state: Annotated[BackupState, Since(4)] = BackupState.GOOD
    #: restic would reuse the damaged data, so the repository gets no further backup.
    is_repository_damaged: Annotated[bool, Since(4)] = False
    #: When the backup, or a part of its repository, was last examined.
    checked_at: Annotated[datetime | None, Since(4)] = None
    #: How many parts of its repository were read by then, which decides on the next one.
    checked_parts: Annotated[int, Since(4)] = 0

    @property
    def is_good(self) -> bool:
        """Whether it counts as a copy of its volume."""
        return not self.is_removed and self.state is BackupState.GOOD

    #: Made by the swarm's default schedule.
    is_default: Annotated[bool, Since(4)] = False
    #: That of the volume's ``Survey`` before a default backup, or one of a set.
    fingerprint: Annotated[str, Since(4)] = ""
    #: When the volume was last found to have that fingerprint still.
    unchanged_at: Annotated[datetime | None, Since(4)] = None
    #: Set on a default backup whose volume was removed.
    expires_at: Annotated[datetime | None, Since(4)] = None
    #: Takes the place of a ``started_at`` that was found to be in the future. That stays as it is, since the clock
    #: that found it so may have been the wrong one.
    redated_at: Annotated[datetime | None, Since(5)] = None
    #: The backups that show the same moment, this one among them: the ``started_at`` of each, by its volume's
    #: ``uid``. That of an unchanged volume is an earlier one, and so in several sets. Empty if it was made alone.
    backup_set: Annotated[dict[str, datetime], Since(5)] = {}
    #: Set on a copy that a further host has of a backup: that backup's ID, whose own record may be gone.
    copy_of: Annotated[str, Since(5)] = ""
    #: Only this copy ``is_removed``, or another one stands for the backup's removal.
    is_dropped: Annotated[bool, Since(5)] = False
    #: Made before a deployment. It expires once no project's history names it, unless it is its volume's newest.
    is_for_deployment: Annotated[bool, Since(5)] = False

    @property
    def expires_with_volume(self) -> bool:
        """Whether nobody has asked for it, so that it goes a week after its volume."""
        return self.is_default or self.is_for_deployment

    @property
    def original_id(self) -> str:
        """The ID that users know, which all copies share."""
        return self.copy_of or self.id

    @property
    def may_be_intact(self) -> bool:
        """Whether it is good, or only waits to be verified."""
        return not self.is_removed and self.state in (BackupState.GOOD, BackupState.SUSPECT)

    @property
    def made_at(self) -> datetime:
        """The time by which backups are ordered."""
        return self.redated_at or self.started_at

    @property
    def fresh_at(self) -> datetime:
        """The latest time at which the volume is known to have had no other data."""
        return self.unchanged_at or self.made_at


class Survey(Object, frozen=True):
    """The disk space of a volume's files, and a hash that changes with any of them. A node reports this."""

    size_bytes: _Bytes = 0
    #: Empty if the files could not be listed.
    fingerprint: Annotated[str, msgspec.Meta(max_length=64)] = ""


class BackupResult(Object, frozen=True):
    """A backup, and for how long containers were paused for it. Without a ``snapshot`` that was too short."""

    snapshot: Snapshot | None = None
    error: str = ""
    pause_s: float = 0.0
    #: The first few paths that restic will not restore as they were, and how many there are.
    altered: Annotated[tuple[Annotated[str, msgspec.Meta(max_length=200)], ...], msgspec.Meta(max_length=3)] = ()
    altered_count: _Bytes = 0


class BackupOrder(Object, frozen=True):
    """Has a node back up one of its volumes. With a ``max_pause_s`` of 0 it pauses no container."""

    volume: str
    grant: RepositoryGrant
    max_pause_s: float = 0.0
    #: The node answers with a ``BackupResult`` in place of a ``Snapshot``.
    reports_pause: bool = False
    #: Of a path: ``Volume.mount_point``.
    mount_point: str = ""
    #: The node makes no temporary copy of more data than this; 0 is no limit.
    max_size_bytes: int = 0


class BackupSetOrder(Object, frozen=True):
    """Has a node back up volumes at one moment. The keys are their names."""

    grants: dict[str, RepositoryGrant]
    max_pause_s: float = 0.0
    #: A volume that still has this fingerprint needs no new backup.
    fingerprints: dict[str, str] = {}
    #: The operation's previous job has copied the volumes, and only those copies may be stored.
    is_captured: bool = False
    #: Of paths: ``Volume.mount_point``.
    mount_points: dict[str, str] = {}
    #: As ``BackupOrder.max_size_bytes``.
    max_sizes_bytes: dict[str, int] = {}


class BackupSetResult(Object, frozen=True):
    """What became of each volume, by name. If the pause was too short for one, no other is ``made``."""

    made: dict[str, BackupResult] = {}
    unchanged: tuple[str, ...] = ()
    errors: dict[str, str] = {}


class ReadOrder(Object, frozen=True):
    """Has a node read a backup: to verify it, or to send its archive on ``stream``."""

    backup: Backup
    grant: RepositoryGrant
    stream: StreamEnd | None = None
    #: The one file or directory that the archive has, relative to the volume; empty for all.
    path: str = ""


class CheckOrder(Object, frozen=True):
    """Has a node look for damage: in all data of ``snapshot``, or else in the structure of the repository and in
    one of ``parts`` of its data. The result describes the damage, and is empty without any."""

    grant: RepositoryGrant
    snapshot: Snapshot | None = None
    part: int = 1
    parts: int = 1


class RestoreOrder(Object, frozen=True):
    """Has a node create a volume from a backup, or from the archive that comes on a stream."""

    volume: str
    settings: VolumeSettings = VolumeSettings()
    labels: dict[str, str] = {}
    backup: ReadOrder | None = None
    archive: StreamEnd | None = None


class CopyOrder(Object, frozen=True):
    """Has a manager's node copy snapshots to a repository, which it creates if need be."""

    source: RepositoryGrant
    target: RepositoryGrant
    snapshot_ids: tuple[str, ...] = ()


class CopyResult(Object, frozen=True):
    """The ID in the target of each snapshot that is there now, by its ID in the source, and why others are not."""

    snapshot_ids: dict[str, str] = {}
    error: str = ""


class PruneOrder(Object, frozen=True):
    """Has a manager's node delete snapshots."""

    grant: RepositoryGrant
    snapshot_ids: tuple[str, ...] = ()
