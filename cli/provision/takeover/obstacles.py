"""Finds everything that keeps a Docker Swarm from moving in, each with its remedy. Pure."""

import json
from collections.abc import Collection, Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any

from pyswarm.cli.api.types.objects import NetworkSpec
from pyswarm.cli.provision.takeover import rules
from pyswarm.cli.provision.takeover.data import (
    has_data,
    keepable_paths,
    named_volumes,
    renumbered_slots,
    written_paths,
)
from pyswarm.cli.provision.takeover.inventory import HostContents, Survey, endpoints_of, holders, is_job
from pyswarm.cli.provision.takeover.record import MANAGER_PORT, Inventory, MovedService, ReplicaState
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.labels import NODE_ID_LABEL, TASK_ID_LABEL
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.text import abridged

_ETCD_PORTS = (2379, 2380)
#: No service may publish these, besides the ports that the hosts need.
_RESERVED_PORTS = (
    f"{RESOLVER_SOCKET_PORT}/tcp",
    f"{RESOLVER_SOCKET_PORT}/udp",
    "2377/tcp",
    "2378/tcp",
    "9323/tcp",
)
_SHORTEST_WAY_BACK = timedelta(days=2)


def needed_ports(inventory: Inventory) -> list[str]:
    """Returns the ports on which the hosts of the new swarm may listen, such as ``2477/tcp``."""
    tcp, udp = (MANAGER_PORT, MANAGER_PORT + 1, *_ETCD_PORTS), inventory.data_path_port
    return [*(f"{port}/tcp" for port in tcp), f"{udp}/udp", f"{udp + 1}/udp"]


def obstacles(survey: Survey, inventory: Inventory, now: datetime, prepared: Collection[str] = ()) -> list[str]:
    """Returns all obstacles. ``prepared`` has the hostnames on which an interrupted takeover holds its ports."""
    found = [*node_obstacles(survey), *endangered_containers(survey)]
    for host in survey.by_node.values():
        texts = _of_host(host, () if host.hostname in prepared else needed_ports(inventory), now)
        found += (f"host {host.hostname}: {text}" for text in texts)
    for spec in inventory.networks:
        found += (f"network {spec['Name']}: {text}" for text in _of_network(spec, survey, inventory))
    for file in inventory.files:
        if refusal := rules.file_refusal(file):
            found.append(f"{file.kind} {file.spec['Name']}: {refusal}; replace it, and remove it")
    if survey.secrets and all(member.availability != "active" for member in inventory.members):
        activate = quoted_command("docker node update", option("--availability", "active"), "NODE")
        found.append(f"only a task can read the secrets, and no node is active: run {activate}")
    for service in inventory.services:
        texts = _of_service(service, survey, inventory)
        found += (f"service {service.name}: {text}" for text in texts)
    return [*found, *_unplaced_replicas(survey, inventory), *work_in_progress(survey)]


def _unplaced_replicas(survey: Survey, inventory: Inventory) -> Iterator[str]:
    """Yields an obstacle for each service with a running replica that the scheduler would refuse on its host."""
    services = [service for service in inventory.services if not rules.service_refusal(service)]
    for member in inventory.members:
        host = survey.by_node[member.id]
        running = (
            service
            for service in services
            for replica in service.replicas
            if replica.node_id == member.id and replica.state is ReplicaState.RUNS
        )
        refusals = rules.placement_refusals(member, host.info, host.api_version, running)
        for name, reason in {service.name: reason for service, reason in refusals}.items():
            yield (
                f"service {name}: its replica on {member.hostname} would not start there ({reason}): change the "
                "service with 'docker service update', or change the host"
            )


def node_obstacles(survey: Survey) -> Iterator[str]:
    """Yields what is wrong unless the named hosts are exactly the swarm's nodes, and all of them work."""
    named = survey.by_node
    for host in survey.hosts:
        if host.node_id not in named:
            yield (
                f"host {host.hostname} is no node of this Docker Swarm: leave it out, and add it later with "
                "'pyswarm node add'"
            )
    for node in survey.nodes:
        name = node["Description"].get("Hostname") or node["ID"]
        is_unreachable = (node.get("ManagerStatus") or {}).get("Reachability", "reachable") != "reachable"
        if node["Status"]["State"] != "ready" or is_unreachable:
            remove = quoted_command("docker node rm", option("--force"), node["ID"])
            demote = "demote it and " if node["Spec"]["Role"] == "manager" else ""
            yield (
                f"node {name} is down, and may still write to its data: bring it back, or switch it off for good, "
                f"{demote}run {remove}"
            )
        elif node["ID"] not in named:
            yield f"node {name} ({node['Status']['Addr']}) is not among the hosts: name all nodes of the swarm"


def endangered_containers(survey: Survey) -> Iterator[str]:
    """Yields an obstacle for each running standalone container to which its engine would do lasting harm when it
    leaves Docker Swarm.
    """
    for host in survey.by_node.values():
        for container in host.running:
            name = container["Name"].lstrip("/")
            if harm := _harm_to(container, host):
                yield (
                    f"container {name} on {host.hostname} {harm} when its engine leaves Docker Swarm: run "
                    f"{quoted_command('docker stop', name)} there, and start the container after the takeover"
                )


def _harm_to(container: Mapping[str, Any], host: HostContents) -> str:
    config = container["Config"]
    # An image that was committed from a task's container gives its containers that label.
    if (config.get("Labels") or {}).get(NODE_ID_LABEL) == host.node_id:
        return f"has the label {NODE_ID_LABEL} of a task, and would be deleted"
    # An engine that still shows this field ignores the MAC address in a request to connect a container.
    fixed_mac = (config.get("MacAddress") or "").lower()
    for network, endpoint in endpoints_of(container).items():
        if fixed_mac and network in host.attachable_networks and endpoint.get("MacAddress") == fixed_mac:
            return f"would lose its fixed MAC address on the attachable network {network}"
    return ""


def _of_host(host: HostContents, ports: Collection[str], now: datetime) -> Iterator[str]:
    facts = host.facts
    if taken := [port for port in ports if port in facts.listening]:
        yield f"pyswarm needs {abridged(taken)}, on which a program listens: 'ss -lnp' there shows which to stop"
    if (addr := host.info["Swarm"].get("NodeAddr")) not in facts.mtus:
        yield f"it advertises {addr}, which is on none of its interfaces: have it join with an address of its own"
    if not facts.can_restart_engine:
        yield (
            "an undo could not restart its engine, as there is no docker.service: add such a unit for this "
            f"engine. An engine from another package would lack the data in {host.info['DockerRootDir']}"
        )
    if not facts.has_docker_command:
        yield "it lacks the command 'docker', with which it leaves Docker Swarm: install Docker's client there"
    if facts.expires_at is None or facts.expires_at < now + _SHORTEST_WAY_BACK:
        renew = quoted_command("docker swarm ca", option("--rotate"), option("--cert-expiry", "2160h"))
        yield f"its certificate in Docker Swarm expires too soon for an undo: run {renew} on a manager"


def _of_network(spec: NetworkSpec, survey: Survey, inventory: Inventory) -> Iterator[str]:
    # The spec lacks the subnets if a host has a route into one of them.
    network = next(network for network in survey.networks if network["Name"] == spec["Name"])
    subnets = [config.get("Subnet") or "" for config in (network.get("IPAM") or {}).get("Config") or ()]
    remedy = "move its services to a plain overlay network, and remove it"
    if spec["Driver"] != "overlay":
        yield f"the driver {spec['Driver']} is not supported: {remedy}"
    elif refusal := rules.network_refusal(spec):
        yield f"{refusal}: {remedy}"
    elif len(subnets) > 1 or any(":" in subnet for subnet in subnets):
        yield f"only one subnet is supported, and no IPv6: {remedy}"
    for attached in inventory.attachments:
        if attached.network == spec["Name"] and attached.is_static and not attached.addr:
            yield (
                f"it gets a new subnet, as a host has a route into the present one, but {attached.container_name} "
                "has a fixed address there: connect that container without --ip"
            )


def _of_service(service: MovedService, survey: Survey, inventory: Inventory) -> Iterator[str]:
    if refusal := rules.service_refusal(service):
        yield f"{refusal}: change that with 'docker service update', or remove the service"
        return
    published = {f"{p.get('PublishedPort')}/{p.get('Protocol', 'tcp')}" for p in json.loads(service.ports_json)}
    if taken := sorted(published & {*needed_ports(inventory), *_RESERVED_PORTS}):
        yield f"it publishes {abridged(taken)}, which pyswarm needs itself: give it another port"
    if any(node["ID"] not in survey.by_node for node in survey.nodes):
        return  # The replicas and the data on a host that is left out are unknown.
    if service.count is not None:
        yield from _unclear_data(service, survey, inventory)
        yield from _loose_paths(service, inventory)
    if slots := renumbered_slots(service):
        scale = quoted_command("docker service scale", f"{service.name}={max(slots)}")
        yield (
            f"an undo would renumber its replicas {abridged([str(slot) for slot in slots])}, and so give them "
            f"other data: run {scale}, and wait until all run"
        )
    if has_data(service):
        yield from _unclear_image(service, survey, inventory)


def _unclear_image(service: MovedService, survey: Survey, inventory: Inventory) -> Iterator[str]:
    """Yields an obstacle if a replica might open its data with another image than it runs. For a name without a
    digest, the new swarm takes one image for all replicas: a manager's, or else a worker's.
    """
    name, hosts = rules.parsed(service).image, survey.by_node
    if "@" in name:
        return
    task_ids = {task["ID"] for task in survey.tasks if task["ServiceID"] == service.id}
    running = {
        host.hostname: host.layers.get(container.get("ImageID", ""))
        for host in hosts.values()
        for container in host.tasks
        if container["State"] == "running" and container["Labels"][TASK_ID_LABEL] in task_ids
    }
    homes = {hosts[replica.node_id].hostname: hosts[replica.node_id] for replica in service.replicas}
    used = {**{key: host.layers[name] for key, host in homes.items() if name in host.layers}, **running}
    having = [member for member in inventory.members if name in hosts[member.id].layers]
    sources = [member for member in having if member.role == "manager"] or having
    for hostname, layers in sorted(used.items()):
        if others := [member.hostname for member in sources if hosts[member.id].layers[name] != layers]:
            yield (
                f"on {hostname} it uses another image than {name} is on {abridged(others)}, and might open its "
                "data with that one: give the right image that name on all these hosts, with 'docker tag' or with "
                "'docker save' and 'docker load', and make all replicas run it"
            )
            return


def _unclear_data(service: MovedService, survey: Survey, inventory: Inventory) -> Iterator[str]:
    """Yields an obstacle if several hosts have a volume for a replica, and no container shows which is its own."""
    known = [r for r in service.replicas if r.state in (ReplicaState.RUNS, ReplicaState.ENDED)]
    waiting = [replica.slot for replica in service.replicas if replica.state is ReplicaState.WAITS]
    for slot in waiting or ([] if service.replicas else [1]):
        names = named_volumes(service, slot)
        used = {replica.node_id for replica in known if named_volumes(service, replica.slot) == names}
        candidates = set(holders(service, slot, survey.by_node)) - used
        if len(candidates) > 1:
            hostnames = abridged(sorted(map(inventory.hostname, candidates)))
            is_volume = any(not survey.by_node[key].volumes.isdisjoint(names) for key in candidates)
            what = f"a volume {abridged(names)}" if is_volume else f"files in {abridged(keepable_paths(service))}"
            yield (
                f"{hostnames} each have {what}, and no running task shows which has the data: make the service "
                "run on the right host, or remove the other copies"
            )
            return


def _loose_paths(service: MovedService, inventory: Inventory) -> Iterator[str]:
    """Yields an obstacle for data in a path that cannot be recorded, unless constraints keep the service there."""
    homes = {replica.node_id for replica in service.replicas}
    others = rules.allowed_nodes(service, inventory.members) - homes
    path = next((path for path in written_paths(service) if why_left_out(path)), "")
    if path and homes and others:
        rule = f"node.id=={min(homes)}" if len(homes) == 1 else f"node.id!={min(others)}"
        constrain = quoted_command("docker service update", option("--constraint-add", rule), service.name)
        yield (
            f"it writes to {path}, which {why_left_out(path)}, so pyswarm cannot keep the service with that data: "
            f"mount it read-only, or run {constrain}, and do the same in the stack file"
        )


def work_in_progress(survey: Survey) -> Iterator[str]:
    """Yields an obstacle for each job that runs, and for each update that has not ended."""
    for service in survey.services:
        name = service["Spec"]["Name"]
        tasks = [task for task in survey.tasks if task["ServiceID"] == service["ID"]]
        state = (service.get("UpdateStatus") or {}).get("State", "")
        if is_job(service["Spec"]):
            wanted = (task for task in tasks if task["DesiredState"] in ("complete", "running", "ready"))
            if any(task["Status"]["State"] not in ("complete", "failed", "rejected") for task in wanted):
                yield f"job {name} has not ended: wait for it, or run {quoted_command('docker service rm', name)}"
        elif state in ("updating", "rollback_started"):
            yield f"service {name} is being updated: wait until that has ended"
        elif state in ("paused", "rollback_paused") and rules.has_outdated_task(service, tasks, survey.nodes):
            yield (
                f"service {name} has a paused update, and would start with the settings that have failed: "
                f"complete the update, or run {quoted_command('docker service rollback', name)}"
            )
