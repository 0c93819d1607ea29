"""Finds the files whose times do not prove that they are unchanged, because of a memory mapping. It blocks.

Backups find such files with other code, so that one mistake cannot hide a stale file from both.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system import strict_path

#: The device in a line of proc_pid_mountinfo(5), for a file system that sets the times at a mapped write.
_TIMED_MOUNT = re.compile(rb"^\d+ \d+ (\d+):(\d+) .* - (?:ext[234]|xfs|btrfs) ", re.MULTILINE)
#: The device and the inode in a line of proc_pid_maps(5), for a mapping that is writable and shared.
_WRITABLE_MAPPING = re.compile(rb"^\S+ .w.s \S+ (\w+):(\w+) (\d+)", re.MULTILINE)


def untimed_files() -> set[tuple[int, int]]:
    """Returns the device and inode of each file that a process can write without a change of its times."""
    mounts = _TIMED_MOUNT.findall(Path("/proc/self/mountinfo").read_bytes())
    timed_devices = {os.makedev(int(major), int(minor)) for major, minor in mounts}
    files = set()
    for process in strict_path.children(Path("/proc"), "[0-9]*"):
        # A process may end meanwhile.
        with suppress(OSError):
            for major, minor, inode in _WRITABLE_MAPPING.findall((process / "maps").read_bytes()):
                files.add((os.makedev(int(major, 16), int(minor, 16)), int(inode)))
    return {(device, inode) for device, inode in files if device not in timed_devices}
