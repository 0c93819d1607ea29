"""The orders of a move of volumes to another node (``agent.volumes.moves``), and their results. Not stored."""

from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object

#: A number of bytes that a node reports.
ByteCount = Annotated[int, msgspec.Meta(ge=0, lt=2**60)]
#: Begins the name that the copy of a plain volume has on the target node until it is complete.
STAGING_PREFIX = "pyswarm-move-"


class MovedVolume(Object, frozen=True):
    """Describes a volume that is being moved, as its source node has it. A plain volume has no size and no file
    system.
    """

    name: str = ""
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    size_bytes: ByteCount = 0
    file_system: str = ""
    used_bytes: ByteCount = 0
    #: If the volume is a path of the host: its ``Volume.mount_point``, which only the source node checks.
    mount_point: str = ""


class MoveRound(Object, frozen=True):
    """The order for one run of rsync in a volume's move. The last round compares every file, and needs the
    volume's containers stopped.
    """

    volume: MovedVolume = MovedVolume()
    is_first: bool = False
    is_last: bool = False
