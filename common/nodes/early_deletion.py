"""The rule by which the trash and the backups delete data before its time, when a disk is short of room. Pure.

1. The candidates go only if they together relieve the disk noticeably, in bytes or in inodes.
2. The smallest candidates stay even then, if they together free next to nothing.
3. Redundant copies go first. The leader deletes backups that another host has too before it deletes others, and
   a host's trash gives the leader time for that.
"""

from collections.abc import Mapping
from typing import TypeVar

K = TypeVar("K")


def noticeable_bytes(disk_bytes: int) -> int:
    """Returns the least space that is worth an early deletion: 1% of the disk, from 1 MiB to 1 GiB."""
    return min(max(disk_bytes // 100, 1024**2), 1024**3)


def noticeable_inodes(inodes: int) -> int:
    """Returns the fewest inodes that are worth an early deletion: 1% of the disk's, but at most 10,000."""
    return min(max(inodes // 100, 1), 10_000)


def expendable(sizes: Mapping[K, int], noticeable: int) -> dict[K, int]:
    """Returns the candidates that may be deleted early, in their given order. ``sizes`` has what the deletion of
    each candidate frees, in the unit of ``noticeable``.
    """
    left, spared_size = dict(sizes), 0
    for key in sorted(sizes, key=sizes.__getitem__):
        spared_size += sizes[key]
        if spared_size > noticeable // 10:
            break
        del left[key]
    return left if sum(left.values()) >= noticeable else {}


def enough_for(lack: int, sizes: Mapping[K, int], noticeable: int) -> list[K]:
    """Returns the ``expendable`` candidates to delete on a disk that has this ``lack``. Earlier candidates go
    first, but stay if the later ones that have to go anyway free enough.
    """
    if lack <= 0:
        return []
    chosen = expendable(sizes, noticeable)
    surplus = sum(chosen.values()) - max(lack, noticeable)
    for key in reversed(list(chosen)):
        if chosen[key] <= surplus:
            surplus -= chosen.pop(key)
    return list(chosen)
