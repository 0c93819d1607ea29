"""What ``up`` has to know of a project's data: which volumes it fills, and which services need one host. Pure."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.common.docker.recorded_paths import is_below
from pyswarm.common.services.colocation import find_group

#: On a volume that stands for a directory of the client, its portable path.
SOURCE_LABEL = "pyswarm.compose.source"
#: Likewise: its ``Directory.inner`` when it was filled, as JSON.
INNER_LABEL = "pyswarm.compose.inner"

#: Whether a path and one below it keep no services together.
IsApart = Callable[[str, str], bool]


class Directory(NamedTuple):
    """A directory of the client that becomes ``volume``. ``inner`` are the relative names of those below it that
    are volumes themselves. ``missing`` is the error if it must exist, and does not."""

    path: str
    portable: str
    volume: str
    inner: tuple[str, ...]
    missing: ComposeError | None


class ServiceGroup(NamedTuple):
    """Services, by their names in the project, with the data that they need on one host. ``paths`` are that
    host's, each with whether it is written to. ``is_shared``: several tasks use it. ``has_tmpfs``: one of
    the volumes is in that host's memory, and unknown to the managers. ``owners`` are the services whose
    networks they run in."""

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
    return outer == inner or (is_below(inner, outer) and not is_apart(outer, inner))


class Absent(NamedTuple):
    """A service's mount of a path that the client does not have."""

    service: str
    target: str
    portable: str


class ProjectStorage(NamedTuple):
    """``directories`` are by their volumes' names, and include those of services that are left out. ``sent`` are
    the paths that travel as secrets, ``missing`` the errors for those that must exist and do not. ``singles``
    are the services by themselves, by name, without those that run on several hosts. ``home`` is the id of the
    node that has all data, while the project moves in."""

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
    """Joins the groups that share data, directly or through others."""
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
    paths: dict[str, bool] = {}
    for group in groups:
        for path, is_written in group.paths.items():
            paths[path] = paths.get(path, False) or is_written
    services = sorted(name for group in groups for name in group.services)
    volumes = sorted({name for group in groups for name in group.volumes})
    has_tmpfs = any(group.has_tmpfs for group in groups)
    owners = frozenset(name for group in groups for name in group.owners)
    return ServiceGroup(tuple(services), tuple(volumes), paths, is_shared=True, has_tmpfs=has_tmpfs, owners=owners)
