"""Decides how much of a disk or a volume may be used. Pure."""

from msgspec.structs import replace

from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.volumes.settings import GIB, MIB

#: Above this part of its size, a volume is reported as nearly full.
WARN_RATIO = 0.8
#: Above this part, its snapshots are dropped: they hold on to all that is overwritten or deleted.
DROP_RATIO = 0.9


def default_floor_bytes(disk_bytes: int) -> int:
    """The space that volumes leave free on a disk, for images, logs and the swarm's own state."""
    return min(max(disk_bytes // 10, GIB), 10 * GIB)


def floor_bytes_of(disk_bytes: int, volumes_disk_bytes: int, configured_bytes: int | None) -> int:
    """The floor of any disk. It is chosen for the disk of the volumes with a size, and would leave nothing of a
    much smaller one, as the engine may have."""
    default_bytes = default_floor_bytes(min(disk_bytes, volumes_disk_bytes))
    floor_bytes = default_bytes if configured_bytes is None else configured_bytes
    return floor_bytes if disk_bytes >= volumes_disk_bytes else min(floor_bytes, disk_bytes // 2)


def is_nearly_full(used_bytes: int, size_bytes: int) -> bool:
    """Whether to warn about a volume."""
    return used_bytes > size_bytes * WARN_RATIO


def has_room_for_snapshots(used_bytes: int, size_bytes: int) -> bool:
    """Whether a volume may have snapshots."""
    return used_bytes <= size_bytes * DROP_RATIO


def is_news(space: VolumeSpace, reported: VolumeSpace | None) -> bool:
    """Whether to report the node's space. Each report is stored, so small changes of the free space are not."""
    if reported is None or replace(space, free_bytes=reported.free_bytes) != reported:
        return True
    return abs(space.free_bytes - reported.free_bytes) > max(reported.free_bytes // 20, 64 * MIB)
