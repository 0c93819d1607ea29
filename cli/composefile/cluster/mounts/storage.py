"""Describes a project's data for ``compose up``: which volumes it fills from directories of the machine on which
it runs, and which services need the same host. Pure.

``common/services/colocation.py`` has the rules for services on one host.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.common.docker.recorded_paths import is_below
from pyswarm.common.services.colocation import find_group

#: The label of such a volume that has ``Directory.inner`` as JSON, from the time when the volume was filled.
INNER_LABEL = "pyswarm.compose.inner"

#: Gets a path and a path below it, and returns whether the services that mount them may be on different hosts.
IsApart = Callable[[str, str], bool]


class Directory(NamedTuple):
    """A bind-mounted directory of the machine on which the command runs, which becomes the volume ``volume`` in
    the swarm.

    ``path`` is absolute, and ``portable`` is the same path in a form such as ``./data``. ``inner`` has the
    relative names of the directories below it that are volumes themselves. ``missing`` is the error to report if
    the directory must exist, and does not.

    With ``file_name``, ``path`` is a single file, and the volume is a directory with a file of that name, and
    with SQLite's log (``data_files.py``). ``inner_files`` are those of the ``inner`` names that are such files.
    """

    path: str
    portable: str
    volume: str
    inner: tuple[str, ...]
    missing: ComposeError | None
    file_name: str = ""
    inner_files: tuple[str, ...] = ()


class ServiceGroup(NamedTuple):
    """Services of a Compose project that have to run on one host, with the data that they need there.

    - ``services`` are their names in the project.
    - ``paths`` are the host's paths that they mount, each with whether it is written to or is to be backed up
      anyway.
    - ``is_shared`` says that the group has several services, or one service whose replicas share a volume.
    - ``has_tmpfs`` says that one of the ``volumes`` is in the host's memory, and so unknown to the managers.
    - ``owners`` are the services whose network namespaces they use. A service is its own owner, unless its
      ``network_mode`` names another service.
    """

    services: tuple[str, ...]
    volumes: tuple[str, ...]
    paths: dict[str, bool]
    is_shared: bool
    has_tmpfs: bool
    owners: frozenset[str] = frozenset()

    def shares_data(self, other: "ServiceGroup", is_apart: IsApart) -> bool:
        """Returns whether two groups of services mount the same volume, or equal or nested host paths of which at
        least one holds data (is written to or backed up). Nested paths do not count if ``is_apart(outer, inner)``
        is true.
        """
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
    """Returns whether two paths are equal, or ``inner`` lies below ``outer`` and ``is_apart(outer, inner)`` is
    false.
    """
    return outer == inner or (is_below(inner, outer) and not is_apart(outer, inner))


class Absent(NamedTuple):
    """A service's bind mount whose source does not exist on the machine on which the command runs. ``portable`` is
    that source, in a form such as ``./data``.
    """

    service: str
    target: str
    portable: str


class ProjectStorage(NamedTuple):
    """What ``compose up`` has to know about a project's volumes and bind mounts. The *client* is the machine on
    which the command runs.

    - ``paths`` converts between the client's absolute paths and forms such as ``./data``.
    - ``directories`` are the client's directories that become volumes, by the volume's name. Services that
      profiles or the command line have left out count too.
    - ``groups`` are the sets of one or more services that must share a host, and have volumes or host paths.
    - ``sent`` are the client's paths that are sent as secrets to the selected services, and ``missing`` has an
      error for each mount of such a path that must exist and does not.
    - ``absent`` are the mounts of the client's paths, such as ``./data``, that do not exist on the client.
    - ``singles`` has a group for each service alone, by name, without the services that run on several hosts.
    - ``host_paths`` are the bind mounts of paths of the swarm's hosts.
    - ``home`` is the ID of the node on which Docker Compose ran the project. It is set while the swarm takes the
      project over, or when ``--keep-live`` later adds paths of that node, and is otherwise empty.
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
    """Merges groups of services that share data or a network namespace, directly or through other groups, and
    returns the resulting groups, each of which must run on one host.

    They are ordered by their last member in ``singles``. Two nested host paths do not count as shared data if
    ``is_apart(outer, inner)`` is true.
    """
    groups: list[ServiceGroup] = []
    for single in singles:
        groups = _with_service(groups, single, is_apart)
    return groups


def _with_service(earlier: list[ServiceGroup], single: ServiceGroup, is_apart: IsApart) -> list[ServiceGroup]:
    """Adds the one-service group ``single`` to the ``earlier`` groups, and returns the new list. All groups that
    share data or a network namespace with it are merged with it, and that group comes last.
    """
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
    """Returns one ``ServiceGroup`` with the services, volumes and host paths of all these groups."""
    paths: dict[str, bool] = {}
    for group in groups:
        for path, is_written in group.paths.items():
            paths[path] = paths.get(path, False) or is_written
    services = sorted(name for group in groups for name in group.services)
    volumes = sorted({name for group in groups for name in group.volumes})
    has_tmpfs = any(group.has_tmpfs for group in groups)
    owners = frozenset(name for group in groups for name in group.owners)
    return ServiceGroup(tuple(services), tuple(volumes), paths, is_shared=True, has_tmpfs=has_tmpfs, owners=owners)
