"""Tells from a volume's driver and options whether its data is on the disks of its host. Pure."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # the types take the client long to import
    from pyswarm.common.types.container import Driver, Mount

#: File system types, as the driver ``local`` passes them to mount(8), that are not on a disk of the host.
_NOT_OF_A_HOST = frozenset(
    {"9p", "afs", "ceph", "cifs", "fuse.glusterfs", "glusterfs", "lustre", "nfs", "nfs4", "smb3", "smbfs", "tmpfs"}
)


def is_off_host_disk(driver: "Driver | None") -> bool:
    """Returns whether a volume's data counts as not being on the disks of the task's host: the volume has a driver
    other than ``local``, or its option ``type`` is ``tmpfs`` or a known network file system such as ``nfs``.
    """
    return driver is not None and not uses_host_disk(driver.name, driver.options)


def uses_host_disk(driver: str, options: Mapping[str, str]) -> bool:
    """Returns whether a volume with this driver and these options counts as being on a disk of the host. That
    holds for the default driver ``local``, unless the option ``type`` is ``tmpfs`` or a known network file system
    such as ``nfs``.
    """
    return driver in ("", "local") and options.get("type", "").lower() not in _NOT_OF_A_HOST


def local_options(mount: "Mount") -> dict[str, str]:
    """Returns the driver options of a mount's volume if its driver is ``local``; empty for any other mount."""
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return driver.options if mount.type == "volume" and driver is not None and driver.name in ("", "local") else {}
