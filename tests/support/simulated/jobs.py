"""The jobs of a simulated host. Each happens at one moment, and refuses what the agent's job refuses."""

import dataclasses
import hashlib
import itertools
from collections.abc import Callable
from typing import Any, get_type_hints

import msgspec

from pyswarm.common.docker.labels import RESTORE_LABEL
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    NotFound,
    PyswarmError,
    Unavailable,
    VolumeInUse,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import VolumeQuery
from pyswarm.common.types.backup import (
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    CheckOrder,
    CompareOrder,
    CompareResult,
    CopyOrder,
    CopyResult,
    PruneOrder,
    RestoreOrder,
    Snapshot,
    Survey,
)
from pyswarm.common.types.backup_store import RepositoryGrant
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.move import MovedVolume, MoveRound
from pyswarm.common.types.operation import JobOrder
from pyswarm.common.types.replacement import STAGING_SUFFIX, FormerData, Swap, kept_stem
from pyswarm.common.types.replication import Replica, ReplicaOrder
from pyswarm.common.types.task import Task
from pyswarm.common.volumes.epochs import restored_replica
from pyswarm.common.volumes.names import is_path
from pyswarm.proto import jobs as actions
from support.simulated.host import Data, Directory, Host, Standby, origin_of

#: How much each simulated snapshot has added to its repository, by the ID that its copies share.
_ADDED_BYTES: dict[str, int] = {}
#: The volumes as they were at these snapshots.
_ORIGINS: dict[str, Directory] = {}


def _member_order(order: BackupSetOrder, name: str) -> BackupOrder:
    limit_bytes, is_large = order.max_sizes_bytes.get(name, 0), name in order.large_data
    return BackupOrder(volume=name, grant=order.grants[name], max_size_bytes=limit_bytes, is_large_data=is_large)


class Job:
    """Carries out one job order on a simulated host, with a method for each action. ``reach`` returns the host of
    a node, or raises Unavailable.
    """

    def __init__(self, host: Host, order: JobOrder, reach: Callable[[str], Host]) -> None:
        self._host, self._order, self._reach = host, order, reach
        self._volumes = host.volumes

    def run(self) -> bytes:
        if not self._order.action:
            return b""
        method = getattr(self, self._order.action.replace(".", "_").replace("-", "_"), None)
        if method is None:
            raise NotImplementedError(f"simulated hosts have no job {self._order.action}")
        takes = get_type_hints(method).get("order")
        result = method(msgspec.msgpack.decode(self._order.body, type=takes)) if takes else method()
        return b"" if result is None else msgspec.msgpack.encode(result)

    def duration_s(self) -> float:
        """Returns how long the host works on the job before its effect happens."""
        action, body = self._order.action, self._order.body
        if action == actions.SURVEY_VOLUMES.name:
            names = msgspec.msgpack.decode(body, type=list[str])
            return sum(self._volumes.get(name, Directory()).survey_s for name in names)
        if action in (actions.RESTORE_BACKUP.name, actions.COPY_BACKUPS.name):
            return self.total_bytes() / self._host.bytes_per_s if self._host.bytes_per_s else 0.0
        return sum(self._reading(name, grant)[1] for name, grant in self._backup_grants().items())

    def total_bytes(self) -> int:
        """Returns how much data the job transfers, for its progress."""
        action, body = self._order.action, self._order.body
        if action == actions.RESTORE_BACKUP.name:
            read = msgspec.msgpack.decode(body, type=RestoreOrder).backup
            return read.backup.snapshot.disk_bytes if read is not None else 0
        if action == actions.COPY_BACKUPS.name:
            order = msgspec.msgpack.decode(body, type=CopyOrder)
            return sum(_ADDED_BYTES.get(origin_of(snapshot_id), 0) for snapshot_id in order.snapshot_ids)
        return sum(self._reading(name, grant)[0] for name, grant in self._backup_grants().items())

    def _backup_grants(self) -> dict[str, RepositoryGrant]:
        """Returns the grants of a job that makes backups, by volume name. Other jobs have none."""
        if self._order.action == actions.CREATE_BACKUP.name:
            order = msgspec.msgpack.decode(self._order.body, type=BackupOrder)
            return {order.volume: order.grant}
        if self._order.action == actions.CREATE_BACKUP_SET.name:
            together = msgspec.msgpack.decode(self._order.body, type=BackupSetOrder)
            return {name: grant for name, grant in together.grants.items() if name not in self._outgrown(together)}
        return {}

    def _reading(self, name: str, grant: RepositoryGrant) -> tuple[int, float]:
        """Returns how many bytes a backup of the volume reads, and how many seconds that takes."""
        directory = self._volumes.get(name, Directory())
        read_bytes = max(directory.used_bytes - directory.backed_up_bytes.get(grant.repository, 0), 0)
        read_bytes = max(read_bytes, self._copied_bytes(directory))
        return read_bytes, directory.backup_s * read_bytes / max(directory.used_bytes, 1)

    def _copied_bytes(self, directory: Directory) -> int:
        """Returns the size of a backup's temporary copy."""
        return directory.used_bytes if directory.busy_bytes is None else directory.busy_bytes

    def _peer(self) -> "Job":
        assert self._order.stream is not None
        return Job(self._reach(self._order.stream.peer), self._order, self._reach)

    def _require_stopped(self, name: str, spared: tuple[str, ...] = ()) -> None:
        nested = [each for each in self._volumes if is_within(each, name)]
        nested = [each for each in nested if not any(is_within(each, f"{name}/{inner}") for inner in spared)]
        if any(container.is_running for each in (name, *nested) for container in self._host.users(each)):
            raise VolumeInUse(f"a container uses volume {name}")

    def _require_absent(self, name: str) -> None:
        self._host.require_no_link(name)
        if name in self._volumes and not is_path(name):
            raise AlreadyExists(f"a volume {name} exists already")
        if name in self._volumes and self._volumes[name].data:
            raise AlreadyExists(f"{name} is not empty: move it away, or choose another node")

    def _free_name(self, stem: str) -> str:
        names = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._volumes)

    # --- moves and conversions ---

    def move_measure(self, order: list[MovedVolume]) -> list[MovedVolume]:
        sizes = {moved.name: self._host.directory(moved.name).size_bytes for moved in order}
        return [MovedVolume(name=n, size_bytes=s, file_system="btrfs" if s else "") for n, s in sizes.items()]

    def move_images(self, order: list[Task]) -> None:
        """Succeeds, because a simulated host can get every image."""

    def move_prepare(self, order: list[MovedVolume]) -> None:
        for moved in order:
            self._require_absent(moved.name)
        self._host.staged |= {moved.name: () for moved in order if not moved.size_bytes}

    def move_send(self, order: MoveRound) -> int:
        self._host.directory(order.volume.name)
        if order.is_last:
            self._require_stopped(order.volume.name)
        return 0

    def move_receive(self, order: MoveRound) -> None:
        source = self._peer()
        source.move_send(order)
        self._host.staged[order.volume.name] = source._volumes[order.volume.name].data

    def move_install(self, order: MovedVolume) -> None:
        if order.name in self._host.staged:
            self._require_absent(order.name)
            self._volumes[order.name] = Directory(self._host.staged.pop(order.name), order.labels)
            self._host.moved_away.pop(order.name, None)

    def move_discard(self, order: list[MovedVolume]) -> None:
        for moved in order:
            self._host.staged.pop(moved.name, None)

    def move_remove(self, order: list[MovedVolume]) -> None:
        for moved in order:
            self._require_stopped(moved.name)
            self._host.remove_containers(moved.name)
            self._host.delete_redundant(moved.name)

    def conversion_prepare(self, order: VolumeConversion) -> None:
        if self._host.directory(order.name).size_bytes:
            raise NotFound(f"get {order.name}: no such plain volume")

    conversion_copy = conversion_prepare

    def conversion_switch(self, order: VolumeConversion) -> None:
        self._host.directory(order.name).size_bytes = order.size_bytes

    def conversion_abort(self) -> None:
        """Does nothing, as a simulated conversion leaves the plain volume unchanged until the switch."""

    # --- standbys ---

    def _live(self, order: ReplicaOrder) -> Directory | None:
        directory = self._volumes.get(order.name)
        return directory if directory is not None and directory.uid == order.uid else None

    def _require_free(self, order: ReplicaOrder) -> None:
        if (live := self._live(order)) is not None and live.epoch < order.epoch:
            raise Unavailable(f"an outdated copy of volume {order.name} has not been set aside yet")
        self._require_absent(order.name)

    def replica_list(self) -> list[Replica]:
        live = (
            Replica(uid=d.uid, name=name, epoch=d.epoch, is_live=True, is_intact=True, is_unused=d.is_unused)
            for name, d in self._volumes.items()
            if d.uid
        )
        received = (
            Replica(uid=uid, name=each.name, epoch=each.epoch, copied_at_s=each.copied_at_s)
            for uid, each in self._host.standbys.items()
        )
        return [*self._restored(), *live, *received]

    def _restored(self) -> list[Replica]:
        found = (
            restored_replica(name, d.labels) for name, d in self._volumes.items() if not (d.uid or is_path(name))
        )
        return [each for each in found if each is not None]

    def replica_prepare(self, order: ReplicaOrder) -> None:
        own = (self._live(order), self._host.standbys.get(order.uid))
        if any(each is not None and each.epoch > order.epoch for each in own):
            raise FailedPrecondition(f"the copy of volume {order.name} has a later epoch")
        self._require_free(order)
        self._host.standbys.setdefault(order.uid, Standby(order.name, order.labels, order.size_bytes))

    def replica_send(self, order: ReplicaOrder) -> int:
        directory = self._volumes.get(order.name)
        if directory is None or not directory.size_bytes:
            raise FailedPrecondition(f"volume {order.name} is missing")
        if self._live(order) is None:
            directory.uid, directory.epoch = order.uid, order.epoch
        elif directory.epoch != order.epoch:
            raise FailedPrecondition(f"volume {order.name} has epoch {directory.epoch} on this host")
        return 0

    def replica_receive(self, order: ReplicaOrder) -> None:
        source = self._peer()
        source.replica_send(order)
        self.replica_prepare(order)
        directory, standbys = source._volumes[order.name], self._host.standbys
        standbys[order.uid].pending = (order, directory.snapshot if order.set_id else directory.data)
        members = [standbys.get(uid) for uid in order.set_uids or (order.uid,)]
        if all(each is not None and each.pending[0].set_id == order.set_id for each in members):
            for standby in filter(None, members):
                former, standby.data = standby.data, standby.pending[1]
                standby.epoch, standby.copied_at_s = standby.pending[0].epoch, order.began_at_s
                self._host.on_deleted(self._host, former or (), False)

    def replica_snapshot(self, order: list[ReplicaOrder]) -> None:
        for each in order:
            self.replica_send(each)
            self._volumes[each.name].snapshot = self._volumes[each.name].data

    def replica_promote(self, order: ReplicaOrder) -> int:
        for replica in self._restored():
            if replica.uid == order.uid and replica.epoch > order.epoch:
                return replica.epoch
        live = self._live(order)
        if live is None or live.epoch <= order.epoch:
            self._require_free(order)
            standby = self._host.standbys.get(order.uid)
            if standby is None or standby.data is None:
                raise NotFound(f"there is no complete copy of volume {order.name}")
            epoch = max(standby.epoch, order.epoch) + 1
            live = Directory(standby.data, standby.labels, standby.size_bytes, order.uid, epoch, is_unused=True)
            self._volumes[order.name] = live
        self.replica_drop(order)
        return live.epoch

    def replica_undo_promotion(self, order: ReplicaOrder) -> None:
        if (live := self._live(order)) is not None and live.epoch == order.epoch + 1 and live.is_unused:
            self._host.delete_redundant(order.name)

    def replica_release(self, order: ReplicaOrder) -> str:
        standby = self._host.standbys.pop(order.uid, None)
        if standby is None or standby.data is None:
            return ""
        name = self._free_name(f"{standby.name}-standby")
        self._volumes[name] = Directory(standby.data, standby.labels, standby.size_bytes)
        self._host.mark(name, order.set_aside, SetAsideReason.STANDBY, order.uid, standby.name)
        return name

    def replica_drop(self, order: ReplicaOrder) -> None:
        if (standby := self._host.standbys.pop(order.uid, None)) is not None:
            self._host.on_deleted(self._host, standby.data or (), False)

    def replica_disown(self, order: ReplicaOrder) -> None:
        if (live := self._live(order)) is not None:
            live.uid, live.epoch = "", 0

    def replica_set_aside(self, order: ReplicaOrder) -> str:
        if (live := self._live(order)) is None or live.epoch >= order.epoch:
            return ""
        return self._set_aside(order)

    def replica_set_aside_by_name(self, order: ReplicaOrder) -> str:
        if self._live(order) is not None:
            return self.replica_set_aside(order)
        is_empty_path = is_path(order.name) and self._host.path_state(order.name) is PathState.EMPTY
        if is_empty_path and order.keeps_empty_on != self._host.mount_point_of(order.name):
            return ""
        return self._set_aside(order) if order.name in self._volumes else ""

    def _set_aside(self, order: ReplicaOrder) -> str:
        name = order.name
        if containers := self._volumes[name].foreign_use.containers:
            raise VolumeInUse(f"container {containers[0]} uses the outdated copy of volume {name}: remove it")
        self._host.require_no_link(name)
        self._host.remove_containers(name)
        new_name = self._free_name(f"{kept_stem(name, is_mount_point=self._host.is_mount_point(name))}-unsent")
        self._volumes[new_name] = self._volumes.pop(name)
        self._volumes[new_name].uid = ""
        self._host.mark(new_name, order.set_aside, SetAsideReason.UNSENT, order.uid, name)
        return new_name

    # --- backups ---

    def _snapshots(self, order: Any) -> dict[str, Data]:
        repository = order.grant.repository
        return self._reach(repository.node_id).repositories.setdefault(repository.directory, {})

    def backup_survey(self, order: list[str]) -> dict[str, Survey]:
        found = {name: self._volumes[name] for name in order if name in self._volumes}
        return {
            name: Survey(
                size_bytes=d.used_bytes,
                fingerprint=str(hash((d.inode, d.data))),
                busy_bytes=self._copied_bytes(d),
            )
            for name, d in found.items()
        }

    def backup_create(self, order: BackupOrder) -> BackupResult:
        return self._store(order, None)

    def _is_outgrown(self, order: BackupOrder) -> bool:
        if self._volumes.get(order.volume, Directory()).size_bytes or order.is_large_data:
            return False
        return 0 < order.max_size_bytes < self._reading(order.volume, order.grant)[0]

    def _outgrown(self, order: BackupSetOrder) -> tuple[str, ...]:
        return tuple(name for name in order.grants if self._is_outgrown(_member_order(order, name)))

    def _require_within_limit(self, order: BackupOrder) -> None:
        directory = self._volumes.get(order.volume, Directory())
        if directory.size_bytes or not order.max_size_bytes:
            return
        if self._is_outgrown(order):
            raise FailedPrecondition(f"volume {order.volume} has too many new files")
        if self._copied_bytes(directory) > order.max_size_bytes:
            raise FailedPrecondition(f"too much of volume {order.volume} changes for a temporary copy")

    def _store(self, order: BackupOrder, captured: Data | None) -> BackupResult:
        snapshot_id = hashlib.sha256(new_id().encode()).hexdigest()
        data = self._host.directory(order.volume).data if captured is None else captured
        directory = self._volumes.get(order.volume, Directory())
        self._require_within_limit(order)
        size_bytes, (read_bytes, duration_s) = directory.used_bytes, self._reading(order.volume, order.grant)
        self._snapshots(order)[snapshot_id] = data
        self._host.unreported.setdefault(self._order.key, set()).add(snapshot_id)
        directory.backed_up_bytes[order.grant.repository] = size_bytes
        if duration_s:
            _ADDED_BYTES[origin_of(snapshot_id)] = read_bytes
        if size_bytes != Directory().used_bytes:
            _ORIGINS[origin_of(snapshot_id)] = dataclasses.replace(directory)
        snapshot = Snapshot(id=snapshot_id, size_bytes=size_bytes, disk_bytes=size_bytes)
        return BackupResult(snapshot=snapshot, read_bytes=read_bytes, duration_s=duration_s)

    def _unchanged(self, order: BackupSetOrder) -> tuple[str, ...]:
        surveys = self.backup_survey(list(order.fingerprints))
        return tuple(name for name, each in surveys.items() if each.fingerprint == order.fingerprints[name])

    def backup_capture(self, order: BackupSetOrder) -> BackupSetResult:
        unchanged = self._unchanged(order)
        changed = order.grants.keys() - unchanged
        for name in changed:
            try:
                self._require_within_limit(_member_order(order, name))
            except FailedPrecondition as exc:
                return BackupSetResult(errors={name: str(exc)}, outgrown=self._outgrown(order))
        self._host.captured[self._order.key] = {name: self._host.directory(name).data for name in changed}
        return BackupSetResult(unchanged=unchanged)

    def backup_create_set(self, order: BackupSetOrder) -> BackupSetResult:
        captured = self._host.captured.pop(self._order.key, None) if order.is_captured else {}
        if captured is None:
            raise FailedPrecondition("the backup was interrupted")
        unchanged = tuple(order.grants.keys() - captured.keys()) if order.is_captured else self._unchanged(order)
        made, errors = {}, {}
        for name in sorted(order.grants.keys() - unchanged):
            try:
                made[name] = self._store(_member_order(order, name), captured.get(name))
            except PyswarmError as exc:
                errors[name] = str(exc)
        return BackupSetResult(made=made, unchanged=unchanged, errors=errors, outgrown=self._outgrown(order))

    def backup_copy(self, order: CopyOrder) -> CopyResult:
        source, target = (
            self._reach(each.node_id).repositories.setdefault(each.directory, {})
            for each in (order.source.repository, order.target.repository)
        )
        suffix = hashlib.sha256(repr(order.target.repository).encode()).hexdigest()[:32]
        present = {origin_of(each): each for each in target}
        origins = {each: origin_of(each) for each in order.snapshot_ids if each in source}
        copies = {each: present.get(origin, origin + suffix) for each, origin in origins.items()}
        target |= {copy: source[each] for each, copy in copies.items()}
        return CopyResult(copies)

    def backup_check(self, order: CheckOrder) -> None:
        self._snapshots(order)

    def backup_compare(self, order: CompareOrder) -> CompareResult:
        self._reach(order.grant.repository.node_id)
        return CompareResult()

    def backup_prune(self, order: PruneOrder) -> None:
        snapshots, holder = self._snapshots(order), self._reach(order.grant.repository.node_id)
        for snapshot_id in order.snapshot_ids:
            holder.on_deleted(holder, snapshots.pop(snapshot_id, ()), True)

    backup_drop = backup_prune

    def backup_restore(self, order: RestoreOrder) -> None:
        assert order.backup is not None
        data = self._snapshots(order.backup).get(order.backup.backup.snapshot.id)
        self.backup_discard(order.volume)
        if (
            order.volume in self._volumes
            and self._volumes[order.volume].labels.get(RESTORE_LABEL) == self._order.key
        ):
            return
        self._require_absent(order.volume)
        if data is None:
            raise FailedPrecondition("the snapshot is missing")
        for name in self._volumes:
            if self._host.is_mount_point(name) and self._host.real_path(name) + STAGING_SUFFIX == order.volume:
                # Its tasks would see the new data, and could change it.
                self._require_stopped(name)
        labels = {**order.labels, RESTORE_LABEL: self._order.key}
        origin = _ORIGINS.get(origin_of(order.backup.backup.snapshot.id), Directory())
        restored = self._volumes[order.volume] = Directory(data, labels, order.settings.size_bytes)
        restored.used_bytes, restored.busy_bytes, restored.backup_s = (
            origin.used_bytes,
            origin.busy_bytes,
            origin.backup_s,
        )

    def backup_discard(self, order: str) -> None:
        is_own = order in self._volumes and self._volumes[order].labels.get(RESTORE_LABEL) == self._order.key
        if is_own and not is_path(order):
            self._host.remove_volume(VolumeQuery(name=order, purge=True))

    # --- restore --replace ---

    def _require_swappable_path(self, order: Swap) -> None:
        if self._host.real_path(order.name) != order.location:
            raise FailedPrecondition(f"{order.name} does not lead to {order.location}")
        has_data = self._host.path_state(order.name) is PathState.DATA
        if has_data and order.is_mount_point != self._host.is_mount_point(order.name):
            raise FailedPrecondition(f"{order.name} cannot keep its data as {order.kept}")

    def replacement_prepare(self, order: Swap) -> None:
        self._require_swappable_path(order)
        for name in (order.name, order.incoming):
            if name in self._volumes and bool(self._volumes[name].size_bytes) != order.is_sized:
                raise FailedPrecondition(f"another kind of volume has the name {name}: remove it first")
        self.replacement_discard(order)

    def replacement_check(self, order: Swap) -> int:
        self._require_swappable_path(order)
        self._require_stopped(order.name, order.spared)
        return self._host.directory(order.incoming).inode

    def replacement_swap(self, order: Swap) -> FormerData:
        former = self._volumes.get(order.name)
        if former is None or former.inode != order.inode:
            self.replacement_check(order)
            new = self._volumes[order.name] = self._volumes.pop(order.incoming)
            new.labels, new.uid, new.epoch = order.labels, order.uid if order.is_sized else "", order.epoch
            new.set_aside = None
            if former is not None:
                former.labels, former.uid = order.kept_labels, ""
                self._volumes[order.kept] = former
                self._host.mark(order.kept, order.set_aside, SetAsideReason.REPLACED, order.uid, order.name)
        return FormerData.INTACT if order.kept in self._volumes else FormerData.MISSING

    def replacement_discard(self, order: Swap) -> None:
        if order.is_staged and self._volumes.get(order.incoming, Directory()).set_aside is None:
            self._volumes.pop(order.incoming, None)
