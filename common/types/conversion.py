"""The types for converting an ordinary Docker volume into a volume with a fixed size, which has its own file
system.
"""

from msgspec import field

from pyswarm.common.types.base import Object
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import VolumeSettings

#: The ``OperationSpec.kind`` of a conversion.
CONVERSION = "conversion"


class ConversionData(Object, frozen=True):
    """What the managers store while they convert an ordinary Docker volume into a file system of its own with a
    fixed size: the volume's node and name, and the settings that the volume has at the end.
    """

    node_id: str = ""
    name: str = ""
    settings: VolumeSettings = VolumeSettings()


class VolumeConversion(Object, frozen=True):
    """The leader's order for a node to convert one of its ordinary Docker volumes into a file system of its own,
    with this size and type.
    """

    name: str = ""
    size_bytes: int = 0
    file_system: str = "btrfs"


class VolumeUpdated(Object, frozen=True):
    """The reply to an update of a volume's settings. ``operation`` is set if the update has started background
    work, such as giving an ordinary volume a fixed size. The update is then complete only when that work has
    completed.
    """

    operation: Operation | None = field(default=None, name="Conversion")
