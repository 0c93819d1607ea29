"""Decides what the swarm's default backup schedule may do to a volume. Pure.

Nobody has agreed to that schedule for a particular volume, so it has limits that a volume's own schedule does not
have:

1. It covers only volumes that have no interval of their own, and that services use or that it has backed up
   before.
2. It pauses tasks for at most ``SHORT_PAUSE_S`` while their files are copied. If that is too short, it tries
   ``LONG_PAUSE_S``, and runs at most daily. If that is too short as well, the volume counts as busy, and is tried
   without a pause.
3. It leaves out data for which there is no disk space. Large data has further rules (``large.py``).

``Volume.unprotected`` stores the *obstacle* that keeps a volume from its default backups.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup, BackupResult, Survey
from pyswarm.common.types.large_data import LargeBackups, LargeDataOutsideS3
from pyswarm.common.types.volume import ExceededPause, Obstacle
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.naming import display_name
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import large, records
from pyswarm.manager.volume_data.backupstores.choice import choose_repository, free_bytes

SHORT_PAUSE_S, LONG_PAUSE_S = 5.0, 30.0
DAY_S = 24 * 3600


def swarm_interval_s(view: View) -> int:
    """Returns the interval of the swarm's default backup schedule (``--volume-backup-every``), or 0 if it has
    none.
    """
    return view.cluster.spec.pyswarm.volume_backup_every_s if view.cluster is not None else 0


def has_own_interval(volume: Volume) -> bool:
    """Returns whether a user has set the volume's backup interval, even to 0, or has marked the volume as a cache.
    A ``backup-every`` among the options of the volume's spec counts too, as the settings do not show an interval
    of 0 that a service's mount has set.
    """
    settings = volume.settings
    is_off = settings.backups_off or settings.is_cache
    return bool(settings.backup_every_s) or is_off or "backup-every" in volume.spec.options


def applies(view: View, volume: Volume, backups: Sequence[Backup]) -> bool:
    """Returns whether the swarm's default backup schedule covers a volume that has these backups: the swarm has
    such a schedule, the volume has no interval of its own, is neither a cache nor left out, and a service keeps
    data in it or the schedule has backed it up before. So the schedule continues after the volume's services are
    removed, or their last writes would be in no backup.
    """
    is_kept = bool(volume.claims) or any(backup.is_default for backup in backups)
    return is_kept and bool(swarm_interval_s(view)) and not has_own_interval(volume) and not volume.left_out


def interval_s(view: View, volume: Volume, backups: Sequence[Backup]) -> int:
    """Returns the time between the volume's backups, by its own schedule or the default schedule; 0 if it has
    neither.
    """
    if not applies(view, volume, backups):
        return 0 if volume.settings.is_cache else volume.settings.backup_every_s
    is_daily = max_pause_s(volume) == LONG_PAUSE_S or obstacle_of(volume) is Obstacle.BUSY
    if is_path(volume.spec.name) and large.setting(view) is LargeBackups.OFF:
        # A media library that gets no backups is surveyed only daily, as the walk wakes its disks.
        is_daily |= volume.unprotected is Obstacle.TOO_LARGE
    return max(swarm_interval_s(view), DAY_S if is_daily else 0)


def max_pause_s(volume: Volume) -> float:
    """Returns for how long the next backup by the swarm's default schedule may pause the volume's tasks to copy
    its files. It is 0 if btrfs snapshots make a pause unnecessary, or if even ``LONG_PAUSE_S`` was too short.
    """
    if has_snapshots(volume.settings):
        return 0.0
    for limit_s in (SHORT_PAUSE_S, LONG_PAUSE_S):
        if limit_s > volume.exceeded_pause.pause_s:
            return limit_s
    return 0.0


def obstacle_of(volume: Volume) -> Obstacle:
    """Returns the stored reason why the swarm's default schedule cannot back up the volume, or ``Obstacle.NONE``.
    ``BUSY`` (copying needs too long a pause of its tasks) no longer counts once the volume was converted to a file
    system with snapshots.
    """
    is_solved = volume.unprotected is Obstacle.BUSY and has_snapshots(volume.settings)
    return Obstacle.NONE if is_solved else volume.unprotected


def after_survey(view: View, volume: Volume, survey: Survey, previous: Backup | None) -> Volume:
    """Returns the volume with ``unprotected`` set to the reason, if any, why the swarm's default schedule cannot
    back it up at its newly measured size. If the size is no obstacle, an earlier reason ``BUSY`` (copying needs
    too long a pause of its tasks) usually stays.

    If a pause of its tasks was once too short to copy its files, and these have shrunk to less than half since,
    that failure and ``BUSY`` are forgotten, so that pauses are tried again.
    """
    if survey.size_bytes < volume.exceeded_pause.size_bytes / 2:
        volume = replace(volume, exceeded_pause=ExceededPause(), unprotected=Obstacle.NONE)
    if (obstacle := size_obstacle(view, volume, survey, previous)) is not Obstacle.NONE:
        return replace(volume, unprotected=obstacle)
    return volume if obstacle_of(volume) is Obstacle.BUSY else replace(volume, unprotected=Obstacle.NONE)


def size_obstacle(view: View, volume: Volume, survey: Survey, previous: Backup | None) -> Obstacle:
    """Returns why the surveyed volume gets no automatic backup, such as one by the swarm's default schedule:
    ``TOO_LARGE`` for any obstacle to large data, ``NO_ROOM`` if other data lacks disk space, or ``Obstacle.NONE``.
    """
    if large.is_large(view, survey.size_bytes):
        is_obstructed = large.obstacle(view, volume, large.measurement(volume, survey)) is not None
        return Obstacle.TOO_LARGE if is_obstructed else Obstacle.NONE
    copy_bytes = large.temporary_bytes(volume, survey)
    if copy_bytes and free_bytes(view, volume.node_id) <= copy_bytes:
        return Obstacle.NO_ROOM
    store_name = volume.settings.backup_to
    choice = choose_repository(view, volume.uid, volume.node_id, store_name, previous, survey.size_bytes)
    return Obstacle.NONE if choice.has_room else Obstacle.NO_ROOM


def after_backup(volume: Volume, result: BackupResult, size_bytes: int) -> Volume:
    """Returns the volume as it is to be stored after a backup attempt by the swarm's default schedule.

    A success clears ``unprotected``, the reason why it had no backup. After a failure, the volume notes which
    pause of its tasks was too short to copy its files, and gets the reason ``BUSY`` if the schedule has no longer
    pause left to try.
    """
    allowed_s = max_pause_s(volume)
    if result.snapshot is not None:
        return protected(volume, result.pause_s)
    if allowed_s:
        volume = replace(volume, exceeded_pause=ExceededPause(pause_s=allowed_s, size_bytes=size_bytes))
    return volume if max_pause_s(volume) else replace(volume, unprotected=Obstacle.BUSY)


def protected(volume: Volume, pause_s: float = 0.0) -> Volume:
    """Returns the volume with ``unprotected`` (the reason why the default schedule cannot back it up) cleared, for
    when all its data is in a backup. A volume whose tasks needed the long pause for a backup returns to the short
    pause if ``pause_s``, the pause that this backup took, is less than half of the short one.
    """
    is_calm = max_pause_s(volume) == LONG_PAUSE_S and pause_s < SHORT_PAUSE_S / 2
    exceeded = ExceededPause() if is_calm else volume.exceeded_pause
    return replace(volume, exceeded_pause=exceeded, unprotected=Obstacle.NONE)


def large_data_outside_s3(view: View) -> Iterator[LargeDataOutsideS3]:
    """Yields the volumes that are known to have large data, and that the default schedule covers but backs up to
    no S3 store, the largest first.
    """
    backups = records.by_volume(records.existing(view, view.backups.values()))
    covered = (volume for volume in view.volumes.values() if applies(view, volume, backups.get(volume.uid, ())))
    sizes = [(large.known_bytes(volume, backups.get(volume.uid, ())), volume) for volume in covered]
    for size_bytes, volume in sorted(sizes, key=lambda sized: -sized[0]):
        found = large.stored_obstacle(view, volume)
        if large.is_large(view, size_bytes) and (found is not None or not large.may_use_s3(view, volume)):
            is_lasting = found is not None and found.cause in (large.Cause.DATABASE, large.Cause.NO_ROOM_FOR_COPY)
            yield LargeDataOutsideS3(
                volume=on_host(hostname_of(view, volume), display_name(view, volume)),
                size_bytes=size_bytes,
                obstacle=large.reason(view, found) if found is not None and is_lasting else "",
            )
