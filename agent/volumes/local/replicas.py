"""The volume store's interface to the volumes with a synchronous standby, which ``agent.volumes.drbd`` mounts."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec

from pyswarm.agent.volumes.local.file_systems import VolumePaths
from pyswarm.common.errors import Unavailable
from pyswarm.common.system.durable import remove_durably


class NotPrimary(Unavailable):
    """A volume with a synchronous standby cannot be used on this host at present."""

    def __init__(self, name: str, reason: str = "") -> None:
        super().__init__(
            f"volume {name} has a synchronous standby, and is not writable on {os.uname().nodename} now: "
            + (reason or "'pyswarm status' says why")
        )


class DrbdRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the file that marks a volume's image as DRBD's, so that nothing else opens the image."""

    uid: str = ""
    #: The volume's name. The record does not count in a directory of another name, which holds replaced data.
    name: str = ""
    #: The generation of roles in which DRBD's metadata was created; 0 until the metadata is complete.
    generation: int = 0
    #: The size that the file system is known to have. A standby does not know it.
    file_system_bytes: int = 0


def drbd_record(paths: VolumePaths) -> DrbdRecord | None:
    """Returns the DRBD record in a volume's directory, or None for an ordinary volume. A corrupt file gives an
    empty record, so that it still protects the image. Raises OSError.
    """
    try:
        record = msgspec.json.decode(paths.drbd_record.read_bytes(), type=DrbdRecord)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (msgspec.DecodeError, UnicodeError):
        return DrbdRecord()
    return record if record.name == paths.directory.name else None


def remove_drbd_files(paths: VolumePaths) -> None:
    """Deletes a volume's DRBD record and metadata, which makes it an ordinary volume. Its DRBD resource must be
    down.
    """
    if paths.drbd_record.exists() or paths.drbd_metadata.exists():
        remove_durably(paths.drbd_record)
        remove_durably(paths.drbd_metadata)


class Replicas:
    """The interface through which the store asks about volumes that DRBD has or is about to get. This base class
    answers for a host without DRBD resources, and ``SynchronousVolumes`` overrides it.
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
        This base class has nothing to take down. The caller must not hold the volume's lock yet. Subclasses raise
        VolumeInUse.
        """
        yield
