"""Giving a plain volume a size."""

from msgspec import field

from pyswarm.common.types.base import Object
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import VolumeSettings

#: The kind of the operation.
CONVERSION = "conversion"


class ConversionData(Object, frozen=True):
    """What the operation stores: the volume, and the settings that it has at the end."""

    node_id: str = ""
    name: str = ""
    settings: VolumeSettings = VolumeSettings()


class VolumeConversion(Object, frozen=True):
    """The order for the volume's node."""

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"


class VolumeUpdated(Object, frozen=True):
    """The result of an update. With an ``operation``, the settings take effect when that has completed."""

    operation: Operation | None = field(default=None, name="Conversion")
