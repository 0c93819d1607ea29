"""Decides how the managers' list of backups changes once a backup store has been read. Pure.

The backup store has a restic snapshot for each backup, and a *record*: a file that describes the backup.

1. An unknown backup whose record and snapshot are in the store is added.
2. A known backup with neither record nor snapshot, in a repository that exists, was deleted, and is forgotten.
3. Any other known backup without its snapshot is marked as missing. If the snapshot returns, the backup is
   suspect until it has been verified.
4. A backup that is marked as removed is left to the pruning, so rules 2 and 3 do not apply to it.
5. A record that is newer than the managers' entry updates that entry, as the swarm may have been restored.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import EPOCH
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.clock_skew import MAX_SKEW_S
from pyswarm.manager.volume_data.backups.verifying import damage


@dataclass(frozen=True)
class StoreContents:
    """What a scan has found in a backup store.

    ``records`` has the backups that the store's authentic record files describe, by ID. ``snapshots`` has the
    snapshot IDs of each restic repository that exists.
    """

    records: Mapping[str, Backup]
    snapshots: Mapping[Repository, Set[str]]

    def has(self, backup: Backup) -> bool:
        """Returns whether the scanned backup store has the backup's restic snapshot."""
        return backup.snapshot.id in self.snapshots.get(backup.repository, ())


class CatalogChange(NamedTuple):
    """A change to the managers' list of backups. ``old`` is None for a backup to add, and ``new`` is None for a
    backup to delete.
    """

    old: Backup | None
    new: Backup | None


def changes(view: View, known: Sequence[Backup], contents: StoreContents, now: datetime) -> list[CatalogChange]:
    """Returns the changes that make the managers' list of backups agree with the ``contents`` that a scan has
    found in a backup store.

    ``known`` are the backups that the managers listed for that store before its snapshots were listed, as later
    backups may be absent from ``contents``.
    """
    known_ids = {backup.id for backup in known}
    updates = (CatalogChange(backup, _updated(backup, contents, now)) for backup in known)
    unknown = (b for b in contents.records.values() if b.id not in known_ids and b.id not in view.backups)
    return [
        *(change for change in updates if change.old != change.new),
        *(CatalogChange(None, backup) for backup in unknown if contents.has(backup)),
    ]


def _updated(backup: Backup, contents: StoreContents, now: datetime) -> Backup | None:
    """Returns a known backup as a scan of its backup store (``contents``) shows it to be, or None if it was
    deleted from that store. A backup whose snapshot is absent for another reason gets the state ``MISSING``.
    Neither happens to a backup that is marked as removed.
    """
    record = contents.records.get(backup.id)
    if record is not None:
        backup = _merged(backup, record, now)
    if backup.is_removed:
        return backup
    if contents.has(backup):
        return damage.marked(backup, BackupState.SUSPECT, now) if backup.state is BackupState.MISSING else backup
    # Only a removal takes both snapshot and record, and leaves the repository.
    if record is None and backup.repository in contents.snapshots:
        return None
    if backup.state is not BackupState.MISSING:
        return damage.marked(backup, BackupState.MISSING, now)
    return backup


def _merged(backup: Backup, record: Backup, now: datetime) -> Backup:
    """Returns the managers' entry for a backup, updated from ``record``, the version in the backup store's record
    file. That may be newer after a restore of the swarm.

    The record's state (such as good or damaged) is taken only if the record is newer, and not from a clock that
    was ahead. So an old record that somebody puts back cannot change the state. A removal in either of the two
    counts.
    """
    backup = replace(
        backup, redated_at=backup.redated_at or record.redated_at, mismatch=backup.mismatch or record.mismatch
    )
    if recency(record) <= recency(backup) or (record.checked_at or EPOCH) > now + timedelta(seconds=MAX_SKEW_S):
        return replace(backup, is_removed=backup.is_removed or record.is_removed)
    return replace(
        backup,
        state=record.state,
        checked_at=record.checked_at,
        is_repository_damaged=backup.is_repository_damaged or record.is_repository_damaged,
        is_removed=backup.is_removed or record.is_removed,
    )


def recency(backup: Backup) -> tuple[bool, datetime]:
    """Returns the key that sorts versions of one ``Backup`` object from oldest to newest: by the time of the last
    check, with removed versions last.
    """
    return backup.is_removed, backup.checked_at or EPOCH


def carry_out(tx: Transaction, change: CatalogChange) -> bool:
    """Applies one change to the managers' list of backups. Returns False, and changes nothing, if the backup has
    changed meanwhile.
    """
    old, new = change
    if old is None:
        if new is None or new.id in tx.view.backups:
            return False
        tx.create(new)
    elif tx.view.backups.get(old.id) != old:
        return False
    elif new is None:
        tx.delete(old)
    else:
        tx.update(new)
    return True
