"""Finds the *foreign* backups: those of other swarms, which this swarm reads in its read-only stores. Pure.

They have a table of their own, so that no schedule, retention or verification ever works on them, and so that they
never count as a copy of one of this swarm's volumes. Only a user's request reads a foreign backup.
"""

from pyswarm.common.types.backup import Backup
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backupstores.choice import stores_of


def foreign_backups(view: View) -> list[Backup]:
    """Returns the backups in the swarm's read-only stores, oldest first."""
    names = {store.name for store in stores_of(view).read_only}
    backups = (stored.backup for stored in view.foreign_backups.values())
    return sorted((b for b in backups if b.repository.store in names), key=lambda b: (b.made_at, b.id))
