"""Backup sets: which volumes are backed up at one moment, and which backups show one moment. Pure.

1. Volumes on one node form a set if one task writes them, or if they are in one group (which moves and fails over
   together). A Traefik proxy in front of several services does not make them one group here.
2. A volume joins scheduled sets only if its schedule allows a pause of its tasks, or if snapshots make a pause
   unnecessary.
3. A task whose volumes need a long pause has a set of its own, so that the rest of its group is not paused for so
   long.
4. A set has no record of its own. Each new backup names all members in ``Backup.backup_set``.
5. An unchanged volume usually gets no new backup. Its earlier backup is then a member of several sets.
6. A volume joins no set while it waits for a large backup or gets one (``large.py``).
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, BackupResult, Survey
from pyswarm.common.types.volume import ExceededPause, Obstacle
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.groups import groups_in
from pyswarm.manager.resources.volume_records.writers import joined, writers_of
from pyswarm.manager.volume_data.backups import defaults

#: The most volumes in a set, as one transaction changes a backup and a volume for each member.
MAX_MEMBERS = 64

#: How a set names a backup, and any copy of it: by its volume's ``uid`` and its ``started_at``.
Key = tuple[str, datetime]


class SetMember(NamedTuple):
    """A volume that is about to be backed up at one moment with others. ``survey`` is its node's measurement of
    its size and of a fingerprint of its files.
    """

    volume: Volume
    survey: Survey
    #: Whether the limits of the default schedule apply.
    is_default: bool
    #: The backup that has its present data, if there is one.
    unchanged: Backup | None = None


def key_of(backup: Backup) -> Key:
    """Returns the key by which a backup set names the backup and all its copies: its volume's ``uid`` and its
    start time.
    """
    return backup.repository.volume_id, backup.started_at


def is_one_set(backups: Collection[Backup]) -> bool:
    """Returns whether all these backups belong to one backup set."""
    keys = set(map(key_of, backups))
    return any(keys <= backup.backup_set.items() for backup in backups)


def can_join(view: View, volume: Volume, backups: Sequence[Backup]) -> bool:
    """Returns whether a volume with these backups can be backed up at one moment with other volumes. It must have
    a schedule, and either btrfs snapshots or a schedule that may pause its tasks. On the swarm's default schedule,
    it must also have no stored obstacle, such as a lack of room. A large backup is made alone.
    """
    if volume.pending_large is not None:
        return False
    is_default = defaults.applies(view, volume, backups)
    if is_default and defaults.obstacle_of(volume) is not Obstacle.NONE:
        return False
    may_pause = has_snapshots(volume.settings) or bool(pause_limit_s(volume, is_default=is_default))
    return may_pause and bool(defaults.interval_s(view, volume, backups))


def by_writers(view: View, volumes: Iterable[Volume]) -> list[list[Volume]]:
    """Divides volumes into lists, so that the volumes which one task writes are in the same list."""
    return joined(volumes, partial(writers_of, view))


def divided(view: View, volumes: Sequence[Volume]) -> Iterator[list[Volume]]:
    """Yields the volumes divided into backup sets of at most ``MAX_MEMBERS`` volumes, according to rules 1 and 3
    of this module. The volumes that one task writes stay in one set if they fit.
    """
    for part in belonging_together(view, volumes):
        if len(part) <= MAX_MEMBERS:
            yield part
            continue
        members: list[Volume] = []
        for written in by_writers(view, part):
            if members and len(members) + len(written) > MAX_MEMBERS:
                yield members
                members = []
            members += written
            while len(members) > MAX_MEMBERS:
                yield members[:MAX_MEMBERS]
                members = members[MAX_MEMBERS:]
        yield members


def belonging_together(view: View, volumes: Sequence[Volume]) -> list[list[Volume]]:
    """Divides the volumes into the backup sets that they would form if a set could have any size."""
    slow_ids: set[str] = set()
    for written in by_writers(view, volumes):
        if any(map(is_slow, written)):
            slow_ids.update(volume.id for volume in written)
    groups = groups_in(view).without_proxies
    first_of_group: dict[str, str] = {}

    def keys_of(volume: Volume) -> Iterator[Hashable]:
        if volume.id not in first_of_group:
            first_of_group.update((member.id, volume.id) for member in groups.of_volume(volume).volumes)
        group = () if volume.id in slow_ids else (first_of_group[volume.id],)
        return ((volume.node_id, key) for key in (*group, *writers_of(view, volume)))

    return joined(volumes, keys_of)


def other_members(view: View, volume: Volume) -> list[Volume]:
    """Returns the other volumes on the volume's node that belong with it in one backup set, whatever their
    schedules are. Volumes that are marked as caches belong to no set.
    """
    beside = [other for other in view.volumes.values() if other.node_id == volume.node_id]
    for members in divided(view, [other for other in beside if not other.settings.is_cache]):
        if volume in members:
            return [member for member in members if member != volume]
    return []


def pause_limit_s(volume: Volume, *, is_default: bool) -> float:
    """Returns for how long a scheduled backup may pause the tasks that write the volume, or 0 for no pause, as
    when btrfs snapshots make it unnecessary. ``is_default`` says that the volume is on the swarm's default
    schedule.
    """
    if is_default or has_snapshots(volume.settings):
        return defaults.max_pause_s(volume)
    return volume.settings.backup_max_pause_s


def is_slow(volume: Volume) -> bool:
    """Returns whether a pause of its tasks has proved too short to copy the volume for a backup, and it has no
    btrfs snapshots. Such a volume does not follow the more frequent schedule of the volumes that it is backed up
    with.
    """
    return bool(volume.exceeded_pause.pause_s) and not has_snapshots(volume.settings)


def after_pause(member: SetMember, limit_s: float, result: BackupResult) -> Volume:
    """Returns the member's volume as it is to be stored after a backup of several volumes that paused their tasks
    for at most ``limit_s``.

    A pause that was too short to copy the volume is noted in ``exceeded_pause``, unless a longer one is noted
    already or the volume has snapshots. If the volume is on the swarm's default schedule, and that has no longer
    pause left to try, the volume also gets the obstacle ``BUSY``. ``exceeded_pause`` is cleared once a pause of
    less than half its length was enough.
    """
    volume = member.volume
    if result.snapshot is not None:
        is_calm = result.pause_s < volume.exceeded_pause.pause_s / 2
        return replace(volume, exceeded_pause=ExceededPause()) if is_calm else volume
    if has_snapshots(volume.settings) or limit_s < volume.exceeded_pause.pause_s:
        return volume
    volume = replace(volume, exceeded_pause=ExceededPause(pause_s=limit_s, size_bytes=member.survey.size_bytes))
    is_busy = member.is_default and not defaults.max_pause_s(volume)
    return replace(volume, unprotected=Obstacle.BUSY) if is_busy else volume


class SetIndex:
    """An index of the backup sets to which some backups belong. A set is known as long as any backup that was made
    for it exists.
    """

    def __init__(self, backups: Iterable[Backup]) -> None:
        self._backups: dict[Key, list[Backup]] = {}
        #: By a volume's ``uid``: the members of each of its sets, and when that set was made.
        self._sets: dict[str, dict[frozenset[Key], datetime]] = {}
        for backup in backups:
            self._backups.setdefault(key_of(backup), []).append(backup)
            members = frozenset(backup.backup_set.items())
            for uid in backup.backup_set:
                self._sets.setdefault(uid, {})[members] = backup.made_at

    def of_volume(self, uid: str) -> list[tuple[datetime, dict[str, list[Backup]]]]:
        """Returns the backup sets that have a backup of the volume, oldest first. Each is a pair: when it was
        made, and the copies of its remaining backups by the ``uid`` of their volume.
        """
        found = []
        for keys, at in sorted(self._sets.get(uid, {}).items(), key=lambda item: item[1]):
            members = {key[0]: self._backups[key] for key in keys if key in self._backups}
            if uid in members:
                found.append((at, members))
        return found

    def newest(self) -> Iterator[Backup]:
        """Yields the backups of each volume's newest backup set that still has at least two members."""
        for uid in self._sets:
            shared = [members for _, members in self.of_volume(uid) if len(members) > 1]
            if shared:
                for copies in shared[-1].values():
                    yield from copies
