"""Notes which backups are damaged, and decides what is verified next. Pure."""

from collections.abc import Container, Iterable, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.backupstores.damage import tells_of_damage
from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.steps import data_of, unfinished

#: A repository is first checked soon after its first backup, and then one part a day.
FIRST_CHECK_AFTER, CHECK_EVERY = timedelta(minutes=10), timedelta(days=1)
RETRY_AFTER = timedelta(hours=1)
#: A part is at most this large, unless that takes more parts than the limit.
PART_BYTES, MAX_PARTS = 256 * 1024**2, 32
#: After a routine check the next one waits this many times as long as that one took.
_IDLE_FACTOR = 9


class BackupCheck(NamedTuple):
    """Reads all of ``backup`` or, with a number of ``parts``, the next part of its repository."""

    backup: Backup
    parts: int = 0


class _Reader(records.RepositoryUser, frozen=True, kw_only=True):
    backup: Backup | None = None


def is_supported(view: View) -> bool:
    """Whether all managers run a release that stores damage."""
    return all(read_by(node.description) >= features.CHECKED_BACKUPS for node in view.nodes.managers())


def marked(backup: Backup, state: BackupState, now: datetime) -> Backup:
    """The backup after it was found to be in that state."""
    is_damaged = backup.is_repository_damaged or state is not BackupState.GOOD
    return replace(backup, state=state, is_repository_damaged=is_damaged, checked_at=now)


def unmarked(view: View) -> list[Backup]:
    """The backups that share a damaged repository, and do not say so yet."""
    damaged = {backup.repository for backup in view.backups.values() if backup.is_repository_damaged}
    return [b for b in view.backups.values() if b.repository in damaged and not b.is_repository_damaged]


def mark_suspects(tx: Transaction) -> None:
    """Backups share data, so none in a damaged repository counts until it has been read."""
    for backup in unmarked(tx.view)[: MAX_CHANGES - 2]:
        tx.update(marked(backup, BackupState.SUSPECT, tx.now))


def check_lock(repository: Repository) -> str:
    """What a background verification has in its spec in place of a volume."""
    return f"check/{repository.store}/{repository.node_id}/{repository.directory}"


def attempts(view: View) -> dict[str, Operation]:
    """The latest background verification of each repository, by its lock, as far as operations are kept."""
    of_kind = (op for op in view.operations.values() if op.spec.kind == records.VERIFY)
    return {lock: op for op in sorted(of_kind, key=lambda op: op.created_at) for lock in op.spec.volumes}


def doubted_by(view: View, op: Operation) -> Backup | None:
    """The backup to verify because an operation has just failed as if it was damaged: the one that it read, or
    else the newest in its repository."""
    if op.state is not OperationState.ABORTING or op.spec.kind == records.VERIFY:
        return None
    if not records.uid_of(op) or not tells_of_damage(op.error):
        return None
    data = data_of(op, _Reader)
    good = [backup for backup in records.in_repository(view, data.repository) if backup.is_good]
    return data.backup or (good[-1] if good else None)


def due_check(view: View, now: datetime, doubted_ids: Container[str] = ()) -> BackupCheck | None:
    """What to verify now. The swarm runs one at a time: suspect and doubted backups first, the newest before the
    others."""
    latest = attempts(view)
    if not is_supported(view) or any(not op.state.ended for op in latest.values()):
        return None
    # A check would slow down the backup or restore for which a task may be waiting.
    used = records.uids_of(unfinished(view))
    idle = [
        backups
        for repository, backups in records.by_repository(records.listed(view)).items()
        if records.is_reachable(view, repository)
        and repository.volume_id not in used
        and not _has_just_failed(latest.get(check_lock(repository)), now)
    ]
    suspects = [b for backups in idle for b in backups if b.state is BackupState.SUSPECT or b.id in doubted_ids]
    if suspects:
        return BackupCheck(max(suspects, key=lambda backup: backup.made_at))
    if any(now < op.updated_at + _rest_after(op) for op in latest.values()):
        return None
    due = [each for backups in idle for each in _routine_checks(backups) if each[0] <= now]
    return min(due, key=lambda each: each[0])[1] if due else None


def _rest_after(op: Operation) -> timedelta:
    return min((op.updated_at - op.created_at) * _IDLE_FACTOR, RETRY_AFTER)


def _has_just_failed(attempt: Operation | None, now: datetime) -> bool:
    if attempt is None or attempt.state is OperationState.COMPLETED:
        return False
    return now < attempt.updated_at + RETRY_AFTER


def _routine_checks(backups: Sequence[Backup]) -> Iterable[tuple[datetime, BackupCheck]]:
    """The checks of one repository, each with the time at which it is due."""
    if any(backup.is_repository_damaged for backup in backups):
        # restic's check would only find the known damage again.
        good = (backup for backup in backups if backup.is_good)
        return [
            ((each.checked_at or each.created_at) + MAX_PARTS * CHECK_EVERY, BackupCheck(each)) for each in good
        ]
    checked = [backup.checked_at + CHECK_EVERY for backup in backups if backup.checked_at is not None]
    due_at = max(checked, default=backups[0].made_at + FIRST_CHECK_AFTER)
    return [(due_at, BackupCheck(backups[-1], _parts(backups)))]


def _parts(backups: Sequence[Backup]) -> int:
    """A power of two, so that it rarely changes within a cycle."""
    size_bytes = backups[0].snapshot.size_bytes + sum(backup.snapshot.added_bytes for backup in backups[1:])
    parts = 1
    while parts < MAX_PARTS and size_bytes > parts * PART_BYTES:
        parts *= 2
    return parts
