"""Decides which backups on the disks of nodes are copied to a second host, and which copies are deleted. Pure.

1. Each backup that is not in an S3 store is kept on two hosts, if a second host has room. A host that has been
   down only for as long as a reboot takes still counts.
2. The swarm runs one copy operation at a time, and beside it one that copies a large backup. The leader's loop
   starts none while an operation drains a node, or for a volume whose backups an operation uses.
3. Except in a drain, a copy operation waits a little, so that it takes several backups of a volume together.
4. It leaves the disk space that new backups need (``room.py``), and the copy of a large backup leaves a fifth of
   the disk (``large.py``). Neither holds if it saves backups from a node that is drained.
5. Once a backup is good on two hosts that are up, its damaged copies and those on further hosts are deleted.

Each copy is a ``Backup`` of its own, so that backup stores, pruning and verification treat it like any other
backup.
"""

import hashlib
from collections.abc import Callable, Iterator, Sequence, Set
from datetime import datetime, timedelta
from typing import NamedTuple

from pyswarm.common.nodes.reboots import is_retiring
from pyswarm.common.types import Node, NodeRole
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.volume_data.backups import large, records
from pyswarm.manager.volume_data.backups.keeping import room
from pyswarm.manager.volume_data.backups.keeping.eviction import FULL_BYTES, room_for_copies_bytes
from pyswarm.manager.volume_data.backups.keeping.schedule import latest_operations
from pyswarm.manager.volume_data.backupstores.choice import keeps_backups
from pyswarm.manager.volume_data.operations.retries import has_just_failed
from pyswarm.manager.volume_data.operations.steps import DRAIN, unfinished

HOSTS = 2
#: How long a backup waits to be copied together with later backups of its volume. A scheduled backup may wait
#: longer, for the next run of its schedule.
COPY_AFTER, COPY_SCHEDULED_AFTER = timedelta(seconds=30), timedelta(minutes=10)
RETRY_AFTER = timedelta(minutes=10)
MAX_BATCH = 50


class Batch(NamedTuple):
    """The backups that one operation copies, which are from one repository and newest first, and the repository
    that gets them.
    """

    backups: Sequence[Backup]
    target: Repository
    #: Whether the target grows by as much as in a large backup.
    is_large: bool = False


def lock_of(volume_id: str, node_id: str = "") -> str:
    """Returns a name that an operation which copies a volume's backups locks, by listing it in its
    ``spec.volumes`` in place of a volume's ID. The operation has two: one without ``node_id``, and one with its
    target node.
    """
    return f"copy/{volume_id}/{node_id}"


def due_batch(
    view: View, now: datetime, needs: Sequence[room.NeededRoom], contain: Contain = no_containment
) -> Batch | None:
    """Returns the backups to copy to a second host now, or None.

    The swarm runs one such copy operation at a time, and one large copy beside it. It lets the drains of nodes and
    other operations on the volume's backups go first. The copies leave disk space for the backups in ``needs``.
    """
    running = unfinished(view)
    #: Whether each running copy is large.
    busy_lanes = {op.spec.is_large for op in running if op.spec.kind == records.COPY}
    if busy_lanes == {False, True} or any(op.spec.kind == DRAIN for op in running):
        return None
    used, attempts = records.uids_of(running), latest_operations(view, records.COPY)
    leaving = _leaving(view)

    def reserved_bytes(node_id: str, copy_bytes: int) -> int:
        return room.reserved_bytes(view, needs, node_id, copy_bytes, now)

    for uid, backups in records.by_volume(on_one_host(view, now)).items():
        with contain(FailedObject("backups", uid)) as has_failed:
            if has_failed or uid in used or _pauses(attempts.get(lock_of(uid)), backups, now):
                continue
            has_second_copies = any(backup.copy_of for backup in _of_volume(view, uid))
            for sources in records.by_repository(backups).values():
                may_wait = has_second_copies and sources[0].repository.node_id not in leaving
                due_at = min(_copy_due_at(backup, may_wait=may_wait) for backup in sources)
                batch = _batch(view, sources, reserved_bytes) if due_at <= now else None
                if batch is not None and batch.is_large not in busy_lanes:
                    return batch
    return None


def _pauses(attempt: Operation | None, backups: Sequence[Backup], now: datetime) -> bool:
    """Returns whether the copies of a volume's ``backups`` wait, because the last attempt has just failed. A later
    manual backup ends the pause, as it shows that the hosts work again, and its user expects two copies.
    """
    if attempt is None or not has_just_failed(attempt, now, RETRY_AFTER):
        return False
    return not any(attempt.updated_at < backup.made_at <= now and not backup.is_scheduled for backup in backups)


def _copy_due_at(backup: Backup, *, may_wait: bool) -> datetime:
    """Returns when a backup is to be copied to a second host: ``COPY_AFTER`` after it was made, or the longer
    ``COPY_SCHEDULED_AFTER`` if a schedule made it and it ``may_wait`` to be copied together with later backups.
    """
    return backup.made_at + (COPY_SCHEDULED_AFTER if may_wait and backup.is_scheduled else COPY_AFTER)


def on_one_host(view: View, now: datetime) -> list[Backup]:
    """Returns the copy of each backup that only a single host has, and that would be lost with that host. A backup
    is left out unless that copy is good and its node is up.
    """
    found: list[Backup] = []
    for copies in _on_disks(view):
        counted = [b for b in copies if b.may_be_intact and not records.is_holder_lost(view, b.repository, now)]
        if len({copy.repository.node_id for copy in counted}) < HOSTS:
            readable = [copy for copy in counted if copy.is_good and not is_gone(view, copy.repository.node_id)]
            if readable:
                found.append(readable[0])
    return found


def only_on(view: View, node_id: str, leaving: Set[str] = frozenset()) -> list[Backup]:
    """Returns the backups on the node's disk that may be intact, and have no good copy on another node that is up.
    The nodes whose IDs are in ``leaving`` do not count as other nodes.
    """
    found: list[Backup] = []
    for copies in _on_disks(view):
        if not _good_hosts(view, copies) - {node_id, *leaving}:
            on_node = [copy for copy in copies if copy.repository.node_id == node_id and copy.may_be_intact]
            if on_node:
                found.append(on_node[0])
    return found


def batch_for_drain(view: View, node_id: str) -> Batch | None:
    """Returns the backups to copy next from a node that is being drained, or None if none need copying or no node
    has room.

    Other drained nodes may be retired too, so their copies count only if no active node has room.
    """
    leaving = _leaving(view)
    for avoided in (leaving, set()):
        for sources in records.by_repository(only_on(view, node_id, avoided)).values():
            if (batch := _batch(view, sources, None, avoided)) is not None:
                return batch
    return None


def surplus_copies(view: View) -> Iterator[Backup]:
    """Yields the copies to drop. Of each backup that is good on two hosts that are up, these are the damaged
    copies and the copies on further hosts.
    """
    homes, leaving = {volume.uid: volume.node_id for volume in view.volumes.values()}, _leaving(view)
    backups = _on_disks(view)
    newest = {copy.repository.volume_id: copies for copies in backups for copy in copies}
    for copies in backups:
        if len(copies) <= HOSTS:
            continue
        uid = copies[0].repository.volume_id
        hosts_of_newest = _good_hosts(view, newest[uid])
        ranks = (
            (node_id in leaving, node_id == homes.get(uid), node_id not in hosts_of_newest, node_id)
            for node_id in _good_hosts(view, copies)
        )
        kept_hosts = [node_id for *_, node_id in sorted(ranks)[:HOSTS]]
        if len(kept_hosts) == HOSTS:
            yield from (
                copy for copy in copies if copy.repository.node_id not in kept_hosts or not copy.may_be_intact
            )


def _batch(
    view: View,
    sources: Sequence[Backup],
    reserved_bytes: Callable[[str, int], int] | None,
    avoided: Set[str] = frozenset(),
) -> Batch | None:
    """Returns the next backups among ``sources`` to copy to another node, with a repository on the best node that
    has disk space for them and is not in ``avoided``, or None.

    ``reserved_bytes`` tells how much a copy of some size has to leave free on a node. It is None when the source
    node is being drained, as the new copies are about to be the only copies.
    """
    source, own_backups = sources[0].repository, _of_volume(view, sources[0].repository.volume_id)
    home_ids = {volume.node_id for volume in view.volumes.values() if volume.uid == source.volume_id}
    stocked = {backup.repository for backup in own_backups if backup.is_good}
    leaving, attempts = _leaving(view), latest_operations(view, records.COPY)

    def target_on(node: Node) -> Repository:
        return records.writable(view, Repository(node_id=node.id, volume_id=source.volume_id), own_backups)

    def rank(node: Node) -> tuple[bool | bytes, ...]:
        attempt = attempts.get(lock_of(source.volume_id, node.id))
        return (
            attempt is not None and attempt.state is OperationState.FAILED,
            node.id in leaving,
            target_on(node) not in stocked,
            node.id in home_ids,
            node.spec.role is not NodeRole.MANAGER,
            hashlib.sha256(f"{source.volume_id} {node.id}".encode()).digest(),
        )

    others = (node for node in view.nodes.values() if node.id not in {source.node_id, *avoided})
    for node in sorted(filter(keeps_backups, others), key=rank):
        target = target_on(node)
        # restic would take a removed copy for the new one, until it is pruned.
        present = {backup.original_id for backup in own_backups if backup.repository == target}
        backups = [backup for backup in reversed(sources) if backup.original_id not in present][:MAX_BATCH]
        if not backups:
            continue
        has_large_data = large.has_large_data(view, backups[0])
        size_bytes = large.data_bytes(backups[0]) if has_large_data else backups[0].snapshot.size_bytes
        needed_bytes = sum(backup.snapshot.added_bytes for backup in backups)
        if target not in stocked:
            needed_bytes = max(needed_bytes, size_bytes)
        is_large = has_large_data and large.is_large(view, needed_bytes)
        if reserved_bytes is not None and is_large:
            if not large.knows_disk(node) or large.missing_bytes(view, node, needed_bytes, source.volume_id):
                continue
            needed_bytes += reserved_bytes(node.id, needed_bytes)
        elif reserved_bytes is not None:
            # A plain volume may be copied on its own host before a backup, also before a manual one.
            own_bytes = size_bytes if node.id in home_ids and not has_large_data else 0
            needed_bytes = 2 * needed_bytes + max(own_bytes, reserved_bytes(node.id, needed_bytes))
        if room_for_copies_bytes(view, node.id) > needed_bytes + FULL_BYTES:
            return Batch(backups, target, is_large)
    return None


def lack_for_large_copy(view: View, backups: Sequence[Backup], now: datetime) -> large.LargeObstacle | None:
    """Returns the host that lacks the least space for a second copy of a volume's large data, if only one host has
    its ``backups`` and no other host has the room.
    """
    counted = [
        b for b in backups if not b.repository.store and not records.is_holder_lost(view, b.repository, now)
    ]
    counted = [backup for backup in counted if large.has_large_data(view, backup)]
    holder_ids = {backup.repository.node_id for backup in counted}
    if len(holder_ids) != 1:
        return None
    newest = max(counted, key=lambda backup: backup.made_at)
    uid = newest.repository.volume_id
    if any(lock_of(uid) in op.spec.volumes for op in unfinished(view)):
        return None
    others = [node for node in view.nodes.values() if node.id not in holder_ids and keeps_backups(node)]
    lacks = [(large.missing_bytes(view, node, large.data_bytes(newest), uid), node.id) for node in others]
    missing_bytes, node_id = min(lacks, default=(0, ""))
    return large.LargeObstacle(large.Cause.NO_ROOM, node_id, missing_bytes) if missing_bytes else None


def _on_disks(view: View) -> list[list[Backup]]:
    """Returns a list of copies for each backup that is not in an S3 store, oldest backup first."""
    return list(records.by_original(b for b in records.listed(view) if not b.repository.store).values())


def _of_volume(view: View, uid: str) -> list[Backup]:
    return [backup for backup in view.backups.values() if backup.repository.volume_id == uid]


def _good_hosts(view: View, copies: Sequence[Backup]) -> set[str]:
    return {b.repository.node_id for b in copies if b.is_good and not is_gone(view, b.repository.node_id)}


def _leaving(view: View) -> set[str]:
    """Returns the IDs of the nodes that are being drained with their data, or are drained for another reason than
    a reboot.
    """
    draining = {node_id for op in unfinished(view) if op.spec.kind == DRAIN for node_id in op.spec.volumes}
    return draining | {node.id for node in view.nodes.values() if is_retiring(node)}
