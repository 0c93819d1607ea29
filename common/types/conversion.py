"""The conversion of a plain volume into a volume with a size, which has its own file system."""

from msgspec import field

from pyswarm.common.types.base import Object
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import VolumeSettings

#: The ``OperationSpec.kind`` of a conversion.
CONVERSION = "conversion"


class ConversionData(Object, frozen=True):
    """What the operation that gives a plain volume a size stores: the volume, and the settings that it has at the
    end.
    """

    node_id: str = ""
    name: str = ""
    settings: VolumeSettings = VolumeSettings()


class VolumeConversion(Object, frozen=True):
    """The order for a node to convert one of its plain volumes into a volume with this size and file system."""

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"


class VolumeUpdated(Object, frozen=True):
    """The reply to an update of a volume's settings. If it has an ``operation``, the settings take effect when
    that operation has completed.
    """

    operation: Operation | None = field(default=None, name="Conversion")
