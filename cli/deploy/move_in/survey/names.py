"""Finds the DNS names that the containers of Docker Compose have and that the Compose files do not give them.
Pure.

These are the container's own name (``shop-db-1``, or ``shop_db_1`` with Docker Compose 1), the short names that a
link adds (``db-1``, ``db_1``), and aliases from ``docker network connect``. The swarm's services keep those that
are valid aliases, either as aliases or as the host names of replicas.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer
from pyswarm.common.docker.object_names import MAX_ALIAS_PART_CHARS, check_alias
from pyswarm.common.errors import InvalidArgument

#: Names by the service that has them, and by the name of the network.
Aliases = dict[str, dict[str, tuple[str, ...]]]


def find_aliases(project: Project, containers: Sequence[ServiceContainer]) -> Aliases:
    """Returns the DNS names that Docker Compose's containers have and the Compose files do not give them, by
    service and network. The swarm's services are to keep these names, usually as aliases, so names that are not
    valid aliases are left out.
    """
    aliases: Aliases = {}
    for (service, network), names in sorted(_extra_names(project, containers).items()):
        if valid_names := sorted(filter(_is_valid_alias, names)):
            aliases.setdefault(service, {})[network] = tuple(valid_names)
    return aliases


def lost_names(project: Project, containers: Sequence[ServiceContainer]) -> Iterator[tuple[str, str]]:
    """Yields a service and a DNS name for each name that stops resolving once the swarm has taken the project over
    from Docker Compose.

    Such a name is not a valid alias, or is the alias of the service's link to a container outside the project.
    """
    for (service, _), names in sorted(_extra_names(project, containers).items()):
        for name in sorted(names):
            has_resolved = all(len(part) <= MAX_ALIAS_PART_CHARS for part in name.split("."))
            if has_resolved and not _is_valid_alias(name):
                yield service, name
    own_names = {container.listed.name for container in containers}
    for container in containers:
        for endpoint in container.endpoints.values():
            for target, alias in _links(endpoint):
                if target not in own_names and alias != target:
                    yield container.service, alias


def _extra_names(project: Project, containers: Sequence[ServiceContainer]) -> dict[tuple[str, str], set[str]]:
    """Returns the DNS names that Docker Compose's containers have and the Compose files do not give them, by
    service and network.
    """
    services = {container.listed.name: container.service for container in containers}
    names: dict[tuple[str, str], set[str]] = defaultdict(set)
    for container in containers:
        # Engines before 26 list the container's short ID and its host name among the aliases.
        of_engine = {container.listed.id[:12], container.inspected["Config"].get("Hostname")}
        for network, endpoint in container.endpoints.items():
            names[container.service, network] |= {container.listed.name, *(endpoint.get("Aliases") or ())}
            names[container.service, network] -= of_engine - {container.listed.name}
            for target, alias in _links(endpoint):
                if target in services:
                    names[services[target], network].add(alias)
    return {place: found - _names_in_files(project, place[0]) for place, found in names.items()}


def _names_in_files(project: Project, key: str) -> set[str]:
    """Returns the DNS names that the Compose files give a service. They are not stored with the aliases that are
    kept from Docker Compose, so that an edit of the files can remove them.
    """
    service = project.all_services[key]
    names = {key, service.get("container_name", key)}
    for settings in service.get("networks", {}).values():
        names.update((settings or {}).get("aliases", ()))
    for other in project.all_services.values():
        for link in other.get("links", ()):
            target, _, alias = link.partition(":")
            if target == key:
                names.add(alias)
    return names


def _links(endpoint: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yields the name of the linked container and the alias, for each link on a network."""
    for link in endpoint.get("Links") or ():
        target, _, alias = link.partition(":")
        yield target.lstrip("/"), (alias or target).rpartition("/")[2]


def _is_valid_alias(name: str) -> bool:
    try:
        check_alias(name)
    except InvalidArgument:
        return False
    return True
