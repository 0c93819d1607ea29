"""Asks the kernel which files may be written through a memory mapping without a change of their times. All calls
block.
"""

import os
from collections.abc import Set
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system.mount_table import read_mounts

#: On these file systems, the first write to a clean page of a memory mapping sets the file's times.
_TIMING_MAPPED_WRITES = ("ext2", "ext3", "ext4", "xfs", "btrfs")


def devices_with_untimed_writes() -> set[int]:
    """Returns the devices of the file systems, such as ZFS and FUSE, that may set a file's times late or never
    after a write through a memory mapping.
    """
    mounts = (mount for mount in read_mounts() if mount.type not in _TIMING_MAPPED_WRITES)
    return {os.makedev(*map(int, mount.device.split(":"))) for mount in mounts}


def mapped_files(devices: Set[int]) -> set[tuple[int, int]]:
    """Returns the device and inode of each file on these devices that a process has mapped for writing. See
    proc_pid_maps(5).
    """
    found: set[tuple[int, int]] = set()
    if not devices:
        return found
    for process_id in filter(str.isdigit, os.listdir("/proc")):
        # A process may end meanwhile.
        with suppress(OSError), Path("/proc", process_id, "maps").open("rb") as mappings:
            for line in mappings:
                _, permissions, _, numbers, inode = line.split(maxsplit=5)[:5]
                if b"w" in permissions and permissions.endswith(b"s"):
                    device = os.makedev(*(int(number, 16) for number in numbers.split(b":")))
                    if device in devices:
                        found.add((device, int(inode)))
    return found
