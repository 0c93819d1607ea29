"""Finds Docker Compose's containers of a project, checks that the swarm can take the project over, and builds the
``MoveInRecord`` that is stored for that.
"""

from collections.abc import Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.guard import MAX_NAMED, silent_hosts
from pyswarm.cli.deploy.move_in.hosts import NodeEngine, foreign_hosts
from pyswarm.cli.deploy.move_in.kept_settings import find_kept_settings
from pyswarm.cli.deploy.move_in.mounts import file_references, match_mounts
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer, compose_command, is_of_compose_1
from pyswarm.cli.deploy.move_in.old_project.bridges import external_bridges
from pyswarm.cli.deploy.move_in.old_project.containers import remember_bridge, remember_container
from pyswarm.cli.deploy.move_in.record import MoveInRecord, load_move
from pyswarm.cli.deploy.move_in.survey.files import container_files, local_files
from pyswarm.cli.deploy.move_in.survey.names import find_aliases
from pyswarm.cli.deploy.move_in.survey.server_paths import choose_paths, with_live_paths
from pyswarm.cli.deploy.move_in.survey.variables import differing_variables
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.node_refs import host_constraint
from pyswarm.cli.specs.ipv6_ports import has_ipv6_ports
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS
from pyswarm.common.docker.foreign import (
    COMPOSE_DIRECTORY_LABEL,
    ForeignContainer,
    ForeignHost,
)
from pyswarm.common.docker.image_volumes import clean_path
from pyswarm.common.docker.ownership import COMPOSE_ONE_OFF_LABEL, is_network_of_project
from pyswarm.common.text import abridged

#: The containers of one project, by the ID of their host.
_ContainersByHost = Mapping[str, list[ForeignContainer]]


class FoundProject(NamedTuple):
    """A project that Docker Compose runs and that the swarm can take over, with its host and containers."""

    hosts: list[ForeignHost]
    #: The one of the ``hosts`` that has the project.
    server: ForeignHost
    #: The version of the API of the server's engine, such as ``1.41``.
    engine_api: str
    containers: list[ServiceContainer]
    #: The record to store when the move begins.
    move: MoveInRecord
    #: Whether an earlier command has begun the move.
    is_resumed: bool
    #: Whether the swarm's published ports answer over IPv6.
    has_ipv6_ports: bool = True


def find_project(
    client: Client, project: Project, live_spellings: Sequence[str] = ()
) -> FoundProject | MoveInRecord:
    """Finds the project's containers of Docker Compose on the hosts, checks them against the Compose files, and
    returns what was found.

    Returns the stored ``MoveInRecord`` of an earlier move-in by the swarm instead if that move-in has no old
    containers left, or if it has finished and Docker Compose has made no new containers since. ``live_spellings``
    are the paths that ``--keep-live`` names, such as ``./certs``. Raises CliError if the project cannot be taken
    over.
    """
    swarm = swarm_if_admin(client)
    if swarm is None:
        raise CliError("--move-in needs the role admin, as it stops and removes containers of a host")
    hosts = foreign_hosts(client)
    by_host: dict[str, list[ForeignContainer]] = {}
    for host in hosts:
        for container in sorted(host.containers, key=lambda container: container.name):
            if container.project == project.name:
                by_host.setdefault(host.id, []).append(container)
    record = load_move(client, project.name)
    if record is not None and _is_over(record, hosts, by_host):
        return record
    interrupted = None if record is None or record.is_finished else record
    server = _only_server(project.name, hosts, by_host)
    if interrupted is not None:
        _require_no_half_replaced(interrupted, by_host[server.id])
    elif listed(client, "services", project.name):
        raise CliError(
            f"the swarm has services of {project.name} already: to replace them by the project on "
            f"{server.hostname}, run {quoted_command('pyswarm compose', option('-p', project.name), 'down')} "
            "first"
        )
    engine = NodeEngine(client, server.id)
    inspected = {container.id: engine.inspect_container(container.id) for container in by_host[server.id]}
    containers = [
        _service_container(engine, project, server, container, inspected[container.id])
        for container in _of_defined_services(project, server, by_host[server.id])
    ]
    _require_same_files(client, project, server, containers, is_resumed=interrupted is not None)
    move = _new_record(client, project, server, containers, inspected, interrupted, live_spellings)
    # The paths of services without a container are still copies at this point.
    move, _ = with_live_paths(client, move, live_spellings)
    engine_api = engine.get("/version")["ApiVersion"]
    return FoundProject(
        hosts,
        server,
        engine_api,
        containers,
        move,
        is_resumed=interrupted is not None,
        has_ipv6_ports=has_ipv6_ports(swarm["Spec"]),
    )


def _new_record(
    client: Client,
    project: Project,
    server: ForeignHost,
    containers: Sequence[ServiceContainer],
    inspected: Mapping[str, Mapping[str, Any]],
    interrupted: MoveInRecord | None,
    live_spellings: Sequence[str],
) -> MoveInRecord:
    """Builds the record that is stored when the swarm takes a project over: Docker Compose's containers and
    networks on the host ``server``, and the data locations and settings that the project keeps. ``inspected`` are
    all of the project's containers, by their ID.

    ``interrupted`` is the record of an unfinished earlier attempt. That attempt may have changed containers and
    removed networks, so what its record says of containers, networks and DNS names wins over what the host shows.
    """
    earlier = interrupted or MoveInRecord(server.id, (), (), {}, {}, ())
    remembered = {container.id: container for container in earlier.containers}
    for container_id, inspection in inspected.items():
        remembered.setdefault(container_id, remember_container(project, inspection))
    engine = NodeEngine(client, server.id)
    own_networks = [network for network in server.networks if is_network_of_project(network.labels, project.name)]
    bridges = {
        network.name: remember_bridge(engine.get(f"/networks/{network.id}"))
        for network in (*own_networks, *external_bridges(server, project))
    }
    bridges |= {bridge["Name"]: bridge for bridge in earlier.bridges}
    directory = _directory_on_server(containers)
    must_stay = {*live_spellings, *earlier.paths}
    paths = choose_paths(client, project, server, containers, directory=directory, must_stay=must_stay)
    hostnames = [node["Description"]["Hostname"] for node in client.listed("nodes")]
    constraint = host_constraint(server.id, server.hostname, hostnames)
    return MoveInRecord(
        node_id=server.id,
        containers=tuple(remembered[container_id] for container_id in inspected),
        bridges=tuple(bridges.values()),
        paths={**earlier.paths, **paths.kept},
        volumes=_anonymous_volumes(server, containers),
        socket_users=tuple(sorted({container.service for container in containers if _has_socket(container)})),
        live_paths=tuple(sorted({*earlier.live_paths, *paths.live})),
        copied_paths=paths.copied,
        directory=directory,
        aliases=earlier.aliases or find_aliases(project, containers),
        settings=find_kept_settings(
            project, containers, constraint, interrupted.settings if interrupted else None
        ),
    )


def _is_over(move: MoveInRecord, hosts: list[ForeignHost], by_host: _ContainersByHost) -> bool:
    """Returns whether a recorded move-in of a project from Docker Compose leaves nothing to do: it has finished,
    or a user has removed the old containers.

    A finished move-in does not count if Docker Compose has made new containers since. Raises CliError if the
    move-in is unfinished and the old containers' host does not answer.
    """
    if move.is_finished:
        present_ids = {container.id for containers in by_host.values() for container in containers}
        return present_ids <= {container.id for container in move.containers}
    for host in hosts:
        if host.id == move.node_id and host.error:
            raise CliError(f"the move from {host.hostname} cannot go on until that host answers: {host.error}")
    return not by_host


def _only_server(project: str, hosts: list[ForeignHost], by_host: _ContainersByHost) -> ForeignHost:
    """Returns the host that has Docker Compose's containers of the project. Raises CliError unless there is
    exactly one such host.
    """
    servers = [host for host in hosts if host.id in by_host]
    if len(servers) > 1:
        hostnames = abridged([server.hostname for server in servers], MAX_NAMED)
        down = quoted_command(compose_command(by_host[servers[0].id][0]), "down")
        raise CliError(
            f"Docker Compose has containers of {project} on {hostnames}: "
            f"run {down} on those whose data you do not want"
        )
    if servers:
        return servers[0]
    if silence := next(silent_hosts(hosts, project), ""):
        raise CliError(f"{silence}: repeat this command once the project's server answers")
    other_projects = sorted({container.project for host in hosts for container in host.containers} - {""})
    message = f"no host has containers of Docker Compose for {project}: "
    if other_projects:
        message += f"choose another project with -p ({', '.join(other_projects)}), or "
    raise CliError(
        f"{message}run 'docker compose up -d' on its server, as only its containers say where its data is"
    )


def _require_no_half_replaced(interrupted: MoveInRecord, containers: Sequence[ForeignContainer]) -> None:
    """Raises CliError if giving a project back to Docker Compose was interrupted while it created one of the old
    containers again. The container may then exist twice, and is recognized by its changed name.
    """
    names = {container.id: container.name for container in interrupted.containers}
    for container in containers:
        if names.get(container.id, container.name) != container.name:
            raise CliError("the way back to Docker Compose was interrupted, and 'down' has to finish it first")


def _of_defined_services(
    project: Project, server: ForeignHost, containers: list[ForeignContainer]
) -> Iterator[ForeignContainer]:
    """Yields the containers that belong to services in the Compose files, except those of ``docker compose run``.

    Raises CliError if a container of the project runs that no swarm service would replace: a container of ``docker
    compose run``, or of a service that the files lack or a profile disables.
    """
    for container in containers:
        is_one_off = container.labels.get(COMPOSE_ONE_OFF_LABEL) == "True"
        if container.is_running and (is_one_off or container.service not in project.model["services"]):
            profiles = project.disabled.get(container.service, {}).get("profiles")
            remedy = f"add --profile {profiles[0]}" if profiles else "name all files of the project with -f"
            raise CliError(
                f"the container {container.name} runs on {server.hostname}, and no service would replace it: "
                f"{'wait until it ends' if is_one_off else remedy}, or run "
                f"{quoted_command('docker stop', container.name)} there"
            )
        if not is_one_off and container.service in project.all_services:
            yield container


def _service_container(
    engine: NodeEngine,
    project: Project,
    server: ForeignHost,
    container: ForeignContainer,
    inspected: Mapping[str, Any],
) -> ServiceContainer:
    """Returns a container of Docker Compose with its image, and with its mounts matched to those in the Compose
    files.

    With containerd's image store, a new build deletes the image of a running container. The service then starts
    with the image that has its name now, as it would at the next ``up`` of Docker Compose. Raises CliError if a
    service that is to be started has no image at all.
    """
    image_name = inspected["Config"]["Image"]
    image = _first_image(engine, (inspected["Image"], image_name, project.image_of(container.service)))
    if not image and container.service in project.model["services"]:
        build = [option("--build")] if "build" in project.model["services"][container.service] else []
        up = quoted_command(compose_command(container), "up", option("-d"), *build, container.service)
        raise CliError(
            f"the image {image_name} of {container.service} no longer exists on {server.hostname}: run "
            f"{up} there first"
        )
    volume_paths = ((image or inspected).get("Config") or {}).get("Volumes") or ()
    mounts = match_mounts(project, container, [clean_path(path) for path in volume_paths])
    return ServiceContainer(container, inspected, image, mounts)


def _first_image(engine: NodeEngine, references: Sequence[str]) -> Any:
    """Returns the inspection of the first of these images that the engine has, or an empty mapping."""
    for reference in references:
        try:
            return engine.get(f"/images/{reference}/json")
        except DaemonError as exc:
            if exc.status != HTTPStatus.NOT_FOUND:
                raise
    return {}


def _require_same_files(
    client: Client,
    project: Project,
    server: ForeignHost,
    containers: Sequence[ServiceContainer],
    *,
    is_resumed: bool,
) -> None:
    """Raises CliError if the Compose files differ from a service's container of Docker Compose in environment
    variables, in the content of a secret or config, or in one of the container's mounts. It also raises if a key
    such as ``command`` or ``ports`` differs and is written with ``${...}``; ``variables.py`` has the keys that are
    compared.

    The error names what differs, and never the values.
    """
    by_service: dict[str, str] = {}
    for container in containers:
        parts = []
        if container.service in project.model["services"]:
            if variables := differing_variables(project, container):
                parts.append(f"other variables ({', '.join(variables)})")
            if secrets := list(_differing_secrets(client, project, server, container)):
                parts.append(f"other secrets or configs ({', '.join(secrets)})")
        if container.mounts.differing:
            parts.append(f"other mounts ({', '.join(sorted(container.mounts.differing))})")
        if parts:
            by_service[container.service] = f"{container.service} has {' and '.join(parts)}"
    if not by_service:
        return
    first = containers[0].listed
    remedy = f"copy .env and the other files from {_directory_on_server(containers) or 'the project'} there"
    # Once the move has begun, Docker Compose would start the old containers beside the tasks.
    if not is_resumed:
        up = quoted_command(compose_command(first), "up", option("-d"))
        remedy += f", or apply changes there with {up} first"
    if is_of_compose_1(first) and _has_dollar_sign(containers):
        remedy += "; Docker Compose 1 keeps a $ in env files, so put such values in single quotes"
    differences = "; ".join(by_service.values())
    raise CliError(f"these files differ from what runs on {server.hostname}: {differences}: {remedy}")


def _has_dollar_sign(containers: Sequence[ServiceContainer]) -> bool:
    """Returns whether an environment variable of the containers contains a ``$``, which Docker Compose 2 and later
    take for a reference to another variable.
    """
    return any("$" in text for container in containers for text in container.inspected["Config"].get("Env") or ())


def _differing_secrets(
    client: Client, project: Project, server: ForeignHost, container: ServiceContainer
) -> Iterator[str]:
    """Yields the names, as in the Compose files, of the service's secrets and configs whose content differs from
    the file in the container. Only those with ``file`` or ``environment`` are compared, and only if the
    container's file can be read.
    """
    for target, kind, key in file_references(project, container.service):
        declared = project.model.get(kind, {}).get(key, {})
        if declared.get("file"):
            wanted = local_files(declared["file"])
        elif "environment" in declared:
            wanted = {"": (project.variable_of(kind, key, "environment") or "").encode(errors="surrogateescape")}
        else:
            continue
        if container_files(client, server.id, container.listed.id, target) not in (None, wanted):
            yield key


def _directory_on_server(containers: Sequence[ServiceContainer]) -> str:
    """Returns the directory in which Docker Compose ran the project, from the containers' labels; empty if no
    container names it.
    """
    for container in containers:
        directory = container.listed.labels.get(COMPOSE_DIRECTORY_LABEL, "")
        if directory.startswith("/"):
            return directory
    return ""


def _anonymous_volumes(server: ForeignHost, containers: Sequence[ServiceContainer]) -> dict[str, dict[str, str]]:
    """Returns the engine's names for the anonymous volumes that the Compose files declare, by service and target.

    Raises CliError if the containers of one service each have such a volume of their own, or if two services share
    the volume for a ``VOLUME`` of an image.
    """
    volumes: dict[str, dict[str, str]] = {}
    owners: dict[str, str] = {}
    for container in containers:
        service, anonymous = container.service, container.mounts.anonymous
        if anonymous and volumes.setdefault(service, anonymous) != anonymous:
            scale = option("--scale", f"{service}=1")
            up = quoted_command(compose_command(container.listed), "up", option("-d"), scale)
            raise CliError(
                f"the containers of {service} each have a volume at {next(iter(anonymous))}, and only one can be "
                f"taken along: run {up} on {server.hostname} first"
            )
        for target, name in container.mounts.of_image.items():
            if owners.setdefault(name, service) != service:
                raise CliError(
                    f"{owners[name]} and {service} share the VOLUME {target} of an image: give it a named volume"
                )
    return volumes


def _has_socket(container: ServiceContainer) -> bool:
    """Returns whether the container mounts the socket of the engine."""
    return any(mount.type == "bind" and mount.source in ENGINE_SOCKETS for mount in container.listed.mounts)
