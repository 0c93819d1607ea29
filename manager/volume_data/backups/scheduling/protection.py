"""Tells users which copies of a volume exist outside its host, or why there are none. Pure."""

import enum
from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.causes import Caused
from pyswarm.common.types import Volume, VolumeInfo
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.volume import Obstacle, Protection
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.naming import backed_up_bytes, display_name
from pyswarm.manager.volume_data.backups import defaults, large, records
from pyswarm.manager.volume_data.backupstores.choice import has_other_host, is_elsewhere, stores_of


class Gap(enum.StrEnum):
    """Why a volume has no copy outside its host, or gets no newer one."""

    #: The default schedule cannot pause the volume's containers for long enough, or finds no room.
    OBSTACLE = enum.auto()
    NO_OTHER_HOST = enum.auto()
    LEFT_OUT = enum.auto()
    OTHER = enum.auto()


NOT_ASKED = "it has neither a backup schedule nor a standby"
MISSING = "it is missing on its host"
NO_OTHER_HOST = "there is no other host or backup store"
OBSTACLES = {
    Obstacle.BUSY: f"a copy needs a longer pause than the {defaults.LONG_PAUSE_S:g} s of default backups",
    Obstacle.NO_ROOM: "no other host has room for its backup, or its own has none for the temporary copy",
}


def protection_of(view: View, volume: Volume, backups: Sequence[Backup]) -> Protection:
    """Returns which kinds of copies (``backup``, ``standby``) the volume has outside its host, and its backup
    interval. It adds a ``problem`` if one of this module's lasting reasons keeps the volume from getting such a
    copy or a newer one, for example that there is no other host. A failed attempt is not among these reasons.
    ``backups`` are the volume's good backups (``records.existing``).
    """
    return protection_and_gap(view, volume, backups)[0]


def protection_and_gap(view: View, volume: Volume, backups: Sequence[Backup]) -> tuple[Protection, Gap | None]:
    """Returns what ``protection_of`` does, and the cause of its ``problem``."""
    every_s = defaults.interval_s(view, volume, backups)
    current = of_present_data(volume, backups)
    has = {
        "backup": any(is_elsewhere(view, backup.repository, volume.node_id) for backup in current),
        "standby": _has_standby(view, volume),
    }
    copies = tuple(filter(has.__getitem__, has))
    problem: Caused[Gap] = Caused("")
    is_default = defaults.applies(view, volume, backups)
    if is_default and (obstacle := defaults.obstacle_of(volume)) in OBSTACLES:
        problem = Caused(OBSTACLES[obstacle], Gap.OBSTACLE)
    elif is_default and (large_obstacle := large.stored_obstacle(view, volume)) is not None:
        problem = Caused(large.reason(view, large_obstacle), Gap.OTHER)
    elif not copies:
        if Dataset(volume).is_missing_on_host:
            problem = Caused(MISSING, Gap.OTHER)
        elif volume.left_out:
            problem = Caused(f"it {volume.left_out}", Gap.LEFT_OUT)
        elif not has_other_host(view, volume.node_id) and not stores_of(view).stores:
            problem = Caused(NO_OTHER_HOST, Gap.NO_OTHER_HOST)
        elif not every_s and not volume.settings.standby:
            problem = Caused(NOT_ASKED, Gap.OTHER)
    return Protection(copies=copies, backup_every_s=every_s, problem=problem.text), problem.cause


def with_protection(view: View, volumes: list[VolumeInfo]) -> list[VolumeInfo]:
    """Returns the listed volumes with more fields filled in for those that the managers store: ``protection``,
    which says what copies exist outside the volume's host, and ``last_backup_at``, the latest time at which its
    data is known to have been in a backup, as well as ``backup_bytes`` and ``display_name``.
    """
    sizes = backed_up_bytes(view.backups.values())
    backups = records.by_volume(records.existing(view, view.backups.values()))

    def completed(info: VolumeInfo, volume: Volume) -> VolumeInfo:
        own = backups.get(volume.uid, ())
        latest = max((backup.fresh_at for backup in of_present_data(volume, own)), default=None)
        return replace(
            info,
            protection=protection_of(view, volume, own),
            last_backup_at=latest,
            backup_bytes=sizes.get(volume.uid, 0),
            display_name=display_name(view, volume),
        )

    return [info if info.stored is None else completed(info, info.stored) for info in volumes]


def _has_standby(view: View, volume: Volume) -> bool:
    state = volume.replication
    if state.synchronous is not None and volume.is_on_drbd:
        return state.synchronous.is_current and not is_gone(view, state.synchronous.roles.standby_id)
    return state.copied_at is not None and not is_gone(view, state.standby_node_id)


def of_present_data(volume: Volume, backups: Sequence[Backup]) -> list[Backup]:
    """Returns the volume's ``backups`` without the backups of data that was replaced since, for example by
    ``restore --replace``.
    """
    return [backup for backup in backups if not volume.is_superseded(backup.fresh_at, backup.original_id)]
