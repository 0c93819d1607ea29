"""Asks the swarm for the facts from which ``up`` chooses the hosts of a project's data. It changes nothing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.storage import ProjectStorage
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.storage.placement.decide import groups_needing_room
from pyswarm.cli.deploy.storage.placement.facts import (
    DeployedService,
    PlacementFacts,
    PlacementHost,
    PortHostCandidate,
    VolumeOnNode,
    WantedService,
)
from pyswarm.cli.deploy.storage.placement.groups import groups_to_place
from pyswarm.cli.shared.json_objects import JsonObject, without_keys
from pyswarm.cli.shared.node_refs import host_constraint
from pyswarm.common.docker.labels import HOST_LABEL, ONE_OFF_LABEL, PORT_HOST_LABEL, PROJECT_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, decode_paths
from pyswarm.common.types import hosts as api

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service, Volume
    from pyswarm.cli.api.types.specs import Platform, ServiceSpec

#: Returns the platforms of a service's image, if the managers could not find them out themselves.
PlatformLookup = Callable[["ServiceSpec"], list["Platform"]]

_HOSTS_ROUTE = "/pyswarm/stacks/hosts"


def complete_volumes(client: Client) -> list[Volume]:
    """Returns the swarm's volumes, without those whose restore from a backup or archive is still running or has
    failed.
    """
    volumes = client.get("/pyswarm/volumes")["Volumes"]
    return [volume for volume in volumes if volume["Pyswarm"].get("Restore") not in ("running", "failed")]


def gather_facts(
    client: Client,
    stack: Stack,
    storage: ProjectStorage,
    deployed: Mapping[str, Service],
    skipped: Collection[str],
    volumes: Sequence[Volume],
    server_id: str,
    platforms_of: PlatformLookup,
) -> PlacementFacts:
    """Returns the facts from which the hosts of a stack's data are chosen: its services, the swarm's volumes, and
    what the hosts have at the mounted paths.

    The hosts are asked only about the services whose placement may depend on the answer. ``skipped`` are the
    services that are neither created nor updated, and ``server_id`` is the node on which Docker Compose ran the
    project, or empty.
    """
    specs = {spec["Name"]: spec for spec in stack.services}
    facts = PlacementFacts(
        project=stack.name,
        storage=storage,
        wanted={name: _wanted_service(spec, is_sent=name not in skipped) for name, spec in specs.items()},
        deployed={name: _deployed_service(service) for name, service in deployed.items()},
        copies=_copies_by_name(volumes),
        server_id=server_id,
    )
    if server_id and any(service.has_host_ports for service in facts.wanted.values()):
        facts = facts._replace(members={node["ID"]: _member(node) for node in client.listed("nodes")})
    facts = _with_hosts(client, facts, specs)
    return _with_room(client, facts, specs, platforms_of)


def _wanted_service(spec: ServiceSpec, *, is_sent: bool) -> WantedService:
    template = spec["TaskTemplate"]
    return WantedService(
        mount_sources=frozenset(mount.get("Source", "") for mount in template["ContainerSpec"].get("Mounts", ())),
        network_owner=template.get("Pyswarm", {}).get("NetworkService", ""),
        is_sent=is_sent,
        is_one_off=ONE_OFF_LABEL in spec["Labels"],
        has_host_ports=_has_one_task(spec) and _answers_only_on_its_host(spec),
        constraints=_constraints_of(spec),
    )


def _has_one_task(spec: ServiceSpec) -> bool:
    """Returns whether the service asks for at most one task at a time: it is not global, and has at most one
    replica or, as a job, one concurrent task.
    """
    mode = spec.get("Mode", {})
    if "Global" in mode or "GlobalJob" in mode:
        return False
    replicas = mode.get("Replicated", {}).get("Replicas", 1)
    concurrent_runs = mode.get("ReplicatedJob", {}).get("MaxConcurrent", 1)
    return replicas <= 1 and concurrent_runs <= 1


def _answers_only_on_its_host(spec: ServiceSpec) -> bool:
    """Returns whether the service publishes a port in mode ``host``, or uses the host's network."""
    ports = spec.get("EndpointSpec", {}).get("Ports", ())
    networks = spec["TaskTemplate"].get("Networks", ())
    has_host_port = any(port.get("PublishMode") == "host" for port in ports)
    return has_host_port or any(network["Target"] == "host" for network in networks)


def _member(node: Node) -> PortHostCandidate:
    return PortHostCandidate(
        name=node["Description"]["Hostname"] or node["ID"],
        takes_tasks=node["Status"]["State"] == "ready" and node["Spec"]["Availability"] == "active",
    )


def _deployed_service(service: Service) -> DeployedService:
    labels = service["Spec"].get("Labels") or {}
    return DeployedService(
        pin=labels.get(HOST_LABEL, ""),
        partners=tuple(service["Spec"].get("Pyswarm", {}).get("PlacedWith", ())),
        path_uses=decode_paths(labels.get(PATHS_LABEL, "{}")),
        port_host_id=labels.get(PORT_HOST_LABEL, ""),
        constraints=_constraints_of(service["Spec"]),
    )


def _copies_by_name(volumes: Sequence[Volume]) -> dict[str, list[VolumeOnNode]]:
    copies: dict[str, list[VolumeOnNode]] = {}
    for volume in volumes:
        record = volume["Pyswarm"]
        users = tuple(claim["ServiceName"] for claim in record["Claims"])
        is_recorded = bool(users) or "Settings" in record
        copy = VolumeOnNode(record["NodeID"], record["Hostname"], users, is_recorded)
        copies.setdefault(volume["Name"], []).append(copy)
    return copies


def _with_hosts(client: Client, facts: PlacementFacts, specs: Mapping[str, ServiceSpec]) -> PlacementFacts:
    """Asks the swarm which services' constraints each node meets, and what it has at the paths that they mount.
    Returns ``facts`` with the answers, or unchanged if no placement depends on them.
    """
    groups = groups_to_place(facts)
    if not groups:
        return facts
    paths = sorted({path for group in groups for path in group.paths})
    names = [name for group in groups for name in facts.wanted_names(group)]
    placements = [{"Constraints": _constraints_of(specs[name])} for name in names]
    nodes = _ask_nodes(client, {"Placements": placements, "Paths": paths})
    allowed_node_ids = {}
    for position, name in enumerate(names):
        allowed_node_ids[name] = frozenset(node.id for node in nodes if node.fits[position])
    hostnames = [node.hostname for node in nodes]
    return facts._replace(
        hosts=[_host(node, paths, hostnames) for node in nodes],
        allowed_node_ids=allowed_node_ids,
    )


def _with_room(
    client: Client, facts: PlacementFacts, specs: Mapping[str, ServiceSpec], platforms_of: PlatformLookup
) -> PlacementFacts:
    """Asks the managers which nodes have no room for each group that has no host yet and for which the client
    chooses among several hosts. Returns ``facts`` with the answers in ``full_node_ids``. A node that cannot run
    an image of the group has no room either.
    """
    full_node_ids = {}
    # One request for each group, because the leader limits the number of tasks in a request.
    for group in groups_needing_room(facts):
        demands = [_scheduling_demands(specs[name], platforms_of) for name in facts.wanted_names(group)]
        nodes = _ask_nodes(client, {"Groups": [demands]})
        full_node_ids[group.services] = frozenset(node.id for node in nodes if not node.has_room[0])
    return facts._replace(full_node_ids=full_node_ids)


def _ask_nodes(client: Client, query: JsonObject) -> list[api.HostAnswer]:
    return msgspec.convert(client.post(_HOSTS_ROUTE, query), list[api.HostAnswer])


def _host(node: api.HostAnswer, paths: Sequence[str], hostnames: Sequence[str]) -> PlacementHost:
    # A node that does not answer has no states.
    return PlacementHost(
        id=node.id,
        name=node.hostname or node.id,
        constraint=host_constraint(node.id, node.hostname, hostnames),
        why_unavailable=node.state,
        error=node.error,
        path_states=dict(zip(paths, node.paths, strict=False)),
        path_details=dict(zip(paths, node.path_details, strict=False)),
    )


def _constraints_of(spec: ServiceSpec) -> list[str]:
    return list(spec["TaskTemplate"].get("Placement", {}).get("Constraints", ()))


def _scheduling_demands(spec: ServiceSpec, platforms_of: PlatformLookup) -> ServiceSpec:
    """Returns the parts of a service's spec from which the managers judge whether a node has room for its tasks,
    such as its mode, resources, networks and published ports.
    """
    template = without_keys(spec["TaskTemplate"], spec["TaskTemplate"].keys() - {"Placement", "Resources"})
    template["ContainerSpec"] = {"Image": spec["TaskTemplate"]["ContainerSpec"]["Image"]}
    attachments = spec["TaskTemplate"].get("Networks") or ()
    template["Networks"] = [{"Target": attached["Target"]} for attached in attachments]
    if platforms := platforms_of(spec):
        template["Placement"] = {**template.get("Placement", {}), "Platforms": platforms}
    demands = without_keys(spec, spec.keys() - {"Mode", "EndpointSpec"})
    demands["TaskTemplate"] = template
    demands["Labels"] = {PROJECT_LABEL: spec["Labels"].get(PROJECT_LABEL, "")}
    return demands
