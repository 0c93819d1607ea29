"""The messages between the leader and the nodes while volumes are moved to another node (``agent.volumes.moves``).
Not stored.
"""

from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object
from pyswarm.common.types.copies import SetAside

#: A number of bytes that a node reports.
ByteCount = Annotated[int, msgspec.Meta(ge=0, lt=2**60)]
#: Begins the name that the copy of a plain volume has on the target node until it is complete.
STAGING_PREFIX = "pyswarm-move-"


class MovedVolume(Object, frozen=True):
    """Describes a volume that is being moved to another node, as its source node has it. ``size_bytes`` and
    ``file_system`` are set only if the volume is a file system of its own, and not for an ordinary Docker volume.
    """

    name: str = ""
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    size_bytes: ByteCount = 0
    file_system: str = ""
    used_bytes: ByteCount = 0
    #: If the volume is a path of the host: its disks, as in ``Volume``. Only the source node checks them.
    mount_point: str = ""
    inner_disks: tuple[str, ...] = ()
    #: Set if the volume is a copy that is set aside, which it remains on the target node.
    set_aside: SetAside | None = None


class MoveRound(Object, frozen=True):
    """The order for one run of rsync in a volume's move. The last round needs the volume's containers stopped, and
    also compares the contents of the files that may have changed since the move began.
    """

    volume: MovedVolume = MovedVolume()
    is_first: bool = False
    is_last: bool = False
