"""What a client needs to know of the nodes in order to keep services with their data. Not stored."""

import enum

import msgspec

from pyswarm.common.types.base import Object
from pyswarm.common.types.copies import MovedAway
from pyswarm.common.types.service import Placement, ServiceSpec


class PathState(enum.Enum):
    """What a host has at a path: nothing, an empty directory or file, or anything else (``DATA``). A path that
    cannot be read counts as ``DATA``.
    """

    MISSING = "missing"
    EMPTY = "empty"
    DATA = "data"


class PathInfo(Object, frozen=True):
    """What a node reports to the leader about one path of its host."""

    state: PathState = PathState.MISSING
    is_file: bool = False
    #: The mount point of the file system that has the path, or would get it.
    mount_point: str = ""
    #: The source of that file system, if it is a network file system.
    share: str = ""
    #: Why the swarm cannot keep the path like a volume, as a phrase that follows "it"; empty if no reason is
    #: known.
    left_out: str = ""
    #: Why no recovery or move may write to the path, even if the path is missing or empty.
    refusal: str = ""
    free_bytes: int = 0
    #: The directories above the path whose backups lack its files, because a symbolic link leads out of them.
    outside_of: tuple[str, ...] = ()
    #: Where the path's symbolic links lead; the path itself if it has none.
    real_path: str = ""
    #: Takes the place of ``refusal`` if those links are accepted.
    real_path_refusal: str = ""
    #: The mount points of the disks inside the path that are meant to stay mounted. None if the node cannot tell.
    inner_disks: tuple[str, ...] | None = None
    #: Whether ``refusal`` says that the path's file system has not answered its node.
    is_silent: bool = msgspec.field(default=False, name="NotedSilence")
    moved_away: MovedAway | None = None

    def absent_disk(self, mount_point: str, inner_disks: tuple[str, ...]) -> str:
        """Returns the first of a path's recorded mount points that this report lacks, or an empty text."""
        if mount_point not in ("", self.mount_point):
            return mount_point
        if self.inner_disks is None:
            return ""
        return next((disk for disk in inner_disks if disk not in self.inner_disks), "")


class PathDetails(Object, frozen=True):
    """What a client learns about one path on one node's host, such as why the swarm cannot back it up
    (``left_out``), which network file system it is on (``share``), and which services keep data in it.
    """

    left_out: str = ""
    share: str = ""
    outside_of: tuple[str, ...] = ()
    #: The recorded path that is this path or contains it; empty if there is none.
    record: str = ""
    #: The services that keep data in that recorded path, or in a recorded path below this path, as far as the
    #: caller may see them.
    services: tuple[str, ...] = ()
    #: Whether the data at the path is from before a move or a failover.
    is_outdated: bool = False


class PathsRecord(Object, frozen=True):
    """A client's request that the managers keep track of the host paths in which services keep data on a node, so
    that the swarm can back up and recover these paths like volumes.
    """

    node_id: str = ""
    #: For each service, the value of its ``PATHS_LABEL``.
    services: dict[str, str] = {}
    #: Whether the node has the user's own copies of the paths, which replace the services' records on other nodes.
    adopts: bool = False


class HostsQuery(Object, frozen=True):
    """A client's question about all nodes: which of the ``placements`` each node meets, whether it has data at
    each of the host's ``paths``, and for which of the ``groups`` of services it has room.
    """

    placements: tuple[Placement, ...] = ()
    #: Absolute paths of the hosts.
    paths: tuple[str, ...] = ()
    #: Each group has the specs of services that must run on one node.
    groups: tuple[tuple[ServiceSpec, ...], ...] = ()


class HostAnswer(Object, frozen=True):
    """The managers' answer about one node to a client that chooses nodes for services. It says which of the
    queried placement constraints the node meets (``fits``), what it has at each queried path (``paths``,
    ``path_details``), and for which groups of services it has room (``has_room``), each in the order of the
    ``HostsQuery``.
    """

    id: str = ""
    hostname: str = ""
    #: Why the node takes no tasks, such as ``down`` or ``drained``; empty if it takes tasks.
    state: str = ""
    #: For each placement, whether the node meets its constraints and platforms.
    fits: tuple[bool, ...] = ()
    paths: tuple[PathState, ...] = ()
    #: Why ``paths`` is not known.
    error: str = ""
    #: For each group, whether the node could take the group's tasks.
    has_room: tuple[bool, ...] = ()
    path_details: tuple[PathDetails, ...] = ()
