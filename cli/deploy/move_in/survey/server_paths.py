"""Decides for a project that is taken over from Docker Compose which relative paths, such as ``./data``, are still
mounted from the server (the host on which Docker Compose ran it), and which become copies of the user's files.

1. A path that a service's container mounts writable stays the server's path, and so does every path inside or
   around it.
2. A path that is only read usually becomes a copy, which ``up`` sends. The path then no longer ties its services
   to the server, and a rollback brings back the earlier files.
3. A path that is only read stays the server's path in some cases, for example if ``--keep-live`` names it, if it
   is written with ``$PWD``, if the user's checkout of the project has other files there, or if it is too large to
   send. For backups, such a *live path* counts as data, like a written one.

``--keep-live`` also turns a copy into a live path later.
"""

import os
import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.declared import Declared
from pyswarm.cli.composefile.cluster.mounts.sharing import is_spread
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.mounts import RelativeMount, client_paths, declared_by, portable_of
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer, compose_command
from pyswarm.cli.deploy.move_in.record import MoveInRecord
from pyswarm.cli.deploy.move_in.survey.files import container_files, local_files
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.foreign import ForeignHost
from pyswarm.common.docker.recorded_paths import is_below, is_within
from pyswarm.common.text import abridged
from pyswarm.common.volumes.names import on_host

_MAX_SUGGESTED = 10


class ServerPaths(NamedTuple):
    """The decision on which of a project's relative paths are still mounted from the host where Docker Compose ran
    it (``kept``), and which are replaced by copies of the user's files that ``up`` sends (``copied``).

    Both map a relative path such as ``./data`` to the absolute path on that host. ``live`` are the absolute paths
    of those in ``kept`` that services only read.
    """

    kept: dict[str, str]
    copied: dict[str, str]
    live: set[str]


def choose_paths(
    client: Client,
    project: Project,
    server: ForeignHost,
    containers: Sequence[ServiceContainer],
    *,
    directory: str,
    must_stay: Collection[str],
) -> ServerPaths:
    """Returns which of the project's relative paths, such as ``./data``, are still mounted from ``server``, the
    host where Docker Compose ran it, and which are replaced by copies of the user's files that ``up`` sends.

    ``directory`` is the project's directory on the server, and ``must_stay`` are relative paths that are not to be
    copied. Raises CliError.
    """
    mounts = [mount for container in containers for mount in container.mounts.relative]
    _require_one_source(mounts, server)
    staying = {mount.local_path: mount for mount in mounts if not mount.can_be_sent or mount.portable in must_stay}
    copied = {}
    for mount in sorted(mounts, key=lambda mount: mount.local_path):
        if any(is_within(mount.local_path, path) for path in staying):
            continue
        contains_staying_path = any(is_below(path, mount.local_path) for path in staying)
        if not contains_staying_path and _has_same_files(client, server, mount):
            copied[mount.portable] = mount.server_path
        else:
            staying[mount.local_path] = mount
    kept = _paths_without_container(client, project, server, containers, directory)
    kept |= {mount.portable: mount.server_path for mount in staying.values()}
    written = {portable for _, mount, portable in _relative_mounts(project) if mount.is_writable}
    return ServerPaths(kept, copied, {path for portable, path in kept.items() if portable not in written})


def _require_one_source(mounts: Sequence[RelativeMount], server: ForeignHost) -> None:
    """Raises CliError if the containers have different paths of the server for the same relative path."""
    sources: dict[str, str] = {}
    for mount in mounts:
        if sources.setdefault(mount.portable, mount.server_path) != mount.server_path:
            up = quoted_command(compose_command(mount.container), "up", option("-d"))
            raise CliError(
                f"{mount.portable} is both {sources[mount.portable]} and {mount.server_path} on "
                f"{server.hostname}: run {up} in the right directory there first"
            )


def _has_same_files(client: Client, server: ForeignHost, mount: RelativeMount) -> bool:
    """Returns whether the mount's source on this machine has the same files as the container sees at the mount's
    target, and is small enough to be sent to a service.
    """
    files = local_files(mount.local_path)
    return files is not None and files == container_files(client, server.id, mount.container.id, mount.target)


def _paths_without_container(
    client: Client, project: Project, server: ForeignHost, containers: Sequence[ServiceContainer], directory: str
) -> dict[str, str]:
    """Returns the non-empty paths on the host ``server`` that services without a container mount writable by a
    relative path. The result maps the relative path, such as ``./data``, to the absolute one.

    Such a service may be of another profile. ``directory`` is the project's directory on that host; if it is
    unknown (empty), so is the result.
    """
    with_container = {container.service for container in containers}
    paths = {}
    for service, mount, portable in _relative_mounts(project):
        if service not in with_container and mount.is_writable and directory and portable.startswith("."):
            paths[portable] = posixpath.normpath(posixpath.join(directory, portable))
    _, states = _ask_server(client, server.id, list(paths.values()))
    return {portable: path for portable, path in paths.items() if states[path] == "data"}


def _ask_server(client: Client, node_id: str, paths: list[str]) -> tuple[str, dict[str, str]]:
    """Returns the node's hostname, and ``data``, ``empty`` or ``missing`` for each of the ``paths`` on it. Raises
    CliError if the node has left the swarm, does not answer or takes no tasks.
    """
    nodes: list[Mapping[str, Any]] = client.post("/pyswarm/stacks/hosts", {"Paths": paths})
    node = next((node for node in nodes if node["ID"] == node_id), None)
    if node is None:
        raise CliError("the project's server has left the swarm: copy the path to a host, and write it absolute")
    hostname = node.get("Hostname") or node_id
    if node.get("Error"):
        raise CliError(f"{hostname} does not answer: {node['Error']}")
    if node.get("State"):
        raise CliError(f"{hostname} takes no tasks, as it is {node['State']}: see 'pyswarm node ls'")
    return hostname, dict(zip(paths, node.get("Paths", ()), strict=True))


def _relative_mounts(project: Project) -> Iterator[tuple[str, Declared, str]]:
    """Yields a tuple for each bind mount of a relative path: the service's name, the mount, and its source in a
    form such as ``./data``.
    """
    for service in project.all_services:
        for mount in declared_by(project, service):
            if mount.mount["type"] == "bind" and (portable := portable_of(project, mount.mount["source"])):
                yield service, mount, portable


def live_spellings(project: Project, arguments: Sequence[str]) -> list[str]:
    """Returns each path that ``--keep-live`` names in a form such as ``./certs``. The option has such a path
    mounted from the host where Docker Compose ran the project, instead of copied.

    A relative argument is relative to the project's directory, as in the Compose files. Raises CliError if no
    service mounts the path as a relative path, or if a service that runs on several hosts mounts it.
    """
    paths = client_paths(project)
    mounts = list(_relative_mounts(project))
    by_local_path = {os.path.normpath(mount.mount["source"]): portable for _, mount, portable in mounts}
    spellings = []
    for argument in arguments:
        spelling = by_local_path.get(paths.absolute(argument))
        if spelling is None:
            read_only = sorted({portable for _, mount, portable in mounts if not mount.is_writable})
            choice = f": choose from {abridged(read_only, _MAX_SUGGESTED)}" if read_only else ""
            raise CliError(f"--keep-live {argument}: no service mounts such a relative path{choice}")
        for service, _, portable in mounts:
            if portable == spelling and is_spread(project.all_services[service]):
                raise CliError(f"--keep-live {argument}: {service} mounts it, and runs on several hosts")
        spellings.append(spelling)
    return spellings


def with_live_paths(
    client: Client, move: MoveInRecord, spellings: Sequence[str]
) -> tuple[MoveInRecord, list[str]]:
    """Returns ``move``, the record of a project's move-in from Docker Compose, changed as ``--keep-live`` asks:
    the relative paths ``spellings`` are mounted from the host where Docker Compose ran the project, instead of
    copied.

    Also returns a line for the user about each path that changes. Raises CliError if such a path is missing on
    that host, or its place there is unknown, or the host cannot be used.
    """
    added = {}
    for spelling in spellings:
        if any(is_within(spelling, kept) for kept in move.paths):
            continue
        added[spelling] = move.moved_in.server_path(spelling)
        if not added[spelling]:
            raise CliError(f"--keep-live {spelling}: the move has not recorded where that is on the server")
    if not added:
        return move, []
    hostname, states = _ask_server(client, move.node_id, list(added.values()))
    for spelling, path in added.items():
        if states[path] == "missing":
            raise CliError(
                f"--keep-live {spelling}: {on_host(hostname, path)} does not exist: copy it there first"
            )
    changed = replace(
        move,
        paths={**move.paths, **added},
        live_paths=tuple(sorted({*move.live_paths, *added.values()})),
        copied_paths={spelling: path for spelling, path in move.copied_paths.items() if spelling not in added},
    )
    return changed, [f"{on_host(hostname, path)}, as {spelling}" for spelling, path in added.items()]
