"""Decides which backups expire. Pure.

1. A volume's keep rules (``backup_keep``, such as ``7d,4w``) apply to its scheduled backups, and only while it has
   a schedule.
2. A lost or damaged backup never pushes out a good backup, as the rules also apply to the good backups alone. The
   newest good scheduled backup outside the volume's host stays too, also while the other host is down.
3. The rules also apply to the sets (backups of several volumes from one moment) that two volumes share, so that
   such backups stay together.
4. The backups that a deployment in a Compose project's history names stay, except as in 6. Other backups from
   before deployments expire, unless they are a volume's newest good backup, are in its newest set, or it was
   restored from them.
5. A gap in a volume's backups may mean that the clock has jumped, so its keep rules wait for a day, unless it has
   ``_MAX_HELD`` scheduled backups or more.
6. Backups by the swarm's default schedule, and those from before deployments, expire a week after their volume was
   removed, unless ``last_backups.py`` has exempted them. A backup that a deployment names gets another week for as
   long as a volume has taken the removed volume's place.

A backup that ``is_held``, because live files have differed from it, never expires.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.backups.retention import kept_times
from pyswarm.common.types import EPOCH, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.tasks.deployments.history import held_backups
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.sets import SetIndex
from pyswarm.manager.volume_data.backupstores.choice import is_elsewhere

KEEP_AFTER_REMOVAL = timedelta(days=7)
#: How late a backup or an expiry may be before it counts as missed. The leader checks every minute, so the clock
#: must then have jumped, or no leader ran.
MISSED_AFTER = timedelta(hours=1)
#: How long retention waits after a gap in a volume's backups, which leaves time to correct a wrong clock.
WAIT_AFTER_GAP = timedelta(days=1)
#: A deployment gets this long to enter its backups into the history.
_RECORDED_WITHIN = timedelta(minutes=5)
#: Retention never waits for a volume with so many backups, which is half of the limit.
_MAX_HELD = 500


def _under_retention(view: View) -> Iterator[tuple[Volume, list[Backup], int]]:
    """Yields the volumes that have a schedule and scheduled backups, each with those backups and its interval in
    seconds.
    """
    backups = records.by_volume(records.distinct(view, (b for b in records.listed(view) if b.is_scheduled)))
    for volume in view.volumes.values():
        if (own := backups.pop(volume.uid, None)) and (every_s := defaults.interval_s(view, volume, own)):
            yield volume, own, every_s


def after_gaps(view: View, now: datetime) -> Iterator[Volume]:
    """Yields the volumes whose ``retention_waits_until`` has to change, each with the new value. Until that time,
    the volume's keep rules remove none of its scheduled backups, unless it has ``_MAX_HELD`` or more. The time is
    set to a day ahead if the volume's next backup is more than an hour overdue. Once it has passed, it is set
    again if the gap continues, and is otherwise cleared.

    Such a gap may mean that the clock has jumped. The volume's next backup then only seems to be of a new day or
    week, and must not push out an older backup.
    """
    for volume, own, every_s in _under_retention(view):
        has_gap = now > max(backup.fresh_at for backup in own) + timedelta(seconds=every_s) + MISSED_AFTER
        until, new_until = volume.retention_waits_until or EPOCH, now + WAIT_AFTER_GAP
        # A later end was set by a clock that has been corrected since.
        if (has_gap and until <= now) or until > new_until + MISSED_AFTER:
            yield replace(volume, retention_waits_until=new_until)
        elif EPOCH < until <= now:
            yield replace(volume, retention_waits_until=None)


def expired_backups(view: View, contain: Contain = no_containment) -> list[Backup]:
    """Returns the scheduled backups that their volumes' keep rules (such as ``7d,4w``) no longer keep. Some
    backups stay beyond these rules, for example those that a deployment in a project's history names, and those of
    a volume whose retention waits after a gap in its backups. The backups of a volume that was removed, or has no
    schedule, are not returned.
    """
    expired, index = [], SetIndex(records.existing(view, view.backups.values()))
    good_copies = records.by_volume(records.existing(view, (b for b in records.listed(view) if b.is_scheduled)))
    replaced_at = {}
    for volume in view.volumes.values():
        if volume.replacement is not None:
            replaced_at[volume.uid] = volume.replacement.at
    for volume, own, every_s in _under_retention(view):
        if volume.retention_waits_until is None or len(own) >= _MAX_HELD:
            with contain(FailedObject("backups", volume.uid)):
                kept = _kept(view, volume, own) | _kept_in_sets(volume, index, replaced_at)
                kept |= _kept_at_own_interval(volume, records.existing(view, own), every_s)
                kept |= _newest_elsewhere(view, volume, good_copies.get(volume.uid, ()))
                expired += [backup for backup in own if backup.original_id not in kept]
    held = held_backups(view)
    return [backup for backup in expired if backup.original_id not in held and not backup.is_held]


def past_deployments(view: View, now: datetime) -> list[Backup]:
    """Returns the backups that were made before deployments of Compose projects and have expired, as they are
    older than a few minutes and no deployment in a project's history names them.

    A volume's newest good backup stays, as do the backup that it was restored from and the members of its newest
    backup set. Nothing expires while a command has locked a project, as a deployment may be waiting for the backup
    of a slower host before it names any.
    """
    made = [backup for backup in records.listed(view) if backup.is_for_deployment and not backup.is_held]
    if not made or any(abs(now - lock.expires_at) < _RECORDED_WITHIN for lock in view.project_locks.values()):
        return []
    existing = records.existing(view, records.listed(view))
    kept = {*held_backups(view), *(backup.original_id for backup in SetIndex(existing).newest())}
    kept |= {backups[-1].original_id for backups in records.by_volume(existing).values()}
    kept |= {volume.replacement.backup_id for volume in view.volumes.values() if volume.replacement is not None}
    old = (backup for backup in made if now - backup.made_at > _RECORDED_WITHIN and backup.original_id not in kept)
    return records.distinct(view, old)


def _kept(view: View, volume: Volume, backups: Sequence[Backup]) -> set[str]:
    """Returns the IDs of the ``backups`` that the volume's keep rules (such as ``7d,4w``) keep.

    A lost or damaged backup does not push out a good backup. After a restore, the restored backup stays until two
    newer good backups exist, and so do the earlier backups that the rules would keep without the newer ones.
    """
    good, keep = records.existing(view, backups), volume.settings.backup_keep
    kept = _kept_by_rules(backups, keep)
    if len(good) < len(backups):
        kept |= _kept_by_rules(good, keep)
    if volume.replacement is not None:
        earlier = [backup for backup in good if volume.is_superseded(backup.fresh_at)]
        # The backup that follows a restore at once is an extra backup, and the user may still want to try another
        # earlier backup.
        if len(good) - len(earlier) <= 1:
            kept |= {volume.replacement.backup_id, *_kept_by_rules(earlier, keep)}
    return kept


def _newest_elsewhere(view: View, volume: Volume, good_copies: Sequence[Backup]) -> set[str]:
    """Returns the IDs of the newest backup with a copy outside the volume's host, and of the newest backup with
    such a copy that can be read now. A host that is down may return after the volume's own host is lost.
    """
    outside = [copy for copy in good_copies if copy.repository.store or copy.repository.node_id != volume.node_id]
    readable = [copy for copy in outside if is_elsewhere(view, copy.repository, volume.node_id)]
    return {copy.original_id for copy in (*outside[-1:], *readable[-1:])}


def _kept_at_own_interval(volume: Volume, backups: Sequence[Backup], every_s: int) -> set[str]:
    """Returns the IDs of the backups that the volume's keep rules (such as ``7d,4w``) keep when they see only the
    last backup of each period of ``every_s``, the volume's own interval. Empty unless one of the backups was made
    together with those of other volumes.

    Such a volume may follow the more frequent schedule of another volume, which must not shorten its history.
    """
    if not any(backup.backup_set for backup in backups):
        return set()
    last = {backup.started_at.timestamp() // every_s: backup for backup in backups}
    return _kept_by_rules(list(last.values()), volume.settings.backup_keep)


def _kept_in_sets(volume: Volume, index: SetIndex, replaced_at: Mapping[str, datetime]) -> set[str]:
    """Returns the IDs of the volume's backups that its keep rules (such as ``7d,4w``) keep when they are applied
    to the backup sets that it shares with each other volume.

    So members with the same rules keep the same sets, however often each has changed or was backed up alone.
    """
    shared: dict[str, dict[datetime, list[Backup]]] = {}
    for at, members in index.of_volume(volume.uid):
        for uid in members.keys() - {volume.uid}:
            shared.setdefault(uid, {})[at] = members[volume.uid]
    alike = {tuple(times): times for times in shared.values()}
    for uid in shared.keys() & replaced_at.keys():
        # The set that follows the other volume's restore is an extra set, and this volume may be restored next.
        earlier = {at: backups for at, backups in shared[uid].items() if at < replaced_at[uid]}
        if len(shared[uid]) - len(earlier) <= 1:
            alike[tuple(earlier)] = earlier
    keep = volume.settings.backup_keep
    kept_ids: set[str] = set()
    for backups_by_time in alike.values():
        for at in kept_times(list(backups_by_time), keep):
            kept_ids.update(backup.original_id for backup in backups_by_time[at])
    return kept_ids


def _kept_by_rules(backups: Sequence[Backup], keep: str) -> set[str]:
    """Returns the IDs of the backups that the retention rules in ``keep`` (such as ``7d,4w``) keep. A backup whose
    time was corrected, as it was in the future, counts with both dates, because either may be right.
    """
    made = kept_times([backup.made_at for backup in backups], keep)
    is_redated = any(backup.redated_at is not None for backup in backups)
    started = kept_times([backup.started_at for backup in backups], keep) if is_redated else made
    return {b.original_id for b in backups if b.made_at in made or b.started_at in started}


def after_removals(
    view: View,
    now: datetime,
    removed_uids: Container[str],
    *,
    checked_at: datetime = EPOCH,
    has_jumped: bool = False,
) -> Iterator[Backup]:
    """Yields changed versions of the automatic backups that expire a week after their volume's removal: with
    ``expires_at`` set if the volume was removed, with it cleared if the volume is back, and marked as removed once
    the week is over.

    The week begins again if the clock ``has_jumped`` or evidently was wrong, or if it ended before this leader's
    last check at ``checked_at``. Only the volumes in ``removed_uids`` count as removed, as a restored swarm finds
    backups of volumes that it has never known.
    """
    uids, in_a_week = {volume.uid for volume in view.volumes.values()}, now + KEEP_AFTER_REMOVAL
    remade = {predecessor.uid for volume in view.volumes.values() for predecessor in volume.predecessors}
    held = held_backups(view)
    for backup in view.backups.values():
        if not backup.expires_with_volume or backup.is_removed:
            continue
        if backup.repository.volume_id in uids or backup.is_held:
            if backup.expires_at is not None:
                yield replace(backup, expires_at=None)
        elif backup.expires_at is None:
            if backup.repository.volume_id in removed_uids:
                yield replace(backup, expires_at=in_a_week)
        elif has_jumped or not checked_at < backup.expires_at <= in_a_week + MISSED_AFTER:
            if backup.expires_at != in_a_week:
                yield replace(backup, expires_at=in_a_week)
        elif backup.expires_at <= now:
            is_needed = backup.original_id in held and backup.repository.volume_id in remade
            yield replace(backup, expires_at=in_a_week) if is_needed else replace(backup, is_removed=True)
