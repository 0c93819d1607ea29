"""Converts a loaded stack file or translated Compose project to the networks, secrets, configs and services of
Docker's API. Pure.

The same configuration always gives the same specs, so that deploying them again causes no needless update.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.stack_objects import check_stack_name_not_empty
from pyswarm.cli.composefile.convert.container import container
from pyswarm.cli.composefile.convert.domains import check_domains, domain_labels
from pyswarm.cli.composefile.convert.host import apply_plain_options, dependencies, engine_network, host_options
from pyswarm.cli.composefile.convert.names import labelled, scoped
from pyswarm.cli.composefile.convert.optional import or_none
from pyswarm.cli.composefile.convert.references import DEFAULT_NETWORK
from pyswarm.cli.composefile.convert.schedule import schedule_labels
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, InvalidValue, Value, position_of
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.json_objects import without_empty, without_none
from pyswarm.cli.shared.units import parse_cpus
from pyswarm.cli.specs.mode import mode_with
from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.docker.labels import IMAGE_LABEL
from pyswarm.common.docker.object_names import MAX_SERVICE_NAME_CHARS, max_service_name_chars
from pyswarm.common.services.known_labels import CANARY_LABELS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import FileSpec, IPAMConfig, NetworkSpec
    from pyswarm.cli.api.types.specs import (
        GenericResource,
        Limits,
        NetworkAttachmentConfig,
        Placement,
        PlacementPreference,
        PortConfig,
        ResourceRequirements,
        Resources,
        RestartPolicy,
        ServiceMode,
        ServiceSpec,
        TaskSpec,
        UpdateConfig,
    )

#: The names of the networks that every engine has, and ``default``, which stands for ``bridge``. Containers have
#: no aliases on them.
PREDEFINED_NETWORKS = ("bridge", "host", "none", "default")
_RESTART = re.compile(r"(no|always|unless-stopped|on-failure)(?::([0-9]+))?")
_NAME_CHARS = re.compile(r"[-_a-zA-Z0-9]+")


class FileObject(NamedTuple):
    """A secret or config of a stack, called ``key`` in the stack's files.

    ``spec`` is its spec without the content, which is in the file ``path``. If ``path`` is empty, ``data`` is the
    content. In a Compose project, it comes from the key ``content``, from a variable, or from bind-mounted files
    that are sent as secrets.
    """

    key: str
    spec: FileSpec
    path: str
    data: bytes = b""


class Stack(NamedTuple):
    """All objects of a stack, as specs of Docker's API. Services refer to networks, secrets and configs by name.

    ``external_networks`` and ``external_files`` must exist in the swarm already. The first has names, and the
    second pairs of a kind (``secret`` or ``config``) and a name.
    """

    name: str
    networks: list[NetworkSpec]
    external_networks: list[str]
    external_files: list[tuple[str, str]]
    secrets: list[FileObject]
    configs: list[FileObject]
    services: list[ServiceSpec]


def convert(name: str, config: Config, files: list[Value]) -> Stack:
    """Converts the merged content of stack files (``config``) to the API specs of the stack called ``name``.
    Raises CliError, which for a wrong value names its file and line in the parsed ``files``.
    """
    try:
        return stack_of(name, config)
    except InvalidValue as exc:
        raise ComposeError(position_of(files, *exc.keys), ".".join(exc.keys), str(exc)) from exc


def stack_of(name: str, config: Config) -> Stack:
    """Converts the merged content of stack or Compose files (``config``) to the API specs of the stack called
    ``name``. Raises InvalidValue for a wrong value, or CliError for an invalid stack name.
    """
    check_name(name)
    check_domains(config["services"])
    networks = config.get("networks", {})
    used = sorted({network for service in config["services"].values() for network in _networks_of(service)})
    return Stack(
        name=name,
        networks=[
            _network(name, key, networks.get(key, {})) for key in used if not _is_external(networks.get(key))
        ],
        external_networks=[networks[key]["name"] for key in used if _is_external(networks.get(key))],
        external_files=_external_files(config),
        secrets=_file_objects(name, config.get("secrets", {})),
        configs=_file_objects(name, config.get("configs", {})),
        services=[_service(name, key, service, config) for key, service in config["services"].items()],
    )


def check_name(name: str) -> None:
    """Raises CliError for a stack name that cannot be the beginning of service names."""
    check_stack_name_not_empty(name)
    if rule := _broken_name_rule(name, MAX_SERVICE_NAME_CHARS - 1):
        raise CliError(f'invalid stack name: "{name}": {rule}')


def _broken_name_rule(name: str, max_chars: int) -> str:
    """Returns the first rule for the names of stacks and services that the name breaks, or an empty string."""
    if not _NAME_CHARS.fullmatch(name):
        return "only a-z, A-Z, 0-9, - and _ are allowed"
    if name.strip("-_") != name:
        return "it must begin and end with a letter or a digit"
    if len(name) > max_chars:
        return f"it has {len(name)} characters, at most {max_chars} are allowed"
    return ""


def _is_external(network: Config | None) -> bool:
    return network is not None and "external" in network


def _networks_of(service: Config) -> dict[str, Config | None]:
    """Returns the service's networks with their settings: the default network if it lists none, and none with
    ``network_mode``.
    """
    if service.get("network_mode"):
        return {}
    return service.get("networks") or {DEFAULT_NETWORK: None}


def _network(stack: str, key: str, network: Config) -> NetworkSpec:
    ipam = network.get("ipam", {})
    return {
        "Name": scoped(stack, key, network),
        "CheckDuplicate": True,
        "Driver": network.get("driver", "overlay"),
        "Internal": network.get("internal", False),
        "Attachable": network.get("attachable", False),
        "IPAM": {
            "Driver": ipam.get("driver", "default"),
            "Config": [_pool(pool) for pool in ipam.get("config", []) if "subnet" in pool],
        },
        "Options": network.get("driver_opts", {}),
        "Labels": labelled(stack, network.get("labels")),
    }


def _pool(pool: Config) -> IPAMConfig:
    given = or_none(pool)
    config: IPAMConfig = {
        "Subnet": given["subnet"],
        "Gateway": given["gateway"],
        "IPRange": given["ip_range"],
        "AuxiliaryAddresses": given["aux_addresses"],
    }
    return without_none(config)


def _external_files(config: Config) -> list[tuple[str, str]]:
    """Returns the kind and name of each external secret and config that a service uses, sorted."""
    external = set()
    for kind in ("secrets", "configs"):
        for service in config["services"].values():
            for reference in service.get(kind, []):
                definition = config[kind][reference["source"]]
                if "external" in definition:
                    external.add((kind.removesuffix("s"), definition["name"]))
    return sorted(external)


def _file_objects(stack: str, objects: dict[str, Config]) -> list[FileObject]:
    return [
        FileObject(key, _file_spec(stack, key, obj), obj.get("file", ""), obj.get("content", b""))
        for key, obj in sorted(objects.items())
        if "external" not in obj
    ]


def _file_spec(stack: str, key: str, obj: Config) -> FileSpec:
    spec: FileSpec = {"Name": scoped(stack, key, obj), "Labels": labelled(stack, obj.get("labels"))}
    return {**spec, "Templating": {"Name": obj["template_driver"]}} if obj.get("template_driver") else spec


def _service(stack: str, key: str, service: Config, config: Config) -> ServiceSpec:
    name = scoped(stack, key, service)
    deploy = service.get("deploy", {})
    if rule := _broken_name_rule(name, max_service_name_chars(deploy.get("labels", {}))):
        raise InvalidValue(f'the service cannot be called "{name}": {rule}', "services", key)
    image = service.get("image", "")
    if not image:
        raise InvalidValue(f"invalid image reference for service {key}: no image specified", "services", key)
    if not is_image_reference(image):
        raise InvalidValue(f'invalid image reference: "{image[:200]}"', "services", key, "image")
    if schedule := schedule_labels(key, service):
        deploy = {**deploy, "mode": deploy.get("mode", "replicated").removesuffix("-job") + "-job"}
    template: TaskSpec = {
        "ContainerSpec": container(stack, key, service, config),
        "Resources": _resources(deploy.get("resources", {})),
        "Networks": _attachments(stack, key, service, config.get("networks", {})),
    }
    if placement := _placement(deploy.get("placement", {})):
        template["Placement"] = placement
    if "logging" in service:
        logging = service["logging"]
        template["LogDriver"] = {"Name": logging.get("driver", ""), "Options": logging.get("options", {})}
    if options := host_options(key, service):
        template["Pyswarm"] = options
    apply_plain_options(template, key, service)
    canary = {label: value for label, value in service.get("labels", {}).items() if label in CANARY_LABELS}
    domains = domain_labels(stack, service, config.get("secrets", {}))
    spec: ServiceSpec = {
        "Name": name,
        "Labels": {**canary, **labelled(stack, deploy.get("labels")), **domains, **schedule, IMAGE_LABEL: image},
        "TaskTemplate": template,
        "Mode": _mode(key, deploy),
        "EndpointSpec": {
            "Mode": deploy.get("endpoint_mode", "").lower(),
            "Ports": _ports(service.get("ports", [])),
        },
    }
    policy = _restart_policy(key, service)
    if policy is not None:
        spec["TaskTemplate"]["RestartPolicy"] = policy
    if "update_config" in deploy:
        spec["UpdateConfig"] = _update_config(deploy["update_config"])
    if "rollback_config" in deploy:
        spec["RollbackConfig"] = _update_config(deploy["rollback_config"])
    if depends_on := dependencies(stack, service, config["services"]):
        spec["Pyswarm"] = {"DependsOn": depends_on}
    return spec


def _mode(key: str, deploy: Config) -> ServiceMode:
    mode, replicas = deploy.get("mode", "replicated"), deploy.get("replicas")
    if mode in ("global", "global-job") and replicas is not None:
        text = "replicas can only be used with replicated or replicated-job mode"
        raise InvalidValue(text, "services", key, "deploy", "replicas")
    return mode_with(mode, 1 if mode == "replicated" and replicas is None else replicas)


def _placement(placement: Config) -> Placement:
    preferences: list[PlacementPreference] = [
        {"Spread": {"SpreadDescriptor": preference.get("spread", "")}}
        for preference in placement.get("preferences", [])
    ]
    found: Placement = {
        "Constraints": placement.get("constraints", []),
        "Preferences": preferences,
        "MaxReplicas": placement.get("max_replicas_per_node", 0),
    }
    return without_empty(found)


def _attachments(
    stack: str, key: str, service: Config, networks: dict[str, Config]
) -> list[NetworkAttachmentConfig]:
    """Returns the service's network attachments for the API, with their aliases, sorted by network."""
    if mode := engine_network(key, service):
        return [{"Target": mode}]
    attachments = []
    for network, settings in _networks_of(service).items():
        target = scoped(stack, network, networks.get(network))
        aliases = list((settings or {}).get("aliases", []))
        if target not in PREDEFINED_NETWORKS:
            # Within a stack, services find each other by their short names.
            aliases.append(key)
        attachment: NetworkAttachmentConfig = {"Target": target, "Aliases": aliases}
        if options := (settings or {}).get("driver_opts"):
            attachment["DriverOpts"] = options
        # Only the translation of a Compose project sets this key. Stack files ignore ``ipv4_address``.
        if address := (settings or {}).get("fixed_address"):
            attachment["IPv4Address"] = address
        attachments.append(attachment)
    return sorted(attachments, key=lambda attachment: attachment["Target"])


def _ports(ports: list[Config]) -> list[PortConfig]:
    return sorted(
        map(_port, ports), key=lambda p: (p["PublishedPort"], p["TargetPort"], p["Protocol"], p["PublishMode"])
    )


def _port(port: Config) -> PortConfig:
    found: PortConfig = {
        "Protocol": port.get("protocol", "tcp"),
        "TargetPort": port["target"],
        "PublishedPort": port.get("published", 0),
        "PublishMode": port.get("mode", "ingress"),
    }
    if "host_ip" in port:
        found["HostIP"] = port["host_ip"]
    return found


def _resources(resources: Config) -> ResourceRequirements:
    limited, reserved = resources.get("limits", {}), resources.get("reservations", {})
    limits: Limits = {
        "NanoCPUs": _nano_cpus(limited),
        "MemoryBytes": limited.get("memory", 0),
        "Pids": limited.get("pids", 0),
    }
    reservations: Resources = {
        "NanoCPUs": _nano_cpus(reserved),
        "MemoryBytes": reserved.get("memory", 0),
        "GenericResources": [_generic_resource(resource) for resource in reserved.get("generic_resources") or ()],
    }
    found: ResourceRequirements = {"Limits": without_empty(limits), "Reservations": without_empty(reservations)}
    found = without_empty(found)
    if "swap" in resources:
        found["SwapBytes"] = resources["swap"]
    if "swappiness" in resources:
        found["MemorySwappiness"] = resources["swappiness"]
    return found


def _nano_cpus(amounts: Config) -> int:
    return parse_cpus(amounts["cpus"]) if "cpus" in amounts else 0


def _generic_resource(resource: Config) -> GenericResource:
    discrete = resource.get("discrete_resource_spec", {})
    return {"DiscreteResourceSpec": {"Kind": discrete.get("kind", ""), "Value": discrete.get("value", 0)}}


def _restart_policy(key: str, service: Config) -> RestartPolicy | None:
    """Returns the API's restart policy from ``deploy.restart_policy``, or else from ``restart``. None leaves the
    swarm's default, which is also the result for ``restart: "no"``. Raises InvalidValue.
    """
    policy = service.get("deploy", {}).get("restart_policy")
    if policy is not None:
        given = or_none(policy)
        fields: RestartPolicy = {
            "Condition": given["condition"],
            "Delay": given["delay"],
            "MaxAttempts": given["max_attempts"],
            "Window": given["window"],
        }
        return without_none(fields)
    restart = service.get("restart", "")
    if not restart:
        return None
    # This key is meant for single engines; docker uses it where deploy has no policy.
    match = _RESTART.fullmatch(restart)
    if match is None or (match[2] and match[1] != "on-failure"):
        raise InvalidValue(
            f'invalid restart policy "{restart}": it must be no, always, unless-stopped or on-failure[:TIMES]',
            "services",
            key,
            "restart",
        )
    if match[1] == "no":
        return None
    attempts: RestartPolicy = {"MaxAttempts": int(match[2])} if int(match[2] or 0) else {}
    return {"Condition": "on-failure" if match[1] == "on-failure" else "any", **attempts}


def _update_config(config: Config) -> UpdateConfig:
    return {
        "Parallelism": config.get("parallelism", 1),
        "Delay": config.get("delay", 0),
        "FailureAction": config.get("failure_action", "pause"),
        "Monitor": config.get("monitor", 0) or 5 * 10**9,
        "MaxFailureRatio": config.get("max_failure_ratio", 0),
        "Order": config.get("order", "stop-first"),
    }
