"""Asks the kernel which files may be written through a memory mapping without a change of their times. All calls
block.
"""

import os
import re
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system.mount_table import read_mounts

#: On these file systems, the first write to a clean page of a memory mapping sets the file's times.
_TIMING_MAPPED_WRITES = ("ext2", "ext3", "ext4", "xfs", "btrfs")
_SHARED_AND_WRITABLE = re.compile(rb"\S+ .w.s \S+ ([0-9a-f]{1,4}):([0-9a-f]{1,6}) ([0-9]{1,20})\b")


def devices_with_untimed_writes() -> set[int]:
    """Returns the devices of the file systems, such as ZFS and FUSE, that may set a file's times late or never
    after a write through a memory mapping.
    """
    return {mount.device_number for mount in read_mounts() if mount.type not in _TIMING_MAPPED_WRITES}


def mapped_files(devices: Set[int]) -> set[tuple[int, int]]:
    """Returns the device and inode of each file on these devices that a process has mapped for writing."""
    found: set[tuple[int, int]] = set()
    if not devices:
        return found
    for process_id in filter(str.isdigit, os.listdir("/proc")):
        # A process may end meanwhile.
        with suppress(OSError), Path("/proc", process_id, "maps").open("rb") as mappings:
            found.update((device, inode) for device, inode in writable_mappings(mappings) if device in devices)
    return found


def writable_mappings(lines: Iterable[bytes]) -> Iterator[tuple[int, int]]:
    """Yields the device and inode of each mapping that is shared and writable, given lines of the form that
    proc_pid_maps(5) describes.
    """
    for line in lines:
        if found := _SHARED_AND_WRITABLE.match(line):
            yield os.makedev(int(found[1], 16), int(found[2], 16)), int(found[3])
