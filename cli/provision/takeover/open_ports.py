"""Finds what would open a closed port in a takeover, or close an open port. Nothing here changes anything."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from pyswarm.cli.deploy.move_in import docker_user
from pyswarm.cli.deploy.move_in.docker_user import ANY_SUBNET, MeshPort, bridge_of, subnet_of
from pyswarm.cli.provision.takeover.firewall.remedies import HostFirewall, read_firewall, rule_obstacles
from pyswarm.cli.provision.takeover.firewall.review import MeshPaths
from pyswarm.cli.provision.takeover.inventory import EGRESS_NETWORK, Survey
from pyswarm.cli.provision.takeover.journal import on_each
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import Inventory, MovedService
from pyswarm.cli.provision.takeover.survey import found
from pyswarm.cli.specs.ipv6_ports import withheld_smtp_ports
from pyswarm.common.command_lines import in_quotes, option, quoted_command
from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL
from pyswarm.common.text import escaped


def port_obstacles(machines: Sequence[Machine], survey: Survey, inventory: Inventory) -> list[str]:
    """Returns the obstacles that keep the published ports from answering exactly the clients that they answer."""
    hosts = {host.hostname: host for host in survey.by_node.values()}

    def of_host(machine: Machine) -> list[str]:
        if (egress := found(machine.engine, f"/networks/{EGRESS_NETWORK}")) is None:
            return []
        texts = host_obstacles(read_firewall(machine), egress, hosts[machine.hostname].standalone, inventory)
        return [f"host {machine.hostname}: {text}" for text in texts]

    by_host = on_each([machine for machine in machines if machine.hostname in hosts], of_host)
    return [*(text for texts in by_host for text in texts), *smtp_obstacles(inventory.services)]


def host_obstacles(
    firewall: HostFirewall,
    egress: Mapping[str, Any],
    standalone: Iterable[Mapping[str, Any]],
    inventory: Inventory,
) -> Iterator[str]:
    """Yields the obstacles of a host. ``egress`` is its network ``docker_gwbridge``, and ``standalone`` its
    own containers, as the engine inspects them.
    """
    paths = _paths(egress, inventory)
    yield from rule_obstacles(firewall, _mesh_ports(inventory.services), paths)
    if paths.bridge not in docker_user.GUARDED_BRIDGES:
        yield from _renaming_obstacles(firewall.listing, paths, standalone)


def _renaming_obstacles(listing: str, paths: MeshPaths, standalone: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    """Yields what depends on the name of an egress bridge that the agent will rename, or keeps it from that."""
    renaming = f"pyswarm renames the bridge {paths.bridge} to {EGRESS_NETWORK}"
    for rule in docker_user.rules_naming(listing, paths.bridge):
        yield escaped(
            f"{renaming}, so the rule {in_quotes(rule)} would change its meaning: write "
            f"'-s {paths.bridge_subnet}' for its -i, and '-d {paths.bridge_subnet}' for its -o"
        )
    for container in standalone:
        if EGRESS_NETWORK in (container["NetworkSettings"].get("Networks") or {}):
            name = container["Name"].lstrip("/")
            disconnect = quoted_command("docker network disconnect", EGRESS_NETWORK, name)
            yield f"{renaming}, which it cannot do while {name} is connected: run {disconnect}"


def _paths(egress: Mapping[str, Any], inventory: Inventory) -> MeshPaths:
    subnet = subnet_of(egress)
    sandbox = ((egress.get("Containers") or {}).get("ingress-sbox") or {}).get("IPv4Address", "").partition("/")[0]
    return MeshPaths(
        bridge=bridge_of(egress),
        bridge_subnet=subnet,
        sandbox=IPv4Network(sandbox) if sandbox else subnet,
        ingress_subnet=next((subnet_of(spec) for spec in inventory.networks if spec.get("Ingress")), ANY_SUBNET),
        has_other_hosts=len(inventory.members) > 1,
    )


def _mesh_ports(services: Iterable[MovedService]) -> list[MeshPort]:
    return [
        MeshPort(port.get("Protocol", "tcp"), port["PublishedPort"], port["TargetPort"])
        for service in services
        for port in json.loads(service.ports_json)
        if port.get("PublishMode", "ingress") == "ingress" and port.get("PublishedPort")
    ]


def smtp_obstacles(services: Iterable[MovedService]) -> Iterator[str]:
    """Yields an obstacle for each port 25 in mode ``host`` that would close over IPv6 without a label."""
    for service in services:
        if IPV4_ONLY_LABEL in (service.spec.get("Labels") or {}):
            continue
        for published, _ in withheld_smtp_ports(service.spec, is_on=False):
            label = option("--label-add", f"{DUAL_STACK_LABEL}={published}")
            update = quoted_command("docker service update", label, service.name)
            yield (
                f"service {service.name}: its port {published} would close over IPv6, whose clients look like "
                f"local ones to a mail server: run {update} to keep it open, or use the label {IPV4_ONLY_LABEL} "
                "to close it, and do the same in the stack file"
            )
