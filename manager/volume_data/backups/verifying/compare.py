"""The operation that compares a part of a volume's live files with its newest backup, and when it is due. Pure.

1. Each volume with a good backup is compared once a day, whether or not it seems to have changed. The parts are as
   large as those of a verification, and the two kinds of operations take turns (``damage.py``).
2. After any difference, the volume no longer counts as unchanged, so its schedule makes the next backup.
3. If a file differs although it seems unchanged, the backup is also held (``Backup.is_held``).
4. The comparison of a fixed-size volume runs beside its backups. It gives way to any other operation, which may
   have to unmount the volume.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.text import escaped, one_line
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import MAX_DIFFERING_PATHS, Backup, CompareOrder, CompareResult, Mismatch
from pyswarm.common.types.backup_store import RepositoryAccess
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.resources.volume_records.dataset import DataCondition, Dataset
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.verifying import damage
from pyswarm.manager.volume_data.backupstores import grant
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.retries import postponed
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

_MAX_ERROR_CHARS = 400


class DueComparison(NamedTuple):
    """A volume, the backup with which it is to be compared, and since when that is due."""

    volume: Volume
    backup: Backup
    due_at: datetime


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    volume_id: str
    backup: Backup


def lock_of(volume: Volume) -> str:
    """Returns the name in ``spec.volumes`` by which the comparisons of a volume are found."""
    return f"compare/{volume.node_id}/{volume.uid}"


def due_comparison(view: View, now: datetime, contain: Contain = no_containment) -> DueComparison | None:
    """Returns the comparison to start now, which is the longest overdue, or None."""
    attempts, running = damage.attempts(view), steps.unfinished(view)
    if damage.is_resting(attempts, now):
        return None
    used_uids, locked = records.uids_of(running), {name for op in running for name in op.spec.volumes}
    by_uid = records.by_volume(records.distinct(view, records.existing(view, records.listed(view))))
    due = []
    for volume in view.volumes.values():
        backups = by_uid.get(volume.uid)
        if not backups or volume.uid in used_uids or volume.id in locked:
            continue
        with contain(FailedObject("backups", volume.uid)) as has_failed:
            due_at = postponed(_due_at(volume, backups[0], now), attempts.get(lock_of(volume)), damage.RETRY_AFTER)
            if not has_failed and due_at <= now and can_compare(view, volume, backups[-1]):
                due.append(DueComparison(volume, backups[-1], due_at))
    return min(due, key=lambda comparison: comparison.due_at, default=None)


def goes_before(comparison: DueComparison, check: damage.BackupCheck | None) -> bool:
    """Returns whether the comparison starts before the verification that is due, if there is one.

    In a swarm with much data, a routine check is always due, so a comparison must not wait until none is.
    """
    if check is None:
        return True
    return check.due_at is not None and comparison.due_at < check.due_at


def _due_at(volume: Volume, oldest: Backup, now: datetime) -> datetime:
    # A time far in the future was stored by a clock that has been corrected since.
    if volume.compared_at is None or volume.compared_at > now + damage.CHECK_EVERY:
        return oldest.made_at + damage.FIRST_CHECK_AFTER
    return volume.compared_at + damage.CHECK_EVERY


def can_compare(view: View, volume: Volume, backup: Backup) -> bool:
    """Returns whether the volume's node can read the volume and the backup now, and whether the backup was made of
    the volume's present data.
    """
    return (
        Dataset(volume).condition(view) is DataCondition.INTACT
        and records.is_reachable(view, backup.repository)
        and backup.repository.volume_id == volume.uid
        and not volume.is_superseded(backup.fresh_at, backup.original_id)
    )


def begin_due(tx: Transaction, contain: Contain = no_containment) -> None:
    """Starts the comparison that is due, if there is one."""
    if (due := due_comparison(tx.view, tx.now, contain)) is None:
        return
    volume, backup, _ = due
    spec = OperationSpec(
        kind=records.COMPARE,
        name=on_host(tx.view.nodes.display_name(volume.node_id), volume.spec.name),
        labels=backup.spec.labels,
        volumes=(lock_of(volume), volume.id) if volume.settings.size_bytes else (lock_of(volume),),
        is_preemptible=True,
    )
    steps.begin(tx, spec, _Data(repository=backup.repository, volume_id=volume.id, backup=backup), "reading")


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the only step of a comparison: the job of the volume's node, after which its result is stored."""
    data = steps.data_of(op, _Data)
    volume, backup = view.volumes.find(data.volume_id), data.backup
    parts = damage.part_count([backup])
    order = CompareOrder(
        volume=volume.spec.name,
        grant=grant(view, data.repository, volume.node_id, RepositoryAccess.READ, op.id),
        snapshot_id=backup.snapshot.id,
        started_at=backup.started_at,
        age_s=(op.updated_at - backup.made_at).total_seconds(),
        part=volume.compared_parts % parts,
        parts=parts,
        mount_point=volume.mount_point,
    )
    return Run(
        [Order.of(volume.node_id, actions.COMPARE_BACKUP, order)],
        lambda tx, results: _record(tx, op, data, steps.result_of(actions.COMPARE_BACKUP, results[0])),
    )


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed comparison, as its job cleans up its own node."""
    return ()


def _hold(tx: Transaction, backup: Backup, result: CompareResult) -> None:
    """Adds the files that a comparison has found to all copies of the backup."""
    known = backup.mismatch or Mismatch()
    paths = tuple(dict.fromkeys((*known.paths, *map(escaped, result.paths))))
    count = max(known.count, result.count, len(paths))
    mismatch = Mismatch(paths=paths[:MAX_DIFFERING_PATHS], count=count, found_at=tx.now)
    for copy in records.all_copies(tx.view, backup):
        tx.update(replace(copy, mismatch=mismatch, unchanged_at=None))


def _record(tx: Transaction, op: Operation, data: _Data, result: CompareResult) -> Operation:
    """Stores a comparison's result, and returns the operation at its end."""
    volume, uid = tx.view.volumes.get(data.volume_id), data.repository.volume_id
    if volume is not None:
        if volume.uid != uid or volume.is_superseded(data.backup.fresh_at, data.backup.original_id):
            return steps.completed(op)  # The node may have read other data.
        tx.update(replace(volume, compared_at=tx.now, compared_parts=volume.compared_parts + 1))
    backups = records.by_volume(records.listed(tx.view)).get(uid, [])
    # A backup that was made meanwhile has the visible changes, but it has the same stale files.
    outdated = [backup for backup in backups if result.paths or backup.made_at <= data.backup.made_at]
    if result.paths or result.has_changed:
        for backup in [backup for backup in outdated if backup.fingerprint][-(MAX_CHANGES // 2) :]:
            tx.update(replace(backup, fingerprint=""))
    if result.paths and backups:
        # Retention may have removed the compared backup meanwhile.
        kept = next((backup for backup in backups if backup.made_at >= data.backup.made_at), backups[-1])
        _hold(tx, kept, result)
    if result.error:
        return steps.aborted(op, one_line(result.error, _MAX_ERROR_CHARS))
    return steps.completed(op)
