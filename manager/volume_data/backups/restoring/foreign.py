"""Finds the *foreign* backups: those of other swarms, which this swarm reads in its read-only stores. Pure.

They have a table of their own, so that no schedule, retention or verification ever works on them, and so that they
never count as a copy of one of this swarm's volumes. Only a user's request reads a foreign backup.
"""

from msgspec.structs import replace

from pyswarm.common.types.backup import Backup
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backupstores.choice import stores_of


def foreign_backups(view: View) -> list[Backup]:
    """Returns the backups in the swarm's read-only stores, oldest first."""
    names = {store.name for store in stores_of(view).read_only}
    backups = (stored.backup for stored in view.foreign_backups.values())
    return sorted((b for b in backups if b.repository.store in names), key=lambda b: (b.made_at, b.id))


def with_own_service(view: View, backup: Backup) -> Backup:
    """Returns a backup as a restore uses it. A foreign backup of an anonymous volume names its service by an ID of
    the other swarm, which is replaced by the ID of this swarm's service with that name.
    """
    mount = backup.spec.image_mount
    if not backup.is_foreign or mount is None or not mount.service_id:
        return backup
    if (service := view.services.by_name(mount.service_name)) is None:
        return backup
    return replace(backup, spec=replace(backup.spec, image_mount=replace(mount, service_id=service.id)))
