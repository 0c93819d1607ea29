"""Volumes in which services keep data, as far as the cluster knows them."""

import enum
import re
from collections.abc import Mapping
from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version
from pyswarm.common.types.copies import CopyState, MovedAway, Predecessor, Provenance, SetAside
from pyswarm.common.types.large_data import PendingLargeData
from pyswarm.common.types.replication import Replication, StandbyStatus
from pyswarm.common.types.synchronous import Stage, Synchronous

#: The label that Docker Engine 23 and later gives to a volume whose name it has chosen.
ANONYMOUS_LABEL = "com.docker.volume.anonymous"


class VolumeClaim(Object, frozen=True):
    """Records that one slot (numbered replica) of a service keeps data in a volume, which keeps that replica's
    tasks on the volume's node.
    """

    service_id: str = ""
    service_name: str = ""
    #: 0 stands for a global service's task on that node.
    slot: int = 0
    #: The ID of the task for which the volume was claimed, or empty. If that task is rejected before the volume
    #: has data, the claim may be dropped.
    first_task: str = ""


class ImageMount(Object, frozen=True):
    """Says for which service, replica (``slot``) and path in the container (``target``) a volume is mounted at a
    ``VOLUME`` of the service's image.
    """

    service_name: str = ""
    slot: int = 0
    target: str = ""
    #: Set outside Compose projects, for a known database's anonymous volume and for an anonymous volume that the
    #: service has brought from Docker Swarm. No later service outside a Compose project gets such a volume.
    service_id: str = ""

    @property
    def display_name(self) -> str:
        """What texts call the volume, such as ``shop_redis: /data``, or ``shop_redis.2: /data`` for replica 2."""
        replica = f".{self.slot}" if self.slot > 1 else ""
        return f"{self.service_name}{replica}: {self.target}"


class VolumeSpec(Object, frozen=True):
    """The name, driver, options and labels with which a volume was created on its host."""

    name: str = ""
    driver: str = "local"
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    #: Set if the volume was made for a ``VOLUME`` of an image.
    image_mount: ImageMount | None = None


class VolumeSettings(Object, frozen=True):
    """The settings that pyswarm adds to a volume, such as a fixed size, scheduled backups, and a standby (a copy
    on another node that is ready to take over). ``common/volumes/settings.py`` has the options that set them.
    """

    #: 0 for a plain volume, which is a directory of the engine.
    size_bytes: int = 0
    #: The file system of a volume with a size: ``btrfs`` or ``xfs``.
    file_system: str = "btrfs"
    #: The interval of the volume's own schedule of backups; 0 without one.
    backup_every_s: int = 0
    #: Which scheduled backups are kept, as in ``7d,4w``; empty for the default.
    backup_keep: str = ""
    #: The store for the volume's backups; empty for the default.
    backup_to: str = ""
    #: For how long a scheduled backup may pause containers.
    backup_max_pause_s: float = 0.0
    #: The number of standby copies on other nodes: 0 or 1.
    standby: int = 0
    #: Whether ``volume update`` has set ``backup_every_s`` to 0, so that the swarm's default schedule does not
    #: apply either.
    backups_off: bool = False
    #: Whether the standby gets each write before the write is acknowledged.
    is_synchronous: bool = False
    #: Whether the data may be lost: no schedule backs it up, and ``node failover`` starts the volume empty.
    is_cache: bool = False

    @property
    def has_asynchronous_standby(self) -> bool:
        """Whether the volume's settings ask for a standby (a copy on another node that is ready to take over) that
        is updated periodically, and not with each write.
        """
        return bool(self.standby) and not self.is_synchronous

    @property
    def reserved_bytes(self) -> int:
        """The disk space that the volume's fixed size reserves in the swarm, which is twice the size if the volume
        has a standby copy on another node.
        """
        return self.size_bytes * (1 + self.standby)


class RestoreState(enum.Enum):
    """The state of the restore that fills a volume. Tasks wait while the restore is ``RUNNING`` or has ``FAILED``,
    and run on the volume's node once it is ``COMPLETE``.
    """

    NONE = ""
    RUNNING = "running"
    COMPLETE = "complete"
    FAILED = "failed"

    @property
    def is_incomplete(self) -> bool:
        """Whether the restore is running or has failed, so that the volume has at most a part of its data."""
        return self in (RestoreState.RUNNING, RestoreState.FAILED)


class RemovedNode(Object, frozen=True):
    """The hostname of a node that was removed from the swarm while services had data on it, and when it was last
    seen.
    """

    hostname: str = ""
    last_seen_at: datetime = EPOCH


class ExceededPause(Object, frozen=True):
    """Records that a backup, usually by the swarm's default schedule, has failed because the volume could not be
    copied within the time for which its containers may be paused. It has the longest such pause, and the volume's
    size at that time.
    """

    pause_s: float = 0.0
    size_bytes: int = 0


class Replacement(Object, frozen=True):
    """Records when a volume's data was last replaced by other data, for example by ``restore --replace``, by a
    user's choice of another node's copy (``adopt``), or by a recovery from an older copy although a newer one
    existed.
    """

    at: datetime = EPOCH
    #: The backup that was restored; empty if the data came from an archive, or was adopted or brought back.
    backup_id: str = ""


class OutdatedCopy(Object, frozen=True):
    """Records that a node still has old data under a volume's name after the volume has continued on another node,
    as after the loss of that node.

    ``epoch`` is the volume's epoch, a number that rises with failovers and recoveries, at the time when that data
    was current. The swarm remembers it because a host does not store that number for every volume.
    """

    node_id: str = ""
    epoch: int = 0
    #: Until when the node is known to have run. Its host may join again as another node.
    seen_at: datetime = EPOCH
    #: For a path: whether the copy has writes that the volume lacks. After a move, the former node's copy has
    #: none.
    is_unsent: bool = False
    #: What the copy is marked with when its node sets it aside. None if the copy became outdated before format 7.
    set_aside: SetAside | None = None
    #: For unsent data of a path: the disks that it was on, as in ``Volume``. They tell a directory that is empty
    #: from one whose disk is not mounted.
    mount_point: str = ""
    inner_disks: tuple[str, ...] = ()


class RemovedStandby(Object, frozen=True):
    """Records that a node still has the DRBD copy of a volume that was removed, until the node has deleted the
    copy.
    """

    uid: str = ""
    name: str = ""
    node_id: str = ""
    #: The volume's last record of its synchronous standby.
    state: Synchronous = Synchronous()


class Obstacle(enum.Enum):
    """Why the swarm's default schedule cannot back up a volume."""

    NONE = ""
    #: Even the longest allowed pause of its containers was too short to copy the volume.
    BUSY = "busy"
    #: The volume has large data, which gets no backup. ``manager.volume_data.backups.large`` tells why.
    TOO_LARGE = "too-large"
    #: There is no room for the backup, or for the temporary copy on the volume's own host.
    NO_ROOM = "no-room"


class Volume(Object, frozen=True):
    """The stored record of a named volume, or of a path of a host, on one node. The tasks that keep data in the
    volume stay on that node.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: VolumeSpec = VolumeSpec()
    node_id: str = ""
    #: The slots that keep data in the volume.
    claims: tuple[VolumeClaim, ...] = ()
    #: Set once the node was removed. The slots keep waiting, as its host may join again with the data.
    removed_node: RemovedNode | None = None
    #: The volume's identity, which stays the same when the volume gets to another node, unlike ``id``. Backups and
    #: standbys refer to it.
    uid: str = ""
    settings: VolumeSettings = VolumeSettings()
    #: Whether the volume is known to have been created on its node. If it is missing there later, it was lost, and
    #: is not simply made again.
    has_data: bool = False
    restore: RestoreState = RestoreState.NONE
    replication: Replication = Replication()
    #: Whether the volume has data, but its node no longer lists it.
    is_missing: bool = False
    #: While the volume is missing: the nodes that have an unused volume of its name or, for a path, its own node
    #: if other data may be at the path. Only a user can judge whether that has the data.
    found_on: tuple[str, ...] = ()
    exceeded_pause: ExceededPause = ExceededPause()
    #: Why the swarm's default schedule cannot back up the volume.
    unprotected: Obstacle = Obstacle.NONE
    replacement: Replacement | None = None
    #: The outdated copies that other nodes still have under the volume's name.
    outdated: tuple[OutdatedCopy, ...] = ()
    #: Whether the node has listed the volume with ``VOLUME_LABEL``. A volume of the same name without that label
    #: is then another volume.
    is_labelled: bool = False
    #: For the volume of an image: whether its service no longer used it when the service was removed, because it
    #: had another mount at that path or had declared the data a cache.
    is_shadowed: bool = False
    #: Until then, retention deletes none of the volume's scheduled backups unless there are 500 or more, as the
    #: clock may have jumped.
    retention_waits_until: datetime | None = None
    #: For a path: the mount point of the file system on which its node has it. On another file system, the path
    #: counts as missing.
    mount_point: str = ""
    #: For a path: the mount points of the disks inside it. Without one of them, the path counts as missing too.
    inner_disks: tuple[str, ...] = ()
    #: While a path is missing: the first of its ``inner_disks`` that is not mounted, if any.
    absent_inner_disk: str = ""
    #: For a path: where its symbolic links are accepted to lead, or the path itself if no link is accepted. Empty
    #: until its node has reported.
    real_path: str = ""
    #: After a move or a failover, until a task mounts the volume again: the node on which tasks last used it.
    last_used_on: str = ""
    #: The services that have last mounted the volume at a ``VOLUME`` of their image, each with that path and
    #: without a slot.
    declared_at: tuple[ImageMount, ...] = ()
    #: Set if the record is that of a copy which was set aside, such as ``NAME-unsent``.
    set_aside: SetAside | None = None
    #: None for a record that an earlier release has made, until the leader has migrated it.
    provenance: Provenance | None = None
    #: The project's removed volumes whose place this volume has taken, the latest first.
    predecessors: tuple[Predecessor, ...] = ()
    #: The entry of a host's trash from which the volume's data has come, so that ``volume undelete`` can be
    #: repeated.
    trash_entry_id: str = ""
    #: While the volume is missing: the ID of the entry in its node's trash that has its data, if there is one.
    found_in_trash: str = ""
    #: Set while the volume waits for a large backup, gets one, or has large data that cannot be backed up.
    pending_large: PendingLargeData | None = None
    #: When a part of the live files was last compared with the newest backup.
    compared_at: datetime | None = None
    #: How many such comparisons were made. The count selects the next part.
    compared_parts: int = 0
    #: For a path in a restored swarm: its host's mark, if the path has left that host since the swarm's backup.
    moved_away: MovedAway | None = None
    #: For a path in a restored swarm whose host has joined again: when it was recorded for the host's former node.
    first_recorded_at: datetime | None = None
    #: For a known database's anonymous volume: whether its service was removed, so that it goes into the trash.
    is_discarded: bool = False
    #: For a known database's path: why it can be neither backed up nor moved, as a phrase that follows "it". The
    #: record then only keeps the database on its node.
    left_out: str = ""

    @property
    def is_on_drbd(self) -> bool:
        """Whether DRBD replicates the volume to another node, or its hosts are still setting that up or ending
        it.
        """
        state = self.replication.synchronous
        return state is not None and state.roles.stage is not Stage.OFF

    def is_superseded(self, copied_at: datetime, backup_id: str = "") -> bool:
        """Returns whether a backup or standby copy made at ``copied_at`` is from before the volume's data was last
        replaced, for example by ``restore --replace``.

        Such a copy has the former data, although it may be younger than the backup that was restored. That backup
        itself, given as ``backup_id``, is not superseded.
        """
        last = self.replacement
        return last is not None and copied_at < last.at and not (backup_id and backup_id == last.backup_id)


class RemovedVolume(Object, frozen=True):
    """What the swarm remembers of a removed volume, for the next volume of the same name."""

    uid: str = ""
    name: str = ""
    outdated: tuple[OutdatedCopy, ...] = ()
    epoch: int = 0
    claims: tuple[VolumeClaim, ...] = ()
    #: The node that may still have the volume, because the volume was given up while that node did not answer.
    given_up_on: str = ""
    #: The volume's last record, from which ``volume undelete`` restores its identity and its settings.
    record: Volume | None = None
    removed_at: datetime | None = None
    #: Whether Docker Compose has taken the data back, so that it was not deleted.
    is_moved_out: bool = False


class TaskVolume(Object, frozen=True):
    """What an agent needs to know of a volume that a task mounts."""

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"
    #: As ``Volume.has_data``. ``is_labelled``, ``mount_point`` and ``inner_disks`` are the volume's too.
    has_data: bool = False
    is_labelled: bool = False
    #: The volume's identity and epoch, which it gets in ``EPOCH_LABEL``. They are set only if the volume is yet to
    #: be made in place of a removed one.
    uid: str = ""
    epoch: int = 0
    #: Whether the task gets the volume only through DRBD, once this node is the volume's primary.
    is_synchronous: bool = False
    mount_point: str = ""
    inner_disks: tuple[str, ...] = ()
    #: For a path that a restored swarm knows only from its backup: when it was recorded on this host.
    recorded_at: datetime | None = None


class VolumeUsage(Object, frozen=True):
    """How full a volume is that has a fixed size and a file system of its own. Snapshots and the file system's own
    structures count as used.
    """

    size_bytes: int = 0
    used_bytes: int = 0
    file_system: str = ""
    #: Why the volume cannot be used, or else a warning.
    problem: str = ""
    #: Whether its files are missing or cannot be mounted.
    is_damaged: bool = False


class Protection(Object, frozen=True):
    """Tells users which kinds of copies of a volume (backup, standby on another node) would survive the loss of
    its host, or why there are none. Not stored.
    """

    #: The kinds of its copies outside its host: ``backup``, ``standby``.
    copies: tuple[str, ...] = ()
    #: The interval of its backups, by its own setting or by the swarm's default; 0 for none.
    backup_every_s: int = 0
    #: Why the volume has no such copy, or gets no newer one. Empty while the first copy is pending.
    problem: str = ""


class VolumeInfo(Object, frozen=True):
    """A volume as clients see it: what its host's engine shows, which containers use it, and what the swarm knows
    about it. Not stored.
    """

    node_id: str = ""
    hostname: str = ""
    #: What commands call the node if its hostname also means another node; otherwise empty.
    node_ref: str = ""
    name: str = ""
    driver: str = ""
    mountpoint: str = ""
    scope: str = ""
    created_at: str = ""
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    #: The ids of the containers on that host that use it.
    used_by: tuple[str, ...] = ()
    #: Whether one of those containers runs.
    has_running_user: bool = False
    claims: tuple[VolumeClaim, ...] = ()
    #: The size in bytes of a volume that was pruned; 0 if the engine does not report them.
    size_bytes: int = 0
    #: None for a plain volume.
    usage: VolumeUsage | None = None
    #: What the swarm has stored about it, if anything.
    stored: Volume | None = None
    last_backup_at: datetime | None = None
    #: The size of the files in its newest backup; 0 without a backup.
    backup_bytes: int = 0
    #: What texts call it, such as ``shop_redis: /data``. Empty unless the swarm has a record of the volume.
    display_name: str = ""
    standby: StandbyStatus | None = None
    #: None unless the swarm has a record of the volume.
    protection: Protection | None = None
    #: The other volumes of its backup set, with their host. Only a request for one name gets them.
    set_members: tuple[str, ...] = ()
    #: Set if the volume is a copy that was set aside.
    set_aside: SetAside | None = None
    #: For a copy that is set aside: whether it has to stay where the engine's prune finds it.
    is_unsheltered: bool = False
    #: For a copy that is set aside: whether the engine has other files under its name, which containers would get.
    is_name_taken: bool = False
    #: For how long its host's trash would keep the volume after a deletion; 0 if the data would not be kept.
    trash_s: int = 0
    #: The managers fill in the state. It is None in a node's answer.
    state: CopyState | None = None
    #: The managers fill it in. It is None in a node's answer.
    provenance: Provenance | None = None


class ForeignUse(Object, frozen=True):
    """Lists the containers and Docker Compose projects outside the swarm that use a volume or a path of a node.
    Not stored.
    """

    #: The names of the containers that mount it and are not tasks, whether they run or not.
    containers: tuple[str, ...] = ()
    #: The Compose projects whose containers have mounted it since a task of that project last did.
    compose_projects: tuple[str, ...] = ()
    #: Those of the ``containers`` that run.
    running: tuple[str, ...] = ()


class VolumeResize(Object, frozen=True):
    """The order for a node to grow one of its volumes to this size."""

    name: str = ""
    size_bytes: int = 0


class VolumeQuery(Object, frozen=True):
    """Asks a node to list its volumes, or to list or remove the volume called ``name``."""

    name: str = ""
    #: Docker's ``force`` for a removal.
    force: bool = False
    #: Whether a removal deletes the data at once, and not by way of the trash.
    purge: bool = False
    #: Whether a removal fails unless the trash keeps the data, because the user has been told that it would.
    must_keep: bool = False
    #: The identity of the volume to remove, which its entry in the trash keeps.
    uid: str = ""
    #: The beginning of that entry's ID, which all volumes of one ``compose down -v`` share.
    deletion_id: str = ""


class VolumePrune(Object, frozen=True):
    """The order for a node to remove those of its unused volumes that match these filters."""

    #: A volume is removed only if it has all of these labels, each ``KEY`` or ``KEY=VALUE``.
    labels: tuple[str, ...] = ()
    #: A volume is removed only if it has none of these labels.
    without: tuple[str, ...] = ()
    #: The names of volumes that are never removed.
    keep: tuple[str, ...] = ()
    #: Whether only anonymous volumes are removed.
    anonymous: bool = False
    #: The names of the volumes that need no trash, such as caches.
    purge: tuple[str, ...] = ()
    #: The names of the volumes that stay unless the trash keeps their data.
    must_keep: tuple[str, ...] = ()
    #: The identities of the node's recorded volumes by name, which their entries in the trash keep.
    uids: dict[str, str] = {}


def is_anonymous(name: str, labels: Mapping[str, str]) -> bool:
    """Returns whether a volume is anonymous, so that the engine has chosen its name. Newer engines mark such a
    volume with a label, and older engines only by a name of 64 hex digits.
    """
    return ANONYMOUS_LABEL in labels or re.fullmatch("[0-9a-f]{64}", name) is not None
