"""Describes a takeover for its user: what moves, and what will behave differently. Pure."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from pyswarm.cli.provision.takeover.data import data_of, has_data
from pyswarm.cli.provision.takeover.inventory import (
    HostContents,
    Survey,
    is_job,
    left_out_options,
    local_connections,
    mtu_change,
)
from pyswarm.cli.provision.takeover.record import MANAGER_PORT, Inventory, MovedService, ReplicaState
from pyswarm.cli.provision.takeover.rules import allowed_nodes, parsed
from pyswarm.common.docker.engine_socket import KEEP_LABEL, leads_to_swarm
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, STACK_LABEL
from pyswarm.common.network.interfaces import mentions_eth0
from pyswarm.common.text import abridged
from pyswarm.common.types import ENGINE_NETWORKS

_STATES = {
    ReplicaState.RUNS: "",
    ReplicaState.WAITS: " (does not run now)",
    ReplicaState.ENDED: " (has ended, and does not run again)",
    ReplicaState.IDLE: " (scaled to 0)",
}


def summary(inventory: Inventory) -> str:
    """Returns a sentence that counts what moves."""
    counts = {
        "node": len(inventory.members),
        "service": len(inventory.services),
        "network": len(inventory.networks),
        "secret": sum(file.kind == "secret" for file in inventory.files),
        "config": sum(file.kind == "config" for file in inventory.files),
    }
    listed = ", ".join(f"{count} {noun}{'' if count == 1 else 's'}" for noun, count in counts.items())
    return f"Docker Swarm {inventory.swarm['ID']} has {listed}."


def rows(inventory: Inventory) -> Iterator[list[str]]:
    """Yields the heading of a table, and a row for each replica with data and for each other service."""
    yield ["SERVICE", "HOST", "DATA"]
    for service in inventory.services:
        if is_job(service.spec):
            yield [service.name, "(a job, which does not run again)", ""]
        elif has_data(service) or any(replica.state is not ReplicaState.RUNS for replica in service.replicas):
            for replica in service.replicas:
                name = f"{service.name}.{replica.slot}" if replica.slot else service.name
                host = inventory.hostname(replica.node_id) + _STATES[replica.state]
                yield [name, host, ", ".join(data_of(service, replica))]
        elif service.replicas:
            yield [service.name, abridged(sorted({inventory.hostname(r.node_id) for r in service.replicas})), ""]
        if not service.replicas and not is_job(service.spec):
            yield [service.name, "(has no task)", ""]


def differences(survey: Survey, inventory: Inventory, *, encrypted: bool) -> Iterator[str]:
    """Yields a sentence for each thing that will behave differently. ``encrypted`` says that the new swarm
    encrypts all networks.
    """
    services = inventory.services
    if tied := [service.name for service in services if _gets_tied(service, inventory)]:
        yield (
            "If the host with their data is down, these services wait for it, instead of starting empty on "
            f"another: {', '.join(tied)}."
        )
    if kept := [service.name for service in services if any(replica.anonymous for replica in service.replicas)]:
        yield (
            f"Anonymous volumes with data outlast restarts and updates in {', '.join(kept)}. The label "
            f"{IMAGE_VOLUMES_LABEL}=cache turns that off."
        )
    for service in filter(_relies_on_eth0, services):
        yield f"{service.name} names eth0, which will carry only the traffic to and from the outside."
    if publishing := [service.name for service in services if _publishes_in_stack(service)]:
        yield (
            "Docker Swarm ignores the address in a stack file's port such as 127.0.0.1:5432:5432, and 'pyswarm "
            "stack deploy' honours it. It refuses such a file until you drop the address or close the port. These "
            f"services of stacks keep their ports open to everybody: {abridged(publishing)}."
        )
    if meshed := [service.name for service in services if _is_in_mesh(service)]:
        yield (
            f"The tasks of {abridged(meshed)} will see their clients' real addresses instead of an address of the "
            "ingress network. Check the settings that admit or trust clients by their address."
        )
    yield from _network_differences(survey, inventory, encrypted=encrypted)
    if updated := sorted(service["Spec"]["Name"] for service in survey.services if service.get("PreviousSpec")):
        yield (
            "These services lose their previous settings, so 'service rollback' has no target until their next "
            f"update: {abridged(updated)}."
        )
    if containers := sorted({each.container_name for each in inventory.attachments if each.was_running}):
        yield f"These containers keep running, but are cut off during the switch: {', '.join(containers)}."
    for host in survey.by_node.values():
        yield from _standalone_differences(host)
    if redirected := [service.name for service in services if _gets_swarm_socket(service)]:
        yield (
            f"In {', '.join(redirected)}, the mounted docker.sock leads to pyswarm. The label {KEEP_LABEL}=true "
            "gives a service its host's engine instead."
        )
    if any(service.running for service in services):
        yield "The last megabyte of each container's log is saved, and 'pyswarm service logs --since' shows it."
    if (inventory.swarm["Spec"].get("CAConfig") or {}).get("ExternalCAs"):
        yield "The new swarm has a CA of its own, and does not use the external one."


def _network_differences(survey: Survey, inventory: Inventory, *, encrypted: bool) -> Iterator[str]:
    moved = {spec["Name"]: spec for spec in inventory.networks}
    by_mtus: dict[tuple[int, int], list[str]] = {}
    for network in survey.networks:
        name = network["Name"]
        by_mtus.setdefault(mtu_change(network, survey, inventory, encrypted=encrypted), []).append(name)
        if "IPAM" not in moved[name]:
            yield f"Network {name} gets a new subnet, as a host has a route into the present one."
        if options := left_out_options(network):
            yield f"Network {name} moves in without these options: {abridged(options)}."
    for (before, after), names in by_mtus.items():
        if after < before:
            yield (
                f"The MTU falls from {before} to {after}, which fits into the tunnel between the hosts, on these "
                f"networks: {abridged(sorted(names))}."
            )


def _standalone_differences(host: HostContents) -> Iterator[str]:
    """Yields what the switch and an undo do to a host's containers, apart from their overlay networks."""
    cut = {connection.container_id for connection in local_connections(host)}
    running = dict(sorted((container["Name"].lstrip("/"), container) for container in host.running))
    if names := [name for name, container in running.items() if container["Id"] in cut]:
        yield (
            f"On {host.hostname}, these containers keep running, but lose their attachable local networks for "
            f"some seconds, and their interfaces may get other names and MAC addresses: {', '.join(names)}."
        )
    if names := [name for name in names if _has_chosen_port(running[name])]:
        yield f"On {host.hostname}, the engine chooses new numbers for the random ports of {', '.join(names)}."
    if running:
        yield f"An undo restarts the engine of {host.hostname}, and with it {abridged(list(running))}."
    if names := host.removed_on_restart:
        yield f"An undo is refused while {abridged(names)} on {host.hostname} runs, which has --rm."


def _has_chosen_port(container: Mapping[str, Any]) -> bool:
    """Returns whether a container publishes a port under a number that its settings do not name."""

    def numbers(ports: Mapping[str, Any] | None) -> set[str]:
        return {binding["HostPort"] for bindings in (ports or {}).values() for binding in bindings or ()}

    asked = numbers(container["HostConfig"].get("PortBindings"))
    return bool(numbers(container["NetworkSettings"].get("Ports")) - asked)


def firewall_ports(inventory: Inventory, *, encrypted: bool) -> str:
    """Returns a sentence that names the ports which must be open between the hosts."""
    port = inventory.data_path_port
    return (
        f"Between the hosts, the firewall must let through {MANAGER_PORT}-{MANAGER_PORT + 1}/tcp and "
        f"2379-2380/tcp to the managers, and {port + 1 if encrypted else port}/udp to all."
    )


def _gets_tied(service: MovedService, inventory: Inventory) -> bool:
    has_home = service.count is not None and bool(service.replicas) and has_data(service)
    return has_home and len(allowed_nodes(service, inventory.members)) > 1


def _publishes_in_stack(service: MovedService) -> bool:
    spec = service.spec
    return STACK_LABEL in (spec.get("Labels") or {}) and bool((spec.get("EndpointSpec") or {}).get("Ports"))


def _is_in_mesh(service: MovedService) -> bool:
    return any(port.get("PublishMode", "ingress") == "ingress" for port in json.loads(service.ports_json))


def _gets_swarm_socket(service: MovedService) -> bool:
    spec = parsed(service)
    container = spec.task_template.container_spec
    return any(leads_to_swarm(m.type, m.source, spec.labels, container.labels) for m in container.mounts)


def _relies_on_eth0(service: MovedService) -> bool:
    template = parsed(service).task_template
    container = template.container_spec
    is_on_overlay = any(attached.target not in ENGINE_NETWORKS for attached in template.networks)
    return is_on_overlay and mentions_eth0((*container.command, *container.args, *container.env))
