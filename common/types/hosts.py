"""What a client needs to know of the nodes in order to keep services with their data. Not stored."""

import enum

from pyswarm.common.types.base import Object
from pyswarm.common.types.service import Placement


class PathState(enum.Enum):
    """What a host has at a path. ``DATA`` is anything but an empty directory."""

    MISSING = "missing"
    EMPTY = "empty"
    DATA = "data"


class HostsQuery(Object, frozen=True):
    """Asks which nodes fit each of the ``placements``, and what they have at these absolute ``paths``."""

    placements: tuple[Placement, ...] = ()
    paths: tuple[str, ...] = ()


class Host(Object, frozen=True):
    """A node's part of the answer. ``fits`` and ``paths`` are in the order of the query."""

    id: str = ""
    hostname: str = ""
    #: Why it takes no tasks, such as ``down`` or ``drained``.
    state: str = ""
    #: Its release cannot fill a volume, or unpack secrets.
    outdated: bool = False
    fits: tuple[bool, ...] = ()
    paths: tuple[PathState, ...] = ()
    #: Why ``paths`` is not known.
    error: str = ""
