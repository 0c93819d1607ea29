"""The interface through which ``VolumeStore``, which keeps this host's fixed-size volumes, asks about the volumes
that DRBD replicates to a second host. ``agent.volumes.drbd`` mounts those volumes.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec

from pyswarm.agent.volumes.local.file_systems import VolumePaths
from pyswarm.common.errors import Unavailable
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import remove_durably


class NotPrimary(Unavailable):
    """Raised if a volume that DRBD replicates between two hosts is not writable on this host at present, for
    example because the other host is the primary.
    """

    def __init__(self, name: str, reason: str = "") -> None:
        super().__init__(
            f"volume {name} has a synchronous standby, and is not writable on {os.uname().nodename} now: "
            + (reason or "'pyswarm status' says why")
        )


class DrbdRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of ``drbd.json``, the file that marks a volume's disk image as DRBD's, so that nothing else
    opens the disk image.
    """

    uid: str = ""
    #: The volume's name. The record does not count in a directory of another name, which holds replaced data.
    name: str = ""
    #: The generation of roles in which DRBD's metadata was created; 0 until the metadata is complete.
    generation: int = 0
    #: The size that the file system is known to have. A standby does not know it.
    file_system_bytes: int = 0


def drbd_record(paths: VolumePaths) -> DrbdRecord | None:
    """Returns the content of ``drbd.json``, the file in a volume's directory that marks the disk image as DRBD's.
    Returns None if the file is missing, or names another volume than the directory's. A corrupt file gives an
    object with default values, so that the disk image still counts as DRBD's. Raises OSError if the file cannot be
    read.
    """
    try:
        record = msgspec.json.decode(paths.drbd_record.read_bytes(), type=DrbdRecord)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (msgspec.DecodeError, UnicodeError):
        return DrbdRecord()
    return record if record.name == paths.directory.name else None


def remove_drbd_files(paths: VolumePaths) -> None:
    """Deletes DRBD's metadata and the file that marks a volume's disk image as DRBD's, which leaves a volume
    without DRBD. The volume's DRBD resource must be down.
    """
    if strict_path.exists(paths.drbd_record) or strict_path.exists(paths.drbd_metadata):
        remove_durably(paths.drbd_record)
        remove_durably(paths.drbd_metadata)


class Replicas:
    """The interface through which ``VolumeStore`` and its users ask about volumes that DRBD replicates or is about
    to replicate, for example whether they are writable. This base class answers for a host without DRBD resources,
    and ``SynchronousVolumes`` overrides it.
    """

    def is_writable(self, name: str) -> bool:
        """Returns whether the volume is mounted through DRBD, and may be used. In this base class, no volume
        is.
        """
        return False

    async def until_ready(self, name: str, *, is_synchronous: bool = False) -> None:
        """Waits until a volume that DRBD has or is about to get is mounted, and raises NotPrimary if that does not
        happen. ``is_synchronous`` demands that DRBD has the volume. This base class never waits, and raises only
        if ``is_synchronous`` is set.
        """
        if is_synchronous:
            raise NotPrimary(name)

    @asynccontextmanager
    async def released(self, name: str) -> AsyncIterator[None]:
        """Keeps the volume's DRBD resource down during the block, so that the volume can be replaced or removed.
        This base class has nothing to take down. The caller must not hold the volume's lock yet. A subclass raises
        VolumeInUse if the resource cannot be taken down.
        """
        yield
