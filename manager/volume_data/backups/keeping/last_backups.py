"""Keeps the last backups of a volume from expiring when the swarm forgets the volume because it is damaged or out
of reach, or because Docker Compose has taken it back. Pure.
"""

from msgspec.structs import replace

from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.sets import SetIndex


def keep_last_backups(tx: Transaction, volume_id: str) -> None:
    """Keeps the volume's newest usable backup from expiring a week after the volume's removal, as backups by the
    swarm's default schedule and backups from before deployments do.

    It also keeps the volume's backup in the newest backup set, which alone fits the backups of the other members.
    """
    view = tx.view
    volume = view.volumes.get(volume_id)
    if volume is None:
        return
    backups = [copy.backup for copy in Dataset(volume).copies(view) if copy.backup is not None]
    in_sets = {backup.id for backup in SetIndex(records.existing(view, view.backups.values())).newest()}
    if not backups:
        return
    for kept in (backups[0], *(backup for backup in backups if backup.id in in_sets)):
        if kept.expires_with_volume:
            for copy in records.all_copies(view, kept):
                tx.update(replace(copy, is_default=False, is_for_deployment=False, expires_at=None))
