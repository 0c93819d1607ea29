"""Giving a plain volume a size."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.operation import Operation


class VolumeConversion(Object, frozen=True):
    """The order for the volume's node."""

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"


class VolumeUpdated(Object, frozen=True):
    """The result of an update. With a ``conversion``, the settings take effect when that has completed."""

    conversion: Operation | None = None
