"""Decides what large data is, and when and where it is backed up. Pure.

*Large data* is a volume or path above a threshold of 20 GB, such as a photo library. A *large backup* is one that
adds more than the threshold to its repository: the first backup of large data, or the next after a large import.
A backup that has to read all of the large data again, as after a failover, is treated like one. So is a
backup for which the node finds that more than the threshold was replaced or renamed.

1. A large backup runs alone, so that the other volumes of its set need not wait for it. ``Volume.pending_large``
   marks the volume until then.
2. It continues on the host where it has begun, and what it has written there is not asked for again.
3. No backup is deleted to make room for large data.
4. A second copy of a large backup has to leave a fifth of its disk free.

Nobody has asked for the scheduled backups of a volume without a schedule of its own, so these rules hold too:

5. Large data is left out unless the swarm has large backups turned on.
6. A large backup begins only if it leaves a fifth of the store's disk free (``scheduling/stops.py`` ends it).
7. Large data goes to the disks of hosts, unless the user has chosen S3 for the swarm or for the volume.
8. A large database is left out. That is data in which more than the threshold is being written to.
"""

import enum
import hashlib
import math
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.nodes.reboots import is_retiring
from pyswarm.common.types import Node, NodeAvailability, NodeRole, Volume
from pyswarm.common.types.backup import Backup, Survey
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.large_data import LargeBackups, PendingLargeData
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import Obstacle
from pyswarm.common.values.sizes import human_size
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backupstores.choice import free_bytes, other_hosts, stores_of
from pyswarm.manager.volume_data.operations import steps

#: The share of a disk that stays free after a large backup.
FREE_SHARE = 0.2


class Cause(enum.Enum):
    """Why the default schedule leaves out large data."""

    OFF = enum.auto()
    DATABASE = enum.auto()
    NO_ROOM = enum.auto()
    #: The host that has the data's backups has no room even for a backup that is not large.
    NO_ROOM_FOR_CHANGES = enum.auto()
    #: The volume's own host has no room for the temporary copy of the busy files.
    NO_ROOM_FOR_COPY = enum.auto()


class LargeObstacle(NamedTuple):
    """Why large data gets no backup by the default schedule. For a lack of room, it names the host that lacks the
    least, and how much that is.
    """

    cause: Cause
    node_id: str = ""
    missing_bytes: int = 0


class Destination(NamedTuple):
    """A repository for the next backup of large data, how much the backup adds to it, and how much space its disk
    lacks for that.
    """

    repository: Repository
    new_bytes: int
    missing_bytes: int = 0


class _Copying(msgspec.Struct, frozen=True):
    """The fields of a copy operation's stored state that tell what it writes, and where."""

    target: Repository
    backups: tuple[Backup, ...]


def _extras(view: View) -> ClusterExtras:
    return view.cluster.spec.pyswarm if view.cluster is not None else ClusterExtras()


def setting(view: View) -> LargeBackups:
    """Returns the swarm's setting ``--large-backups``."""
    return _extras(view).large_backups


def threshold_bytes(view: View) -> int:
    """Returns the size above which data is large."""
    return _extras(view).large_data_bytes


def threshold_text(view: View) -> str:
    """Returns the size above which data is large, as messages give it: ``20 GB``."""
    return f"{threshold_bytes(view) / 10**9:g} GB"


def is_large(view: View, size_bytes: int) -> bool:
    """Returns whether data of this size is large."""
    return size_bytes > threshold_bytes(view)


def data_bytes(backup: Backup) -> int:
    """Returns the size of the data in a backup, as a survey would measure it."""
    return backup.snapshot.disk_bytes or backup.snapshot.size_bytes


def has_large_data(view: View, backup: Backup) -> bool:
    """Returns whether a backup holds large data, so that its restore takes long."""
    return is_large(view, data_bytes(backup))


def known_bytes(volume: Volume, backups: Iterable[Backup]) -> int:
    """Returns the size of a volume's data as far as the swarm has stored it; 0 if it has not. ``backups`` are the
    volume's own.
    """
    if volume.pending_large is not None:
        return volume.pending_large.size_bytes
    newest = max(backups, key=lambda backup: backup.made_at, default=None)
    return data_bytes(newest) if newest is not None else 0


def temporary_bytes(volume: Volume, survey: Survey) -> int:
    """Returns the disk space that a backup of the surveyed volume needs on the volume's own host."""
    if volume.settings.size_bytes:
        return 0
    return survey.size_bytes if survey.busy_bytes is None else survey.busy_bytes


def may_use_s3(view: View, volume: Volume) -> bool:
    """Returns whether the user has agreed that scheduled backups send the volume's large data to S3."""
    settings = volume.settings
    return bool(settings.backup_to or settings.backup_every_s) or setting(view) is LargeBackups.S3


def destination(view: View, volume: Volume, size_bytes: int) -> Destination:
    """Chooses where the next scheduled backup of a volume with large data goes.

    Among the hosts, those with room go first. Then come the hosts that have most of the data already, the host on
    which the backup has begun, and managers.
    """
    store = volume.settings.backup_to or next((s3_store.name for s3_store in stores_of(view).stores), "")
    if store and may_use_s3(view, volume):
        repository = Repository(store=store, volume_id=volume.uid)
        return Destination(repository, growth_bytes(view, repository, size_bytes))
    # A node reads all files again unless the repository has the last backup that the node has made.
    last = _last_made(view, volume)
    begun_on = volume.pending_large.node_id if volume.pending_large is not None else ""

    def on(node: Node) -> Destination:
        repository = Repository(node_id=node.id, volume_id=volume.uid)
        new_bytes = growth_bytes(view, repository, size_bytes)
        if not is_large(view, new_bytes):
            return Destination(repository, new_bytes, _shortfall_bytes(view, node.id, new_bytes))
        to_write_bytes = max(new_bytes - _written_bytes(view, volume, node.id), 0)
        return Destination(repository, new_bytes, missing_bytes(view, node, to_write_bytes, volume.uid))

    def rank(choice: Destination) -> tuple[int | bytes, ...]:
        node, is_whole = view.nodes.find(choice.repository.node_id), is_large(view, choice.new_bytes)
        return (
            is_whole and not knows_disk(node),
            choice.missing_bytes,
            is_whole,
            node.id != begun_on or is_retiring(node),
            last is None or node.id != last.repository.node_id,
            node.spec.availability is NodeAvailability.DRAIN,
            choice.new_bytes,
            node.spec.role is not NodeRole.MANAGER,
            hashlib.sha256(f"{volume.uid} {node.id}".encode()).digest(),
        )

    nodes = list(other_hosts(view, volume.node_id)) or [view.nodes.find(volume.node_id)]
    return min(map(on, nodes), key=rank)


def _last_made(view: View, volume: Volume) -> Backup | None:
    """Returns the volume's newest good backup that is no copy of another."""
    own = (backup for backup in view.backups.values() if backup.repository.volume_id == volume.uid)
    return max((b for b in own if b.is_good and not b.copy_of), key=lambda backup: backup.made_at, default=None)


def needs_large_backup(view: View, volume: Volume, size_bytes: int) -> bool:
    """Returns whether the next backup of a volume with large data is a large one, or reads all files again because
    its host, its files or its repository are not those of the last backup.
    """
    choice, last = destination(view, volume, size_bytes), _last_made(view, volume)
    if last is None or is_large(view, choice.new_bytes) or volume.is_superseded(last.fresh_at):
        return True
    is_same_place = records.place_of(last.repository) == records.place_of(choice.repository)
    return not is_same_place or last.spec.hostname != hostname_of(view, volume)


def knows_disk(node: Node) -> bool:
    """Returns whether the size of the node's disk is known, of which a large backup has to leave a share free. A
    record that an earlier release has stored may lack the size until the node reports again.
    """
    space = node.description.volume_space
    return space is None or space.disk_bytes > 0


def growth_bytes(view: View, repository: Repository, size_bytes: int) -> int:
    """Returns by how much data of that size exceeds the newest backup in a repository."""
    backups = [backup for backup in view.backups.values() if backup.repository.volume_id == repository.volume_id]
    repository = records.writable(view, repository, backups)
    stored = (backup for backup in backups if backup.is_good and backup.repository == repository)
    newest = max(stored, key=lambda backup: backup.made_at, default=None)
    return max(size_bytes - (data_bytes(newest) if newest is not None else 0), 0)


def _written_bytes(view: View, volume: Volume, node_id: str) -> int:
    """Estimates what the volume's unfinished large backup has written to a node: the space that the node has lost
    since the backup began.
    """
    pending = volume.pending_large
    if pending is None or pending.node_id != node_id:
        return 0
    return int(max(pending.node_free_bytes - free_bytes(view, node_id), 0))


def _shortfall_bytes(view: View, node_id: str, needed_bytes: int) -> int:
    return int(max(needed_bytes - free_bytes(view, node_id), 0))


def missing_bytes(view: View, node: Node, new_bytes: int, uid: str) -> int:
    """Returns how much space a node lacks to take ``new_bytes`` of the volume with this ``uid``, and to keep a
    fifth of its disk free. The running large backups and copies of other volumes count as finished.
    """
    return _shortfall_bytes(view, node.id, new_bytes + kept_bytes(node) + _coming_bytes(view, node.id, uid))


def kept_bytes(node: Node) -> int:
    """Returns how much of a node's free space, beside its reserve, large backups leave free."""
    space = node.description.volume_space
    return 0 if space is None else max(int(space.disk_bytes * FREE_SHARE) - space.reserve_bytes, 0)


def copy_target_of(op: Operation) -> Repository:
    """Returns the repository to which an operation copies backups."""
    return steps.data_of(op, _Copying).target


def _coming_bytes(view: View, node_id: str, uid: str) -> int:
    """Returns the most that running large backups and copies write to a node, without those of the volume with
    this ``uid``. Nobody knows their shares of what is written already, so they count in full.
    """
    size_bytes = 0
    for op in steps.unfinished(view):
        if not op.spec.is_large or records.uid_of(op) == uid:
            continue
        if op.spec.kind == records.COPY:
            copying = steps.data_of(op, _Copying)
            if copying.target.node_id == node_id:
                size_bytes += data_bytes(copying.backups[0])
        for volume in filter(None, map(view.volumes.get, op.spec.volumes)):
            if volume.pending_large is not None and volume.pending_large.node_id == node_id:
                size_bytes += volume.pending_large.size_bytes
    return size_bytes


def obstacle(view: View, volume: Volume, measured: PendingLargeData) -> LargeObstacle | None:
    """Returns why the default schedule cannot back up a volume with large data now, or None if it can."""
    if is_large(view, measured.busy_bytes):
        return LargeObstacle(Cause.DATABASE)
    if setting(view) is LargeBackups.OFF:
        return LargeObstacle(Cause.OFF)
    choice = destination(view, volume, measured.size_bytes)
    if choice.missing_bytes:
        cause = Cause.NO_ROOM if is_large(view, choice.new_bytes) else Cause.NO_ROOM_FOR_CHANGES
        return LargeObstacle(cause, choice.repository.node_id, choice.missing_bytes)
    copy_bytes = temporary_bytes(volume, Survey(busy_bytes=measured.busy_bytes))
    if at_home_bytes := _shortfall_bytes(view, volume.node_id, copy_bytes):
        return LargeObstacle(Cause.NO_ROOM_FOR_COPY, volume.node_id, at_home_bytes)
    return None


def may_save_elsewhere(view: View, volume: Volume, size_bytes: int) -> bool:
    """Returns whether large data without a schedule may get a backup outside its host that nobody asks for."""
    if obstacle(view, volume, volume.pending_large or PendingLargeData(size_bytes=size_bytes)) is not None:
        return False
    return destination(view, volume, size_bytes).repository.node_id != volume.node_id


def reason(view: View, found: LargeObstacle) -> str:
    """Returns an obstacle to the backups of large data as a phrase for the user."""
    limit = threshold_text(view)
    missing = f"{human_size(found.missing_bytes)} more must be free on {view.nodes.display_name(found.node_id)}"
    return {
        Cause.OFF: f"it is larger than {limit}, and large backups are turned off",
        Cause.DATABASE: f"more than {limit} of its files are being written to, as in a large database",
        Cause.NO_ROOM: f"{missing} for its backup, as a large backup leaves a fifth of the disk free",
        Cause.NO_ROOM_FOR_CHANGES: f"{missing} for the backup of its new files",
        Cause.NO_ROOM_FOR_COPY: f"{missing} for a temporary copy of the files that are being written to",
    }[found.cause]


def stored_obstacle(view: View, volume: Volume) -> LargeObstacle | None:
    """Returns why the default schedule has left out the volume's large data at its last survey. Returns None if it
    has not, or if the cause has gone since.
    """
    if volume.unprotected is not Obstacle.TOO_LARGE or volume.node_id not in view.nodes:
        return None
    return obstacle(view, volume, volume.pending_large or PendingLargeData())


def is_host_restarting(view: View, volume: Volume, latest: Backup | None, now: datetime) -> bool:
    """Returns whether the host that has the ``latest`` backup of large data, or a part of its first, is down only
    as briefly as for a reboot. That is no reason to send all data to another host.
    """
    node_id = volume.pending_large.node_id if volume.pending_large is not None else ""
    if not node_id and latest is not None and has_large_data(view, latest):
        node_id = latest.repository.node_id
    repository = Repository(node_id=node_id)
    return not records.is_reachable(view, repository) and not records.is_holder_lost(view, repository, now)


def is_being_copied(view: View, volume: Volume) -> bool:
    """Returns whether a large backup of the volume is being copied to another host, as after a failover. A new
    large backup would send the same data at the same time.
    """
    copies = (op for op in steps.unfinished(view) if op.spec.kind == records.COPY and op.spec.is_large)
    return volume.uid in records.uids_of(copies)


def measurement(volume: Volume, survey: Survey) -> PendingLargeData:
    """Returns the volume's ``pending_large`` with the sizes that a survey has found."""
    earlier = volume.pending_large or PendingLargeData()
    return replace(earlier, size_bytes=survey.size_bytes, busy_bytes=survey.busy_bytes or 0)


def after_survey(view: View, volume: Volume, survey: Survey, *, is_default: bool) -> Volume:
    """Returns the volume with ``pending_large`` set if it needs a large backup, or has large data that the default
    schedule cannot back up. Otherwise that field is cleared.
    """
    if not is_large(view, survey.size_bytes):
        return replace(volume, pending_large=None)
    measured = measurement(volume, survey)
    is_pending = measured.has_many_changes or needs_large_backup(view, volume, survey.size_bytes)
    is_pending |= is_default and obstacle(view, volume, measured) is not None
    return replace(volume, pending_large=measured if is_pending else None)


def begun(view: View, volume: Volume) -> Volume:
    """Returns the volume with a note of the host to which its large backup begins now, if it waits for one."""
    if (pending := volume.pending_large) is None:
        return volume
    node_id = destination(view, volume, pending.size_bytes).repository.node_id
    if node_id == pending.node_id:
        return volume
    node_free_bytes = free_bytes(view, node_id)
    pending = replace(
        pending, node_id=node_id, node_free_bytes=0 if math.isinf(node_free_bytes) else int(node_free_bytes)
    )
    return replace(volume, pending_large=pending)
