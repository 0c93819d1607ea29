"""Has the restic snapshots deleted that nodes have saved, but whose backups were never recorded. Pure.

A job may be cancelled, or its host may restart, after the snapshot is saved and before the leader has the result.
The node names its last snapshots in the result of the volume's next backup.

1. Such a snapshot gets the record of a removed backup, so the next pruning deletes it.
2. A snapshot that has a record is never touched, whatever a node says.
3. A snapshot is kept unless the swarm knows its operation, or a snapshot that the node has saved later. The swarm
   may have been restored, and may not have found the snapshot's record in the store yet.
"""

from collections.abc import Sequence

from pyswarm.common.ids import new_id
from pyswarm.common.types.backup import Backup, SavedSnapshot, Snapshot
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.volume_data.backups import records

#: The most snapshots that one backup removes, so that the transaction of a large set stays small.
_MAX_AT_ONCE = 2


def remove(tx: Transaction, backup: Backup, earlier: Sequence[SavedSnapshot]) -> None:
    """Stores a removed backup for the snapshots among ``earlier`` that have no record. They are in the repository
    of the new ``backup``.
    """
    if not earlier:
        return
    recorded = {known.snapshot.id for known in (backup, *tx.view.backups.values())}
    leaked, is_known = set(), False
    for saved in reversed(earlier):
        if saved.snapshot_id in recorded:
            is_known = True
        elif is_known or saved.operation_id in tx.view.operations:
            leaked.add(saved.snapshot_id)
    for snapshot_id in sorted(leaked)[:_MAX_AT_ONCE]:
        record = Backup(
            id=new_id(),
            snapshot=Snapshot(id=snapshot_id),
            spec=backup.spec,
            repository=backup.repository,
            started_at=backup.started_at,
        )
        tx.create(records.dropped(record))
