"""Translates a project's networks, and the names by which services are found on them. Pure."""

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import check_at, picked
from pyswarm.cli.composefile.convert.stack import PREDEFINED_NETWORKS
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.stack.support import NETWORK_OPTIONS
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.object_names import MAX_NETWORK_NAME_CHARS, check_alias, check_network_name
from pyswarm.common.network.interfaces import INTERFACE_OPTION

#: The option of a bridge network that names the address on which ports are published, unless a port names its own.
BINDING_OPTION = "com.docker.network.bridge.host_binding_ipv4"
#: Options that isolate containers when they are false. Ignoring them would allow what the author forbade.
_TRAFFIC_SWITCHES = ("com.docker.network.bridge.enable_icc", "com.docker.network.bridge.enable_ip_masquerade")

#: The aliases that ``links`` ask for, by the linked service and the key of the network.
Links = dict[tuple[str, str], list[str]]


def network(key: str, given: Config, notices: Notices) -> Config:
    """Translates the top-level network ``key`` of a Compose file into an overlay network, still without its
    addresses. An external network keeps only its ``name`` and ``external``.

    Raises InvalidValue for what a swarm cannot do.
    """
    if given.get("external"):
        return picked(given, ("name", "external"))
    _check_name(key, given["name"])
    found = picked(given, ("name", "internal", "attachable", "labels"))
    driver = given.get("driver", "")
    if driver not in ("", "bridge", "overlay"):
        text = f'"{driver}" is not supported in a swarm: use an overlay network, or network_mode: host'
        raise InvalidValue(text, "networks", key, "driver")
    if given.get("enable_ipv4") is False:
        raise InvalidValue(
            "not supported in a swarm: overlay networks have IPv4 only", "networks", key, "enable_ipv4"
        )
    if driver == "bridge":
        notices.declare("bridge", f"network {key}")
    if driver != "overlay":
        # Any container may join a bridge.
        found["attachable"] = True
    return {**found, "driver_opts": _options(key, given, notices)}


def _check_name(key: str, name: str) -> None:
    """Raises InvalidValue unless the network ``key`` may have this name, which by default is ``PROJECT_KEY``."""
    room = MAX_NETWORK_NAME_CHARS - len(f"_{key}")
    if len(name) > MAX_NETWORK_NAME_CHARS and name.endswith(f"_{key}") and room > 0:
        text = (
            f'the name "{name}" has more than {MAX_NETWORK_NAME_CHARS} characters: shorten the project\'s name to '
            f"{room} characters, or give the network a shorter name"
        )
        raise InvalidValue(text, "networks", key, "name")
    check_at(check_network_name, name, "networks", key, "name")


def _options(key: str, given: Config, notices: Notices) -> dict[str, str]:
    """Returns those of a Compose network's ``driver_opts`` that overlay networks support, and adds a notice to the
    user for unknown options. Raises InvalidValue if the bridge option ``enable_icc`` or ``enable_ip_masquerade``
    is false, because an overlay network cannot isolate containers in that way.
    """
    options = given.get("driver_opts", {})
    for option, value in options.items():
        if option in _TRAFFIC_SWITCHES and value.lower() in ("false", "f", "0"):
            text = "not supported in a swarm: isolate services with separate networks, or with internal: true"
            raise InvalidValue(text, "networks", key, "driver_opts", option)
        if option not in (*NETWORK_OPTIONS, *_TRAFFIC_SWITCHES, BINDING_OPTION):
            notices.declare("network-option", f"network {key}", option=option)
    return picked(options, NETWORK_OPTIONS)


def network_mode(name: str, model: Config, notices: Notices) -> str:
    """Returns the network mode, such as ``host`` or ``none``, that the service uses instead of overlay networks,
    or "" if it has none. The mode is the service's ``network_mode``, or the name of its only network if Docker
    Engine predefines that network.

    Raises InvalidValue for ``network_mode: container:NAME``. Other unknown modes are returned unchecked.
    """
    service = model["services"][name]
    mode = str(service.get("network_mode", ""))
    if mode.startswith("container:"):
        text = f'"{mode}" is not supported in a swarm: put both services into one project, and write service:NAME'
        raise InvalidValue(text, "services", name, "network_mode")
    names = [model["networks"][key].get("name") for key in service.get("networks", {})]
    if len(names) == 1 and names[0] in PREDEFINED_NETWORKS:
        mode = names[0]
    if mode not in ("", "none"):
        notices.declare("host-network", name, mode=mode)
    return "bridge" if mode == "default" else mode


def links(project: Project, notices: Notices) -> Links:
    """Returns the network aliases that the services' ``links`` ask for, by the linked service and the network's
    name in the file. Raises InvalidValue if two linked services that are both selected share no network.

    The links of services that profiles or the command line have left out count too, so that starting a service
    alone does not change its aliases.
    """
    services = project.model["services"]
    found: Links = {}
    for name, service in {**project.disabled, **services}.items():
        for link in service.get("links", []):
            target, _, alias = link.partition(":")
            if target not in services:
                continue
            shared = service.get("networks", {}).keys() & services[target].get("networks", {}).keys()
            if not shared and name in services:
                text = f"a link to {target} needs a network that both services are on"
                raise InvalidValue(text, "services", name, "links")
            has_alias = alias not in ("", target)
            # A move from Docker Compose also keeps the short names that a link has added, such as db-1.
            if has_alias or project.moved_in is not None:
                notices.declare("links", name)
            if has_alias:
                for key in shared:
                    found.setdefault((target, key), []).append(alias)
    return found


def attachments(
    name: str, services: dict[str, Config], further_aliases: dict[str, list[str]], notices: Notices
) -> dict[str, Config]:
    """Returns the aliases and driver options of the service ``name`` on each of its networks, by the network's
    name in the Compose file.

    Its ``container_name`` and the ``further_aliases``, which are by network too, become aliases, and an
    ``interface_name`` becomes a driver option. Raises InvalidValue.
    """
    service, found = services[name], {}
    for key, settings in service.get("networks", {}).items():
        given = settings or {}
        aliases = [*given.get("aliases", []), *further_aliases.get(key, [])]
        if service.get("container_name", name) != name:
            notices.declare("container-name", name)
            aliases.append(service["container_name"])
        for alias in (name, *aliases):
            check_at(check_alias, alias, "services", name, "networks", key, "aliases")
        found[key] = {**picked(given, ("driver_opts",)), "aliases": sorted(set(aliases) - {name})}
        if interface := given.get("interface_name"):
            found[key]["driver_opts"] = {**given.get("driver_opts", {}), INTERFACE_OPTION: interface}
    return found
