"""Keeps ``up`` from starting a project beside containers of Docker Compose, or other writers of its data."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from http import HTTPStatus
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.deploy.move_in.hosts import NodeEngine, foreign_hosts
from pyswarm.cli.deploy.stack.move_in import MoveInResources
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.databases import database_at
from pyswarm.common.docker.foreign import (
    ForeignContainer,
    ForeignHost,
    ForeignNetwork,
    ForeignQuery,
    foreign_container,
)
from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.docker.ownership import is_network_of_project
from pyswarm.common.text import abridged, escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec

MAX_NAMED = 5
_NOTHING = MoveInResources(lambda: None)


class LeftBridge(NamedTuple):
    """A bridge network that Docker Compose has made for the project and left on a host. The swarm's own network
    for the project may need its name or subnet.
    """

    host: ForeignHost
    network: ForeignNetwork


def require_no_other(
    client: Client, project: Project, translation: Translation, command: str, deployed: Collection[Service]
) -> MoveInResources:
    """Raises CliError if a service would start beside Docker Compose's containers of the project, or beside
    another writer of its data (see ``require_no_writers``). An ordinary update, which starts no further service
    and mounts no new source, is checked only after an interrupted ``--move-in``.

    ``command`` is ``up`` as the user has typed it. Returns the deployment's ``MoveInResources``, which has the
    names of the unused networks that Docker Compose has left behind for the project, and a callback that removes
    those networks. Only admins get to see those networks.
    """
    running = {service["Spec"]["Name"]: service["Spec"] for service in deployed if not is_stopped(service)}
    in_use = {source for spec in running.values() for source in _mount_sources(spec)}
    specs = translation.stack.services
    is_new = any(
        spec["Name"] not in running and not (running and ONE_OFF_LABEL in spec["Labels"]) for spec in specs
    )
    is_interrupted = project.moved_in is not None and not project.moved_in.is_finished
    # Asking all hosts takes a moment, so an ordinary update skips it.
    if not (is_new or is_interrupted or any(_mount_sources(spec) - in_use for spec in specs)):
        return _NOTHING
    query = query_of(translation, in_use)
    hosts = foreign_hosts(client, query)
    move_in = quoted_command(command, option("--move-in"))
    if is_interrupted:
        remedy = f"its move was interrupted, and {move_in} continues it"
    elif deployed:
        remedy = "the swarm has the project too, so remove them there with 'docker rm -f'"
    else:
        remedy = f"to take it over with its data, have an admin run {move_in}"
    _require_no_containers(hosts, project.name, remedy)
    require_no_writers(hosts, query, project.model["services"])
    if query.volumes or query.paths:
        warn(None, list(silent_hosts(hosts, project.name)))
    bridges = left_bridges(hosts, project.name)
    if bridges:
        # The query has left out the containers that are merely connected to one of the bridges.
        bridges = left_bridges(foreign_hosts(client), project.name)
    return MoveInResources(
        partial(remove_bridges, client, bridges), networks=frozenset(bridge.network.name for bridge in bridges)
    )


def require_no_compose(client: Client, project: str, remedy: str) -> None:
    """Raises CliError if Docker Compose has containers of the project. Hosts that do not answer are not
    checked.
    """
    _require_no_containers(foreign_hosts(client, ForeignQuery(project)), project, remedy)


def require_vacated(client: Client, host: ForeignHost, query: ForeignQuery) -> None:
    """Raises CliError if a Docker Compose container of the project in ``query``, or another container that writes
    to the project's volumes or database paths, runs on the host now.

    Cron or Watchtower may have started such a container since the host was first asked.
    """
    running = tuple(filter(None, map(foreign_container, NodeEngine(client, host.id).get("/containers/json"))))
    now = [replace(host, containers=running)]
    _require_no_containers(now, query.project, "they have started during the move")
    require_no_writers(now, query)


def _require_no_containers(hosts: list[ForeignHost], project: str, remedy: str) -> None:
    """Raises CliError if Docker Compose has containers of the project on one of the hosts."""
    for host in hosts:
        if own := sorted(container.name for container in host.containers if container.project == project):
            raise CliError(
                f"Docker Compose has containers of {project} on {host.hostname} ({abridged(own, MAX_NAMED)}): "
                f"{remedy}"
            )


def _mount_sources(spec: ServiceSpec) -> set[str]:
    return {mount.get("Source", "") for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()}


def query_of(translation: Translation, in_use: Collection[str] = ()) -> ForeignQuery:
    """Returns a query that asks the hosts for Docker Compose's containers of the project, and for other containers
    that write to its volumes or to the host paths that it writes to.

    The volumes and paths that are ``in_use`` by its running services already are left out.
    """
    volumes, paths = [], []
    for group in translation.storage.groups:
        volumes += [name for name in group.volumes if name not in in_use]
        paths += [path for path, is_written in group.paths.items() if is_written and path not in in_use]
    return ForeignQuery(translation.stack.name, tuple(volumes), tuple(paths))


def require_no_writers(
    hosts: list[ForeignHost], query: ForeignQuery, services: Mapping[str, Config] = MappingProxyType({})
) -> None:
    """Raises CliError if a running container outside the project writes to the project's data.

    Such a container writes to one of the query's volumes, keeps a database at one of its paths, or is the same
    service under another project name. Projects share other paths on purpose, such as a media library.
    ``services`` are the services of the Compose files.
    """
    for host in hosts:
        for container in host.containers:
            if not container.is_running or container.project == query.project:
                continue
            if query.shared_by(container) and _is_same_service(container, services.get(container.service, {})):
                raise CliError(
                    f"Docker Compose runs {container.service} with the same paths on {host.hostname}, in the "
                    f"project {container.project}: move that in with -p {container.project} and --move-in, or "
                    f"run {quoted_command('docker stop', container.name)} there first"
                )
            for mount in query.shared_by(container):
                if mount.type == "volume" or database_at(mount.target):
                    raise CliError(
                        f"the container {container.name} on {host.hostname} writes to {mount.source}, which "
                        f"{query.project} needs: run {quoted_command('docker stop', container.name)} there first"
                    )


def _is_same_service(container: ForeignContainer, service: Config) -> bool:
    """Returns whether the container has every writable bind mount of the service, and so seems to be the same
    service.

    Projects are named after their directories, so a copy of a project often has another name. A service without
    such mounts matches no container.
    """
    written = set()
    for mount in service.get("volumes", ()):
        if mount["type"] == "bind" and not mount.get("read_only"):
            written.add((posixpath.normpath(mount.get("source", "")), posixpath.normpath(mount["target"])))
    return bool(written) and written <= {(mount.source, mount.target) for mount in container.mounts}


def silent_hosts(hosts: list[ForeignHost], project: str) -> Iterator[str]:
    """Yields one warning that names the hosts which did not answer. Yields nothing if all have answered."""
    if silent := [f"{host.hostname} ({host.error})" for host in hosts if host.error]:
        yield escaped(
            f"{abridged(silent, MAX_NAMED)} did not answer, and may have containers or data of {project}"
        )


def left_bridges(hosts: list[ForeignHost], project: str) -> list[LeftBridge]:
    """Returns the networks that Docker Compose has made for the project, and to which no container outside it is
    connected.
    """
    bridges = []
    for host in hosts:
        others = [container for container in host.containers if container.project != project]
        for network in host.networks:
            is_used_by_others = any(network.name in container.networks for container in others)
            if is_network_of_project(network.labels, project) and not is_used_by_others:
                bridges.append(LeftBridge(host, network))
    return bridges


def remove_bridges(client: Client, bridges: list[LeftBridge]) -> None:
    """Removes the networks that Docker Compose has left behind on the hosts.

    A network that is in use stays. The host's pyswarm daemon reports it later if a task needs its name.
    """
    for host, network in bridges:
        try:
            NodeEngine(client, host.id).delete(f"/networks/{network.id}")
        except DaemonError as exc:
            if exc.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise
        else:
            emit(escaped(f"Removing Docker Compose's network {network.name} on {host.hostname}"))
