"""Decides which default backups make room on a host whose disk fills up. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.volume_settings import MIB
from pyswarm.manager.resources.volumes.stranded import is_gone
from pyswarm.manager.storage.backups import records
from pyswarm.manager.storage.backups.prune import lock_of
from pyswarm.manager.storage.backups.schedule import latest_operations
from pyswarm.manager.storage.backups.sets import SetIndex
from pyswarm.manager.storage.stores.choice import free_bytes, is_elsewhere
from pyswarm.manager.store.state import View

#: Nodes do not report smaller changes of their free space, so one that reports this much may have none.
FULL_BYTES = 64 * MIB
#: The time that a node gets to report the space that a pruning has freed.
REPORT_WITHIN = timedelta(minutes=1)


def evicted_backups(view: View, now: datetime) -> list[Backup]:
    """On each full node, the older half of the default backups that their volumes can do without, and the rest of
    their sets. Backups share their data, so only pruning shows how much that frees."""
    full = [each.id for each in view.nodes.values() if free_bytes(view, each.id) <= FULL_BYTES]
    if not full:
        return []
    index, prunings = (
        SetIndex(records.existing(view, view.backups.values())),
        latest_operations(view, records.PRUNE),
    )
    needed = {*_needed(view), *(backup.id for backup in index.newest())}
    evicted = []
    for node_id in (each for each in full if not is_gone(view, each)):
        here = [b for b in view.backups.values() if b.repository.node_id == node_id and not b.repository.store]
        ended = (op.updated_at for op in (prunings.get(lock_of(backup)) for backup in here) if op is not None)
        if any(backup.is_removed for backup in here) or any(now < at + REPORT_WITHIN for at in ended):
            continue
        spare = sorted((b for b in here if b.is_default and b.id not in needed), key=lambda b: b.made_at)
        evicted += spare[: (len(spare) + 1) // 2]
    return evicted + [b for b in index.left_over(evicted) if b.is_default and b.id not in needed]


def _needed(view: View) -> Iterator[str]:
    """The IDs of each volume's newest backup, of the newest that would outlast its host, and of the one that it
    was restored from. Backups count by state: one in doubt replaces no good one, but may be all that is left."""
    volumes = {volume.uid: volume for volume in view.volumes.values()}
    alike: dict[tuple[str, BackupState], list[Backup]] = {}
    for backup in records.listed(view):
        if backup.repository.store or backup.repository.node_id in view.nodes:
            alike.setdefault((backup.repository.volume_id, backup.state), []).append(backup)
    for (uid, _), backups in alike.items():
        volume = volumes.get(uid)
        node_id = volume.node_id if volume is not None else ""
        yield from _newest(backups)
        yield from _newest([backup for backup in backups if is_elsewhere(view, backup.repository, node_id)])
        if volume is not None and volume.replacement is not None:
            yield volume.replacement.backup_id


def _newest(backups: Sequence[Backup]) -> list[str]:
    return [max(backups, key=lambda backup: backup.made_at).id] if backups else []
