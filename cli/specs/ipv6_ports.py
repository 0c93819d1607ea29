"""The swarm's setting for published ports over IPv6: its place in the spec, and what changing it does. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.services.port_families import PortFamilies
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


def is_ipv6_only(service: Service, port: PortConfig) -> bool:
    """Returns whether a port of the service's endpoint is published on ``[::]`` alone."""
    return not _families_of(service["Spec"]).has_ipv4(port["Protocol"], port["PublishedPort"], port["TargetPort"])


def _families_of(spec: ServiceSpec) -> PortFamilies:
    given = spec.get("EndpointSpec", {}).get("Ports", ())
    numbered = [(port.get("Protocol", "tcp"), port.get("PublishedPort", 0)) for port in given]
    return PortFamilies(spec.get("Labels") or {}, numbered)


def changed_port_lines(services: Iterable[Service], *, is_on: bool) -> list[str]:
    """Returns the lines that tell the user which published ports open and close, now that ``--ipv6-ports`` is
    turned on or off.
    """
    with_ipv6, without_ipv4 = [], []
    for service in sorted(services, key=lambda service: service["Spec"]["Name"]):
        families = _families_of(service["Spec"])
        for port in service["Endpoint"].get("Ports", ()):
            if port["PublishMode"] != "ingress":
                continue
            line = f"    {port['PublishedPort']}/{port['Protocol']} ({escaped(service['Spec']['Name'])})"
            if families.has_ipv6(port["Protocol"], port["PublishedPort"], port["TargetPort"]):
                with_ipv6.append(line)
            if not families.has_ipv4(port["Protocol"], port["PublishedPort"], port["TargetPort"]):
                without_ipv4.append(line)
    lines = []
    if with_ipv6:
        lines += [f"\nThese ports {'open' if is_on else 'close'} over IPv6 on every host:\n", *with_ipv6]
    if without_ipv4:
        verb = "close" if is_on else "open"
        lines += [f"\nThese ports are published on [::], and {verb} over IPv4 on every host:\n", *without_ipv4]
    return lines
