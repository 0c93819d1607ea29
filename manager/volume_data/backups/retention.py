"""Decides which backups expire. Pure."""

from collections.abc import Container, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.backups.retention import kept_times
from pyswarm.common.types import EPOCH, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.history import held_backups
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.sets import SetIndex
from pyswarm.manager.volume_data.backupstores.choice import is_elsewhere

KEEP_AFTER_REMOVAL = timedelta(days=7)
#: The leader looks every minute. What it finds later than this was missed: the clock has jumped, or no leader ran.
MISSED_AFTER = timedelta(hours=1)
#: After a gap in a volume's schedule, this is the time to correct a clock before retention goes by it.
WAIT_AFTER_GAP = timedelta(days=1)
#: A deployment gets this long to enter its backups into the history.
_RECORDED_WITHIN = timedelta(minutes=5)
#: Retention never waits for a volume with so many backups, which is half of the limit.
_MAX_HELD = 500


def _under_retention(view: View) -> Iterator[tuple[Volume, list[Backup], int]]:
    """The volumes with a schedule, each with its scheduled backups and its interval in seconds."""
    backups = records.by_volume(records.distinct(view, (b for b in records.listed(view) if b.is_scheduled)))
    for volume in view.volumes.values():
        if (own := backups.pop(volume.uid, None)) and (every_s := defaults.interval_s(view, volume, own)):
            yield volume, own, every_s


def after_gaps(view: View, now: datetime) -> Iterator[Volume]:
    """The volumes whose retention begins to wait, as their schedule has a gap, or no longer does. If the clock has
    jumped, their next backup only seems to be of a new day or week, and must not push out an older one."""
    for volume, own, every_s in _under_retention(view):
        has_gap = now > max(backup.fresh_at for backup in own) + timedelta(seconds=every_s) + MISSED_AFTER
        until, new_until = volume.retention_waits_until or EPOCH, now + WAIT_AFTER_GAP
        # A later end was set by a clock that has been corrected since.
        if (has_gap and until <= now) or until > new_until + MISSED_AFTER:
            yield replace(volume, retention_waits_until=new_until)
        elif EPOCH < until <= now:
            yield replace(volume, retention_waits_until=None)


def expired_backups(view: View) -> list[Backup]:
    """The scheduled backups that retention drops. Those of a volume that is gone, or has no schedule, stay."""
    expired, index = [], SetIndex(records.existing(view, view.backups.values()))
    replaced_at = {each.uid: each.replacement.at for each in view.volumes.values() if each.replacement is not None}
    for volume, own, every_s in _under_retention(view):
        if volume.retention_waits_until is None or len(own) >= _MAX_HELD:
            kept = _kept(view, volume, own) | _kept_in_sets(volume, index, replaced_at)
            kept |= _kept_at_own_interval(volume, records.existing(view, own), every_s)
            expired += [backup for backup in own if backup.original_id not in kept]
    held = held_backups(view)
    return [backup for backup in expired if backup.original_id not in held]


def past_deployments(view: View, now: datetime) -> list[Backup]:
    """The backups of deployments that have left the history. A volume's newest stays, as does the one that it was
    restored from, and the rest of their sets."""
    made = [backup for backup in records.listed(view) if backup.is_for_deployment]
    if not made:
        return []
    existing = records.existing(view, records.listed(view))
    kept = {*held_backups(view), *(backup.original_id for backup in SetIndex(existing).newest())}
    kept |= {backups[-1].original_id for backups in records.by_volume(existing).values()}
    kept |= {each.replacement.backup_id for each in view.volumes.values() if each.replacement is not None}
    old = (each for each in made if now - each.made_at > _RECORDED_WITHIN and each.original_id not in kept)
    return records.distinct(view, old)


def _kept(view: View, volume: Volume, backups: Sequence[Backup]) -> set[str]:
    """A backup that is lost or damaged takes no good one's place, nor one on the volume's host that of the last
    one elsewhere, nor one of replaced data that of the restored one."""
    good, keep = records.existing(view, backups), volume.settings.backup_keep
    kept = _kept_by_rules(backups, keep)
    if len(good) < len(backups):
        kept |= _kept_by_rules(good, keep)
    elsewhere = [b.original_id for b in good if is_elsewhere(view, b.repository, volume.node_id)]
    if volume.replacement is not None:
        earlier = [backup for backup in good if volume.is_superseded(backup.fresh_at)]
        # The backup that follows a restore at once is an extra one, and the user may still want another of these.
        if len(good) - len(earlier) <= 1:
            kept |= {volume.replacement.backup_id, *_kept_by_rules(earlier, keep)}
    return kept.union(elsewhere[-1:])


def _kept_at_own_interval(volume: Volume, backups: Sequence[Backup], every_s: int) -> set[str]:
    """A member of sets may follow a more frequent schedule, which must not shorten its history. So the rules also
    apply to the last backup of each of its own intervals."""
    if not any(backup.backup_set for backup in backups):
        return set()
    last = {backup.started_at.timestamp() // every_s: backup for backup in backups}
    return _kept_by_rules(list(last.values()), volume.settings.backup_keep)


def _kept_in_sets(volume: Volume, index: SetIndex, replaced_at: Mapping[str, datetime]) -> set[str]:
    """The rules also apply to the sets that the volume shares with each other one. So members with the same rules
    keep the same sets, however often each has changed or was backed up without the other."""
    shared: dict[str, dict[datetime, list[Backup]]] = {}
    for at, members in index.of_volume(volume.uid):
        for uid in members.keys() - {volume.uid}:
            shared.setdefault(uid, {})[at] = members[volume.uid]
    alike = {tuple(times): times for times in shared.values()}
    for uid in shared.keys() & replaced_at.keys():
        # The set that follows the other one's restore is an extra one, and this volume may be restored next.
        earlier = {at: backups for at, backups in shared[uid].items() if at < replaced_at[uid]}
        if len(shared[uid]) - len(earlier) <= 1:
            alike[tuple(earlier)] = earlier
    keep = volume.settings.backup_keep
    return {b.original_id for times in alike.values() for at in kept_times(list(times), keep) for b in times[at]}


def _kept_by_rules(backups: Sequence[Backup], keep: str) -> set[str]:
    """Either date of a redated backup may be the right one, so the rules apply to both."""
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
    """The backups that nobody has asked for, and that change because their volume was removed, is back, or has
    been gone for a week. That week begins again if the clock ``has_jumped`` or evidently was wrong, and unless
    this leader saw it end: it has last looked at ``checked_at``.

    A missing record is no removal: a restored swarm finds backups of volumes that it has never known.
    """
    uids, in_a_week = {volume.uid for volume in view.volumes.values()}, now + KEEP_AFTER_REMOVAL
    for backup in view.backups.values():
        if not backup.expires_with_volume or backup.is_removed:
            continue
        if backup.repository.volume_id in uids:
            if backup.expires_at is not None:
                yield replace(backup, expires_at=None)
        elif backup.expires_at is None:
            if backup.repository.volume_id in removed_uids:
                yield replace(backup, expires_at=in_a_week)
        elif has_jumped or not checked_at < backup.expires_at <= in_a_week + MISSED_AFTER:
            if backup.expires_at != in_a_week:
                yield replace(backup, expires_at=in_a_week)
        elif backup.expires_at <= now:
            yield replace(backup, is_removed=True)
