"""What a simulated host keeps on its disk, and its answers to the leader's queries about volumes."""

import hashlib
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from msgspec.structs import replace

from pyswarm.common.docker.databases import database_at
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.labels import VOLUME_LABEL, has_label
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.docker.unnamed_data import task_keeps_unnamed_data
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, VolumeInUse
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task, VolumeInfo, VolumePrune, VolumeQuery, timestamp
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.copies import (
    DEFAULT_TRASH_S,
    MovedAway,
    SetAside,
    SetAsideReason,
    TrashEntry,
    Undeletion,
)
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.replacement import KEPT_DIRECTORY, STAGING_SUFFIX
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import ForeignUse, VolumeUsage, is_anonymous
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.removal_messages import trash_cannot_keep

#: The writes that a volume has had, by their numbers. Older data is a prefix of newer data.
Data = tuple[int, ...]
_inodes = itertools.count(1)


def origin_of(snapshot_id: str) -> str:
    """Returns the part of a simulated snapshot's ID that the snapshot shares with its copies."""
    return snapshot_id[:32]


@dataclass
class Directory:
    """A volume or a path that tasks can mount. Nested paths have none of each other's data.
    ``uid`` and ``epoch`` are its record of replication."""

    data: Data = ()
    labels: dict[str, str] = field(default_factory=dict)
    size_bytes: int = 0
    uid: str = ""
    epoch: int = 0
    is_unused: bool = False
    #: Made by somebody else on its engine.
    is_foreign: bool = False
    #: The containers that mount it and are not tasks, and the Compose projects that have mounted it.
    foreign_use: ForeignUse = field(default_factory=ForeignUse)
    options: dict[str, str] = field(default_factory=dict)
    used_bytes: int = 1
    #: How much of that is being written to; None for all of it, as in a database.
    busy_bytes: int | None = None
    #: How long it takes to measure it, and to back up all of it.
    survey_s: float = 0.0
    backup_s: float = 0.0
    #: Its size at its last backup to each repository. The next backup reads only what was added since.
    backed_up_bytes: dict[Repository, int] = field(default_factory=dict)
    #: Its data at the moment of the last set.
    snapshot: Data = ()
    inode: int = field(default_factory=lambda: next(_inodes))
    #: The mark of a copy that was set aside. Paths have none.
    set_aside: SetAside | None = None


@dataclass
class Trashed:
    """A deleted volume in a simulated host's trash."""

    entry: TrashEntry
    directory: Directory


@dataclass
class Standby:
    """A simulated host's standby copy of a volume. Its ``data`` is None before the first round of replication."""

    name: str
    labels: dict[str, str]
    size_bytes: int
    data: Data | None = None
    epoch: int = 0
    copied_at_s: int = 0
    #: The last round that has arrived, which counts once the rest of its set has.
    pending: tuple[ReplicaOrder, Data] = field(default_factory=lambda: (ReplicaOrder(), ()))


@dataclass
class Container:
    """A task's container on a simulated host. ``task`` also has the mounts of its image's volumes, and ``written``
    names, by path, the image's volumes that have data.
    """

    task: Task
    is_running: bool = False
    written: dict[str, str] = field(default_factory=dict)
    #: When it was told to stop, if that takes time.
    stopping_since_s: float | None = None
    started_s: float = 0.0

    @property
    def has_unnamed_data(self) -> bool:
        """Whether it has an anonymous volume of which the swarm keeps no record."""
        paths = added_volumes(self.task.spec)
        return task_keeps_unnamed_data(self.task) and any(not database_at(path) for path in paths)

    @property
    def volumes(self) -> dict[str, str]:
        """The names of the mounted volumes, by the key under which the model tracks their data. The key is the
        name, or ``SERVICE.SLOT:PATH`` for a volume of the image.
        """
        task, of_image = self.task, added_volumes(self.task.spec)
        return {
            f"{task.service_name}.{task.slot}:{m.target}" if m.target in of_image else m.source: m.source
            for m in task.spec.container_spec.mounts
        }


@dataclass
class Host:
    """A simulated host: its volumes, standbys, backups and containers, and its answers to the leader's queries.

    ``on_deleted`` is told of all data that the host deletes on an order, and whether it was a backup. Data
    that goes into the trash counts as deleted.
    """

    name: str
    node_id: str
    on_deleted: Callable[["Host", Data, bool], None]
    clock: Clock
    memory_bytes: int = 0
    is_up: bool = True
    is_destroyed: bool = False
    volumes: dict[str, Directory] = field(default_factory=dict)
    #: By the volume's uid.
    standbys: dict[str, Standby] = field(default_factory=dict)
    #: The copies of moves that are not installed yet, by name.
    staged: dict[str, Data] = field(default_factory=dict)
    #: The backups in each repository, by the IDs of their snapshots.
    repositories: dict[str, dict[str, Data]] = field(default_factory=dict)
    #: The managers' records of those backups, by file name.
    records: dict[str, bytes] = field(default_factory=dict)
    #: The IDs of the snapshots that it has made without the leader hearing of them, by the keys of their jobs.
    unreported: dict[str, set[str]] = field(default_factory=dict)
    #: The copies that wait to be stored, by the keys of their jobs and the volumes' names.
    captured: dict[str, dict[str, Data]] = field(default_factory=dict)
    #: By the task's ID.
    containers: dict[str, Container] = field(default_factory=dict)
    #: The containers with unnamed data, by the task's ID. Unlike the others, they stay after they have ended.
    kept_containers: dict[str, Container] = field(default_factory=dict)
    #: The proofs of the node identities that the host had before.
    proofs: list[Any] = field(default_factory=list)
    #: Where all its paths are.
    mount_point: str = "/srv"
    #: Where the paths that are symbolic links lead. ``volumes`` has their data under the name of the link.
    links: dict[str, str] = field(default_factory=dict)
    #: The source of the network file system that has all its paths, if any.
    share: str = ""
    #: The directories that are the mount points of disks.
    disks: set[str] = field(default_factory=set)
    #: The marks of the paths that have continued on other hosts.
    moved_away: dict[str, MovedAway] = field(default_factory=dict)
    free_bytes: int = 2**40
    #: How fast it restores backups and copies them; 0 is at once.
    bytes_per_s: int = 0
    #: How long it takes to answer a query about its paths.
    inspection_s: float = 0.0
    #: How long its containers take to stop.
    stop_s: float = 0.0
    #: False makes the start of each container hang.
    can_start: bool = True
    rejects_tasks: bool = False
    #: For how long its trash keeps a volume, as the swarm has last told it.
    trash_s: int = DEFAULT_TRASH_S
    #: By the entry's ID, the oldest first.
    trash: dict[str, Trashed] = field(default_factory=dict)
    #: The IDs of the entries that it has undeleted.
    undeleted: set[str] = field(default_factory=set)

    def now(self) -> datetime:
        return timestamp(self.clock.now())

    def copies(self) -> Iterator[Data]:
        """Yields all data on the host's disk that a user can get to: of volumes, standbys and backups."""
        yield from (directory.data for directory in self.volumes.values())
        yield from (standby.data for standby in self.standbys.values() if standby.data is not None)
        yield from self.backups().values()

    def backups(self) -> dict[str, Data]:
        """Returns the data of the backups in all the host's repositories, by snapshot ID."""
        return {snapshot_id: data for each in self.repositories.values() for snapshot_id, data in each.items()}

    def has(self, name: str) -> bool:
        """Returns whether the host has a volume or path of this name. The mount point of an empty disk counts
        too.
        """
        return name in self.volumes or self.is_mount_point(name)

    def directory(self, name: str) -> Directory:
        if not self.has(name):
            raise NotFound(f"get {name}: no such volume")
        return self.volumes.setdefault(name, Directory())

    def users(self, name: str) -> list[Container]:
        return [container for container in self.containers.values() if name in container.volumes.values()]

    def remove_containers(self, name: str) -> None:
        """Removes the containers that mount the volume ``name``."""
        for container in self.users(name):
            del self.containers[container.task.id]

    def mark(self, name: str, given: SetAside | None, reason: SetAsideReason, uid: str, original: str) -> None:
        """Marks the volume ``name`` as a copy that is set aside, with the mark that the leader has ``given``, or
        else with what the host knows.
        """
        if not is_path(name):
            self.volumes[name].set_aside = given or SetAside(reason=reason, at=self.now(), uid=uid, name=original)

    def delete_redundant(self, name: str) -> None:
        """Deletes a volume without the trash, unless the volume is set aside."""
        if name in self.volumes and self.volumes[name].set_aside is None:
            self._delete(name)

    def _delete(self, name: str) -> None:
        assert not is_path(name), f"{self.name} was told to delete {name}"
        if (directory := self.volumes.pop(name, None)) is not None:
            self.on_deleted(self, directory.data, False)

    def list_volumes(self, query: VolumeQuery) -> list[VolumeInfo]:
        return [
            VolumeInfo(
                name=name,
                driver="local",
                scope="local",
                options=each.options,
                mountpoint=f"/volumes/{name}",
                labels=each.labels if each.is_foreign else {**each.labels, VOLUME_LABEL: ""},
                used_by=tuple(container.task.id for container in self.users(name)),
                has_running_user=bool(each.foreign_use.running) or any(c.is_running for c in self.users(name)),
                usage=VolumeUsage(size_bytes=each.size_bytes, file_system="btrfs") if each.size_bytes else None,
                set_aside=each.set_aside,
                trash_s=self._trash_s_for(each),
            )
            for name, each in self.volumes.items()
            if query.name in ("", name) and not is_path(name)
        ]

    def path_state(self, path: str) -> PathState:
        kept = f"{path}/{KEPT_DIRECTORY}"
        below = [d for name, d in self.volumes.items() if is_within(name, path) and not is_within(name, kept)]
        if not below:
            return PathState.EMPTY if self.is_mount_point(path) else PathState.MISSING
        is_empty = len(below) == 1 and path in self.volumes and not below[0].data
        return PathState.EMPTY if is_empty else PathState.DATA

    def real_path(self, path: str) -> str:
        return self.links.get(path, path)

    def is_mount_point(self, path: str) -> bool:
        return self.real_path(path) in self.disks

    def mount_point_of(self, path: str) -> str:
        return next((disk for disk in self.disks if is_within(self.real_path(path), disk)), self.mount_point)

    def require_no_link(self, path: str) -> None:
        if path in self.links:
            raise FailedPrecondition(f"{path} cannot be written, as it is a symbolic link")

    def inspect_paths(self, paths: list[str]) -> list[PathInfo]:
        return [self._inspect_path(path) for path in paths]

    def _inspect_path(self, path: str) -> PathInfo:
        real_path = self.real_path(path)
        left_out = f"leads to {real_path}, which {why}" if (why := why_left_out(real_path)) else ""
        return PathInfo(
            state=self.path_state(path),
            mount_point=self.mount_point_of(path),
            share=self.share,
            free_bytes=self.free_bytes,
            left_out=left_out,
            refusal=left_out or ("is a symbolic link" if path in self.links else ""),
            real_path=real_path,
            real_path_refusal=left_out,
            inner_disks=tuple(sorted(disk for disk in self.disks - {real_path} if is_within(disk, real_path))),
            moved_away=self.moved_away.get(path),
        )

    def foreign_use(self, names: list[str]) -> dict[str, ForeignUse]:
        return {name: self.volumes[name].foreign_use for name in names if name in self.volumes}

    def remove_volume(self, query: VolumeQuery) -> None:
        if not query.force:
            self.directory(query.name)
        if self.users(query.name):
            raise VolumeInUse(f"remove {query.name}: volume is in use")
        if query.must_keep and query.name in self.volumes and not self._trash_s_for(self.volumes[query.name]):
            raise FailedPrecondition(trash_cannot_keep(query.name, self.name))
        self._trash(query.name, query.uid, purge=query.purge, deletion_id=query.deletion_id)

    def prune_volumes(self, order: VolumePrune) -> list[VolumeInfo]:
        gone = [volume for volume in self.list_volumes(VolumeQuery()) if self._is_pruned(volume, order)]
        for volume in gone:
            self._trash(volume.name, order.uids.get(volume.name, ""), purge=volume.name in order.purge)
        return gone

    def _is_pruned(self, volume: VolumeInfo, order: VolumePrune) -> bool:
        if volume.set_aside is not None or volume.name.endswith(STAGING_SUFFIX) or volume.name in order.keep:
            return False
        if volume.used_by or volume.options or self.volumes[volume.name].foreign_use.containers:
            return False
        if volume.name in order.must_keep and not volume.trash_s:
            return False
        if order.anonymous and not is_anonymous(volume.name, volume.labels):
            return False
        has_all = all(has_label(volume.labels, text) for text in order.labels)
        return has_all and not any(has_label(volume.labels, text) for text in order.without)

    # --- the trash ---

    def _trash_s_for(self, directory: Directory) -> int:
        return 0 if directory.options else self.trash_s

    def trash_left(self, name: str) -> None:
        """Moves the anonymous volume of a removed container into the trash, unless another container has it."""
        others = (*self.containers.values(), *self.kept_containers.values())
        if name in self.volumes and not any(name in other.volumes.values() for other in others):
            self._add_to_trash(name, "")
            del self.volumes[name]

    def _trash(self, name: str, uid: str, *, purge: bool, deletion_id: str = "") -> None:
        if not purge:
            self._add_to_trash(name, uid, deletion_id)
        self._delete(name)

    def _add_to_trash(self, name: str, uid: str, deletion_id: str = "") -> None:
        directory = self.volumes.get(name)
        if directory is not None and self._trash_s_for(directory):
            entry = TrashEntry(
                id=(deletion_id + hashlib.sha256(f"{self.node_id}/{name}/{self.now()}".encode()).hexdigest())[:12],
                name=name,
                labels=self.list_volumes(VolumeQuery(name=name))[0].labels,
                uid=uid,
                deleted_at=self.now(),
                disk_bytes=directory.used_bytes,
                size_bytes=directory.size_bytes,
                file_system="btrfs" if directory.size_bytes else "",
                set_aside=directory.set_aside,
            )
            self.trash[entry.id] = Trashed(entry, directory)

    def list_trash(self) -> list[TrashEntry]:
        """Deletes the entries of the trash that have expired, and returns the others."""
        kept_for = timedelta(seconds=self.trash_s)
        entries = [
            replace(each.entry, expires_at=each.entry.deleted_at + kept_for) for each in self.trash.values()
        ]
        self.purge_trash([entry.id for entry in entries if entry.expires_at <= self.now()])
        return [entry for entry in entries if entry.id in self.trash]

    def purge_trash(self, entry_ids: list[str]) -> None:
        for entry_id in entry_ids:
            self.trash.pop(entry_id, None)

    def undelete_volume(self, order: Undeletion) -> None:
        if order.entry_id in self.undeleted:
            return
        if order.entry_id not in {entry.id for entry in self.list_trash()}:
            raise NotFound(f"the trash has no entry {order.entry_id}")
        if order.name in self.volumes:
            raise AlreadyExists(f"a volume {order.name} exists already")
        directory = self.volumes[order.name] = self.trash.pop(order.entry_id).directory
        directory.set_aside = order.set_aside or directory.set_aside
        self.undeleted.add(order.entry_id)
