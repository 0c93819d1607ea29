"""Describes volumes with a fixed size, each of which is a file system in an image file: the commands that make and
grow the file system, its mount options, and the layout of the volume's directory.
"""

import os
from pathlib import Path
from typing import NamedTuple
from uuid import UUID

from pyswarm.agent.volumes.local.loop import SECTOR_BYTES
from pyswarm.common.volumes.settings import BTRFS, XFS


class FileSystem(NamedTuple):
    """The commands that make and grow one kind of file system, and its mount options. Each command is a program
    with its arguments, to which a path is added.
    """

    make: tuple[str, ...]
    grow: tuple[str, ...]
    mount_options: str


# -K: no discard, which would give up the file's reserved space. btrfs writes less for each fsync with small nodes,
# one copy of its metadata, and files that are overwritten in place unless a snapshot shares them.
# Debian 12's mkfs.btrfs would take the page size for its sectors, which on some Arm kernels exceeds a node.
FILE_SYSTEMS = {
    BTRFS: FileSystem(
        make=("mkfs.btrfs", "-q", "-K", "-m", "single", "-s", str(SECTOR_BYTES), "-n", "4096"),
        grow=("btrfs", "filesystem", "resize", "max"),
        mount_options="noatime,nodev,nodiscard,nodatacow",
    ),
    XFS: FileSystem(
        make=("mkfs.xfs", "-q", "-K", "-s", f"size={SECTOR_BYTES}"),
        grow=("xfs_growfs", "-d"),
        mount_options="noatime,nodev,nodiscard",
    ),
}


#: Where a btrfs file system has its UUID, in the first superblock.
_BTRFS_UUID_OFFSET = 0x10020


def uncommitted_bytes(image: Path) -> int:
    """Returns how many bytes of data the mounted btrfs in ``image`` has accepted since its last commit, or 0 if
    that cannot be read. ``df`` lacks these bytes for up to 30 s, in which a volume can fill up.
    """
    try:
        with image.open("rb", buffering=0) as file:
            uuid = UUID(bytes=os.pread(file.fileno(), 16, _BTRFS_UUID_OFFSET))
        data = Path("/sys/fs/btrfs", str(uuid), "allocation", "data")
        return sum(int((data / name).read_text()) for name in ("bytes_reserved", "bytes_may_use"))
    except (OSError, ValueError):
        return 0


class VolumePaths(NamedTuple):
    """The paths of the files that make up a volume with a fixed size, such as the image file with its file system
    and its mount point. They are all in one directory.
    """

    directory: Path

    @property
    def record(self) -> Path:
        """The JSON file with the volume's size, file system, labels and flags."""
        return self.directory / "volume.json"

    @property
    def image(self) -> Path:
        """The file that holds the file system."""
        return self.directory / "disk.img"

    @property
    def drbd_record(self) -> Path:
        """The JSON file that marks the disk image as DRBD's, and says which volume of the swarm it holds. Only a
        volume that DRBD replicates to a second host has it.
        """
        return self.directory / "drbd.json"

    @property
    def drbd_metadata(self) -> Path:
        """The file with DRBD's metadata. Only a volume that DRBD replicates to a second host has it."""
        return self.directory / "drbd.img"

    @property
    def replica_record(self) -> Path:
        """The JSON file with the volume's swarm-wide ID and its epoch. It is written for volumes that are copied
        to other hosts with ``btrfs send``, for their copies, and for a btrfs volume whose data
        ``volume restore --replace`` replaces.
        """
        return self.directory / "replica.json"

    @property
    def mount_point(self) -> Path:
        """Where the file system is mounted."""
        return self.directory / "mnt"

    @property
    def live(self) -> Path:
        """The directory that containers mount, which on btrfs is a subvolume. While the file system is not
        mounted, this path is a symbolic link that leads nowhere.
        """
        return self.mount_point / "live"

    @property
    def snapshots(self) -> Path:
        """The directory of the snapshots, on btrfs."""
        return self.mount_point / "snapshots"
