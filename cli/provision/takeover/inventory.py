"""Makes the inventory of a swarm from what its manager and its hosts have answered. Pure.

1. A replica has its data where its latest container is. If that container does not run, and only one host has the
   replica's named volumes, the data is on that host.
2. A service without tasks has its data on the only host that has its named volumes, or else content in its paths.
3. A stopped swarm no longer shows what ran. So what was recorded before stays, unless a later task has run.
4. A network keeps its subnet unless a host has a route there, and its MTU unless the tunnel has no room.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from datetime import datetime
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Any, NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.types.objects import Network, NetworkSpec, Node, SecretOrConfig, Service, Swarm, Task
from pyswarm.cli.api.types.specs import ServiceSpec
from pyswarm.cli.provision.takeover.anonymous import unname_volumes
from pyswarm.cli.provision.takeover.data import keepable_paths, named_volumes
from pyswarm.cli.provision.takeover.record import (
    Attachment,
    Inventory,
    LocalConnection,
    Member,
    MovedFile,
    MovedService,
    Replica,
    ReplicaState,
)
from pyswarm.cli.shared.json_objects import without_empty, without_keys
from pyswarm.common.docker.encrypted_option import ENCRYPTED_OPTION
from pyswarm.common.docker.image_volumes import clean_path
from pyswarm.common.docker.labels import TASK_ID_LABEL
from pyswarm.common.network.wireguard import WIREGUARD_OVERHEAD_BYTES
from pyswarm.common.types import EPOCH

#: The name of the service, the image and the containers that help with a takeover, and the label of these.
HELPER = "pyswarm-move-in"
EGRESS_NETWORK = "docker_gwbridge"
MTU_OPTION = "com.docker.network.driver.mtu"
_VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
_ETHERNET_MTU = 1500
_VXLAN_BYTES = 50
#: What IPsec adds to a packet of Docker Swarm, before the packet is padded to a multiple of four bytes.
_ESP_BYTES = 26
#: The fields of an endpoint that a user can set, besides its MAC address.
_ENDPOINT_SETTINGS = ("Aliases", "DriverOpts", "GwPriority", "IPAMConfig", "Links")
_ENDED = ("complete", "failed")


class HostFacts(NamedTuple):
    """What a script has found on a host."""

    #: The ports that are listened on, such as ``2379/tcp``.
    listening: frozenset[str] = frozenset()
    routes: tuple[str, ...] = ()
    #: The MTU of the interface of each address.
    mtus: Mapping[str, int] = {}
    #: When the engine's certificate as a node of Docker Swarm expires.
    expires_at: datetime | None = None
    can_restart_engine: bool = True
    #: The content of the engine's ``daemon.json``, which counts from the engine's next start.
    engine_settings: Mapping[str, object] = {}
    #: Why the engine would not start with that file; empty if it would.
    settings_error: str = ""
    has_python: bool = True
    has_docker_command: bool = True
    has_saved_state: bool = False


class HostContents(NamedTuple):
    """What a host and its engine have."""

    hostname: str
    #: The engine's answer to ``GET /info``.
    info: Mapping[str, Any]
    facts: HostFacts = HostFacts()
    #: The containers of tasks as the engine lists them, and the others as it inspects them.
    tasks: Sequence[Mapping[str, Any]] = ()
    standalone: Sequence[Mapping[str, Any]] = ()
    volumes: frozenset[str] = frozenset()
    #: The paths with content, among those to which services write.
    filled_paths: frozenset[str] = frozenset()
    #: The layers of the images that services name without a digest, and of those that tasks run, by name or ID.
    layers: Mapping[str, tuple[str, ...]] = {}
    api_version: str = ""
    #: The names of the engine's own networks that are attachable.
    attachable_networks: frozenset[str] = frozenset()

    @property
    def node_id(self) -> str:
        """The host's ID in Docker Swarm, or an empty text."""
        return str(self.info["Swarm"].get("NodeID") or "")

    @property
    def running(self) -> list[Mapping[str, Any]]:
        """The standalone containers that run."""
        return [container for container in self.standalone if container["State"]["Running"]]

    @property
    def removed_on_restart(self) -> list[str]:
        """The names of the running standalone containers that were started with ``--rm``."""
        return [each["Name"].lstrip("/") for each in self.running if each["HostConfig"].get("AutoRemove")]


class Survey(NamedTuple):
    """What a manager of Docker Swarm and the hosts have answered."""

    swarm: Swarm
    nodes: Sequence[Node]
    hosts: Sequence[HostContents]
    services: Sequence[Service] = ()
    tasks: Sequence[Task] = ()
    networks: Sequence[Network] = ()
    secrets: Sequence[SecretOrConfig] = ()
    configs: Sequence[SecretOrConfig] = ()
    #: The names of the networks that services use, by their IDs. They include ``host`` and ``bridge``.
    network_names: Mapping[str, str] = {}

    @property
    def by_node(self) -> dict[str, HostContents]:
        """The hosts that are nodes of this swarm, by their IDs."""
        ids = {node["ID"] for node in self.nodes}
        return {host.node_id: host for host in self.hosts if host.node_id in ids}


def is_task_container(listed: Mapping[str, Any]) -> bool:
    """Returns whether a listed container is a task's, in either swarm. An image may have given it the label."""
    task_id = (listed.get("Labels") or {}).get(TASK_ID_LABEL)
    return bool(task_id) and any(name.endswith(task_id) for name in listed["Names"])


def make_inventory(survey: Survey, *, encrypted: bool) -> Inventory:
    """Returns what is to move. ``encrypted`` says that the new swarm encrypts all networks."""
    hosts = survey.by_node
    members = sorted(
        (_member(node, hosts[node["ID"]]) for node in survey.nodes if node["ID"] in hosts),
        key=lambda member: (member.role != "manager", list(hosts).index(member.id)),
    )
    room_bytes = _room_bytes(members, hosts)
    routes = [route for host in hosts.values() for route in host.facts.routes]
    networks = [_network(network, routes, room_bytes, encrypted=encrypted) for network in survey.networks]
    files = [MovedFile("secret", file["ID"], without_keys(file["Spec"], ["Data"])) for file in survey.secrets]
    files += [MovedFile("config", file["ID"], without_keys(file["Spec"], ["Data"])) for file in survey.configs]
    services = [_service(service, survey) for service in survey.services]
    return Inventory(
        swarm=without_keys(survey.swarm, ["JoinTokens", "TLSInfo"]),
        members=tuple(members),
        # A network that gets a new subnet must not take another's.
        networks=tuple(sorted(networks, key=lambda spec: ("IPAM" not in spec, spec["Name"]))),
        files=tuple(sorted(files, key=lambda file: file.id)),
        services=tuple(sorted(services, key=lambda service: service.name)),
        attachments=tuple(attachments_in(hosts, networks)),
        expires_at=min(filter(None, (host.facts.expires_at for host in hosts.values())), default=EPOCH),
    )


def _room_bytes(members: Iterable[Member], hosts: Mapping[str, HostContents]) -> int:
    """Returns the size of the largest packet that VXLAN carries between all hosts."""
    mtus = [hosts[member.id].facts.mtus.get(member.addr, 0) for member in members]
    return min(filter(None, mtus), default=_ETHERNET_MTU) - _VXLAN_BYTES


def mtu_change(network: Network, survey: Survey, inventory: Inventory, *, encrypted: bool) -> tuple[int, int]:
    """Returns the MTU that containers have on a network in Docker Swarm, and the MTU that they will have."""
    options = network.get("Options") or {}
    asked = options.get(MTU_OPTION, "")
    before = (int(asked) if asked.isdecimal() and int(asked) else _ETHERNET_MTU) - _VXLAN_BYTES
    if ENCRYPTED_OPTION in options:
        before = (before - _ESP_BYTES) // 4 * 4
    moved = next(spec for spec in inventory.networks if spec["Name"] == network["Name"])
    if (kept := moved["Options"].get(MTU_OPTION, "")).isdecimal():
        return before, int(kept)
    room_bytes = min(_room_bytes(inventory.members, survey.by_node), _ETHERNET_MTU - _VXLAN_BYTES)
    return before, room_bytes - (WIREGUARD_OVERHEAD_BYTES if encrypted or ENCRYPTED_OPTION in options else 0)


def _member(node: Node, host: HostContents) -> Member:
    spec, described = node["Spec"], node["Description"]
    kept: Node = {
        "ID": node["ID"],
        "Spec": {**spec, "Labels": spec.get("Labels") or {}},
        "Description": {
            "Hostname": described["Hostname"],
            "Platform": described.get("Platform") or {},
            "Engine": {"Labels": (described.get("Engine") or {}).get("Labels") or {}},
        },
    }
    addr = host.info["Swarm"].get("NodeAddr") or node["Status"]["Addr"]
    return Member(node=kept, hostname=host.hostname, addr=addr, data_root=host.info["DockerRootDir"])


def left_out_options(network: Network) -> list[str]:
    """Returns the names of the options that a user gave a network of Docker Swarm, and that it loses when it moves
    in. Some of them, such as ``isolate``, would begin to have an effect.
    """
    return sorted((network.get("Options") or {}).keys() - {ENCRYPTED_OPTION, MTU_OPTION, _VNI_OPTION})


def _network(network: Network, routes: Iterable[str], room_bytes: int, *, encrypted: bool) -> NetworkSpec:
    options = without_keys(network.get("Options") or {}, [_VNI_OPTION, *left_out_options(network)])
    if ENCRYPTED_OPTION in options:
        options[ENCRYPTED_OPTION] = ""  # Docker Swarm encrypts the network whatever the value is
    if encrypted or ENCRYPTED_OPTION in options:
        room_bytes -= WIREGUARD_OVERHEAD_BYTES
    if (mtu := options.get(MTU_OPTION, "")).isdecimal() and int(mtu) > room_bytes:
        del options[MTU_OPTION]
    spec: NetworkSpec = {
        "Name": network["Name"],
        "Driver": network["Driver"],
        "Internal": network.get("Internal", False),
        "Attachable": network.get("Attachable", False),
        "Ingress": network.get("Ingress", False),
        "Options": options,
        "Labels": network.get("Labels") or {},
    }
    ipam = network.get("IPAM") or {}
    configs = [without_empty(config) for config in ipam.get("Config") or ()]
    subnets = [ip_network(config["Subnet"], strict=False) for config in configs if config.get("Subnet")]
    own = [subnet for subnet in subnets if isinstance(subnet, IPv4Network)]
    if not any(subnet.overlaps(IPv4Network(route, strict=False)) for subnet in own for route in routes):
        spec["IPAM"] = {"Driver": ipam.get("Driver") or "default", "Config": configs}
    return spec


def _service(service: Service, survey: Survey) -> MovedService:
    spec = deepcopy(service["Spec"])
    unname_volumes(spec)
    for attached in spec["TaskTemplate"].get("Networks") or ():
        attached["Target"] = survey.network_names.get(attached["Target"], attached["Target"])
    moved = MovedService(
        id=service["ID"],
        name=spec["Name"],
        spec_json=json.dumps(spec, sort_keys=True),
        ports_json=json.dumps((service.get("Endpoint") or {}).get("Ports") or []),
        virtual_ips={
            survey.network_names[vip["NetworkID"]]: vip["Addr"].partition("/")[0]
            for vip in (service.get("Endpoint") or {}).get("VirtualIPs") or ()
            if vip.get("Addr") and vip.get("NetworkID") in survey.network_names
        },
        count=count_of(spec),
    )
    if is_job(spec):
        return moved
    hosts = survey.by_node
    replicas = replicas_of(moved, [task for task in survey.tasks if task["ServiceID"] == moved.id], hosts)
    return replace(moved, replicas=_with_volumes_found(moved, replicas, hosts))


def is_job(spec: ServiceSpec) -> bool:
    """Returns whether a service is a job."""
    return "ReplicatedJob" in spec["Mode"] or "GlobalJob" in spec["Mode"]


def count_of(spec: ServiceSpec) -> int | None:
    """Returns how many replicas a replicated service is to have, and None for any other service."""
    return spec["Mode"]["Replicated"].get("Replicas", 1) if "Replicated" in spec["Mode"] else None


def replicas_of(service: MovedService, tasks: Iterable[Task], hosts: Mapping[str, HostContents]) -> list[Replica]:
    """Returns the replicas of a service that have had a container, from its tasks in either swarm."""
    slots: dict[int | str, list[Task]] = {}
    for task in tasks:
        if task["DesiredState"] != "remove":
            slots.setdefault(task.get("Slot") or task.get("NodeID", ""), []).append(task)
    found = filter(None, (_replica(service, members, hosts) for members in slots.values()))
    # After a service was scaled down, old tasks may be left of the slots that it no longer has.
    ranked = sorted(found, key=lambda replica: (list(ReplicaState).index(replica.state), replica.slot))
    return sorted(ranked[: service.count], key=lambda replica: (replica.slot, replica.node_id))


def _replica(service: MovedService, tasks: Sequence[Task], hosts: Mapping[str, HostContents]) -> Replica | None:
    def container_of(task: Task) -> Mapping[str, Any] | None:
        listed = hosts[task["NodeID"]].tasks
        return next((c for c in listed if c["Labels"][TASK_ID_LABEL] == task["ID"] and _runs(c)), None)

    placed = [task for task in tasks if task.get("NodeID") in hosts]
    ran = [task for task in placed if task["Status"]["State"] in (*_ENDED, "shutdown") or container_of(task)]
    if not ran:
        return None
    task = max(ran, key=lambda task: (bool(container_of(task)), datetime.fromisoformat(task["CreatedAt"])))
    replica = Replica(
        slot=task.get("Slot", 0),
        node_id=task["NodeID"],
        state=ReplicaState.WAITS,
        created_at=datetime.fromisoformat(task["CreatedAt"]),
    )
    if (container := container_of(task)) is not None:
        return replace(replica, state=ReplicaState.RUNS, anonymous=_anonymous(service.spec, container))
    if any(other["DesiredState"] in ("running", "ready") for other in tasks):
        return replica
    if task["Status"]["State"] not in _ENDED:
        return None
    exit_code = (task["Status"].get("ContainerStatus") or {}).get("ExitCode", 0)
    is_complete = task["Status"]["State"] == "complete"
    return replace(replica, state=ReplicaState.ENDED, exit_code=0 if is_complete else exit_code or 1)


def _runs(container: Mapping[str, Any]) -> bool:
    return container["State"] in ("running", "paused")


def _anonymous(spec: ServiceSpec, container: Mapping[str, Any]) -> dict[str, str]:
    """Returns the container's writable volumes that the spec does not name, by their paths."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    named = {clean_path(mount["Target"]) for mount in mounts if mount.get("Source")}
    volumes = (mount for mount in container["Mounts"] if mount["Type"] == "volume" and mount["RW"])
    found = {clean_path(mount["Destination"]): mount["Name"] for mount in volumes}
    return {target: name for target, name in found.items() if target not in named}


def holders(service: MovedService, slot: int, hosts: Mapping[str, HostContents]) -> list[str]:
    """Returns the IDs of the nodes that have one of a replica's named volumes. If none has, and no task has shown
    a host, returns those that have content in one of the service's paths.
    """
    names, paths = named_volumes(service, slot), [] if service.replicas else keepable_paths(service)
    found = [node_id for node_id, host in hosts.items() if not host.volumes.isdisjoint(names)]
    return found or [node_id for node_id, host in hosts.items() if not host.filled_paths.isdisjoint(paths)]


def _with_volumes_found(
    service: MovedService, replicas: Sequence[Replica], hosts: Mapping[str, HostContents]
) -> tuple[Replica, ...]:
    """Applies rules 1 and 2 to the replicas that do not run."""
    if service.count is None:
        return tuple(replicas)
    if not replicas:
        found = holders(service, 1, hosts)
        state = ReplicaState.WAITS if service.count else ReplicaState.IDLE
        return (Replica(slot=1, node_id=found[0], state=state),) if len(found) == 1 else ()

    def located(replica: Replica) -> Replica:
        found = holders(service, replica.slot, hosts) if replica.state is ReplicaState.WAITS else []
        return replace(replica, node_id=found[0]) if len(found) == 1 else replica

    return tuple(map(located, replicas))


def attachments_in(hosts: Mapping[str, HostContents], networks: Sequence[NetworkSpec]) -> Iterator[Attachment]:
    """Yields the connections of the hosts' standalone containers to these overlay networks."""
    overlays = {spec["Name"]: spec for spec in networks}
    for node_id, host in hosts.items():
        for container in host.standalone:
            endpoints = endpoints_of(container)
            has_other = bool(endpoints.keys() - overlays.keys() - {EGRESS_NETWORK})
            for name in sorted(endpoints.keys() & overlays.keys()):
                endpoint = endpoints[name]
                static = (endpoint.get("IPAMConfig") or {}).get("IPv4Address") or ""
                has_subnet = "IPAM" in overlays[name]
                yield Attachment(
                    node_id=node_id,
                    container_id=container["Id"],
                    container_name=container["Name"].lstrip("/"),
                    network=name,
                    addr=(endpoint.get("IPAddress") or static) if has_subnet else "",
                    is_static=bool(static),
                    aliases=tuple(endpoint.get("Aliases") or ()),
                    has_egress=not has_other and not overlays[name].get("Internal"),
                    was_running=container["State"]["Running"],
                )


def local_connections(host: HostContents) -> tuple[LocalConnection, ...]:
    """Returns the connections that a host's engine cuts when it leaves Docker Swarm, in order of address."""
    connections = [
        LocalConnection(
            container_id=container["Id"],
            container_name=container["Name"].lstrip("/"),
            network=network,
            addr=endpoint.get("IPAddress") or "",
            gateway=endpoint.get("Gateway") or "",
            settings_json=json.dumps(_settings_of(endpoint)),
        )
        for container in host.running
        for network, endpoint in endpoints_of(container).items()
        if network in host.attachable_networks
    ]
    # A container that waits for its restart has no address, and must not take that of another container.
    return tuple(sorted(connections, key=lambda c: (c.network, not c.addr, IPv4Address(c.addr or 0))))


def endpoints_of(container: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the endpoints of an inspected container, by the names of their networks."""
    return container["NetworkSettings"].get("Networks") or {}


def _settings_of(endpoint: Mapping[str, Any]) -> dict[str, Any]:
    settings = {key: endpoint[key] for key in _ENDPOINT_SETTINGS if endpoint.get(key)}
    # Engines before 28 derive the MAC address from the IP address. If such a MAC address were fixed, two
    # containers could have it after a restart.
    derived = "02:42:" + IPv4Address(endpoint.get("IPAddress") or 0).packed.hex(":")
    if endpoint.get("MacAddress") != derived:
        settings["MacAddress"] = endpoint.get("MacAddress")
    return without_empty(settings)


def merged_services(recorded: Iterable[MovedService], found: Iterable[MovedService]) -> tuple[MovedService, ...]:
    """Returns the services that were ``found``, with the replicas of rule 3."""
    before = {service.id: service.replicas for service in recorded}
    merged = []
    for service in found:
        replicas = {replica.key: replica for replica in before.get(service.id, ())}
        for replica in service.replicas:
            known = replicas.get(replica.key)
            if known is None or (replica.created_at or EPOCH) > (known.created_at or EPOCH):
                replicas[replica.key] = replica
        ordered = sorted(replicas.values(), key=lambda replica: (replica.slot, replica.node_id))
        kept = ordered if service.count is None else ordered[: max(service.count, 1)]
        merged.append(replace(service, replicas=tuple(kept)))
    return tuple(merged)


def merged_attachments(recorded: Iterable[Attachment], found: Iterable[Attachment]) -> tuple[Attachment, ...]:
    """Returns the connections that were ``found``, and the recorded ones, which may have been cut since."""
    return tuple({(each.container_id, each.network): each for each in (*recorded, *found)}.values())


def differences(recorded: Inventory, found: Inventory) -> list[str]:
    """Returns the objects that Docker Swarm has got, lost or changed between two inventories."""

    def objects(inventory: Inventory) -> dict[str, object]:
        return {
            **{f"service {each.name}": (each.id, each.spec_json) for each in inventory.services},
            **{f"{each.kind} {each.spec['Name']}": each for each in inventory.files},
            **{f"network {each['Name']}": without_keys(each, ["Options"]) for each in inventory.networks},
            **{f"node {m.hostname}": (m.id, m.role, m.node["Spec"]["Labels"]) for m in inventory.members},
        }

    before, now = objects(recorded), objects(found)
    return sorted(name for name in before.keys() | now.keys() if before.get(name) != now.get(name))
