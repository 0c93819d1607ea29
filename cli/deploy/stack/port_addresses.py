"""Applies the addresses of a stack file's ports, as in ``127.0.0.1:5432:5432``. Pure.

The rules:

1. An address means what it means in a Compose project. Docker's client ignores it.
2. A deployment does not take a port away from clients that reach it now: if the service publishes the port to
   everybody, the user has to drop the address or to close the port first. ``0.0.0.0`` needs neither.
"""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.ports import ALL_IPV4, ALL_IPV6, family_labels, ports
from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, InvalidValue, Value, position_of
from pyswarm.cli.specs.ipv6_ports import is_ipv6_only
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.services.port_families import port_key

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import PortConfig


def with_port_addresses(config: Config, files: list[Value], notices: Notices) -> Config:
    """Returns the merged content of stack files with the modes and labels that the addresses of its ports need.
    Raises ComposeError, which names the line in the parsed ``files``.
    """
    try:
        services = {name: _translated(name, service, notices) for name, service in config["services"].items()}
    except InvalidValue as exc:
        raise ComposeError(position_of(files, *exc.keys), ".".join(exc.keys), str(exc)) from exc
    return {**config, "services": services}


def _translated(name: str, service: Config, notices: Notices) -> Config:
    if not any(port.get("host_ip") for port in service.get("ports", ())):
        return service
    # A Compose project has its published numbers as text.
    given = [{**port, "published": str(port.get("published", 0))} for port in service["ports"]]
    translated = ports(name, {"services": {name: {"ports": given}}}, "", notices)
    deploy = service.get("deploy", {})
    labels = dict(deploy.get("labels", {}))
    for label, listed in family_labels(translated).items():
        labels[label] = f"{labels[label]},{listed}" if labels.get(label) else listed
    return {**service, "ports": translated, "deploy": {**deploy, "labels": labels}}


def require_no_open_port(stack: str, config: Config, files: list[Value], present: Mapping[str, Service]) -> None:
    """Raises ComposeError if the stack files give an address to a port that one of the stack's ``present``
    services, by name, publishes to everybody.
    """
    for key, service in config["services"].items():
        name = scoped(stack, key, service)
        if name not in present:
            continue
        addresses = _limiting_addresses(service.get("ports", []))
        for port in present[name]["Spec"].get("EndpointSpec", {}).get("Ports", ()):
            protocol, target = port.get("Protocol", "tcp"), port["TargetPort"]
            number = port_key(protocol, port.get("PublishedPort", 0), target)
            if number not in addresses or _is_limited(present[name], port, addresses[number]):
                continue
            removal = f"mode={port.get('PublishMode', 'ingress')},target={target},protocol={protocol}"
            close = quoted_command("pyswarm service update", option("--publish-rm", removal), name)
            raise ComposeError(
                position_of(files, "services", key, "ports"),
                f"services.{key}.ports",
                f"{name} publishes port {number.lstrip(':')} to everybody, and the file limits it to "
                f"{addresses[number]}: drop the address from the file to keep the port open, or close the port "
                f"with {close} and deploy again",
            )


def _limiting_addresses(given: list[Config]) -> dict[str, str]:
    """Returns an address for each of a service's ports that the file opens on no more than single addresses or
    ``[::]``, by the port's ``port_key``.
    """
    by_number: dict[str, list[str]] = {}
    for port in given:
        number = port_key(port.get("protocol", "tcp"), port.get("published", 0), port["target"])
        by_number.setdefault(number, []).append(str(ip_address(port.get("host_ip") or ALL_IPV4)))
    return {number: addresses[0] for number, addresses in by_number.items() if ALL_IPV4 not in addresses}


def _is_limited(service: Service, port: PortConfig, address: str) -> bool:
    """Returns whether a port in a service's spec has an address already, or is on ``[::]`` alone if that is the
    file's ``address``.
    """
    if port.get("HostIP"):
        return True
    return address == ALL_IPV6 and is_ipv6_only(service, {"Protocol": "tcp", "PublishedPort": 0, **port})
