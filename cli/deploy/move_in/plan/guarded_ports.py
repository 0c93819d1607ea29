"""Refuses to move a project in while only the server's own firewall rules keep clients away from its ports.

In the swarm, a port can answer on hosts that lack these rules, and its container has another address and bridge.
So a rule that DOCKER-USER leads to, and that may drop a client of a port, is an obstacle. A port on a loopback
address is not concerned, nor is a service that has the label ``pyswarm.ports.allow``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, ip_address
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.move_in.docker_user import MeshPort, bridge_of, guarding_rule, subnet_of
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer
from pyswarm.cli.deploy.move_in.survey.find import FoundProject
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.common.command_lines import in_quotes
from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.text import abridged, escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec

_REMEDY = (
    f"name the clients in a label such as {PORTS_ALLOW_LABEL}=192.0.2.0/24 on each of these services, or give "
    "that label the value 0.0.0.0/0,::/0 to let everybody in"
)


def require_no_guarded_port(client: Client, found: FoundProject, stack: Stack) -> None:
    """Raises CliError if a firewall rule of the server guards a port that the stack would open to everybody, or if
    the stack has an open port and the rules cannot be read. A resumed move was checked when it began.
    """
    by_service = {
        spec["Name"].removeprefix(f"{stack.name}_"): ports
        for spec in stack.services
        if (ports := _open_ports(spec))
    }
    if found.is_resumed or not by_service:
        return
    server = found.server
    try:
        listing = client.get(f"/pyswarm/nodes/{server.id}/iptables")["Rules"]
    except DaemonError as exc:
        raise CliError(
            f"cannot read whether the firewall of {server.hostname} guards the ports of "
            f"{abridged(list(by_service))} ({exc}): finish an upgrade of the swarm first, or {_REMEDY}"
        ) from exc
    engine = NodeEngine(client, server.id)
    used = {name for container in found.containers for name in container.endpoints}
    networks = {known.name: engine.get(f"/networks/{known.id}") for known in server.networks if known.name in used}
    guarded: dict[str, str] = {}
    for service, ports in by_service.items():
        # A service without a container would have got one on the project's networks.
        own = [container for container in found.containers if container.service == service] or found.containers
        for port in ports:
            if rule := next(_guarding_rules(listing, port, own, networks), ""):
                guarded[f"{port.published or port.target}/{port.protocol} of {service}"] = rule
    if guarded:
        rule = in_quotes(next(iter(guarded.values())))
        ports_text = f"the port{'s' * (len(guarded) > 1)} {', '.join(guarded)}"
        raise CliError(
            f"the firewall of {server.hostname} guards {ports_text}, as with the rule {escaped(rule)}. In the "
            f"swarm, a port can answer on other hosts too, past that firewall: {_REMEDY}"
        )


def _open_ports(spec: ServiceSpec) -> list[MeshPort]:
    """Returns the ports of a service that other machines can reach, unless the service names its clients."""
    labelled = (spec, spec["TaskTemplate"]["ContainerSpec"])
    if any((part.get("Labels") or {}).get(PORTS_ALLOW_LABEL) for part in labelled):
        return []
    return [
        MeshPort(port.get("Protocol", "tcp"), port.get("PublishedPort", 0), port["TargetPort"])
        for port in spec.get("EndpointSpec", {}).get("Ports", ())
        if not ((address := port.get("HostIP")) and ip_address(address).is_loopback)
    ]


def _guarding_rules(
    listing: str, port: MeshPort, containers: Sequence[ServiceContainer], networks: Mapping[str, Any]
) -> Iterator[str]:
    """Yields the rules that guard a port of any of the containers. ``networks`` are inspected, by name."""
    for container in containers:
        for bridge, addrs in _places_of(container, networks):
            for number in _numbers_of(container, port):
                if rule := guarding_rule(listing, port._replace(published=number), bridge, addrs):
                    yield rule


def _places_of(container: ServiceContainer, networks: Mapping[str, Any]) -> Iterator[tuple[str, IPv4Network]]:
    """Yields each bridge through which a client may reach a container, with the container's address there. A
    stopped container may get any address of the subnet.
    """
    for name, endpoint in container.endpoints.items():
        network = networks.get(name)
        if network is not None and network["Driver"] == "bridge" and not network.get("Internal"):
            address = endpoint.get("IPAddress")
            yield bridge_of(network), IPv4Network(address) if address else subnet_of(network)


def _numbers_of(container: ServiceContainer, port: MeshPort) -> Iterable[int]:
    """Returns the number that a port will have, and the numbers under which the container publishes its target
    now. These differ if the engine has chosen a number, or if the file was edited.
    """
    shown = container.inspected["NetworkSettings"].get("Ports") or {}
    bindings = shown.get(f"{port.target}/{port.protocol}") or ()
    return sorted({port.published, *(int(binding["HostPort"]) for binding in bindings)})
