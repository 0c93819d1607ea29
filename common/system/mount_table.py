"""Reads this host's mounts from the kernel's table and from fstab. Unlike ``stat``, that works for a failed file
system."""

import os
import posixpath
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

MOUNTINFO, FSTAB = Path("/proc/self/mountinfo"), Path("/etc/fstab")
#: The types of network file systems, whose source means the same files on every host.
_NETWORK_TYPES = frozenset(
    {"afs", "ceph", "cifs", "glusterfs", "lustre", "nfs", "nfs4", "smb3", "smbfs", "sshfs"}
    | {f"fuse.{name}" for name in ("glusterfs", "juicefs", "rclone", "sshfs")}
)
#: The kernel escapes spaces, tabs, line breaks and backslashes, but no other character, such as a carriage return.
_MOUNT = re.compile(
    rb"^[0-9]+ [0-9]+ ([0-9]{1,4}):([0-9]{1,7}) [^ \n]+ ([^ \n]+)"
    rb"(?: ([^ \n]+)(?:(?: [^ \n]+)*? - ([^ \n]+) ([^ \n]*))?)?",
    re.MULTILINE,
)


class MountEntry(NamedTuple):
    """One mount in the kernel's mount table or in fstab. ``device`` is ``MAJOR:MINOR``, and is empty for an entry
    of fstab.
    """

    point: str
    type: str
    source: str
    options: tuple[str, ...] = ()
    device: str = ""

    @property
    def is_network(self) -> bool:
        """Whether the mount has one of the known types of network file systems, such as NFS."""
        return self.type in _NETWORK_TYPES

    @property
    def device_number(self) -> int:
        """The device of a mount in the kernel's table, as ``st_dev`` has it."""
        return os.makedev(*map(int, self.device.split(":")))


def read_mounts(table: Path = MOUNTINFO) -> list[MountEntry]:
    """Returns the present mounts from the kernel's table, the latest last."""
    return parse_mounts(table.read_bytes())


def parse_mounts(content: bytes) -> list[MountEntry]:
    """Returns the mounts in a table of the form that proc_pid_mountinfo(5) describes.

    A mount whose line is understood only as far as the mount point has an empty type and source, so that the
    mount point does not pass for a plain directory. Other lines are left out.
    """
    found = []
    for major, minor, point, options, kind, source in _MOUNT.findall(content):
        device, flags = f"{int(major)}:{int(minor)}", tuple(_unescaped(options).split(","))
        found.append(MountEntry(_unescaped(point), _unescaped(kind), _unescaped(source), flags, device))
    return found


def containing_mount(path: str, mounts: Sequence[MountEntry]) -> MountEntry:
    """Returns the mount whose file system has the path. Of several mounts at one point, the latest hides the
    others.
    """
    above = (mount for mount in reversed(mounts) if f"{path}/".startswith(mount.point.rstrip("/") + "/"))
    return max(above, key=lambda mount: len(mount.point), default=MountEntry("/", "", ""))


def read_fstab(table: Path = FSTAB) -> list[MountEntry]:
    """Returns the entries of fstab that have a mount point; empty if there is no such file. See fstab(5)."""
    try:
        rows = [[_unescaped(field) for field in line.split()] for line in table.read_bytes().splitlines()]
    except FileNotFoundError:
        return []
    entries = []
    for row in rows:
        if len(row) < 3:
            continue
        source, point, kind = row[:3]
        if not source.startswith("#") and point.startswith("/") and "\0" not in point and kind != "swap":
            options = row[3] if len(row) > 3 else ""
            entries.append(MountEntry(posixpath.normpath(point), kind, source, tuple(options.split(","))))
    return entries


def _unescaped(field: bytes) -> str:
    if b"\\" not in field:
        return os.fsdecode(field)
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda escape: bytes([int(escape[1], 8)]), field))
