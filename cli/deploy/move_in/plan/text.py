"""Writes the text of the plan that the user confirms before the swarm takes a project over from Docker Compose.
Pure.

Everything that the move-in stops, removes or changes must have a line in the plan. If a change can be avoided,
avoid it and do not list it. ``tests/e2e/test_before_and_after.py`` moves a sample project in, and fails if it
observes a difference that has no line.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES
from pyswarm.cli.composefile.cluster.mounts.sharing import is_spread
from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.ports import smtp_notices, withheld_smtp_notices
from pyswarm.cli.composefile.cluster.scheduling import replicas
from pyswarm.cli.composefile.cluster.sidecars import owner_of
from pyswarm.cli.composefile.cluster.values import has_health_check
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.deploy.move_in.guard import MAX_NAMED
from pyswarm.cli.deploy.move_in.mounts import file_references, portable_of
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer
from pyswarm.cli.deploy.move_in.old_project.replacement import loses_mac_address, network_owner_id
from pyswarm.cli.deploy.move_in.plan.move_plan import MovePlan, leading_containers
from pyswarm.cli.deploy.move_in.port_addresses import describe_port_address
from pyswarm.cli.deploy.move_in.survey.names import lost_names
from pyswarm.cli.deploy.move_in.survey.variables import edited_keys, variables_of_new_image
from pyswarm.cli.specs.ipv6_ports import TURN_ON_IPV6_PORTS
from pyswarm.common.command_lines import option
from pyswarm.common.docker.labels import HOST_LABEL, PORT_HOST_LABEL
from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.common.text import abridged
from pyswarm.common.types.volume import is_anonymous
from pyswarm.common.volumes.names import on_host

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


KEPT_DATA_HEADING = "This data stays where it is, and receives no edits from other copies of the project:"


def section(heading: str, lines: Iterable[str]) -> list[str]:
    """Returns the heading and the indented lines, or nothing if there are no lines."""
    indented = [f"  {line}" for line in lines]
    return [heading, *indented] if indented else []


def plan_lines(plan: MovePlan) -> Iterator[str]:
    """Yields the lines that tell the user what becomes of a project's containers, data and ports when the swarm
    takes it over from Docker Compose.
    """
    found, hostname = plan.found, plan.found.server.hostname
    verb = "goes on moving" if found.is_resumed else "moves"
    yield f"The project {plan.project.name} {verb} in from Docker Compose on {hostname}."
    yield "These containers are stopped, and removed once the project is healthy:"
    yield f"  {', '.join(container.name for container in found.move.containers)}"
    if failing := [container.listed.name for container in found.containers if _is_failing(container)]:
        yield f"These are not healthy now, and the move is undone unless they become so: {', '.join(failing)}"
    yield from section(KEPT_DATA_HEADING, _kept_data(plan))
    yield from section(
        f"These become copies that only 'up' renews. A change on {hostname} no longer arrives, even by 'restart':",
        _copies(plan),
    )
    ports = [f"{port.number or 'a free port'}/{port.protocol} ({port.service})" for port in plan.mesh_ports]
    if ports:
        yield f"These ports open on every host ({abridged([host.hostname for host in found.hosts], MAX_NAMED)}):"
        yield f"  {', '.join(ports)}"


def _is_failing(container: ServiceContainer) -> bool:
    state = container.inspected["State"]
    # The engine calls a stopped container unhealthy too.
    is_unhealthy = state["Running"] and (state.get("Health") or {}).get("Status") == "unhealthy"
    return bool(state.get("Restarting") or is_unhealthy)


def _kept_data(plan: MovePlan) -> Iterator[str]:
    """Yields a line for each path and volume that stays where it is, on the host where Docker Compose ran the
    project.
    """
    found, hostname = plan.found, plan.found.server.hostname
    for portable, path in sorted(found.move.paths.items()):
        yield f"{on_host(hostname, path)}, as {portable}"
    groups = plan.translation.storage.groups
    written = {path for group in groups for path, is_written in group.paths.items() if is_written}
    relative = {mount.server_path for container in found.containers for mount in container.mounts.relative}
    for path in sorted(written - relative - set(found.move.paths.values())):
        yield on_host(hostname, path)
    names: set[str] = set()
    for container in found.containers:
        names.update(container.mounts.named.values(), container.mounts.anonymous.values())
    for name in sorted(names):
        yield f"volume {name[:12] if is_anonymous(name, {}) else name}"
    for volume in plan.image_volumes:
        yield f"volume {volume.name[:12]}, as {volume.target} of {volume.slot}"


def _copies(plan: MovePlan) -> Iterator[str]:
    """Yields a line for each path, secret and config that Docker Compose has mounted from its host, and of which
    the swarm's services get a copy instead.
    """
    project, found = plan.project, plan.found
    for portable, path in sorted(found.move.copied_paths.items()):
        users = set()
        for container in found.containers:
            if any(mount.portable == portable for mount in container.mounts.relative):
                users.add(container.service)
        line = f"{portable} ({', '.join(sorted(users))})"
        if not any(is_spread(project.all_services[user]) for user in users):
            ref = on_host(found.server.hostname, path)
            line += f": to keep {ref} live and backed up, add {option('--keep-live', portable)}"
        yield line
    for service in sorted(leading_containers(project, found)):
        for target, kind, key in file_references(project, service):
            if path := project.model.get(kind, {}).get(key, {}).get("file"):
                source = portable_of(project, path) or path
                noun = kind.removesuffix("s")
                yield f"{source} ({service}): the {noun} at {target}, with the owner and mode of a {noun}"


def difference_lines(
    plan: MovePlan, placed_specs: Sequence[ServiceSpec], lacking_commands: Iterable[str]
) -> list[str]:
    """Returns the lines of the plan that say how the project behaves differently in the swarm than under Docker
    Compose.

    ``placed_specs`` are the services as they will be created, and ``lacking_commands`` are the commands of Docker
    Compose that ``pyswarm compose`` does not have.
    """
    project, notices = plan.project, Notices()
    specs = {spec["Name"]: spec for spec in placed_specs}
    leading = leading_containers(project, plan.found)
    for key, service in project.model["services"].items():
        containers = [container for container in plan.found.containers if container.service == key]
        spec = specs[service_name(project.name, key)]
        texts = list(_replica_changes(key, service, spec, containers))
        if constraint := plan.found.move.settings.constraints.get(key):
            texts.append(f"gets the constraint {constraint}, as it uses host-gateway or devices of that host")
        elif not _is_held_by_partner(plan, key, specs):
            texts += _host_changes(plan, key, spec)
        if key in leading:
            texts += [*_image_changes(plan, leading[key]), *_container_changes(plan, leading[key])]
        for container in containers:
            texts += _port_changes(plan, container, spec)
        if address := plan.found.move.settings.port_addresses.get(key):
            texts.append(describe_port_address(address, plan.found.containers))
        for text in texts:
            notices.add(text, key)
    for key, name in lost_names(project, plan.found.containers):
        notices.add("the name {name} no longer resolves", key, name=name)
    for name in _replaced_on_failure(plan):
        notices.add(
            "is created again if the move fails, as this engine cannot restore a mac_address otherwise. "
            "Its logs and the files outside its mounts are then lost",
            name,
        )
    smtp = smtp_notices(plan.translation.stack, has_ipv6_ports=plan.found.has_ipv6_ports)
    smtp += withheld_smtp_notices(plan.translation.stack, has_ipv6_ports=plan.found.has_ipv6_ports).lines()
    return [*plan.translation.notices, *smtp, *notices.lines(), *_changes_of_every_project(lacking_commands)]


def _is_held_by_partner(plan: MovePlan, key: str, specs: Mapping[str, ServiceSpec]) -> bool:
    """Returns whether the service ``key`` shares its network namespace with another service that has to stay on
    Docker Compose's host, because of that host's programs, devices or published ports.
    """
    services = plan.project.model["services"]
    for other in services:
        if other != key and owner_of(other, services) == owner_of(key, services):
            labels = specs[service_name(plan.project.name, other)]["Labels"]
            if other in plan.found.move.settings.constraints or PORT_HOST_LABEL in labels:
                return True
    return False


def _changes_of_every_project(lacking_commands: Iterable[str]) -> Iterator[str]:
    yield "Containers get new names, IDs, labels and addresses. The old names still resolve, to a virtual IP."
    yield "Scripts with 'docker exec NAME' or 'docker compose' need 'pyswarm compose' instead."
    yield f"'pyswarm compose' names a substitute for these commands: {', '.join(lacking_commands)}."
    yield "The containers' logs, and the files outside their mounts, are lost."
    for difference in (DIFFERENCES["restart-replaces"], DIFFERENCES["log-rotation"]):
        yield f"Every service {difference.notice()}."


def _replica_changes(
    key: str, service: Config, spec: ServiceSpec, containers: Sequence[ServiceContainer]
) -> Iterator[str]:
    running = sum(container.listed.is_running for container in containers)
    mode = spec.get("Mode", {})
    if "Global" in mode:
        yield "runs on every host"
    elif "Replicated" not in mode:
        yield "is a job, and runs again now or by its schedule"
    elif not running and replicas(service):
        yield "does not run now, and is started"
    elif running != replicas(service):
        yield (
            f"has {running} running containers, and gets the files' number of {replicas(service)}; "
            f"to keep them, add --scale {key}={running}"
        )


def _host_changes(plan: MovePlan, key: str, spec: ServiceSpec) -> Iterator[str]:
    """Yields the texts that tell the user on which host a service will run once it is taken over from Docker
    Compose. Yields nothing if the service has data or was given a host for its data, or if the swarm has a single
    host.
    """
    if spec["Name"] in plan.services_with_data or HOST_LABEL in spec["Labels"] or len(plan.found.hosts) == 1:
        return
    if PORT_HOST_LABEL in spec["Labels"]:
        yield f"stays on {plan.found.server.hostname} for its ports, and leaves a lost host by 'node failover'"
        return
    yield f"has no data on {plan.found.server.hostname}, and may run on another host"
    for mount in plan.translation.storage.host_paths:
        if mount.service == key:
            yield f"sees the {mount.path} of the host on which it runs"


def _image_changes(plan: MovePlan, container: ServiceContainer) -> Iterator[str]:
    key = container.service
    image, pin = plan.project.image_of(key), plan.pins[service_name(plan.project.name, key)]
    if container.has_lost_image:
        text = f"the image that it runs was replaced on the server, so it starts with what {image} is now"
        if variables := variables_of_new_image(plan.project, container):
            text += f", which has other variables ({', '.join(variables)})"
        yield text
    if plan.project.source.get("services", key, "build") is not None:
        yield "keeps its image until the next 'up', which builds it from that copy's sources, even without --build"
    elif pin.is_new:
        yield f"keeps its image until a pull, or until the next 'up' if no registry has {image}"


def _container_changes(plan: MovePlan, container: ServiceContainer) -> Iterator[str]:
    project, key = plan.project, container.service
    service = project.model["services"][key]
    # An edited image waits for the next ``up``, which ``_image_changes`` says.
    port_address = plan.found.move.settings.port_addresses.get(key, "")
    if edited := [name for name in edited_keys(project, container, port_address) if name != "image"]:
        yield f"gets the {' and '.join(edited)} of the files, which its container does not have"
    if proxies := plan.found.move.settings.proxies.get(key):
        yield f"keeps the proxy variables {', '.join(sorted(proxies))}, until the files set other values"
    # The translation has the notice for a health check in the files.
    if container.inspected["State"].get("Health") and not has_health_check(service):
        yield DIFFERENCES["unhealthy"].notice()
    if networks := service.get("networks"):
        in_files = {project.model["networks"][network]["name"] for network in networks}
        for name in sorted(container.endpoints.keys() - in_files):
            yield f"leaves the network {name}, which the files do not give it"
        # An internal bridge still leads to its own host.
        if all(project.model["networks"][network].get("internal") for network in networks):
            yield "is on internal networks only, and can no longer connect to programs of its host"
    for target in sorted({*container.mounts.anonymous, *container.mounts.of_image}):
        yield f"to go back to Docker Compose later, the anonymous volume at {target} has to be saved and unpacked"


def _port_changes(plan: MovePlan, container: ServiceContainer, spec: ServiceSpec) -> Iterator[str]:
    """Yields a text for each published port that a container of Docker Compose has now and its service will not
    have, or will not serve over IPv6.
    """
    published = {
        (port.get("Protocol", "tcp"), port.get("PublishedPort", 0)): port
        for port in spec.get("EndpointSpec", {}).get("Ports", ())
    }
    for target, bindings in (container.inspected["NetworkSettings"].get("Ports") or {}).items():
        for binding in bindings or ():
            protocol, number = target.partition("/")[2], int(binding["HostPort"])
            port = published.get((protocol, number))
            if port is None:
                yield f"no longer has the port {number}/{protocol}; 'pyswarm compose port' shows its new one"
            elif binding["HostIp"] == "::" and port.get("PublishMode", "ingress") == "ingress":
                if not plan.found.has_ipv6_ports:
                    yield f"its ports no longer answer over IPv6, unless you first run {TURN_ON_IPV6_PORTS}"
                elif len(plan.mesh_ports) > MAX_IPV6_PORTS:
                    yield f"some ports no longer answer over IPv6, as a host relays at most {MAX_IPV6_PORTS}"


def _replaced_on_failure(plan: MovePlan) -> list[str]:
    """Returns the names of Docker Compose's containers that would have to be created again if the swarm fails to
    take their project over.

    These are the containers that would lose a fixed MAC address, and the containers that use their network
    namespace.
    """
    found = plan.found
    bridges = {bridge["Name"] for bridge in found.move.bridges}
    replaced = {
        container.id: container.name
        for container in found.move.containers
        if loses_mac_address(container, bridges, found.engine_api)
    }
    for container in found.containers:
        if network_owner_id(container.inspected) in replaced:
            replaced[container.listed.id] = container.listed.name
    return list(replaced.values())
