"""Finds where a volume's file system is mounted. It reads only the kernel's table, so it also works for a file
system that has failed.
"""

import os
from pathlib import Path

from pyswarm.common.system.mount_table import read_mounts


def mounts_of(mount_point: Path) -> list[str]:
    """Returns all mount points of the file system that is mounted at ``mount_point``, including the engine's bind
    mounts for running containers. The latest mount comes first. The list is empty if nothing is mounted there.
    """
    wanted = os.path.join(os.path.realpath(mount_point.parent), mount_point.name)
    mounts = read_mounts()[::-1]
    devices = {mount.device for mount in mounts if mount.point == wanted}
    return [mount.point for mount in mounts if mount.device in devices]
