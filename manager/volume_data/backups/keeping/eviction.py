"""Decides which backups are deleted on a host whose disk fills up, and reports their loss. Pure.

1. A full host first loses the older half of the backups that another host has too, other than their volume's own
   host.
2. If it has no such backups, it loses the older half of the *spare* backups: those that the swarm's default
   schedule has made, and that their volumes can do without.
3. Both happen only as far as ``common/nodes/early_deletion.py`` allows, for which the backups in one repository
   are one candidate. More than half go if the older half would free too little.
4. Rule 1 also applies to a host whose trash is about to delete entries early, if that saves the entries.
5. Backups share their data, so only restic's pruning shows exactly how much that frees. No rule applies to the
   host again until it has been pruned, and has had time to report its free space.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.ids import new_id
from pyswarm.common.nodes.early_deletion import expendable, noticeable_bytes
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.volumes.settings import MIB
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.tasks.deployments.history import held_backups
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.freed_space import freed_bytes
from pyswarm.manager.volume_data.backups.keeping.prune import lock_of
from pyswarm.manager.volume_data.backups.keeping.schedule import latest_operations
from pyswarm.manager.volume_data.backups.sets import SetIndex
from pyswarm.manager.volume_data.backupstores.choice import free_bytes, is_elsewhere
from pyswarm.manager.volume_data.operations.steps import EVICTION, completed

#: The free space at which a disk counts as full. Nodes do not report smaller changes, so a node that reports this
#: much may have none.
FULL_BYTES = 64 * MIB
#: The time that a node gets to report the space that a pruning has freed.
REPORT_WITHIN = timedelta(minutes=1)


def room_for_copies_bytes(view: View, node_id: str) -> float:
    """Returns the space that redundant backups may take on a node. They must not push entries out of its trash."""
    space = view.nodes.find(node_id).description.volume_space
    if space is None or space.trash_margin_bytes is None:
        return free_bytes(view, node_id)
    return min(space.free_bytes, space.trash_margin_bytes)


def evicted_backups(view: View, now: datetime) -> list[Backup]:
    """Returns the backups to delete because their nodes' disks are full. A node is skipped while it is down, or
    while earlier deletions may still free space there.
    """
    full_node_ids = [node.id for node in view.nodes.values() if room_for_copies_bytes(view, node.id) <= FULL_BYTES]
    if not full_node_ids:
        return []
    index = SetIndex(records.existing(view, view.backups.values()))
    needed = {*_needed_ids(view), *held_backups(view), *(backup.original_id for backup in index.newest())}
    prunings = latest_operations(view, records.PRUNE)

    def is_spare(backup: Backup) -> bool:
        return backup.is_default and not backup.is_held and backup.original_id not in needed

    evicted: list[Backup] = []
    for node_id in full_node_ids:
        if is_gone(view, node_id):
            continue
        on_node = [b for b in view.backups.values() if b.repository.node_id == node_id and not b.repository.store]
        if _awaits_freed_space(on_node, prunings, now):
            continue
        space = view.nodes.find(node_id).description.volume_space or VolumeSpace()
        least_bytes, redundant = noticeable_bytes(space.disk_bytes), also_elsewhere(view, node_id, evicted)
        if space.free_bytes > FULL_BYTES:
            evicted += _worth_deleting(redundant, on_node, max(least_bytes, -(space.trash_margin_bytes or 0)))
        elif copies := _worth_deleting(redundant, on_node, least_bytes):
            evicted += copies
        else:
            redundant_ids = {backup.id for backup in redundant}
            spare = [backup for backup in on_node if is_spare(backup) and backup.id not in redundant_ids]
            spare.sort(key=lambda backup: backup.made_at)
            evicted += _worth_deleting([*redundant, *spare], on_node, least_bytes)
    return evicted


def _worth_deleting(candidates: Sequence[Backup], on_node: Sequence[Backup], least_bytes: int) -> list[Backup]:
    """Returns the first half of the expendable candidates, or more if that is needed to free ``least_bytes``."""
    repositories = expendable(freed_bytes(candidates, on_node), least_bytes)
    useful = [backup for backup in candidates if backup.repository in repositories]
    count = 0
    while count < len(useful) and sum(freed_bytes(useful[:count], on_node).values()) < least_bytes:
        count += (len(useful) - count + 1) // 2
    return useful[:count]


def _awaits_freed_space(backups: Sequence[Backup], prunings: Mapping[str, Operation], now: datetime) -> bool:
    """Returns whether the node with these backups may soon report more free space: a removed backup is not pruned
    yet, or a pruning was active too recently for the node to have reported its effect."""
    if any(backup.is_removed for backup in backups):
        return True
    own_prunings = (prunings.get(lock_of(backup)) for backup in backups)
    return any(op is not None and now < op.updated_at + REPORT_WITHIN for op in own_prunings)


def evict(tx: Transaction) -> None:
    """Removes backups from nodes whose disks are full (those of ``evicted_backups``), as many as fit into the
    transaction. For the backups that no host has any more, it stores a completed operation whose warning tells the
    user.
    """
    lost: dict[str, list[Backup]] = {}
    evicted = evicted_backups(tx.view, tx.now)[: MAX_CHANGES // 2]
    for backup in evicted:
        others = [copy for copy in records.all_copies(tx.view, backup) if copy.id != backup.id]
        tx.update(records.dropped(backup) if others else replace(backup, is_removed=True))
        if not records.existing(tx.view, others):
            lost.setdefault(backup.repository.node_id, []).append(backup)
    for node_id, backups in lost.items():
        name = tx.view.nodes.display_name(node_id)
        spec = OperationSpec(kind=EVICTION, name=f"backups on {name}", volumes=(node_id,))
        warning = f"deleted {records.summary(backups)}, as the disk of {name} was full"
        done = completed(Operation(id=new_id(), spec=spec, warnings=(warning,)))
        tx.create(replace(done, result=records.summary(backups)))


def also_elsewhere(view: View, node_id: str, evicted: Sequence[Backup] = ()) -> list[Backup]:
    """Returns the node's backups, oldest first, that are also good on another host that is up and is not their
    volume's host. The ``evicted`` copies count as gone."""
    homes, leaving = {volume.uid: volume.node_id for volume in view.volumes.values()}, {b.id for b in evicted}
    listed = [backup for backup in records.listed(view) if backup.id not in leaving]
    safe = {
        backup.original_id
        for backup in listed
        if backup.is_good
        and backup.repository.node_id != node_id
        and is_elsewhere(view, backup.repository, homes.get(backup.repository.volume_id, ""))
    }
    return [backup for backup in listed if backup.repository.node_id == node_id and backup.original_id in safe]


def _needed_ids(view: View) -> Iterator[str]:
    """Yields IDs of backups whose last copy must not be deleted to free a full disk: each volume's newest backup,
    its newest backup that would outlast its host, and the backup that it was restored from.

    The newest backups are chosen for each ``BackupState`` separately: a backup that may be damaged must not
    replace a good one, but may be all that is left.
    """
    volumes = {volume.uid: volume for volume in view.volumes.values()}
    alike: dict[tuple[str, BackupState], list[Backup]] = {}
    for backup in records.listed(view):
        if backup.repository.store or backup.repository.node_id in view.nodes:
            alike.setdefault((backup.repository.volume_id, backup.state), []).append(backup)
    for (uid, _), backups in alike.items():
        volume = volumes.get(uid)
        node_id = volume.node_id if volume is not None else ""
        yield from _newest_ids(backups)
        yield from _newest_ids([backup for backup in backups if is_elsewhere(view, backup.repository, node_id)])
        if volume is not None and volume.replacement is not None:
            yield volume.replacement.backup_id


def _newest_ids(backups: Sequence[Backup]) -> list[str]:
    return [max(backups, key=lambda backup: backup.made_at).original_id] if backups else []
