"""Decides how much of a disk stays free unless ``volume-min-free`` says otherwise. Pure."""

from pyswarm.common.volumes.settings import GIB


def default_floor_bytes(disk_bytes: int) -> int:
    """Returns the default for the space that volumes leave free on a disk: a tenth of the disk, but from 1 to 10
    GiB. Images, logs and the swarm's own state need that space.
    """
    return min(max(disk_bytes // 10, GIB), 10 * GIB)


def kept_free_by_trash_bytes(disk_bytes: int, floor_bytes: int) -> int:
    """Returns the free space below which the trash gives up its entries. With the default floor that is 15% of the
    disk, but at most 15 GiB, and so well above both the floor and the warning of a nearly full disk.
    """
    tenth_bytes = min(disk_bytes // 10, 10 * GIB)
    return max(floor_bytes, tenth_bytes) + tenth_bytes // 2
