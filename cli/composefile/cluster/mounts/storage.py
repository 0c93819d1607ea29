"""Describes a project's data for ``compose up``: which volumes it fills from the client's directories, and which
services need the same host. Pure.

``common/services/colocation.py`` has the rules for services on one host.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.common.docker.recorded_paths import is_below
from pyswarm.common.services.colocation import find_group

#: The label of a volume that stands for a directory of the client. Its value is the directory's portable path.
SOURCE_LABEL = "pyswarm.compose.source"
#: The label of such a volume that has ``Directory.inner`` as JSON, from the time when the volume was filled.
INNER_LABEL = "pyswarm.compose.inner"

#: Gets a path and a path below it, and returns whether the services that mount them may be on different hosts.
IsApart = Callable[[str, str], bool]


class Directory(NamedTuple):
    """A directory of the client that becomes the volume ``volume``.

    ``inner`` has the relative names of the directories below it that are volumes themselves. ``missing`` is the
    error to report if the directory must exist, and does not.
    """

    path: str
    portable: str
    volume: str
    inner: tuple[str, ...]
    missing: ComposeError | None


class ServiceGroup(NamedTuple):
    """Services of a project that have to run on one host, with the data that they need there.

    - ``services`` are their names in the project.
    - ``paths`` are the host's paths that they mount, each with whether it is written to.
    - ``is_shared`` says that several tasks use the group's data or network.
    - ``has_tmpfs`` says that one of the ``volumes`` is in the host's memory, and so unknown to the managers.
    - ``owners`` are the services in whose network namespaces they run.
    """

    services: tuple[str, ...]
    volumes: tuple[str, ...]
    paths: dict[str, bool]
    is_shared: bool
    has_tmpfs: bool
    owners: frozenset[str] = frozenset()

    def shares_data(self, other: "ServiceGroup", is_apart: IsApart) -> bool:
        """Returns whether the groups mount the same volume, or overlapping paths of which one is written to."""
        if not set(self.volumes).isdisjoint(other.volumes):
            return True
        for path, is_written in self.paths.items():
            for other_path, is_other_written in other.paths.items():
                # A directory sorts before the paths in it.
                outer, inner = sorted((path, other_path))
                if (is_written or is_other_written) and _overlap(outer, inner, is_apart):
                    return True
        return False


def _overlap(outer: str, inner: str, is_apart: IsApart) -> bool:
    """Returns whether two paths are equal, or ``inner`` lies below ``outer`` and ``is_apart`` does not separate
    them.
    """
    return outer == inner or (is_below(inner, outer) and not is_apart(outer, inner))


class Absent(NamedTuple):
    """A service's mount of a path that the client does not have."""

    service: str
    target: str
    portable: str


class ProjectStorage(NamedTuple):
    """Everything that ``compose up`` has to know about a project's volumes and paths.

    - ``directories`` are the client's directories that become volumes, by the volume's name. Services that are
      left out count too.
    - ``groups`` are the groups of services that have volumes or host paths.
    - ``sent`` are the client's paths that are sent as secrets, and ``missing`` has an error for each of them that
      must exist and does not.
    - ``singles`` has a group for each service alone, by name, without the services that run on several hosts.
    - ``home`` is the id of the node that has all data, while the project moves in from Docker Compose.
    """

    paths: ClientPaths
    directories: dict[str, Directory]
    groups: list[ServiceGroup]
    sent: list[str]
    missing: list[ComposeError]
    absent: list[Absent]
    singles: dict[str, ServiceGroup]
    host_paths: list[HostPath]
    home: str = ""


def merged(
    singles: Iterable[ServiceGroup], is_apart: IsApart = lambda _outer, _inner: False
) -> list[ServiceGroup]:
    """Merges groups that share data or a network namespace, directly or through other groups, and returns the
    resulting groups.

    They are ordered by their last member in ``singles``. ``is_apart`` can exempt a pair of nested paths.
    """
    groups: list[ServiceGroup] = []
    for single in singles:
        groups = _with_service(groups, single, is_apart)
    return groups


def _with_service(earlier: list[ServiceGroup], single: ServiceGroup, is_apart: IsApart) -> list[ServiceGroup]:
    """Returns the groups after one more service is added. The group that has this service comes last."""
    groups = dict(enumerate([*earlier, single]))

    def network_peers(index: int) -> set[int]:
        return {other for other, group in groups.items() if group.owners & groups[index].owners}

    def data_users(index: int) -> list[set[int]]:
        others = groups.keys() - {index}
        return [{other for other in others if groups[other].shares_data(groups[index], is_apart)}]

    members = find_group([len(earlier)], network_peers=network_peers, proxy_peers=None, data_users=data_users)
    if len(members) == 1:
        return [*earlier, single]
    unaffected = [group for index, group in groups.items() if index not in members]
    return [*unaffected, _joined([groups[index] for index in members])]


def _joined(groups: list[ServiceGroup]) -> ServiceGroup:
    """Returns one group with the services and the data of all these groups."""
    paths: dict[str, bool] = {}
    for group in groups:
        for path, is_written in group.paths.items():
            paths[path] = paths.get(path, False) or is_written
    services = sorted(name for group in groups for name in group.services)
    volumes = sorted({name for group in groups for name in group.volumes})
    has_tmpfs = any(group.has_tmpfs for group in groups)
    owners = frozenset(name for group in groups for name in group.owners)
    return ServiceGroup(tuple(services), tuple(volumes), paths, is_shared=True, has_tmpfs=has_tmpfs, owners=owners)
