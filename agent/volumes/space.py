"""Decides how much of a disk or a volume may be used. Pure."""

from pyswarm.common.volume_settings import GIB

#: Above this part of its size, a volume is reported as nearly full.
WARN_RATIO = 0.8
#: Above this part, its snapshots are dropped: they hold on to all that is overwritten or deleted.
DROP_RATIO = 0.9


def default_floor_bytes(disk_bytes: int) -> int:
    """The space that volumes leave free on a disk, for images, logs and the swarm's own state."""
    return min(max(disk_bytes // 10, GIB), 10 * GIB)


def is_nearly_full(used_bytes: int, size_bytes: int) -> bool:
    """Whether to warn about a volume."""
    return used_bytes > size_bytes * WARN_RATIO


def has_room_for_snapshots(used_bytes: int, size_bytes: int) -> bool:
    """Whether a volume may have snapshots."""
    return used_bytes <= size_bytes * DROP_RATIO
