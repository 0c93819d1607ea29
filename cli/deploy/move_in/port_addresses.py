"""Finds the single address on which Docker Compose's containers publish the ports that name no address, so that a
move opens no port further. Pure.

- An engine normally publishes such a port on ``0.0.0.0`` and on ``::``, as the swarm does. Nothing is kept then.
- With ``"userland-proxy": false`` it may use ``0.0.0.0`` alone, and with its setting ``ip`` another address. The
  service keeps that address for all of its ports that name none, also for those that are added later.
- A stopped container shows no addresses, so the project's running containers decide. If they show none either, the
  stopped container's ports are closed over IPv6. That is a guess, as the engine's API does not show these
  settings.
- A resumed move keeps what it saw before it stopped the containers, and makes no guess.
- A network's own default address wins, as it is in the files.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.cli.composefile.cluster.ports import ALL_IPV4, ALL_IPV6, default_address
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer


def find_port_addresses(
    project: Project, containers: Sequence[ServiceContainer], earlier: Mapping[str, str] | None
) -> dict[str, str]:
    """Returns the address that each service has to keep for its ports without an address. ``earlier`` is the
    result for an interrupted move.
    """
    services = {key: service for key, service in project.all_services.items() if _lacks_address(project, service)}
    shown: dict[str, set[str]] = {key: set() for key in services}
    stopped = set()
    for container in containers:
        if container.service in services:
            shown[container.service] |= _chosen_addresses(container.inspected)
            if not container.inspected["State"]["Running"] or container.inspected["State"].get("Restarting"):
                stopped.add(container.service)
    in_project = set().union(*shown.values())
    kept = {}
    for key in services:
        addresses = shown[key] or in_project
        if earlier and key in earlier and not shown[key]:
            addresses = {earlier[key]}
        elif earlier is None and key in stopped and not addresses:
            addresses = {ALL_IPV4}
        if addresses and ALL_IPV6 not in addresses:
            kept[key] = min(addresses)
    return kept


def describe_port_address(address: str, containers: Sequence[ServiceContainer]) -> str:
    """Returns what the plan of a move says about a service that keeps ``address``. ``containers`` are those of the
    whole project.
    """
    if address != ALL_IPV4 or any(_chosen_addresses(container.inspected) for container in containers):
        return f"ports without an address stay on {address} alone; an entry with [::] adds IPv6"
    return (
        f"ports without an address get {address} alone, which is a guess, as stopped containers show no "
        "addresses; start the containers before the move, or add IPv6 with an entry with [::]"
    )


def with_port_address(project: Project, service: Config, address: str) -> Config:
    """Returns the service with ``address`` on each port for which the files choose no address."""
    if not _lacks_address(project, service):
        return service
    return {**service, "ports": [{**port, "host_ip": port.get("host_ip") or address} for port in service["ports"]]}


def _lacks_address(project: Project, service: Config) -> bool:
    """Returns whether the service has a port for which neither its entry nor a network names an address."""
    has_plain_port = any(not port.get("host_ip") for port in service.get("ports", ()))
    return has_plain_port and not default_address(service, project.model)


def _chosen_addresses(inspected: Mapping[str, Any]) -> set[str]:
    """Returns the addresses on which the engine publishes those ports of a container that asked for none."""
    shown = inspected["NetworkSettings"].get("Ports") or {}
    addresses = set()
    for target, requests in (inspected["HostConfig"].get("PortBindings") or {}).items():
        requested = {(request.get("HostIp") or "", request.get("HostPort") or "") for request in requests or ()}
        if all(address for address, _ in requested):
            continue
        for binding in shown.get(target) or ():
            address = binding["HostIp"]
            if requested.isdisjoint({(address, binding["HostPort"]), (address, ""), (address, "0")}):
                addresses.add(address)
    return addresses
