"""Finds the host paths that have moved since the backup from which the swarm was restored. Pure.

Unlike a volume, a path has no label that tells the newer of two copies, and its former host keeps the files. So:

1. The leader has each host mark the paths of which it has an outdated copy (``marks_by_node``).
2. In a restored swarm, a task tells its host when its path was recorded there. The host rejects the task if the
   path has a later mark, so no task depends on the leader having asked first.
3. The record takes over such a mark, and the path's tasks then wait for ``volume adopt``.
4. If the former host was down when the path left, and has no mark, a backup that the new host has made counts too.
"""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.text import one_line
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.copies import MovedAway
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.stranded import hostname_of

_MAX_HOSTNAME_CHARS = 253


def marks_by_node(view: View) -> dict[str, dict[str, MovedAway]]:
    """Returns the marks that nodes have to keep for their outdated copies of paths, by node ID and path."""
    marks: dict[str, dict[str, MovedAway]] = {}
    for volume in view.volumes.values():
        if is_path(volume.spec.name):
            for copy in volume.outdated:
                mark = MovedAway(at=copy.seen_at, hostname=hostname_of(view, volume))
                marks.setdefault(copy.node_id, {})[volume.spec.name] = mark
    return marks


def recorded_before_restore(view: View, volume: Volume) -> datetime | None:
    """Returns when the swarm has chosen the files that a path's host has, if it knows that only from the backup
    from which it was restored. Returns None for any other record.
    """
    restored_at = view.cluster.restored_at if view.cluster is not None else None
    if restored_at is None or not is_path(volume.spec.name):
        return None
    recorded_at = volume.first_recorded_at or volume.created_at
    if volume.replacement is not None:
        recorded_at = max(recorded_at, volume.replacement.at)
    return recorded_at if recorded_at < restored_at else None


def with_moved_away(view: View, volume: Volume, mark: MovedAway | None) -> Volume:
    """Returns a path's record with the mark that its host has reported, if that is news to a restored swarm."""
    if mark is None or not mark.is_after(recorded_before_restore(view, volume)):
        return replace(volume, moved_away=None)
    return replace(volume, moved_away=replace(mark, hostname=one_line(mark.hostname, _MAX_HOSTNAME_CHARS)))


def moved_since_restore(view: View) -> list[tuple[Volume, str]]:
    """Returns the records of paths that name the wrong host since the swarm was restored, each with the name of
    the host that has had the path since.
    """
    restored_at = view.cluster.restored_at if view.cluster is not None else None
    if restored_at is None:
        return []
    recorded = [(v, at) for v in view.volumes.values() if (at := recorded_before_restore(view, v)) is not None]
    uids = {volume.uid for volume, _ in recorded}
    own = (b for b in view.backups.values() if b.repository.volume_id in uids and b.started_at < restored_at)
    newest: dict[str, Backup] = {b.repository.volume_id: b for b in sorted(own, key=lambda b: b.started_at)}
    found = []
    for volume, recorded_at in recorded:
        backup = newest.get(volume.uid)
        if volume.moved_away is not None and volume.moved_away.is_after(recorded_at):
            found.append((volume, volume.moved_away.hostname))
        elif backup and backup.started_at > recorded_at and backup.spec.hostname != hostname_of(view, volume):
            found.append((volume, backup.spec.hostname))
    return found
