"""Volumes in which services keep data, as far as the cluster knows them."""

import enum
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.replication import Replication, StandbyStatus
from pyswarm.common.types.synchronous import Stage, Synchronous


class VolumeClaim(Object, frozen=True):
    """A slot of a service that keeps data in a volume; slot 0 is a global service's task on that node.

    ``first_task`` is the task for which the volume was claimed: if that one is rejected, no data was written.
    """

    service_id: str = ""
    service_name: str = ""
    slot: int = 0
    first_task: str = ""


class ImageMount(Object, frozen=True):
    """Where the tasks of a slot mount a volume that was made for a ``VOLUME`` of their image."""

    service_name: str = ""
    slot: int = 0
    target: str = ""


class VolumeSpec(Object, frozen=True):
    """How the volume was created on its host."""

    name: str = ""
    driver: str = "local"
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    image_mount: Annotated[ImageMount | None, Since(4)] = None


class VolumeSettings(Object, frozen=True):
    """What pyswarm does for a volume. ``common/volumes/settings.py`` has the option for each field."""

    #: 0 for a plain volume, which is a directory of the engine.
    size_bytes: int = 0
    #: Of a volume with a size: ``btrfs`` or ``xfs``.
    file_system: str = "btrfs"
    #: 0 without a schedule.
    backup_every_s: int = 0
    #: As in ``7d,4w``; empty for the default, as is ``backup_to``.
    backup_keep: str = ""
    backup_to: str = ""
    #: For how long a scheduled backup may pause containers.
    backup_max_pause_s: float = 0.0
    #: The number of standby copies on other nodes: 0 or 1.
    standby: int = 0
    #: ``volume update`` has set ``backup_every_s`` to 0, so the swarm's default schedule does not apply either.
    backups_off: Annotated[bool, Since(4)] = False
    #: The standby has each write before that is acknowledged.
    is_synchronous: Annotated[bool, Since(4)] = False
    #: Its data may be lost: no schedule backs it up, and ``node failover`` starts it empty.
    is_cache: Annotated[bool, Since(5)] = False

    @property
    def has_asynchronous_standby(self) -> bool:
        """Whether a standby is kept up to date in rounds."""
        return bool(self.standby) and not self.is_synchronous

    @property
    def reserved_bytes(self) -> int:
        """The disk space of the volume and its standby."""
        return self.size_bytes * (1 + self.standby)


class RestoreState(enum.Enum):
    """Tasks wait for a volume whose restore is ``RUNNING`` or has ``FAILED``, and are pinned to it once that is
    ``COMPLETE``."""

    NONE = ""
    RUNNING = "running"
    COMPLETE = "complete"
    FAILED = "failed"

    @property
    def is_incomplete(self) -> bool:
        """Whether the volume has at most a part of its data."""
        return self in (RestoreState.RUNNING, RestoreState.FAILED)


class RemovedNode(Object, frozen=True):
    """What is remembered of a node that was removed while slots had data on it."""

    hostname: str = ""
    last_seen_at: datetime = EPOCH


class ExceededPause(Object, frozen=True):
    """The longest pause that was too short for a default backup of a volume, and the volume's size then."""

    pause_s: float = 0.0
    size_bytes: int = 0


class Replacement(Object, frozen=True):
    """When a volume last got other data: by ``restore --replace``, by ``adopt``, or by a recovery although a newer
    copy existed."""

    at: datetime = EPOCH
    #: Empty if the data came from an archive, or was adopted or brought back.
    backup_id: str = ""


class OutdatedCopy(Object, frozen=True):
    """An earlier epoch of a volume that a lost node still has under the volume's name. Only the volumes of
    standbys record their epoch on their host, so the swarm remembers it for the others."""

    node_id: str = ""
    epoch: int = 0
    #: Until when the node is known to have run. Its host may join again as another node.
    seen_at: datetime = EPOCH
    #: Of a path: it has writes that the volume lacks. After a move, the former node's copy has none.
    is_unsent: Annotated[bool, Since(6)] = False


class RemovedVolume(Object, frozen=True):
    """What is remembered of a removed volume, for the next one of its name."""

    uid: str = ""
    name: str = ""
    outdated: tuple[OutdatedCopy, ...] = ()
    epoch: int = 0
    claims: tuple[VolumeClaim, ...] = ()
    #: The node that may still have it, as it was given up while that did not answer.
    given_up_on: str = ""


class RemovedStandby(Object, frozen=True):
    """A node's synchronous copy of a removed volume, until the node has deleted it."""

    uid: str = ""
    name: str = ""
    node_id: str = ""
    #: The volume's last record.
    state: Synchronous = Synchronous()


class Obstacle(enum.Enum):
    """Why the swarm's default schedule cannot back up a volume."""

    NONE = ""
    BUSY = "busy"
    TOO_LARGE = "too-large"
    NO_ROOM = "no-room"


class Volume(Object, frozen=True):
    """A named volume or a path on one node, for which tasks were placed. As its data does not move, its tasks stay
    with it."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: VolumeSpec = VolumeSpec()
    node_id: str = ""
    claims: tuple[VolumeClaim, ...] = ()
    #: Set once the node was removed. The slots keep waiting, as its host may join again with the data.
    removed_node: Annotated[RemovedNode | None, Since(3)] = None
    #: Stays the same when the volume gets to another node, unlike ``id``. Backups and standbys refer to it.
    uid: Annotated[str, Since(3)] = ""
    settings: Annotated[VolumeSettings, Since(3)] = VolumeSettings()
    #: The volume is known to exist on its node. If it is missing there, it was lost and is not made again.
    has_data: Annotated[bool, Since(3)] = False
    restore: Annotated[RestoreState, Since(3)] = RestoreState.NONE
    replication: Annotated[Replication, Since(3)] = Replication()
    #: It has data, but its node no longer lists it.
    is_missing: Annotated[bool, Since(4)] = False
    #: While it is missing: the nodes that have an unused volume of its name, which only a user can judge.
    found_on: Annotated[tuple[str, ...], Since(4)] = ()
    exceeded_pause: Annotated[ExceededPause, Since(4)] = ExceededPause()
    unprotected: Annotated[Obstacle, Since(4)] = Obstacle.NONE
    replacement: Annotated[Replacement | None, Since(4)] = None
    outdated: Annotated[tuple[OutdatedCopy, ...], Since(4)] = ()
    #: Its node has listed it with ``VOLUME_LABEL``, so one without that label is another volume.
    is_labelled: Annotated[bool, Since(4)] = False
    #: For the volume of an image: when its service was removed, it had other data at that path.
    is_shadowed: Annotated[bool, Since(4)] = False
    #: Retention deletes none of its backups until then, as the clock may have jumped.
    retention_waits_until: Annotated[datetime | None, Since(5)] = None
    #: Of a path: that of the file system on which its node has it. On another one, it counts as missing.
    mount_point: Annotated[str, Since(5)] = ""
    #: Of a path: where its symbolic links are accepted to lead, or its name if none is. Empty until its node says.
    real_path: Annotated[str, Since(6)] = ""
    #: After a move or a failover, until a task mounts the volume again: the node on which tasks last used it.
    last_used_on: Annotated[str, Since(6)] = ""
    #: The services that have last mounted it at a ``VOLUME`` of their image, each with that path and no slot.
    declared_at: Annotated[tuple[ImageMount, ...], Since(6)] = ()

    @property
    def is_on_drbd(self) -> bool:
        """Whether it has a synchronous standby, or its hosts are still setting one up or giving it up."""
        state = self.replication.synchronous
        return state is not None and state.roles.stage is not Stage.OFF

    def is_superseded(self, copied_at: datetime, backup_id: str = "") -> bool:
        """Whether a backup or standby of that time has data that was replaced since. Such a copy is never the
        newest one, although it may be younger than the backup that was restored."""
        last = self.replacement
        return last is not None and copied_at < last.at and not (backup_id and backup_id == last.backup_id)


class TaskVolume(Object, frozen=True):
    """What an agent needs to know of a stored volume that a task mounts."""

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"
    has_data: bool = False
    is_labelled: Annotated[bool, Since(4)] = False
    #: Set only if it is yet to be made in place of a removed one. It gets them as ``EPOCH_LABEL``.
    uid: Annotated[str, Since(4)] = ""
    epoch: Annotated[int, Since(4)] = 0
    #: The task gets the volume only through DRBD, once this node is its primary.
    is_synchronous: Annotated[bool, Since(4)] = False
    mount_point: Annotated[str, Since(5)] = ""


class VolumeUsage(Object, frozen=True):
    """How full a volume with a size is. Snapshots and the file system's own structures count as used."""

    size_bytes: int = 0
    used_bytes: int = 0
    file_system: str = ""
    #: Why the volume cannot be used, or else a warning.
    problem: str = ""
    #: Whether its files are missing or cannot be mounted.
    is_damaged: bool = False


class Protection(Object, frozen=True):
    """What is left of a volume if its host is lost. Not stored."""

    #: The kinds of its copies outside its host: ``backup``, ``standby``.
    copies: tuple[str, ...] = ()
    #: The interval of its backups, by its own setting or by the swarm's default; 0 for none.
    backup_every_s: int = 0
    #: Why it has no such copy, or gets no newer one. Empty while the first one is pending.
    problem: str = ""


class VolumeInfo(Object, frozen=True):
    """A volume as its host's engine shows it, with its users. Not stored."""

    node_id: str = ""
    hostname: str = ""
    name: str = ""
    driver: str = ""
    mountpoint: str = ""
    scope: str = ""
    created_at: str = ""
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    #: The ids of the containers on that host that use it.
    used_by: tuple[str, ...] = ()
    #: Whether one of them runs. Nodes of release 0.4 do not say.
    has_running_user: bool = False
    claims: tuple[VolumeClaim, ...] = ()
    #: The bytes that pruning the volume freed; 0 if the engine does not report them.
    size_bytes: int = 0
    #: None for a plain volume.
    usage: VolumeUsage | None = None
    #: What the swarm has stored about it, if anything.
    stored: Volume | None = None
    last_backup_at: datetime | None = None
    standby: StandbyStatus | None = None
    #: None unless it is stored.
    protection: Protection | None = None
    #: The other volumes of its backup set, with their host. Only a request for one name gets them.
    set_members: tuple[str, ...] = ()


class ForeignUse(Object, frozen=True):
    """Who else than the swarm uses a volume or a path of a node. Not stored."""

    #: The names of the containers that mount it and are not tasks, whether they run or not.
    containers: tuple[str, ...] = ()
    #: The Compose projects whose containers have mounted it since a task of that project last did.
    compose_projects: tuple[str, ...] = ()


class VolumeResize(Object, frozen=True):
    """An order to grow a volume."""

    name: str = ""
    size_bytes: int = 0


class VolumeQuery(Object, frozen=True):
    """A query about a node's volumes: all of them, or the one called ``name``."""

    name: str = ""
    force: bool = False


class VolumePrune(Object, frozen=True):
    """Which unused volumes a node removes: those with all of ``labels`` and none of ``without``, each ``KEY`` or
    ``KEY=VALUE``; never those in ``keep`` and, with ``anonymous``, only those without a name of their own."""

    labels: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    keep: tuple[str, ...] = ()
    anonymous: bool = False


def is_anonymous(name: str, labels: Mapping[str, str]) -> bool:
    """Whether the volume was not given a name. Newer engines mark it with a label; older ones give it 64 hex
    digits."""
    return "com.docker.volume.anonymous" in labels or re.fullmatch("[0-9a-f]{64}", name) is not None
