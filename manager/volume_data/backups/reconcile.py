"""Decides what the managers change once they have seen what a store has. Pure."""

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
from pyswarm.manager.volume_data.backups import damage


@dataclass(frozen=True)
class StoreContents:
    """What a store has. ``records`` are the authentic ones by their backups' IDs, or None in a store that keeps
    none. ``snapshots`` has the IDs in each repository that exists."""

    records: Mapping[str, Backup] | None
    snapshots: Mapping[Repository, Set[str]]

    def has(self, backup: Backup) -> bool:
        """Whether the backup's snapshot is there."""
        return backup.snapshot.id in self.snapshots.get(backup.repository, ())


class CatalogChange(NamedTuple):
    """A backup as it was known and as it is to be. None is one that the managers do not have."""

    old: Backup | None
    new: Backup | None


def changes(view: View, known: Sequence[Backup], contents: StoreContents, now: datetime) -> list[CatalogChange]:
    """``known`` are the store's backups from before it was read, as later ones may be absent from ``contents``."""
    can_mark, known_ids = damage.is_supported(view), {backup.id for backup in known}
    updates = (CatalogChange(backup, _updated(backup, contents, now, can_mark=can_mark)) for backup in known)
    unknown = (b for b in (contents.records or {}).values() if b.id not in known_ids and b.id not in view.backups)
    return [
        *(change for change in updates if change.old != change.new),
        *(CatalogChange(None, backup) for backup in unknown if contents.has(backup)),
    ]


def _updated(backup: Backup, contents: StoreContents, now: datetime, *, can_mark: bool) -> Backup | None:
    record = (contents.records or {}).get(backup.id)
    if record is not None:
        backup = _merged(backup, record, now)
    if backup.is_removed:
        return backup
    if contents.has(backup):
        return damage.marked(backup, BackupState.SUSPECT, now) if backup.state is BackupState.MISSING else backup
    # Only a removal takes both snapshot and record, and leaves the repository.
    if contents.records is not None and record is None and backup.repository in contents.snapshots:
        return None
    if can_mark and backup.state is not BackupState.MISSING:
        return damage.marked(backup, BackupState.MISSING, now)
    return backup


def _merged(backup: Backup, record: Backup, now: datetime) -> Backup:
    """A record is ahead of a restored swarm. An older one that is put back changes nothing, and neither does
    one that only seems newer, as a clock was ahead."""
    backup = replace(backup, redated_at=backup.redated_at or record.redated_at)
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
    """Orders what is said about one backup, the latest last."""
    return backup.is_removed, backup.checked_at or EPOCH


def carry_out(tx: Transaction, change: CatalogChange) -> bool:
    """Returns False if the backup has changed meanwhile."""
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
