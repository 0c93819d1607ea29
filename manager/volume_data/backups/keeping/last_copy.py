"""Tells whether a backup that a user removes is the last copy of some data. Pure."""

from collections.abc import Sequence

from pyswarm.common.types.backup import Backup
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.removed import removed_with
from pyswarm.manager.volume_data.backups import records


def last_copy_warning(view: View, backup: Backup, trash: Sequence[TrashEntry]) -> str:
    """Returns the warning for the removal of ``backup``, or an empty text if its volume, a standby or a later
    backup has the data. ``trash`` is that of the host on which the volume was removed, if it was.
    """
    uid, name = backup.repository.volume_id, on_host(backup.spec.hostname, backup.spec.name)
    subject = f"backup {backup.original_id[:12]}"
    if not backup.may_be_intact:
        return ""
    if backup.is_held:
        return f"{subject} may have had the last intact copy of the files that differ in {name}"
    own = records.by_volume(records.existing(view, view.backups.values())).get(uid, [])
    others = [other for other in own if other.original_id != backup.original_id]
    if any(other.made_at >= backup.made_at for other in others):
        return ""
    what = f"the latest data of {name}" if others else name
    if (volume := next((volume for volume in view.volumes.values() if volume.uid == uid), None)) is not None:
        data = Dataset(volume)
        has_standby = any(copy.at >= backup.made_at for copy in data.copies(view, ()))
        is_safe = has_standby or not data.is_lost(view)
        return "" if is_safe else f"{subject} was the last copy of {what}, which is missing or on a lost host"
    if any(entry.uid == uid for entry in trash):
        return f"{subject} was the last backup of {what}, which is now only in the trash"
    removed = removed_with(view, uid)
    if is_path(backup.spec.name) or (removed is not None and removed.is_moved_out):
        return f"{subject} was the last backup of {what}, which the swarm no longer manages"
    return f"{subject} was the last copy of {what}, which was removed"
