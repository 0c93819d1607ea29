"""Tells whether the trash still has all volumes that one command has deleted of a project. Pure."""

from collections.abc import Sequence
from datetime import timedelta

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.volume import RemovedVolume
from pyswarm.common.volumes.names import is_path
from pyswarm.common.volumes.trash_refs import DELETION_ID, ProjectDeletion
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.outdated import removed_volumes

#: A removed volume's record does not name its deletion, so a removal this close in time counts as a part of it.
_SAME_DELETION = timedelta(minutes=1)


def short_ref(view: View, project: str, entry: TrashEntry, trash: Sequence[TrashEntry]) -> str:
    """Returns the one reference for ``entry`` and all that was deleted with it. Empty if nothing else was, or if
    a part has left the ``trash``, as that reference promises all of the data.
    """
    found = DELETION_ID.match(entry.id)
    if found is None or any(volume.trash_entry_id.startswith(found[0]) for volume in view.volumes.values()):
        return ""
    together = [other for other in trash if other.id.startswith(found[0])]
    if len(together) <= 1 or not project or not is_whole(project, together, removed_volumes(view)):
        return ""
    return ProjectDeletion(project, found[0], len(together)).ref


def is_whole(project: str, together: Sequence[TrashEntry], removed: Sequence[RemovedVolume]) -> bool:
    """Returns whether the entries of one deletion include all the project's data that was removed at that time."""
    uids = {entry.uid for entry in together}
    times = [volume.removed_at for volume in removed if volume.uid in uids and volume.removed_at is not None]
    for volume in removed:
        record, removed_at = volume.record, volume.removed_at
        if volume.uid in uids or record is None or removed_at is None:
            continue
        if record.settings.is_cache or is_path(volume.name) or record.spec.labels.get(STACK_LABEL) != project:
            continue
        if any(abs(removed_at - time) <= _SAME_DELETION for time in times):
            return False
    return True
