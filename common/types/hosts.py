"""What a client needs to know of the nodes in order to keep services with their data. Not stored."""

import enum

from pyswarm.common.types.base import Object
from pyswarm.common.types.service import Placement, ServiceSpec

#: The ``refusal`` of a path whose file system has not answered its node.
NO_ANSWER = "does not answer"


class PathState(enum.Enum):
    """What a host has at a path. ``DATA`` is anything but an empty directory."""

    MISSING = "missing"
    EMPTY = "empty"
    DATA = "data"


class PathInfo(Object, frozen=True):
    """What a node reports about a path."""

    state: PathState = PathState.MISSING
    is_file: bool = False
    #: That of the file system which has the path, or would get it.
    mount_point: str = ""
    #: The source of that file system, if it is one of the network.
    share: str = ""
    #: Why it cannot be kept like a volume, as a phrase that follows "it".
    left_out: str = ""
    #: Why no recovery or move may write there, even if it is missing or empty.
    refusal: str = ""
    free_bytes: int = 0
    #: The directories above it whose backups lack its files, as a symbolic link leads out of them.
    outside_of: tuple[str, ...] = ()
    #: Where its symbolic links lead; the path itself if it has none. Nodes of release 0.5 leave it empty.
    real_path: str = ""
    #: The ``refusal`` for somebody who accepts those links.
    real_path_refusal: str = ""


class PathDetails(Object, frozen=True):
    """What a client learns about a path of one node. The first three are from its ``PathInfo``."""

    left_out: str = ""
    share: str = ""
    outside_of: tuple[str, ...] = ()
    #: The recorded path that is this one or contains it, and the services that keep data there.
    record: str = ""
    services: tuple[str, ...] = ()
    #: The data there is from before a move or a failover.
    is_outdated: bool = False


class PathsRecord(Object, frozen=True):
    """Has the managers record the paths of services on a node. The values are those of ``PATHS_LABEL``."""

    node_id: str = ""
    services: dict[str, str] = {}
    #: The node has the user's own copies, which take the place of the services' records on other nodes.
    adopts: bool = False


class HostsQuery(Object, frozen=True):
    """Asks which nodes fit each of the ``placements``, and what they have at these absolute ``paths``.
    Each of the ``groups`` has the specs of services that need one node."""

    placements: tuple[Placement, ...] = ()
    paths: tuple[str, ...] = ()
    groups: tuple[tuple[ServiceSpec, ...], ...] = ()


class HostAnswer(Object, frozen=True):
    """A node's part of the answer. ``fits``, ``paths`` and ``has_room`` are in the order of the query."""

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
    #: Whether the scheduler would place each group on it.
    has_room: tuple[bool, ...] = ()
    #: Whether all managers keep services that share a volume together. The same for every node.
    keeps_groups: bool = False
    #: Whether paths can be recorded on it.
    keeps_paths: bool = False
    path_details: tuple[PathDetails, ...] = ()
    #: Whether all managers record paths with unusual spaces and joiners. The same for every node.
    keeps_any_spelling: bool = False
