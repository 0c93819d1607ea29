"""Warns about a service that relies on the name of an interface which its tasks do not get. Pure."""

from pyswarm.common.network.interfaces import (
    EGRESS_KEY,
    FIRST_NAMING_ENGINE,
    INTERFACE_OPTION,
    interface_names,
    mentions_eth0,
    needs_egress,
)
from pyswarm.common.types import Service
from pyswarm.manager.consensus.state import View


def interface_warnings(view: View, service: Service, before: Service | None) -> list[str]:
    """Returns the warnings for a service that is new, or whose tasks get new settings."""
    template = service.spec.task_template
    if before is not None and before.spec.task_template == template:
        return []
    attached = [
        (network, attachment.driver_opts)
        for attachment in template.networks
        if (network := view.networks.get(attachment.target)) is not None
    ]
    options = {network.spec.name: given for network, given in attached}
    if any(given.get(INTERFACE_OPTION) for given in options.values()) and _has_older_engine(view):
        return [
            f"service {service.spec.name} names an interface, which only Docker Engine {FIRST_NAMING_ENGINE} and "
            "later apply; upgrade the engines on the service's hosts"
        ]
    has_ports = bool(service.spec.endpoint_spec and service.spec.endpoint_spec.ports)
    egress = needs_egress((network.spec.internal for network, _ in attached), has_ports=has_ports)
    names = interface_names(options, egress=egress)
    if not options or names.pop(EGRESS_KEY, "") != "eth0" or not _mentions_eth0(service):
        return []
    on_networks = ", and ".join(f"network {network} is on {name}" for network, name in names.items())
    return [
        f"service {service.spec.name} names eth0, which carries only the traffic to and from the outside; "
        + on_networks
    ]


def _has_older_engine(view: View) -> bool:
    majors = (node.description.engine.engine_version.partition(".")[0] for node in view.nodes.values())
    return any(major.isdecimal() and int(major) < FIRST_NAMING_ENGINE for major in majors)


def _mentions_eth0(service: Service) -> bool:
    container = service.spec.task_template.container_spec
    return mentions_eth0((*container.command, *container.args, *container.env))
