"""The types for backups of volumes: what the managers store about a backup, the orders (messages from the leader)
that tell nodes to make and read backups, and the nodes' results.
"""

import enum
from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.causes import ErrorCause
from pyswarm.common.types.backup_store import Repository, RepositoryGrant
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.volume import ImageMount, VolumeSettings

_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_SnapshotId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
#: How many of the snapshots that it has saved in a repository a node remembers.
MAX_SAVED_SNAPSHOTS = 20
#: How many of the files that differ from a backup are named, and how long each of their paths may be.
MAX_DIFFERING_PATHS, MAX_PATH_CHARS = 5, 300
_Path = Annotated[str, msgspec.Meta(max_length=MAX_PATH_CHARS)]


class BackupSpec(Object, frozen=True):
    """Describes the volume that a backup was made of, as the volume was at that time."""

    name: str = ""
    #: The host that had the volume.
    hostname: str = ""
    #: Labels of the volume, among them the label of its stack.
    labels: dict[str, str] = {}
    settings: VolumeSettings = VolumeSettings()
    #: Where the volume was mounted, if it was made for a ``VOLUME`` of an image.
    image_mount: ImageMount | None = None


class Snapshot(Object, frozen=True):
    """A restic snapshot, which holds the data of one backup, as the node that made it has reported it."""

    id: _SnapshotId
    #: The total size of the snapshot's files.
    size_bytes: _Bytes = 0
    #: By how much the snapshot made its repository grow.
    added_bytes: _Bytes = 0
    #: How many device files were left out.
    skipped_devices: _Bytes = 0
    #: The disk space of the files, without the holes of sparse files and with hard links counted once; 0 if it is
    #: not known.
    disk_bytes: _Bytes = 0


class BackupState(enum.Enum):
    """Whether a backup's data is intact, as far as the managers know."""

    GOOD = "good"
    #: The backup may be damaged, and waits to be verified: for example, damage was found in its repository.
    SUSPECT = "suspect"
    DAMAGED = "damaged"
    #: The store no longer has the backup.
    MISSING = "missing"


class Mismatch(Object, frozen=True):
    """The files whose content differed from a backup, although their times showed no change since that backup."""

    #: The first few paths, from the top of the volume.
    paths: tuple[str, ...] = ()
    #: How many such files are known.
    count: int = 0
    #: When such a file was last found.
    found_at: datetime = EPOCH


class Backup(Object, frozen=True):
    """The managers' record of one backup of one volume.

    Retention goes by these records, and never by what a repository lists, because a node could have filled the
    repository with false snapshots.
    """

    id: str
    snapshot: Snapshot
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: BackupSpec = BackupSpec()
    #: The restic repository that has the snapshot.
    repository: Repository = Repository()
    #: All that was written before this time is in the backup.
    started_at: datetime = EPOCH
    #: When the backup was last verified; None if it never was.
    verified_at: datetime | None = None
    #: Whether a schedule made the backup. Retention rules such as ``7d,4w`` apply only to scheduled backups.
    is_scheduled: bool = False
    #: Whether the backup was removed, so that users no longer see it. The record stays until the data is deleted.
    is_removed: bool = False
    state: BackupState = BackupState.GOOD
    #: Whether damage was found in the repository. restic would reuse the damaged data, so the repository gets no
    #: further backup.
    is_repository_damaged: bool = False
    #: When the backup, or a part of its repository, was last examined.
    checked_at: datetime | None = None
    #: How many parts of the repository had been read by ``checked_at``. The count selects the part to read next.
    checked_parts: int = 0

    @property
    def is_good(self) -> bool:
        """Whether the backup can be relied on to restore its volume: it is not removed, and its state is ``GOOD``,
        so that no damage is known or suspected.
        """
        return not self.is_removed and self.state is BackupState.GOOD

    #: Whether the swarm's default schedule made the backup.
    is_default: bool = False
    #: The ``Survey.fingerprint`` of the volume before the backup. Empty unless the volume was surveyed first, as
    #: it is for a backup by the default schedule.
    fingerprint: str = ""
    #: When the volume was last found to still have that fingerprint, and so to need no new backup.
    unchanged_at: datetime | None = None
    #: When the backup is deleted. Set once the volume is removed, if the backup ``expires_with_volume``.
    expires_at: datetime | None = None
    #: The corrected time of a backup whose ``started_at`` was found to be in the future. ``started_at`` stays as
    #: it is, because the clock that found the error may itself have been wrong.
    redated_at: datetime | None = None
    #: The backups that show the same moment, including this backup: the ``started_at`` of each, by its volume's
    #: ``uid``. An unchanged volume contributes an earlier backup, which is therefore in several sets. Empty if
    #: this backup was made alone.
    backup_set: dict[str, datetime] = {}
    #: If this record is for a copy of a backup on a further host: the ID of the original, whose own record may be
    #: gone.
    copy_of: str = ""
    #: Whether ``is_removed`` means only that this copy is deleted. The backup then either lives on in other
    #: copies, or the record of another copy stands for its removal.
    is_dropped: bool = False
    #: Whether the backup was made before a deployment. It expires once no project's history names it, with
    #: exceptions such as its volume's newest backup (``manager.volume_data.backups.keeping.retention``).
    is_for_deployment: bool = False
    #: Whether the volume was measured as large data for this backup, which decides where the backup belongs.
    is_large: bool = False
    #: The rate at which much of the volume's data was last backed up or restored; 0 if it was never measured.
    bytes_per_s: int = 0
    #: What a comparison with the live files has found. All copies of the backup have it.
    mismatch: Mismatch | None = None
    #: Whether another swarm has made the backup, which is in a read-only store.
    is_foreign: Annotated[bool, Since(11)] = False

    @property
    def is_held(self) -> bool:
        """Whether only a user may remove the backup, because it may have the last intact version of a file."""
        return self.mismatch is not None

    @property
    def expires_with_volume(self) -> bool:
        """Whether the backup is deleted a week after its volume is removed. That holds if the swarm's default
        schedule made the backup, or if it was made automatically before a deployment of a Compose project.
        """
        return self.is_default or self.is_for_deployment

    @property
    def original_id(self) -> str:
        """The ID by which users know the backup: its own ID or, if this object stands for a copy of a backup on a
        second host, the ID of the original.
        """
        return self.copy_of or self.id

    @property
    def may_be_intact(self) -> bool:
        """Whether the backup is not removed, and is either good or only waits to be verified."""
        return not self.is_removed and self.state in (BackupState.GOOD, BackupState.SUSPECT)

    @property
    def made_at(self) -> datetime:
        """When the backup was started, after any correction for a wrong clock. Backups are ordered by this
        time.
        """
        return self.redated_at or self.started_at

    @property
    def fresh_at(self) -> datetime:
        """The latest time at which the volume is known to have had exactly the data of this backup."""
        return self.unchanged_at or self.made_at


class ForeignBackup(Object, frozen=True):
    """The managers' record of a backup in a read-only store. ``id`` is the store's name, a slash and the backup's
    ID.
    """

    id: str
    #: It always has ``is_foreign``, so that the whole object needs the format of that field.
    backup: Backup
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH


class Survey(Object, frozen=True):
    """A node's measurement of a volume: the disk space of its files, and a fingerprint that shows whether any file
    has changed.
    """

    size_bytes: _Bytes = 0
    #: A hash of the files' metadata. Empty if not all files were listed, for example because some vanished
    #: meanwhile.
    fingerprint: Annotated[str, msgspec.Meta(max_length=64)] = ""
    #: The disk space of the regular files that were modified in the last ten minutes, which is an estimate of a
    #: backup's temporary copy. None if the node has not measured it.
    busy_bytes: _Bytes | None = None


class SavedSnapshot(Object, frozen=True):
    """A restic snapshot that a node has saved in a repository, and the operation for which it did so."""

    snapshot_id: _SnapshotId
    operation_id: Annotated[str, msgspec.Meta(max_length=64)]


class BackupResult(Object, frozen=True):
    """A node's result of backing up one volume: the snapshot, and for how long containers were paused for it."""

    #: None if the allowed pause was too short to copy the volume.
    snapshot: Snapshot | None = None
    error: str = ""
    pause_s: float = 0.0
    #: The first few paths that restic will not restore as they were.
    altered: Annotated[tuple[Annotated[str, msgspec.Meta(max_length=200)], ...], msgspec.Meta(max_length=3)] = ()
    #: How many such paths there are in all.
    altered_count: _Bytes = 0
    #: The size of the files that restic has read in this job, and how long its runs took.
    read_bytes: _Bytes = 0
    duration_s: Annotated[float, msgspec.Meta(ge=0, le=10**9)] = 0.0
    #: What ``error`` says.
    noted_causes: tuple[ErrorCause, ...] = ()
    #: The node's last snapshots before this one that are still in the repository, oldest first. The result of an
    #: interrupted job never reaches the leader, which learns of that job's snapshot here.
    earlier: Annotated[tuple[SavedSnapshot, ...], msgspec.Meta(max_length=MAX_SAVED_SNAPSHOTS)] = ()


class BackupOrder(Object, frozen=True):
    """The order for a node to back up one of its volumes."""

    volume: str
    grant: RepositoryGrant
    #: For how long the node may pause the volume's containers; with 0 it pauses none.
    max_pause_s: float = 0.0
    #: If the volume is a path of the host: its ``Volume.mount_point`` and ``Volume.inner_disks``.
    mount_point: str = ""
    inner_disks: tuple[str, ...] = ()
    #: The most data of which the node makes a temporary copy; 0 is no limit. The copy has only the files that have
    #: changed.
    max_size_bytes: int = 0
    #: Whether the leader knows that the data exceeds ``max_size_bytes``. Otherwise the node refuses to read more.
    is_large_data: bool = False


class BackupSetOrder(Object, frozen=True):
    """The order for a node to back up several volumes so that the backups show one moment. All dictionaries are by
    the name of the volume.
    """

    grants: dict[str, RepositoryGrant]
    max_pause_s: float = 0.0
    #: The fingerprint of each volume's last backup. A volume that still has this fingerprint needs no new backup.
    fingerprints: dict[str, str] = {}
    #: Whether the operation's previous job has copied the volumes. Only those copies may then be stored.
    is_captured: bool = False
    #: For volumes that are paths of the host: their ``Volume.mount_point`` and ``Volume.inner_disks``.
    mount_points: dict[str, str] = {}
    inner_disks: dict[str, tuple[str, ...]] = {}
    #: For each volume, the most data of which the node makes a temporary copy.
    max_sizes_bytes: dict[str, int] = {}
    #: The volumes of which the node may read more than that. It refuses to read more of any other.
    large_data: tuple[str, ...] = ()


class BackupSetResult(Object, frozen=True):
    """A node's result of a ``BackupSetOrder``: for each volume, by name, a new backup, no change, or an error."""

    #: If the pause was too short, no backup is made, and only the volumes that get that error are listed here,
    #: without a snapshot.
    made: dict[str, BackupResult] = {}
    unchanged: tuple[str, ...] = ()
    errors: dict[str, str] = {}
    #: The volumes whose error is that their new files exceed their limit.
    outgrown: tuple[str, ...] = ()
    #: What each of the ``errors`` says.
    noted_causes: dict[str, tuple[ErrorCause, ...]] = {}


class ReadOrder(Object, frozen=True):
    """The order for a node to read a backup, either to verify it or to send it as an archive on ``stream``."""

    backup: Backup
    grant: RepositoryGrant
    stream: StreamEnd | None = None
    #: The one file or directory to put into the archive, relative to the volume; empty for the whole volume.
    path: str = ""


class CheckOrder(Object, frozen=True):
    """The leader's order for a node to look for damage in a restic repository.

    With a ``snapshot``, the node reads all data of that snapshot. Otherwise it checks the repository's structure,
    divides the data into ``parts``, and reads the part with the number ``part``. The node answers with a
    description of the damage, which is empty if there is none.
    """

    grant: RepositoryGrant
    snapshot: Snapshot | None = None
    part: int = 1
    parts: int = 1


class CompareOrder(Object, frozen=True):
    """The order for a node to divide the data of a volume into ``parts``, and to compare the part with the number
    ``part``, counted from 0, with a backup.
    """

    volume: str
    grant: RepositoryGrant
    snapshot_id: _SnapshotId
    #: When the backup began by the leader's clock, and how long ago that is. The node's clock may differ.
    started_at: datetime
    age_s: float = 0.0
    part: int = 0
    parts: int = 1
    #: If the volume is a path of the host: its ``Volume.mount_point`` and ``Volume.inner_disks``.
    mount_point: str = ""
    inner_disks: tuple[str, ...] = ()


class CompareResult(Object, frozen=True):
    """A node's result of comparing a volume's live files with a backup."""

    #: The first few files that differ although they seem unchanged, and the number of all such files.
    paths: Annotated[tuple[_Path, ...], msgspec.Meta(max_length=MAX_DIFFERING_PATHS)] = ()
    count: _Bytes = 0
    #: Whether any file was visibly written, added or removed since the backup.
    has_changed: bool = False
    #: Why a live file could not be read. The other files were compared.
    error: str = ""


class RestoreOrder(Object, frozen=True):
    """The order for a node to create a volume, either from a ``backup`` or from an ``archive`` that arrives on a
    stream.
    """

    volume: str
    settings: VolumeSettings = VolumeSettings()
    labels: dict[str, str] = {}
    backup: ReadOrder | None = None
    archive: StreamEnd | None = None
    #: The volume or path whose data a later swap replaces with this data. Empty if the new volume is to stay.
    replaces: str = ""


class CopyOrder(Object, frozen=True):
    """The leader's order for a manager's node to copy restic snapshots (backups of a volume) from one repository
    to another, which the node creates if necessary.
    """

    source: RepositoryGrant
    target: RepositoryGrant
    snapshot_ids: tuple[str, ...] = ()
    #: Whether a large backup is copied, so that restic has to yield to containers.
    is_large: bool = False


class CopyResult(Object, frozen=True):
    """A node's result of copying restic snapshots to another repository: the ID of each snapshot in the target, by
    its ID in the source, and why the others were not copied.
    """

    #: For each snapshot that the target has now: its ID in the target, by its ID in the source.
    snapshot_ids: dict[str, str] = {}
    #: Why the other snapshots were not copied.
    error: str = ""
    noted_causes: tuple[ErrorCause, ...] = ()


class PruneOrder(Object, frozen=True):
    """The leader's order for a manager's node to delete snapshots (backups of a volume) from a restic
    repository.
    """

    grant: RepositoryGrant
    snapshot_ids: tuple[str, ...] = ()
