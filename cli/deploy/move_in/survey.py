"""Finds a project of Docker Compose on the hosts, and compares it with the files. Changes nothing."""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.composefile.cluster.mounts.paths import is_below, is_within
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in import variables
from pyswarm.cli.deploy.move_in.bridges import external_bridges
from pyswarm.cli.deploy.move_in.files import container_files, local_files
from pyswarm.cli.deploy.move_in.guard import MAX_NAMED, silent_hosts
from pyswarm.cli.deploy.move_in.hosts import NodeEngine, foreign_hosts
from pyswarm.cli.deploy.move_in.mounts import Matched, declared_by, file_references, match_mounts, portable_of
from pyswarm.cli.deploy.move_in.old_project import old_bridge, old_container
from pyswarm.cli.deploy.move_in.record import Move, load_move
from pyswarm.cli.shared.errors import CliError, Unsupported
from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS
from pyswarm.common.docker.foreign import (
    COMPOSE_DIRECTORY_LABEL,
    ForeignContainer,
    ForeignHost,
)
from pyswarm.common.docker.image_volumes import clean_path
from pyswarm.common.docker.ownership import COMPOSE_ONE_OFF_LABEL, is_network_of_project
from pyswarm.common.text import abridged

_UPGRADE = "--move-in needs pyswarm 0.5 on the managers and the project's host: run 'pyswarm swarm upgrade'"


class Old(NamedTuple):
    """A container of a service in the files. ``inspected`` and ``image`` are as its engine shows them."""

    container: ForeignContainer
    inspected: Mapping[str, Any]
    image: Mapping[str, Any]
    mounts: Matched


class Survey(NamedTuple):
    """``host`` is the one among all ``hosts`` that has the project. ``is_resumed``: the move has begun before."""

    hosts: list[ForeignHost]
    host: ForeignHost
    olds: list[Old]
    move: Move
    is_resumed: bool


def survey(client: Client, project: Project) -> Survey | Move:
    """What is to move in. For a project that has, its record: only old containers may be left. Raises CliError."""
    if swarm_if_admin(client) is None:
        raise CliError("--move-in needs the role admin, as it stops and removes containers of a host")
    try:
        hosts = foreign_hosts(client)
    except Unsupported as exc:
        raise CliError(_UPGRADE) from exc
    earlier = load_move(client, project.name)
    found = {host.id: own for host in hosts if (own := [c for c in host.containers if c.project == project.name])}
    if earlier is not None and _is_over(earlier, hosts, found):
        return earlier
    earlier = None if earlier is None or earlier.is_finished else earlier
    host = _only_host(project.name, hosts, found)
    if earlier is None and listed(client, "services", project.name):
        raise CliError(
            f"the swarm has services of {project.name} already: to replace them by the project on "
            f"{host.hostname}, run 'pyswarm compose -p {project.name} down' first"
        )
    engine, containers = NodeEngine(client, host.id), sorted(found[host.id], key=lambda each: each.name)
    inspected = {each.id: engine.get(f"/containers/{each.id}/json") for each in containers}
    olds = [_old(engine, project, each, inspected[each.id]) for each in _of_services(project, host, containers)]
    _require_same(client, project, host, olds, is_resumed=earlier is not None)
    known = {each.id: each for each in earlier.containers} if earlier else {}
    present = (network for network in host.networks if is_network_of_project(network.labels, project.name))
    bridges = [
        *(old_bridge(engine.get(f"/networks/{each.id}")) for each in (*present, *external_bridges(host, project))),
        *(earlier.bridges if earlier else ()),
    ]
    move = Move(
        node_id=host.id,
        containers=tuple(
            known.get(each.id) or old_container(inspected[each.id], each.service) for each in containers
        ),
        bridges=tuple({bridge["Name"]: bridge for bridge in bridges}.values()),
        paths={**(earlier.paths if earlier else {}), **_paths(client, project, host, olds)},
        volumes=_anonymous_volumes(host, olds),
        socket_users=tuple(sorted({old.container.service for old in olds if _has_socket(old.container)})),
    )
    return Survey(hosts, host, olds, move, earlier is not None)


def _is_over(move: Move, hosts: list[ForeignHost], found: Mapping[str, list[ForeignContainer]]) -> bool:
    """Whether there is nothing to go back to: the move has succeeded, or a user has removed the containers."""
    if move.is_finished:
        return {each.id for own in found.values() for each in own} <= {each.id for each in move.containers}
    for host in hosts:
        if host.id == move.node_id and host.error:
            raise CliError(f"the move from {host.hostname} cannot go on until that host answers: {host.error}")
    return not found


def _only_host(name: str, hosts: list[ForeignHost], found: Mapping[str, list[ForeignContainer]]) -> ForeignHost:
    having = [host for host in hosts if host.id in found]
    if len(having) > 1:
        raise CliError(
            f"Docker Compose has containers of {name} on {abridged([h.hostname for h in having], MAX_NAMED)}: "
            "run 'docker compose down' on those whose data you do not want"
        )
    if having:
        return having[0]
    others = sorted({each.project for host in hosts for each in host.containers} - {""})
    raise CliError(
        f"no host has containers of Docker Compose for {name}: "
        + "".join(f"{text}; " for text in silent_hosts(hosts, name))
        + (f"choose another project with -p ({abridged(others, MAX_NAMED)}), or " if others else "")
        + "run 'docker compose up -d' on its server, as only its containers say where its data is"
    )


def _of_services(
    project: Project, host: ForeignHost, containers: list[ForeignContainer]
) -> Iterator[ForeignContainer]:
    """Without the ended ones of ``docker compose run``, and of services that the files no longer have."""
    for container in containers:
        is_one_off = container.labels.get(COMPOSE_ONE_OFF_LABEL) == "True"
        if container.is_running and (is_one_off or container.service not in project.model["services"]):
            profiles = project.disabled.get(container.service, {}).get("profiles")
            remedy = f"add --profile {profiles[0]}" if profiles else "name all files of the project with -f"
            raise CliError(
                f"the container {container.name} runs on {host.hostname}, and no service would replace it: "
                f"{'wait until it ends' if is_one_off else remedy}, or run 'docker stop {container.name}' there"
            )
        if not is_one_off and container.service in project.all_services:
            yield container


def _old(engine: NodeEngine, project: Project, container: ForeignContainer, inspected: Mapping[str, Any]) -> Old:
    image = engine.get(f"/images/{inspected['Image']}/json")
    declared = [clean_path(path) for path in (image.get("Config") or {}).get("Volumes") or ()]
    return Old(container, inspected, image, match_mounts(project, container, declared))


def _require_same(
    client: Client, project: Project, host: ForeignHost, olds: Sequence[Old], *, is_resumed: bool
) -> None:
    """Names what differs, and never its values."""
    found: dict[str, str] = {}
    for old in olds:
        key, parts = old.container.service, []
        if key in project.model["services"]:
            if names := list(variables.differing(project, key, old.inspected, old.image)):
                parts.append(f"other variables ({', '.join(names)})")
            if names := list(_differing_files(client, project, host, old)):
                parts.append(f"other secrets or configs ({', '.join(names)})")
        if old.mounts.differing:
            parts.append(f"other mounts ({', '.join(sorted(old.mounts.differing))})")
        if parts:
            found[key] = f"{key} has {' and '.join(parts)}"
    if found:
        directory = olds[0].container.labels.get(COMPOSE_DIRECTORY_LABEL)
        # Once the move has begun, that would start the old containers beside the tasks.
        apply = "" if is_resumed else ", or apply changes there with 'docker compose up -d' first"
        raise CliError(
            f"these files differ from what runs on {host.hostname}: {'; '.join(found.values())}: copy .env and "
            f"the other files from {directory or 'the project'} there{apply}"
        )


def _differing_files(client: Client, project: Project, host: ForeignHost, old: Old) -> Iterator[str]:
    for target, kind, key in file_references(project, old.container.service):
        declared = project.model.get(kind, {}).get(key, {})
        if declared.get("file"):
            wanted = local_files(declared["file"])
        elif "environment" in declared:
            wanted = {"": (project.variable_of(kind, key, "environment") or "").encode(errors="surrogateescape")}
        else:
            continue
        if container_files(client, host.id, old.container.id, target) not in (None, wanted):
            yield key


def _paths(client: Client, project: Project, host: ForeignHost, olds: Sequence[Old]) -> dict[str, str]:
    """The server's paths that stay in use: all that is written, and what is read unless this copy has it too."""
    mounts = [mount for old in olds for mount in old.mounts.paths]
    sources = {mount.portable: mount.source for mount in mounts}
    for mount in mounts:
        if mount.source != sources[mount.portable]:
            raise CliError(
                f"{mount.portable} is both {mount.source} and {sources[mount.portable]} on {host.hostname}: "
                "run 'docker compose up -d' in the right directory there first"
            )
    kept = {mount.path: mount for mount in mounts if not mount.is_sent}
    for mount in sorted(mounts, key=lambda mount: mount.path):
        if any(is_within(mount.path, path) for path in kept):
            continue
        local = None if any(is_below(path, mount.path) for path in kept) else local_files(mount.path)
        if local is None or local != container_files(client, host.id, mount.container.id, mount.target):
            kept[mount.path] = mount
    paths = {mount.portable: mount.source for mount in kept.values()}
    return {**_unmounted_paths(client, project, host, olds), **paths}


def _unmounted_paths(client: Client, project: Project, host: ForeignHost, olds: Sequence[Old]) -> dict[str, str]:
    """What the server has for services without a container, as those of another profile. Asks whether the host
    can keep paths, too."""
    directory = next(filter(None, (old.container.labels.get(COMPOSE_DIRECTORY_LABEL) for old in olds)), "")
    written = (
        portable_of(project, one.mount["source"])
        for key in project.all_services.keys() - {old.container.service for old in olds}
        for one in declared_by(project, key)
        if one.mount["type"] == "bind" and one.is_writable and directory.startswith("/")
    )
    paths = {each: posixpath.normpath(posixpath.join(directory, each)) for each in written if each.startswith(".")}
    nodes = client.post("/pyswarm/stacks/hosts", {"Paths": list(paths.values())})
    node = next(node for node in nodes if node["ID"] == host.id)
    if node.get("Error"):
        raise CliError(f"{host.hostname} does not answer: {node['Error']}")
    if not node.get("KeepsPaths"):
        raise CliError(_UPGRADE)
    if node.get("State"):
        raise CliError(f"{host.hostname} takes no tasks, as it is {node['State']}: see 'pyswarm node ls'")
    states = zip(paths.items(), node.get("Paths", ()), strict=True)
    return dict(item for item, state in states if state == "data")


def _anonymous_volumes(host: ForeignHost, olds: Sequence[Old]) -> dict[str, dict[str, str]]:
    """Those in the files. Raises CliError for any anonymous volume that has no single place in the swarm."""
    found: dict[str, dict[str, str]] = {}
    owners: dict[str, str] = {}
    for old in olds:
        key = old.container.service
        if old.mounts.anonymous and found.setdefault(key, old.mounts.anonymous) != old.mounts.anonymous:
            raise CliError(
                f"the containers of {key} each have a volume at {next(iter(old.mounts.anonymous))}, and only one "
                f"can be taken along: run 'docker compose up -d --scale {key}=1' on {host.hostname} first"
            )
        for target, name in old.mounts.of_image.items():
            if owners.setdefault(name, key) != key:
                raise CliError(
                    f"{owners[name]} and {key} share the VOLUME {target} of an image: give it a named volume"
                )
    return found


def _has_socket(container: ForeignContainer) -> bool:
    return any(mount.type == "bind" and mount.source in ENGINE_SOCKETS for mount in container.mounts)
