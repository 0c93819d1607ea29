"""Finds the mounts of a volume's file system, even if that has failed."""

import os
from pathlib import Path

from pyswarm.common.system.mount_table import read_mounts


def mounts_of(mount_point: Path) -> list[str]:
    """Wherever the file system at ``mount_point`` is mounted, such as by the engine for a running container. The
    latest mount comes first. Empty if nothing is mounted there."""
    wanted = os.path.join(os.path.realpath(mount_point.parent), mount_point.name)
    mounts = read_mounts()[::-1]
    devices = {mount.device for mount in mounts if mount.point == wanted}
    return [mount.point for mount in mounts if mount.device in devices]
