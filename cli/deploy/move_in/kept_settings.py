"""Keeps the settings that Docker Compose gave a project's containers although the Compose files do not have them,
when the swarm takes the project over. The *server* is the host on which Docker Compose ran the project. Pure.

- Docker Compose adds the proxies of ``~/.docker/config.json`` to the variables of containers and to the arguments
  of builds. Other checkouts of the project may be on machines without that file.
- Docker Compose 1 names a built image ``PROJECT_SERVICE``. Other services may use that name, and Docker Compose 1
  looks for it when it takes the project back.
- A service with ``host-gateway`` or ``devices`` uses the server's programs or hardware. It gets a placement
  constraint, which lasts while the files have such a key. It gets none if its data keeps it on the server anyway,
  or if the files give it constraints or spread it over several hosts.
- The server's engine may publish ports on fewer addresses than the swarm would (``port_addresses.py``).

A value in the files always wins over a kept one.
"""

from collections.abc import Mapping, Sequence

import msgspec

from pyswarm.cli.composefile.cluster.mounts.sharing import is_spread
from pyswarm.cli.composefile.cluster.sidecars import owner_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer, environment_of, is_of_compose_1
from pyswarm.cli.deploy.move_in.port_addresses import find_port_addresses, with_port_address
from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS
from pyswarm.common.docker.image import with_tag

_PROXY_NAMES = ("ALL_PROXY", "FTP_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
#: Docker's clients set each variable in both spellings.
PROXY_VARIABLES = frozenset((*_PROXY_NAMES, *map(str.lower, _PROXY_NAMES)))


class KeptSettings(msgspec.Struct, frozen=True):
    """The settings that a project keeps from its old containers of Docker Compose although its Compose files lack
    them. They are stored in the swarm when it takes the project over.
    """

    #: The proxy variables of each service that had a container.
    proxies: dict[str, dict[str, str]] = {}
    #: The proxy variables of builds, and of the services that had no container.
    default_proxies: dict[str, str] = {}
    #: The names of built images that differ from ``PROJECT-SERVICE``, by service.
    images: dict[str, str] = {}
    #: The constraints that keep services without data on the server, by service.
    constraints: dict[str, str] = {}
    #: The only address of the ports that name none, such as ``0.0.0.0``, by service.
    port_addresses: dict[str, str] = {}


def find_kept_settings(
    project: Project, containers: Sequence[ServiceContainer], constraint: str, earlier: KeptSettings | None = None
) -> KeptSettings:
    """Returns the settings that the services need in order to behave like Docker Compose's ``containers`` on the
    host that ``constraint`` selects, and that the Compose files lack. ``earlier`` are the settings of an
    interrupted move.
    """
    proxies = {}
    default_proxies: dict[str, str] = {}
    # The newest container tells best what the server's configuration says now.
    for container in sorted(containers, key=lambda container: container.inspected["Created"]):
        proxies[container.service] = _added_proxies(project, container)
        default_proxies |= proxies[container.service]
    images = {}
    for key, service in project.all_services.items():
        old_name = f"{project.name}_{key}".lower()
        if not service.get("image") and _is_built_as(old_name, key, containers):
            images[key] = old_name
    constraints = dict.fromkeys(_needing_constraint(project, containers), constraint)
    addresses = find_port_addresses(project, containers, None if earlier is None else earlier.port_addresses)
    return KeptSettings(proxies if default_proxies else {}, default_proxies, images, constraints, addresses)


def _needing_constraint(project: Project, containers: Sequence[ServiceContainer]) -> list[str]:
    """Returns the services that need a placement constraint to stay on the host where Docker Compose ran them:
    they use its programs (``host-gateway``) or devices, and have no data.

    Data keeps a service on that host too, but lets it fail over. Services that share a network namespace count as
    one.
    """
    services = project.all_services
    keys = sorted({container.service for container in containers if _uses_host(services[container.service])})
    owners_with_data = set()
    for container in containers:
        if any(mount.is_writable and mount.source not in ENGINE_SOCKETS for mount in container.listed.mounts):
            owners_with_data.add(owner_of(container.service, services))
    return [key for key in keys if owner_of(key, services) not in owners_with_data]


def _uses_host(service: Config) -> bool:
    """Returns whether a service uses the programs (``host-gateway``) or the ``devices`` of its host. Returns False
    if the Compose files give the service placement constraints, or spread it over several hosts.
    """
    if is_spread(service) or service.get("deploy", {}).get("placement", {}).get("constraints"):
        return False
    has_gateway = any(line.endswith("host-gateway") for line in service.get("extra_hosts", ()))
    return has_gateway or bool(service.get("devices"))


def _added_proxies(project: Project, container: ServiceContainer) -> dict[str, str]:
    """Returns the container's proxy variables, such as ``HTTP_PROXY``, that come neither from the Compose files
    nor from its image.
    """
    in_files = project.all_services[container.service].get("environment", {})
    in_image = environment_of(container.image.get("Config"))
    added = {}
    for name, value in environment_of(container.inspected["Config"]).items():
        if name in PROXY_VARIABLES and name not in in_files and value != in_image.get(name):
            added[name] = value
    return added


def _is_built_as(image_name: str, service: str, containers: Sequence[ServiceContainer]) -> bool:
    """Returns whether the Docker Compose that has made the ``containers`` names the service's built image
    ``image_name``, which is ``PROJECT_SERVICE``.

    That is so if a container of the service runs an image of that name, or if Docker Compose 1 has made the
    service's containers. If the service has none, the project's other containers decide.
    """
    own = [container for container in containers if container.service == service]
    if any(with_tag(container.inspected["Config"]["Image"]) == with_tag(image_name) for container in own):
        return True
    return all(is_of_compose_1(container.listed) for container in own or containers) and bool(containers)


def with_kept_settings(project: Project, settings: KeptSettings) -> Project:
    """Returns the project with ``settings`` added to its services. Values in the Compose files win."""

    def completed(services: Mapping[str, Config]) -> dict[str, Config]:
        return {key: _completed_service(project, key, service, settings) for key, service in services.items()}

    model = {**project.model, "services": completed(project.model["services"])}
    return project._replace(model=model, disabled=completed(project.disabled))


def _completed_service(project: Project, key: str, service: Config, settings: KeptSettings) -> Config:
    completed = dict(service)
    if key in settings.images and not service.get("image"):
        completed["image"] = settings.images[key]
    if proxies := settings.proxies.get(key, settings.default_proxies):
        completed["environment"] = {**proxies, **service.get("environment", {})}
    if settings.default_proxies and "build" in service:
        arguments = {**settings.default_proxies, **service["build"].get("args", {})}
        completed["build"] = {**service["build"], "args": arguments}
    if key in settings.constraints and _uses_host(service):
        deploy = service.get("deploy", {})
        placement = {**deploy.get("placement", {}), "constraints": [settings.constraints[key]]}
        completed["deploy"] = {**deploy, "placement": placement}
    if key in settings.port_addresses:
        completed = with_port_address(project, completed, settings.port_addresses[key])
    return completed
