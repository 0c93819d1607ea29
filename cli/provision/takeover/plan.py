"""Describes a takeover for its user: what moves, and what will behave differently. Pure."""

from collections.abc import Iterator

from pyswarm.cli.provision.takeover.data import data_of, has_data
from pyswarm.cli.provision.takeover.inventory import MTU_OPTION, Survey, is_job, left_out_options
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


def differences(survey: Survey, inventory: Inventory) -> Iterator[str]:
    """Yields a sentence for each thing that will behave differently."""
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
    moved = {spec["Name"]: spec for spec in inventory.networks}
    for network in survey.networks:
        name = network["Name"]
        if "IPAM" not in moved[name]:
            yield f"Network {name} gets a new subnet, as a host has a route into the present one."
        if MTU_OPTION in (network.get("Options") or {}) and MTU_OPTION not in moved[name]["Options"]:
            yield f"Network {name} gets a smaller MTU, which fits into the tunnel between the hosts."
        if options := left_out_options(network):
            yield f"Network {name} moves in without these options: {abridged(options)}."
    if containers := sorted({attached.container_name for attached in inventory.attachments}):
        yield f"These containers keep running, but are cut off during the switch: {', '.join(containers)}."
    if redirected := [service.name for service in services if _gets_swarm_socket(service)]:
        yield (
            f"In {', '.join(redirected)}, the mounted docker.sock leads to pyswarm. The label {KEEP_LABEL}=true "
            "gives a service its host's engine instead."
        )
    for host in survey.hosts:
        if names := host.removed_on_restart:
            yield f"An undo is refused while {abridged(names)} on {host.hostname} runs, which has --rm."
    if any(service.running for service in services):
        yield "The last megabyte of each container's log is saved, and 'pyswarm service logs --since' shows it."
    if (inventory.swarm["Spec"].get("CAConfig") or {}).get("ExternalCAs"):
        yield "The new swarm has a CA of its own, and does not use the external one."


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


def _gets_swarm_socket(service: MovedService) -> bool:
    spec = parsed(service)
    container = spec.task_template.container_spec
    return any(leads_to_swarm(m.type, m.source, spec.labels, container.labels) for m in container.mounts)


def _relies_on_eth0(service: MovedService) -> bool:
    template = parsed(service).task_template
    container = template.container_spec
    is_on_overlay = any(attached.target not in ENGINE_NETWORKS for attached in template.networks)
    return is_on_overlay and mentions_eth0((*container.command, *container.args, *container.env))
