"""Estimates the disk space that the deletion of backups frees. Pure.

The backups in a repository share their data. Consecutive backups free no more than they have brought into the
repository, and no more than was overwritten or deleted in the volume until the next backup that stays. The sizes
are those before restic's compression.
"""

from collections.abc import Container, Sequence

from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import Repository
from pyswarm.manager.volume_data.backups import records


def freed_bytes(leaving: Sequence[Backup], stored: Sequence[Backup]) -> dict[Repository, int]:
    """Returns what each repository of the ``stored`` backups shrinks by if the ``leaving`` ones are deleted."""
    leaving_ids = {backup.id for backup in leaving}
    repositories = records.by_repository(sorted(stored, key=lambda backup: backup.made_at))
    return {repository: _freed_in(backups, leaving_ids) for repository, backups in repositories.items()}


def _freed_in(backups: Sequence[Backup], leaving_ids: Container[str]) -> int:
    total_bytes = brought_bytes = displaced_bytes = previous_bytes = 0
    is_after_leaving = False
    for backup in backups:
        snapshot = backup.snapshot
        size_bytes = min(snapshot.size_bytes, snapshot.disk_bytes or snapshot.size_bytes)
        growth_bytes = size_bytes - previous_bytes
        added_bytes = max(snapshot.added_bytes, growth_bytes)
        if is_after_leaving:
            displaced_bytes += added_bytes - growth_bytes
        if backup.id in leaving_ids:
            brought_bytes += added_bytes
        else:
            total_bytes += min(brought_bytes, displaced_bytes)
            brought_bytes = displaced_bytes = 0
        previous_bytes, is_after_leaving = size_bytes, backup.id in leaving_ids
    return total_bytes + brought_bytes
