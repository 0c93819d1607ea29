"""Notes which backups are damaged, and decides what is verified next. Pure.

1. Backups in a restic repository share their data. So damage makes all of them *suspect*, until each has been
   read.
2. The swarm runs one background verification at a time, and none for a volume whose backups an operation uses.
   The comparison of live files with a backup (``compare.py``) counts as one.
3. Suspect backups are read first. So are the backups at which an operation has failed with an error that points to
   damage.
4. Otherwise each undamaged repository gets a routine check every day, which reads one part of its data. Among the
   routine checks and the comparisons, the longest overdue goes first.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.consensus.state import MAX_CHANGES, Transaction, View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.operations.retries import has_just_failed, postponed
from pyswarm.manager.volume_data.operations.steps import data_of, unfinished

#: A repository is first checked soon after its first backup, and then one part a day.
FIRST_CHECK_AFTER, CHECK_EVERY = timedelta(minutes=10), timedelta(days=1)
RETRY_AFTER = timedelta(hours=1)
#: A part is at most this large, unless that takes more parts than the limit.
PART_BYTES, MAX_PARTS = 256 * 1024**2, 32
#: After a background verification, routine checks wait this many times as long as it took, but at most
#: ``RETRY_AFTER``.
_IDLE_FACTOR = 9


class BackupCheck(NamedTuple):
    """A verification to run. It reads all of ``backup`` or, if ``parts`` is not 0, the next of that many parts of
    the backup's repository. Only a routine check has ``due_at``, because the others are urgent.
    """

    backup: Backup
    parts: int = 0
    due_at: datetime | None = None


class _Reader(records.RepositoryUser, frozen=True, kw_only=True):
    backup: Backup | None = None


def marked(backup: Backup, state: BackupState, now: datetime) -> Backup:
    """Returns the backup with the state that a check has found at ``now``. Any state but ``GOOD`` also sets its
    flag ``is_repository_damaged``.
    """
    is_damaged = backup.is_repository_damaged or state is not BackupState.GOOD
    return replace(backup, state=state, is_repository_damaged=is_damaged, checked_at=now)


def unmarked(view: View) -> list[Backup]:
    """Returns the backups that lack the flag ``is_repository_damaged``, although another backup in the same restic
    repository has it.
    """
    damaged = {backup.repository for backup in view.backups.values() if backup.is_repository_damaged}
    return [b for b in view.backups.values() if b.repository in damaged and not b.is_repository_damaged]


def mark_suspects(tx: Transaction) -> None:
    """Marks as suspect (possibly damaged) the backups in damaged repositories that are not flagged yet, as many as
    fit into the transaction. Backups share data, so none of them counts as good until it has been read.
    """
    for backup in unmarked(tx.view)[: MAX_CHANGES - 2]:
        tx.update(marked(backup, BackupState.SUSPECT, tx.now))


def check_lock(repository: Repository) -> str:
    """Returns the name under which a background verification locks the repository. The operation lists it in its
    ``spec.volumes`` in place of a volume's ID, and no two unfinished operations may list the same name there.
    """
    return f"check/{repository.store}/{repository.node_id}/{repository.directory}"


def attempts(view: View) -> dict[str, Operation]:
    """Returns the latest background verification of each repository and the latest comparison of each volume,
    among the stored operations. The key is the name that the operation locks, such as a ``check_lock``.
    """
    of_kind = (op for op in view.operations.values() if op.spec.kind in (records.VERIFY, records.COMPARE))
    return {lock: op for op in sorted(of_kind, key=lambda op: op.created_at) for lock in op.spec.volumes}


def doubted_by(view: View, op: Operation) -> Backup | None:
    """Returns the backup to verify because the operation has just failed with an error that points to damage, or
    None. A failed verification gives None.

    It is the backup that the operation read, or else the newest good backup in the operation's repository.
    """
    if op.state is not OperationState.ABORTING or op.spec.kind == records.VERIFY:
        return None
    if not records.uid_of(op) or ErrorCause.DAMAGE not in op.causes:
        return None
    data = data_of(op, _Reader)
    good = [backup for backup in records.in_repository(view, data.repository) if backup.is_good]
    return data.backup or (good[-1] if good else None)


def due_check(
    view: View, now: datetime, doubted_ids: Container[str] = (), contain: Contain = no_containment
) -> BackupCheck | None:
    """Returns the background verification to start now. Returns None if none is due, or if one is running.

    Suspect backups (those in a damaged repository that have not been read since) and those in ``doubted_ids`` go
    first, the newest first. Routine checks of repositories follow.
    """
    latest = attempts(view)
    if any(not op.state.ended for op in latest.values()):
        return None
    idle = _idle_repositories(view, latest, now, contain)
    suspects = []
    for backups in idle:
        suspects += [
            backup for backup in backups if backup.state is BackupState.SUSPECT or backup.id in doubted_ids
        ]
    if suspects:
        return BackupCheck(max(suspects, key=lambda backup: backup.made_at))
    if is_resting(latest, now):
        return None
    due = []
    for backups in idle:
        with contain(FailedObject("backups", backups[0].repository.volume_id)):
            attempt = latest.get(check_lock(backups[0].repository))
            for due_at, check in _routine_checks(backups):
                if due_at <= now:
                    due.append((postponed(due_at, attempt, RETRY_AFTER), check))
    if not due:
        return None
    due_at, longest_overdue = min(due, key=lambda entry: entry[0])
    return longest_overdue._replace(due_at=due_at)


def _idle_repositories(
    view: View, latest: Mapping[str, Operation], now: datetime, contain: Contain
) -> list[list[Backup]]:
    """Returns the backups of each repository that may be verified now: it is reachable, no operation uses its
    volume's backups, and its ``latest`` verification has not just failed."""
    # A check would slow down the backup or restore for which a task may be waiting.
    used_uids = records.uids_of(unfinished(view))
    idle = []
    for repository, backups in records.by_repository(records.listed(view)).items():
        with contain(FailedObject("backups", repository.volume_id)) as has_failed:
            is_available = records.is_reachable(view, repository) and repository.volume_id not in used_uids
            if (
                not has_failed
                and is_available
                and not has_just_failed(latest.get(check_lock(repository)), now, RETRY_AFTER)
            ):
                idle.append(backups)
    return idle


def is_resting(latest: Mapping[str, Operation], now: datetime) -> bool:
    """Returns whether routine checks wait, because one of the ``latest`` is running or has ended too recently."""
    return any(not op.state.ended or now < op.updated_at + _rest_after(op) for op in latest.values())


def _rest_after(op: Operation) -> timedelta:
    return min((op.updated_at - op.created_at) * _IDLE_FACTOR, RETRY_AFTER)


def _routine_checks(backups: Sequence[Backup]) -> Iterable[tuple[datetime, BackupCheck]]:
    """Returns the periodic verifications for the backups of one restic repository, each with the time at which it
    is due: a daily check of one part of the repository or, if it is known to be damaged, a full read of each good
    backup every ``MAX_PARTS`` days.
    """
    if any(backup.is_repository_damaged for backup in backups):
        # restic's check would only find the known damage again.
        good = (backup for backup in backups if backup.is_good)
        return [
            ((backup.checked_at or backup.created_at) + MAX_PARTS * CHECK_EVERY, BackupCheck(backup))
            for backup in good
        ]
    checked = [backup.checked_at + CHECK_EVERY for backup in backups if backup.checked_at is not None]
    due_at = max(checked, default=backups[0].made_at + FIRST_CHECK_AFTER)
    return [(due_at, BackupCheck(backups[-1], part_count(backups)))]


def part_count(backups: Sequence[Backup]) -> int:
    """Returns into how many parts a repository with these backups is divided for its daily checks. The number is a
    power of two, so that it rarely changes before all parts have been read.
    """
    size_bytes = records.repository_bytes(backups)
    parts = 1
    while parts < MAX_PARTS and size_bytes > parts * PART_BYTES:
        parts *= 2
    return parts
