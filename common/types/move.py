"""The orders of a move of volumes to another node (``agent.volumes.moves``), and their results. Not stored."""

from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object

#: A number of bytes that a node reports.
ByteCount = Annotated[int, msgspec.Meta(ge=0, lt=2**60)]
#: Begins the name of a plain volume's copy until that is complete.
STAGING_PREFIX = "pyswarm-move-"


class MovedVolume(Object, frozen=True):
    """A volume as its source node has it. A plain one has no size and no file system."""

    name: str = ""
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    size_bytes: ByteCount = 0
    file_system: str = ""
    used_bytes: ByteCount = 0
    #: Of a path: ``Volume.mount_point``, which only its source checks.
    mount_point: str = ""


class MoveRound(Object, frozen=True):
    """One run of rsync. The last one compares every file, and needs the volume's containers stopped."""

    volume: MovedVolume = MovedVolume()
    is_first: bool = False
    is_last: bool = False
