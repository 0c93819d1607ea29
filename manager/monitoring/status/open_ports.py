"""Finds the published ports that everybody may reach, but probably should not, for the status. Pure."""

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import IPV4_ONLY_LABEL, IPV6_ONLY_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.domains.labels import labels_of, protection_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.domain_bypass import BYPASS_REMEDY, bypassing_ports_of, image_ports_of
from pyswarm.common.services.port_families import mesh_ports, parse_ports
from pyswarm.common.services.published_ports import OPEN_PORT_REMEDY, open_databases
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Service
from pyswarm.common.types.status import OpenPort
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.failures import Explanation
from pyswarm.manager.monitoring.status.wording import sentence

MAX_OPEN_PORTS = 50


def open_ports(view: View) -> tuple[OpenPort, ...]:
    """Returns up to ``MAX_OPEN_PORTS`` published TCP ports that are open to every client and lead to the default
    port of a well-known database server, sorted by service. Stopped services are left out, as they answer nobody.
    """
    found: set[OpenPort] = set()
    for service in view.services.values():
        if service.stopped is not None:
            continue
        for port, database in open_databases(service.endpoint):
            number = port.published_port or port.target_port
            found.add(OpenPort(service=service.spec.name, port=number, database=database, remedy=OPEN_PORT_REMEDY))
    return tuple(sorted(found, key=lambda open_port: (open_port.service, open_port.port))[:MAX_OPEN_PORTS])


def bypassed_protection(view: View, service: Service) -> Explanation | None:
    """Returns an explanation if a published port bypasses the password or the list of clients of a running
    service's domains. Returns None otherwise.
    """
    tasks = view.tasks.by_service(service.id) if service.endpoint.domain_options.is_protected else []
    if not any(task.is_serving for task in tasks):
        return None
    if not (ports := bypassing_ports_of(service, image_ports_of(tasks))):
        return None
    numbers = abridged([str(port.published_port or port.target_port) for port in ports])
    return Explanation(
        "publishes a port that bypasses the protection of its domains",
        f"Clients of port {numbers} are not checked against {' and '.join(protection_of(service.spec))}.",
        sentence(BYPASS_REMEDY),
    )


def ignored_label(service: Service) -> Explanation | None:
    """Returns an explanation if a service has a label that limits who reaches its ports, which an earlier release
    has stored without applying it. Returns None otherwise.
    """
    return _ignored_allowlist(service) or _unreadable_family_label(service)


def _unreadable_family_label(service: Service) -> Explanation | None:
    if not mesh_ports(service.spec):
        return None
    for label, closed_version in ((IPV4_ONLY_LABEL, "IPv6"), (IPV6_ONLY_LABEL, "IPv4")):
        try:
            parse_ports(label, service.spec.labels.get(label, ""))
        except InvalidArgument:
            return Explanation(
                f"has a label {label} that is not understood",
                f"An earlier release of pyswarm has stored the value {excerpt(service.spec.labels[label])}. "
                "While the swarm has --ipv6-ports on, all of the service's ports in the routing mesh are closed "
                f"over {closed_version}.",
                "Give the label published ports, such as 25,53/udp,8000-8010/tcp.",
                (
                    command_line(
                        "pyswarm service update", option("--label-add", f"{label}=PORTS"), service.spec.name
                    ),
                ),
            )
    return None


def _ignored_allowlist(service: Service) -> Explanation | None:
    endpoint = service.endpoint
    if (
        endpoint.ports_allow
        or not endpoint.ports
        or not labels_of(service.spec).get(PORTS_ALLOW_LABEL, "").strip()
    ):
        return None
    return Explanation(
        "publishes its ports to everybody",
        f"An earlier release of pyswarm has stored the label {PORTS_ALLOW_LABEL} without applying it.",
        "Any update of the service applies the label.",
        (command_line("pyswarm service update", service.spec.name),),
    )
