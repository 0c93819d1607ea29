"""Finds the files whose times do not prove that they are unchanged, because of a memory mapping. It blocks.

Backups find such files with other code, so that one mistake cannot hide a stale file from both.
"""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from pyswarm.common.system import strict_path

#: The device in a line of proc_pid_mountinfo(5), for a file system that sets the times at a mapped write.
_TIMED_MOUNT = re.compile(rb"^\d+ \d+ (\d{1,4}):(\d{1,7}) .* - (?:ext[234]|xfs|btrfs) ", re.MULTILINE)
#: The device and the inode in a line of proc_pid_maps(5), for a mapping that is writable and shared.
_WRITABLE_MAPPING = re.compile(rb"^\S+ .w.s \S+ ([0-9a-f]{1,4}):([0-9a-f]{1,6}) (\d{1,20})\b", re.MULTILINE)


def untimed_files() -> set[tuple[int, int]]:
    """Returns the device and inode of each file that a process can write without a change of its times."""
    return untimed_among(Path("/proc/self/mountinfo").read_bytes(), _mapping_tables())


def untimed_among(mount_table: bytes, mapping_tables: Iterable[bytes]) -> set[tuple[int, int]]:
    """Returns what `untimed_files` does, given the content of ``mountinfo`` and of each process's ``maps``."""
    timed_devices = {os.makedev(int(major), int(minor)) for major, minor in _TIMED_MOUNT.findall(mount_table)}
    files = set()
    for table in mapping_tables:
        for major, minor, inode in _WRITABLE_MAPPING.findall(table):
            files.add((os.makedev(int(major, 16), int(minor, 16)), int(inode)))
    return {(device, inode) for device, inode in files if device not in timed_devices}


def _mapping_tables() -> Iterator[bytes]:
    for process in strict_path.children(Path("/proc"), "[0-9]*"):
        # A process may end meanwhile.
        with suppress(OSError):
            yield (process / "maps").read_bytes()
