"""Translates a Compose project into a stack, the API specs to deploy in a swarm. What a swarm cannot do is refused
here, or is left out with a notice to the user. The managers may refuse more when the stack is deployed.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.cli.composefile.cluster import networks, scheduling, secrets_configs, sidecars
from pyswarm.cli.composefile.cluster.addresses import SwarmNetwork, add_addresses
from pyswarm.cli.composefile.cluster.braces import escape_braces
from pyswarm.cli.composefile.cluster.builds import builds_of
from pyswarm.cli.composefile.cluster.keys import check_keys
from pyswarm.cli.composefile.cluster.mounts.data_files import DeployedFiles
from pyswarm.cli.composefile.cluster.mounts.storage import ProjectStorage
from pyswarm.cli.composefile.cluster.mounts.translate import add_mounts
from pyswarm.cli.composefile.cluster.notices import Notices, ProjectNotice, notice_lines
from pyswarm.cli.composefile.cluster.old_names import add_replica_names, old_names_of
from pyswarm.cli.composefile.cluster.own_names import declare_numbered_names, resolve_own_names
from pyswarm.cli.composefile.cluster.ports import asks_mesh_for_ipv6, family_labels, ports
from pyswarm.cli.composefile.cluster.process import process
from pyswarm.cli.composefile.cluster.resources import host_limits, resources
from pyswarm.cli.composefile.cluster.start_order import declare_waits
from pyswarm.cli.composefile.cluster.updates import update_labels
from pyswarm.cli.composefile.cluster.values import has_health_check, picked
from pyswarm.cli.composefile.convert.clashes import check_ports
from pyswarm.cli.composefile.convert.host import NeededPermission, needs
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.convert.stack import Stack, stack_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.engine_socket import KEEP_LABEL
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.labels import MOVED_IN_LABEL, PROJECT_LABEL

_RESOLVE_IMAGE = {"": "changed", "missing": "changed", "always": "always", "never": "never", "build": "never"}


class Translation(NamedTuple):
    """A Compose project translated into a stack, with what ``compose up`` needs to deploy it.

    - ``resolve_image`` says for each service, by its name in the swarm, when to ask a registry for a digest, as
      ``stack deploy --resolve-image`` does.
    - ``findings`` are the notices that tell the user where the swarm differs from Docker Compose.
    - ``needs`` has permissions, such as for bind mounts, that the swarm must allow its services. The managers may
      ask for more.
    - ``storage`` describes the project's volumes and bind mounts.
    """

    stack: Stack
    resolve_image: dict[str, str]
    findings: tuple[ProjectNotice, ...]
    needs: list[NeededPermission]
    storage: ProjectStorage
    #: The keys of the services that publish a port of the routing mesh on ``[::]``.
    ipv6_services: tuple[str, ...] = ()
    #: The services, by their names in the swarm, whose specs have the image that ``--move-in`` keeps.
    pinned_services: frozenset[str] = frozenset()

    @property
    def notices(self) -> list[str]:
        """All ``findings``, with one line for each cause."""
        return notice_lines(self.findings)


def translate(
    project: Project,
    known_networks: Mapping[str, SwarmNetwork] | None = None,
    kept_restarts: Mapping[str, str] | None = None,
    deployed_files: DeployedFiles | None = None,
) -> Translation:
    """Translates a Compose project into a stack that does in a swarm, as far as possible, what the project does on
    one host. Raises CliError for an invalid value, and for a setting that a swarm can neither apply nor ignore.

    ``known_networks`` is what the swarm says about the project's networks. Without it, all count as new.
    ``kept_restarts`` has the restart conditions that services have brought from a stack, by their names in the
    swarm. Without ``deployed_files``, all mounted files count as new.
    """
    notices = Notices()
    try:
        check_keys(project.model, notices)
        config = _config(project, kept_restarts or {}, notices)
        add_addresses(project, config, known_networks or {}, notices)
        storage = add_mounts(project, config, deployed_files or DeployedFiles(), notices)
        stack = stack_of(project.name, config)
    except InvalidValue as exc:
        raise project.error(*(int(key) if key.isdecimal() else key for key in exc.keys), message=str(exc)) from exc
    check_ports(config, [project.source])
    specs = {spec["Name"]: spec for spec in stack.services}
    for name, service in config["services"].items():
        escape_braces(name, specs[service["name"]], notices)
    # A registry's image of the same name must not replace the project's own, also for services that only share it.
    built = {build.image for build in builds_of(project)}
    resolve_image = {}
    for name, service in project.model["services"].items():
        is_built = with_tag(project.image_of(name)) in built
        policy = "never" if is_built else _resolve_image(name, service, notices)
        resolve_image[service_name(project.name, name)] = policy
    ipv6_services = [name for name, service in config["services"].items() if asks_mesh_for_ipv6(service["ports"])]
    return Translation(stack, resolve_image, tuple(notices), needs(config), storage, tuple(ipv6_services))


def _config(project: Project, kept_restarts: Mapping[str, str], notices: Notices) -> Config:
    """Returns the Compose project as a dict in the form of a loaded stack file, with its services, networks,
    volumes, secrets and configs. The services have no mounts yet.
    """
    model = project.model
    services = model["services"]
    _check_names(project)
    jobs, linked = scheduling.awaited(project), networks.links(project, notices)
    config: Config = {
        "services": {name: _service(project, name, jobs, linked, kept_restarts, notices) for name in services},
        "networks": {
            key: networks.network(key, given, notices) for key, given in model.get("networks", {}).items()
        },
        "volumes": model.get("volumes", {}),
    }
    for kind in secrets_configs.KINDS:
        config[kind] = secrets_configs.objects(kind, project)
    return config


def _check_names(project: Project) -> None:
    """Raises InvalidValue if two services would get the same name in the swarm."""
    owners: dict[str, str] = {}
    for name in project.model["services"]:
        in_swarm = service_name(project.name, name)
        if (owner := owners.setdefault(in_swarm, name)) != name:
            raise InvalidValue(f"would be called {in_swarm}, as {owner} is: rename one of them", "services", name)


def _service(
    project: Project,
    name: str,
    jobs: set[str],
    linked: networks.Links,
    kept_restarts: Mapping[str, str],
    notices: Notices,
) -> Config:
    """Returns the Compose service ``name`` as a dict in the form of a service of a loaded stack file, still
    without its mounts.

    ``jobs`` are the services that run to completion because others wait for that, and ``linked`` has the network
    aliases from ``links``.
    """
    services = project.model["services"]
    service = services[name]
    notices.declare_affecting(name, service)
    mode, owner = _network_mode(project, name, jobs, notices)
    deploy = scheduling.deploy(
        name, service, jobs, notices, kept_restarts.get(service_name(project.name, name), "")
    )
    deploy["labels"] = {**deploy.get("labels", {}), PROJECT_LABEL: project.name}
    deploy["labels"] |= update_labels(project, name, deploy)
    if project.moved_in is not None:
        deploy["labels"][MOVED_IN_LABEL] = project.name
    had_socket = project.moved_in is not None and name in project.moved_in.socket_users
    if had_socket and KEEP_LABEL not in service.get("labels", {}):
        # The service keeps its engine's socket. The swarm's API would give it all hosts and secrets, which the
        # user has never allowed.
        deploy["labels"].setdefault(KEEP_LABEL, "true")
    old_names = old_names_of(project, name)
    aliases = {key: [*linked.get((name, key), ()), *names] for key, names in old_names.aliases.items()}
    translated = {
        **picked(service, ("restart",)),
        **process(name, service, notices),
        **host_limits(name, service),
        **secrets_configs.references(service),
        "name": service_name(project.name, name),
        "image": project.image_of(name),
        "deploy": {**deploy, "resources": resources(name, service, notices)},
        "depends_on": scheduling.depends_on(name, services, notices),
        "network_mode": mode,
        "network_service": service_name(project.name, owner) if owner else "",
        "networks": {} if mode else networks.attachments(name, services, aliases, notices),
        "ports": ports(name, project.model, mode, notices),
    }
    translated["deploy"]["labels"] |= family_labels(translated["ports"])
    declare_waits(name, translated["depends_on"], owner, services, notices)
    secrets_configs.declare_differences(project, name, notices)
    if project.moved_in is None:
        declare_numbered_names(project, name, translated, notices)
    resolve_own_names(name, translated, notices)
    add_replica_names(name, service, translated, old_names.replica_names, notices)
    return translated


def _network_mode(project: Project, name: str, jobs: set[str], notices: Notices) -> tuple[str, str]:
    """Returns the service's network mode, such as ``host``, and the name of the service whose network namespace it
    joins. Each is "" if there is none.

    For ``network_mode: service:NAME`` the mode is ``none``, except that the result is ``("host", "")`` if the
    service that owns the namespace has ``network_mode: host``.
    """
    services = project.all_services
    if (owner := sidecars.owner_of(name, services)) == name:
        return networks.network_mode(name, project.model, notices), ""
    sidecars.check_sidecar(name, owner, services, jobs)
    if services[owner].get("network_mode") == "host":
        notices.declare("sidecar-on-host-network", name, owner=owner)
        return "host", ""
    if not has_health_check(services[owner]):
        notices.declare("unchecked-sidecar-owner", owner)
    return "none", owner


def always_pulls(service: Config) -> bool:
    """Returns whether the service's ``pull_policy`` has every ``up`` look for a newer image."""
    return _RESOLVE_IMAGE.get(service.get("pull_policy", ""), "always") == "always"


def _resolve_image(name: str, service: Config, notices: Notices) -> str:
    """Returns the value of ``--resolve-image`` that comes closest to the service's ``pull_policy``."""
    policy = service.get("pull_policy", "")
    if policy == "never":
        notices.declare("never-pull", name)
    if policy not in _RESOLVE_IMAGE:
        notices.declare("pull-interval", name, policy=policy)
    return _RESOLVE_IMAGE.get(policy, "always")
