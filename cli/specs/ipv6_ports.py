"""The swarm's setting for published ports over IPv6: its place in the spec, and what changing it does. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.labels import DUAL_STACK_LABEL
from pyswarm.common.domains.labels import read_labels
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import UNKNOWN_PORT, PortFamilies
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, SwarmSpec
    from pyswarm.cli.api.types.specs import PortConfig, ServiceSpec

#: The command that turns the setting on, for use inside a sentence.
TURN_ON_IPV6_PORTS = quoted_command("pyswarm swarm update --ipv6-ports")


def apply_ipv6_ports(spec: SwarmSpec, is_on: bool | None) -> None:
    """Turns published ports over IPv6 on or off in a swarm's spec, in place. Does nothing if ``is_on`` is None."""
    if is_on is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "IPv6Ports": is_on}


def has_ipv6_ports(spec: SwarmSpec) -> bool:
    """Returns whether a swarm's spec says that published ports answer over IPv6."""
    return bool((spec.get("Pyswarm") or {}).get("IPv6Ports"))


def relayed_smtp_ports(spec: ServiceSpec, *, is_on: bool) -> list[tuple[int, int]]:
    """Returns the published number and the target of each port 25 in a service's spec that other hosts reach over
    IPv6. ``is_on`` is the swarm's setting.
    """
    families, found = _families_of(spec), []
    for port in spec.get("EndpointSpec", {}).get("Ports", ()):
        published, target = port.get("PublishedPort", 0), port["TargetPort"]
        host_ip = (port.get("HostIP") or "") if port.get("PublishMode") == "host" else None
        if families.relays_smtp(port.get("Protocol", "tcp"), published, target, host_ip, is_on=is_on):
            found.append((published, target))
    return found


def withheld_smtp_ports(spec: ServiceSpec, *, is_on: bool) -> list[tuple[int, int]]:
    """Returns the published number and the target of each port 25 in a service's spec that would answer over IPv6
    if the user asked for that. ``is_on`` is the swarm's setting.
    """
    asking: ServiceSpec = {**spec, "Labels": {**(spec.get("Labels") or {}), DUAL_STACK_LABEL: "1-65535"}}
    relayed = relayed_smtp_ports(spec, is_on=is_on)
    return [port for port in relayed_smtp_ports(asking, is_on=is_on) if port not in relayed]


def is_ipv6_only(service: Service, port: PortConfig) -> bool:
    """Returns whether a port of the service's endpoint is published on ``[::]`` alone."""
    return not _families_of(service["Spec"]).has_ipv4(port["Protocol"], port["PublishedPort"], port["TargetPort"])


def _families_of(spec: ServiceSpec, domain_ports: Collection[int] = ()) -> PortFamilies:
    given = spec.get("EndpointSpec", {}).get("Ports", ())
    numbered = [(port.get("Protocol", "tcp"), port.get("PublishedPort", 0)) for port in given]
    return PortFamilies(spec.get("Labels") or {}, numbered, domain_ports=domain_ports)


def _labels_of(spec: ServiceSpec) -> dict[str, str]:
    """Returns the labels of a service merged with those of its containers."""
    container = spec.get("TaskTemplate", {}).get("ContainerSpec", {})
    return {**(container.get("Labels") or {}), **(spec.get("Labels") or {})}


def _domain_ports(spec: ServiceSpec) -> set[int]:
    """Returns the tasks' ports that serve a service's domains. ``UNKNOWN_PORT`` stands for the image's port."""
    try:
        labels = read_labels(_labels_of(spec))
    except InvalidArgument:
        return set()  # Such a service has no domains.
    return {labels.target.ports.get(str(domain), labels.port) for domain in labels.domains}


def changed_port_lines(services: Iterable[Service], *, is_on: bool) -> list[str]:
    """Returns the lines that tell the user which published ports open and close, now that ``--ipv6-ports`` is
    turned on or off.
    """
    with_ipv6, without_ipv4 = [], []
    for service in sorted(services, key=lambda service: service["Spec"]["Name"]):
        domain_ports = _domain_ports(service["Spec"])
        families = _families_of(service["Spec"], domain_ports - {UNKNOWN_PORT})
        with_image_port = _families_of(service["Spec"], domain_ports)
        for port in service["Endpoint"].get("Ports", ()):
            if port["PublishMode"] != "ingress":
                continue
            line = f"    {port['PublishedPort']}/{port['Protocol']} ({escaped(service['Spec']['Name'])})"
            numbers = port["Protocol"], port["PublishedPort"], port["TargetPort"]
            if with_image_port.has_ipv6(*numbers):
                with_ipv6.append(line)
            elif families.has_ipv6(*numbers):
                with_ipv6.append(f"{line}, unless it leads to the port of the service's domains")
            if not families.has_ipv4(*numbers):
                without_ipv4.append(line)
    lines = []
    if with_ipv6:
        lines += [f"\nThese ports {'open' if is_on else 'close'} over IPv6 on every host:\n", *with_ipv6]
    if without_ipv4:
        verb = "close" if is_on else "open"
        lines += [f"\nThese ports are published on [::], and {verb} over IPv4 on every host:\n", *without_ipv4]
    return lines
