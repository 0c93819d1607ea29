"""Decides how much of a disk or a volume may be used. Pure."""

from msgspec.structs import replace

from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.volumes.floor import default_floor_bytes
from pyswarm.common.volumes.reserve import unreported_bytes

#: Above this part of its size, a volume is reported as nearly full.
WARN_RATIO = 0.8
#: Above this part, its snapshots are dropped: they hold on to all that is overwritten or deleted.
DROP_RATIO = 0.9


def floor_bytes_of(disk_bytes: int, volumes_disk_bytes: int, configured_bytes: int | None) -> int:
    """Returns how many bytes must stay free on a disk of ``disk_bytes``: ``configured_bytes``, or else a default
    that depends on the smaller of the two disk sizes.

    The minimum is meant for the disk with the image files of fixed-size volumes, whose size is
    ``volumes_disk_bytes``. It could leave nothing of a smaller disk, such as Docker Engine's, so there it is at
    most half of the disk.
    """
    default_bytes = default_floor_bytes(min(disk_bytes, volumes_disk_bytes))
    floor_bytes = default_bytes if configured_bytes is None else configured_bytes
    return floor_bytes if disk_bytes >= volumes_disk_bytes else min(floor_bytes, disk_bytes // 2)


def kept_free_by_trash_inodes(inodes: int) -> int:
    """Returns the free inodes below which the trash gives up its entries: twice the limit in ``status``."""
    return min(inodes // 5, 200_000)


def is_nearly_full(used_bytes: int, size_bytes: int) -> bool:
    """Returns whether a volume is so full that users should be warned."""
    return used_bytes > size_bytes * WARN_RATIO


def has_room_for_snapshots(used_bytes: int, size_bytes: int) -> bool:
    """Returns whether a volume has enough free space to keep snapshots."""
    return used_bytes <= size_bytes * DROP_RATIO


def is_news(space: VolumeSpace, reported: VolumeSpace | None) -> bool:
    """Returns whether a new measurement of the node's disk space for volumes has to be reported to the managers.
    That is so if nothing was reported yet, if its volumes or file systems have changed, or if the free bytes or
    the trash's margin have changed by more than both 5% and 64 MiB. The managers store each report, so smaller
    changes are not reported.
    """
    if reported is None:
        return True
    # The size of a ZFS dataset changes with its neighbours, and so does the reserve.
    sizes = {name: getattr(reported, name) for name in ("free_bytes", "disk_bytes", "reserve_bytes")}
    return (
        replace(space, **sizes, trash_margin_bytes=reported.trash_margin_bytes) != reported
        or _differs(space.free_bytes, reported.free_bytes)
        or _differs(space.trash_margin_bytes, reported.trash_margin_bytes)
    )


def _differs(new_bytes: int | None, old_bytes: int | None) -> bool:
    if new_bytes is None or old_bytes is None:
        return new_bytes != old_bytes
    return abs(new_bytes - old_bytes) > unreported_bytes(old_bytes)
