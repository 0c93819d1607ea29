"""Gives a host's data directory a disk of its own, which loses in a power cut what was not flushed to it.

The disk is an ext4 image on a loop device. The kernel frees the device when the file system is unmounted.
"""

import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path

from .errors import LabError
from .names import LabHost
from .processes import run, wait_until

#: The size of the sparse image. Managers keep a part of their disk free, and etcd allocates 128 MiB for its log.
SIZE_BYTES = 4 * 1024**3
DETACH_TIMEOUT_S = 30.0
# Without these, ext4 hides a missing fsync: it commits every 5 s, and flushes a file that replaces another.
_MOUNT_OPTIONS = "loop,commit=600,noauto_da_alloc"
_EXT4_IOC_SHUTDOWN = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def ensure_mounted(host: LabHost) -> None:
    """Mounts the host's disk, if it has one. An empty image is formatted first."""
    if not host.disk_image.exists() or host.data_dir.is_mount():
        return
    if host.disk_image.stat().st_size == 0:
        _format(host.disk_image)
    _wait_until_detached(host)
    host.data_dir.mkdir()
    run("mount", "-t", "ext4", "-o", _MOUNT_OPTIONS, str(host.disk_image), str(host.data_dir))
    host.data_dir.chmod(0o700)


def _format(image: Path) -> None:
    unfinished = image.with_suffix(".new")
    with unfinished.open("wb") as file:
        file.truncate(SIZE_BYTES)
    run("mkfs.ext4", "-q", "-F", "-N", "8192", "-J", "size=16", "-E", "lazy_journal_init=1", str(unfinished))
    unfinished.replace(image)


def _wait_until_detached(host: LabHost) -> None:
    """Removes the mount point, and waits until no loop device is attached to the host's disk image. `mount` would
    reuse such a device, whose file system has been shut down.
    """
    # Removing the mount point also unmounts the copies in mount namespaces that were made meanwhile.
    with suppress(FileNotFoundError):
        host.data_dir.rmdir()

    def attached() -> list[str]:
        return [device.name for device in Path("/sys/block").glob("loop*") if _has_image(device, host)]

    if not wait_until(lambda: not attached(), DETACH_TIMEOUT_S):
        raise LabError(f"{host.name}: its disk is still in use as {' '.join(attached())}: end what uses it")


def _has_image(device: Path, host: LabHost) -> bool:
    """Returns whether a block device, given by its directory in /sys, is a loop device on the host's disk
    image.
    """
    try:
        backing_file = (device / "loop" / "backing_file").read_text().removesuffix("\n")
    except OSError:
        return False
    return backing_file == str(host.folder.resolve() / host.disk_image.name)


def shut_down(host: LabHost) -> None:
    """Stops all writing to the host's disk, if one is mounted, without flushing anything."""
    if not host.disk_image.exists() or not host.data_dir.is_mount():
        return
    descriptor = os.open(host.data_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        # The call stops whichever file system the descriptor is in, even the machine's own. So the descriptor is
        # checked, and not the path, which may lead elsewhere a moment later.
        device = os.fstat(descriptor).st_dev
        if not _has_image(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"), host):
            raise LabError(f"{host.data_dir} is not on the disk that the lab made, so it was not shut down")
        fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
    finally:
        os.close(descriptor)
