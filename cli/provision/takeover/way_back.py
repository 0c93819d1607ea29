"""Decides how services return to Docker Swarm: what has changed, what is in the way, and where each starts. Pure.

Docker Swarm knows nothing of data. So the undo has to lead each replica to its host:

1. While all nodes are drained, a replicated service is scaled to 0, and gets *pins*: constraints that rule out all
   hosts but its own. The pins are removed once all services run.
2. If a service has data on several hosts, it is scaled up in *rounds*. In each round only one node is active, and
   the service gets the next replicas if they belong there. Docker Swarm fills the lowest free slot.
3. Pins allow all of a service's hosts, so a replica that exits may restart on another's host. The service has then
   *strayed*, and is placed again. Services with one host start before the rounds, as the others may need them.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.types.objects import Network, Node, SecretOrConfig, Service, Task, Volume
from pyswarm.cli.api.types.specs import Mount, ServiceSpec
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.provision.takeover.anonymous import name_volumes
from pyswarm.cli.provision.takeover.data import data_of, has_data, named_volumes, renumbered_slots, written_paths
from pyswarm.cli.provision.takeover.inventory import HostContents, count_of, is_job, replicas_of
from pyswarm.cli.provision.takeover.record import Inventory, MovedService, Record, Replica, ReplicaState, Step
from pyswarm.cli.provision.takeover.rules import allowed_nodes, parsed
from pyswarm.cli.shared.json_objects import without_keys
from pyswarm.cli.specs.file_versions import newest_version
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.engine_settings import has_nftables
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.text import abridged
from pyswarm.common.types.copies import CopyState
from pyswarm.common.volumes.names import is_path

#: Earlier settings may not suit the data that a service has now.
#: The only aspect in the baseline of a service whose former settings are not known.
UNKNOWN_ASPECT = "settings"
_RISKY = ("image", "mounts", "secrets", UNKNOWN_ASPECT)
#: The entry of a service's summary that is no setting: it is empty unless the service can write to a mount.
_WRITES = "writes"
#: The fields that are aspects of their own, or no settings.
_OWN_IN_CONTAINER = (
    "Image",
    "Mounts",
    "Secrets",
    "Configs",
    "Env",
    "Command",
    "Args",
    "Labels",
    "Healthcheck",
    "Isolation",
)
_OWN_IN_TEMPLATE = ("ContainerSpec", "Networks", "Placement", "Resources", "ForceUpdate", "Runtime")
_USABLE = (None, CopyState.CURRENT.value, CopyState.UNMANAGED.value)
Summary = dict[str, dict[str, str]]


class NewSwarm(NamedTuple):
    """What the new swarm has now."""

    nodes: Sequence[Node] = ()
    services: Sequence[Service] = ()
    tasks: Sequence[Task] = ()
    networks: Sequence[Network] = ()
    secrets: Sequence[SecretOrConfig] = ()
    configs: Sequence[SecretOrConfig] = ()
    volumes: Sequence[Volume] = ()
    #: The titles of the moves, restores and failovers that are running.
    operations: Sequence[str] = ()


class Change(NamedTuple):
    """Something that an undo takes back."""

    text: str
    needs_force: bool = False


class Round(NamedTuple):
    """The numbers of replicas that services get, by their IDs, while only one node is active."""

    node_id: str
    counts: dict[str, int]


def summary(swarm: NewSwarm, former: Iterable[MovedService] = ()) -> Summary:
    """Returns the settings of the swarm's objects by aspect, as texts that differ only if the settings do. Those
    of the ``former`` services that are only prepared count with the ports that they get when they start.
    """
    endpoints = {service.id: service.spec.get("EndpointSpec") or {} for service in former}
    found: Summary = {}
    for service in swarm.services:
        spec = service["Spec"]
        endpoint = spec.get("EndpointSpec") or {}
        if _is_prepared(service):
            endpoint = endpoints.get(service["ID"], endpoint)
        template = spec["TaskTemplate"]
        container = template["ContainerSpec"]
        found[f"service {spec['Name']}"] = {
            "image": container["Image"],
            "mounts": _text(sorted((m["Target"], m.get("Source", "")) for m in container.get("Mounts") or ())),
            "secrets": _text(container.get("Secrets")),
            "configs": _text(container.get("Configs")),
            "environment": _text(container.get("Env")),
            "command": _text([container.get("Command"), container.get("Args")]),
            "labels": _text([spec.get("Labels"), container.get("Labels")]),
            "ports": _text(endpoint.get("Ports")),
            "networks": _text(template.get("Networks")),
            "placement": _text(template.get("Placement")),
            "resources": _text(template.get("Resources")),
            "health check": _text(container.get("Healthcheck")),
            "update settings": _text({"update": spec.get("UpdateConfig"), "rollback": spec.get("RollbackConfig")}),
            "other settings": _text(
                {
                    "container": without_keys(container, _OWN_IN_CONTAINER),
                    "task": without_keys(template, _OWN_IN_TEMPLATE),
                    "endpoint": endpoint.get("Mode") or "vip",
                }
            ),
            _WRITES: "yes" if any(map(_may_get_data, container.get("Mounts") or ())) else "",
        }
    for kind, files in (("secret", swarm.secrets), ("config", swarm.configs)):
        found |= {f"{kind} {file['Spec']['Name']}": {"content": str(newest_version(file))} for file in files}
    found |= {f"network {network['Name']}": {} for network in swarm.networks}
    for node in swarm.nodes:
        labels = {k: v for k, v in (node["Spec"].get("Labels") or {}).items() if not k.startswith("pyswarm.")}
        found[f"node {node['Description']['Hostname']}"] = {"labels": _text(labels), "role": node["Spec"]["Role"]}
    return found


def _is_prepared(service: Service) -> bool:
    """Returns whether a service is as a takeover stores it at first: stopped, with ``dnsrr`` and without ports."""
    endpoint = service["Spec"].get("EndpointSpec") or {}
    is_stopped = bool((service.get("Pyswarm") or {}).get("StoppedAt"))
    return is_stopped and endpoint.get("Mode") == "dnsrr" and not endpoint.get("Ports")


def _may_get_data(mount: Mount) -> bool:
    """Returns whether a service can write data to a mount, wherever that data lies."""
    is_lasting = may_hold_data(mount.get("Source", "")) if mount["Type"] == "bind" else mount["Type"] != "tmpfs"
    return is_lasting and not mount.get("ReadOnly")


def _text(value: object) -> str:
    """Returns JSON without empty values, and with the objects of each list in one order."""

    def plain(part: object) -> object:
        if isinstance(part, dict):
            return {key: kept for key, inner in part.items() if (kept := plain(inner))}
        if isinstance(part, list | tuple):
            items = [kept for inner in part if (kept := plain(inner))]
            return sorted(items, key=_text) if all(isinstance(item, dict) for item in items) else items
        return part

    return json.dumps(plain(value) or None, sort_keys=True)


def changes(record: Record, now: Summary) -> Iterator[Change]:
    """Yields what has changed since the services were copied to the new swarm."""
    before = record.baseline
    with_data = {f"service {service.name}" for service in record.inventory.services if has_data(service)}
    with_data |= {name for found in (before, now) for name, aspects in found.items() if aspects.get(_WRITES)}
    for name in sorted(before.keys() | now.keys()) if before else ():
        if name not in before:
            yield Change(f"{name} is new, and is removed")
        elif name not in now:
            yield Change(f"{name} was removed, and comes back", name in with_data)
        elif aspects := [
            key for key, text in before[name].items() if key != _WRITES and now[name].get(key) != text
        ]:
            is_risky = name in with_data and any(aspect in _RISKY for aspect in aspects)
            yield Change(f"{name} gets its former {', '.join(aspects)} back", is_risky)


def returning_services(
    inventory: Inventory, swarm: NewSwarm, hosts: Mapping[str, HostContents]
) -> tuple[MovedService, ...]:
    """Returns Docker Swarm's services, with the replicas that they have now and the hosts of their data."""
    present = {service["Spec"]["Name"]: service for service in swarm.services}
    returning = []
    for service in inventory.services:
        now = present.get(service.name)
        replicas = {replica.key: replica for replica in service.replicas}
        if now is not None and not is_job(service.spec):
            if service.count is not None and (count := count_of(now["Spec"])) is not None:
                service = replace(service, count=count)
            found = replicas_of(service, [task for task in swarm.tasks if task["ServiceID"] == now["ID"]], hosts)
            replicas = {replica.key: replica for replica in found} or replicas
        if service.count is not None:
            for slot in _claimed_slots(service, swarm.volumes) - replicas.keys():
                replicas[slot] = Replica(slot=slot, node_id="", state=ReplicaState.IDLE)
        located = (_located(service, replica, swarm.volumes) for replica in replicas.values())
        ranked = sorted((r for r in located if r.node_id), key=lambda r: (r.state is ReplicaState.IDLE, r.slot))
        kept = ranked if service.count is None else ranked[: max(service.count, 1)]
        returning.append(replace(service, replicas=tuple(sorted(kept, key=lambda replica: replica.slot))))
    return tuple(returning)


def _claimed_slots(service: MovedService, volumes: Iterable[Volume]) -> set[int]:
    claims = (claim for volume in volumes for claim in volume["Pyswarm"]["Claims"])
    return {claim["Slot"] for claim in claims if claim["ServiceName"] == service.name and claim["Slot"]}


def _volumes_of(service: MovedService, replica: Replica, volumes: Sequence[Volume]) -> list[Volume]:
    """Returns the volumes and paths that have the data which a replica needs in Docker Swarm."""
    names, paths = named_volumes(service, replica.slot), written_paths(service)

    def is_needed(volume: Volume) -> bool:
        name, mount = volume["Name"], volume["Pyswarm"].get("ImageMount")
        if mount is not None:
            return mount.get("ServiceName") == service.name and mount.get("Slot", 0) == replica.slot
        return name in names or (is_path(name) and any(is_within(path, name) for path in paths))

    def is_claimed(volume: Volume) -> bool:
        claims = volume["Pyswarm"]["Claims"]
        return any((claim["ServiceName"], claim["Slot"]) == (service.name, replica.slot) for claim in claims)

    needed = [v for v in volumes if is_needed(v) and (replica.slot or v["Pyswarm"]["NodeID"] == replica.node_id)]
    if claimed := list(filter(is_claimed, needed)):
        return claimed
    # The service was removed, or has not started yet.
    usable = [volume for volume in needed if volume["Pyswarm"].get("State") in _USABLE]
    return [volume for volume in usable if volume["Pyswarm"]["NodeID"] == replica.node_id] or usable


def _located(service: MovedService, replica: Replica, volumes: Sequence[Volume]) -> Replica:
    """Returns the replica on the node that has its data now, which a task that has ended may not show."""
    own = _volumes_of(service, replica, volumes)
    anonymous = {mount["Target"]: v["Name"] for v in own if (mount := v["Pyswarm"].get("ImageMount"))}
    node_id = own[0]["Pyswarm"]["NodeID"] if own else replica.node_id
    return replace(replica, node_id=node_id, anonymous={**anonymous, **replica.anonymous})


def foreseen_obstacles(inventory: Inventory, hosts: Mapping[str, HostContents]) -> Iterator[str]:
    """Plans the undo of a takeover that has not begun, and yields what would keep that undo from completing."""
    for host in hosts.values():
        yield from (f"an undo would fail, as {text}" for text in engine_obstacles(host))
    services = {service.id: service for service in inventory.services}
    placings = ((key, node_id) for node_id, counts in rounds_for(inventory.services) for key in counts)
    for service_id, node_id in dict.fromkeys(placings):
        service = services[service_id]
        if node_id not in allowed_nodes(service, inventory.members):
            yield (
                f"an undo would fail, as the constraints of {service.name} keep a replica away from its data on "
                f"{inventory.hostname(node_id)}: allow that host, or scale the service down"
            )


def engine_obstacles(host: HostContents) -> Iterator[str]:
    """Yields the settings with which a host's engine would not start in swarm mode. ``host.info`` is empty if the
    engine does not run.
    """
    settings, config = host.facts.engine_settings, "/etc/docker/daemon.json"
    if error := host.facts.settings_error:
        yield f"the engine of host {host.hostname} does not start with its {config} ({error}): correct that file"
    if settings.get("live-restore") or host.info.get("LiveRestoreEnabled"):
        yield (
            f"host {host.hostname} has live-restore, with which Docker Swarm does not start: turn it off in "
            f"{config}, and run 'systemctl reload docker'"
        )
    is_nftables = settings.get("firewall-backend") == "nftables" or has_nftables(host.info)
    if is_nftables and settings.get("iptables") is not False:
        yield (
            f"host {host.hostname} has the firewall backend nftables, with which Docker Swarm does not start: set "
            f'"firewall-backend": "iptables" in {config}, and run \'systemctl restart docker\''
        )


def host_obstacles(record: Record, hosts: Mapping[str, HostContents], now: datetime) -> Iterator[str]:
    """Yields what keeps the hosts from restarting their engines with Docker Swarm's state."""
    if not record.has_reached(Step.LEAVE):
        return
    if now >= record.inventory.expires_at:
        yield f"Docker Swarm's certificates have expired: {record.inventory.undo_until} was the last day"
    for member in record.inventory.members:
        host = hosts[member.id]
        if not host.facts.has_saved_state:
            yield f"host {host.hostname} no longer has its copy of Docker Swarm's state"
        yield from engine_obstacles(host)
        if not host.facts.can_restart_engine:
            yield f"host {host.hostname} no longer has docker.service, with which its engine is restarted"
        if (data_root := host.info["DockerRootDir"]) != member.data_root:
            yield (
                f"host {host.hostname} has its engine's data in {data_root}, but Docker Swarm had it in "
                f"{member.data_root}: move the data back"
            )
        if member.addr not in host.facts.mtus:
            yield f"host {host.hostname} no longer has {member.addr}, which Docker Swarm needs: add that address"
        for name in host.removed_on_restart:
            yield (
                f"container {name} on {host.hostname} was started with --rm, and would be lost when the engine "
                "restarts: stop it first"
            )


def swarm_obstacles(inventory: Inventory, swarm: NewSwarm, services: Iterable[MovedService]) -> Iterator[str]:
    """Yields what keeps the data of the new swarm from returning. ``services`` are the returning services."""
    former_ids = {member.id for member in inventory.members}
    for node in swarm.nodes:
        name = node["Description"]["Hostname"]
        if node["ID"] not in former_ids:
            yield (
                f"node {name} was not in Docker Swarm: move its volumes to other nodes, run 'pyswarm swarm leave' "
                f"there, and then {quoted_command('pyswarm node rm', name)}"
            )
        elif node["Status"]["State"] != "ready":
            yield f"node {name} is down, and may still write to its data: bring it back"
    for title in swarm.operations:
        yield f"{title}: wait until that has ended"
    for service in services:
        yield from dict.fromkeys(_of_service(service, inventory, swarm.volumes))


def _of_service(service: MovedService, inventory: Inventory, volumes: Sequence[Volume]) -> Iterator[str]:
    allowed = allowed_nodes(service, inventory.members)
    for replica in service.replicas:
        own, home = _volumes_of(service, replica, volumes), inventory.hostname(replica.node_id)
        for volume in own:
            about = volume["Pyswarm"]
            ref = volume_ref(volume)
            if (about.get("Settings") or {}).get("SizeBytes"):
                stop = quoted_command("pyswarm service scale", f"{service.name}=0")
                remove = quoted_command("pyswarm volume rm", ref)
                create = quoted_command("docker volume create", volume["Name"])
                yield (
                    f"{ref} has a size, and Docker Swarm cannot mount it: run {stop}, save its files, run "
                    f"{remove} and on {about['Hostname']} {create}, copy the files there, and scale up "
                    "after the undo"
                )
            elif about.get("State") not in _USABLE:
                why = quoted_command("pyswarm service why", service.name)
                yield f"{ref} lacks the data of {service.name}: {why} shows how to bring it back"
            elif about["NodeID"] != replica.node_id:
                yield (
                    f"the data of {service.name} is on {home} and on {about['Hostname']}: bring it together with "
                    "'pyswarm volume move', or remove what is outdated"
                )
            elif replica.node_id not in allowed and allowed:
                move = quoted_command("pyswarm volume move", ref, inventory.hostname(min(allowed)))
                yield f"Docker Swarm's constraints keep {service.name} away from {ref}: run {move}"
    if slots := renumbered_slots(service):
        scale = quoted_command("pyswarm service scale", f"{service.name}={max(slots)}")
        numbers = abridged([str(slot) for slot in slots])
        yield f"Docker Swarm would renumber the replicas {numbers} of {service.name}: run {scale}"


def is_restarted(service: MovedService) -> bool:
    """Returns whether an undo has to start the service. Jobs and replicas that have ended do not run again."""
    return any(replica.state is not ReplicaState.ENDED for replica in service.replicas)


def pins(service: MovedService, inventory: Inventory) -> list[str]:
    """Returns the constraints that keep a service to its hosts, without those that it has of its own."""
    homes = {replica.node_id for replica in service.replicas}
    is_tied = has_data(service) or homes <= allowed_nodes(service, inventory.members)
    if service.count is None or not is_restarted(service) or not is_tied:
        return []
    wanted = (f"node.id!={member.id}" for member in inventory.members if member.id not in homes)
    return [text for text in wanted if text not in parsed(service).task_template.placement.constraints]


def hold(spec: ServiceSpec, service: MovedService, added: Sequence[str]) -> None:
    """Changes a spec in Docker Swarm by rule 1, with the pins ``added``, and names its anonymous volumes."""
    template = spec["TaskTemplate"]
    volumes: dict[str, dict[str, str]] = {}
    for number, replica in enumerate(service.replicas, 1):
        for target, name in replica.anonymous.items():
            volumes.setdefault(target, {})[str(number) if replica.slot else replica.node_id] = name
    name_volumes(spec, volumes)
    if service.count is not None:
        unpin(spec, added)
        placement = template.setdefault("Placement", {})
        placement["Constraints"] = [*(placement.get("Constraints") or ()), *added]
        spec["Mode"]["Replicated"]["Replicas"] = 0
    elif parsed(service).task_template.restart_policy.condition == "none":
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1


def unpin(spec: ServiceSpec, added: Sequence[str]) -> None:
    """Removes the pins ``added`` from a spec in Docker Swarm."""
    placement = spec["TaskTemplate"].get("Placement") or {}
    if placement.get("Constraints"):
        placement["Constraints"] = [text for text in placement["Constraints"] if text not in added]


def udp_ports(services: Iterable[Service], tasks: Iterable[Task]) -> list[int]:
    """Returns the UDP ports that Docker Swarm publishes, in the routing mesh or in mode ``host``."""
    lists = [(service.get("Endpoint") or {}).get("Ports") for service in services]
    lists += [(task["Status"].get("PortStatus") or {}).get("Ports") for task in tasks]
    ports = (port for listed in lists for port in listed or () if port.get("Protocol") == "udp")
    return sorted({port["PublishedPort"] for port in ports if port.get("PublishedPort")})


def spread_homes(services: Iterable[MovedService]) -> dict[str, list[str]]:
    """Returns the node of each replica in order, by the IDs of the services that have data on several hosts."""
    homes = {}
    for service in services:
        node_ids = [replica.node_id for replica in service.replicas][: service.count or 0]
        if len(set(node_ids)) > 1 and is_restarted(service) and any(data_of(service, r) for r in service.replicas):
            homes[service.id] = node_ids
    return homes


def strayed(services: Sequence[MovedService], tasks: Iterable[Task]) -> list[MovedService]:
    """Returns the services of rule 3. ``tasks`` are those that Docker Swarm runs, or is about to run."""
    homes = spread_homes(services)
    wanted = {
        (service.id, number): replica.node_id
        for service in services
        for number, replica in enumerate(service.replicas, 1)
        if service.id in homes and replica.state is ReplicaState.RUNS
    }
    placed = (task for task in tasks if task.get("NodeID"))
    ids = {
        t["ServiceID"]
        for t in placed
        if wanted.get((t["ServiceID"], t.get("Slot", 0)), t["NodeID"]) != t["NodeID"]
    }
    return [service for service in services if service.id in ids]


def rounds_for(services: Iterable[MovedService]) -> list[Round]:
    """Returns the rounds of rule 2."""
    homes = spread_homes(services)
    placed, rounds = dict.fromkeys(homes, 0), []
    while waiting := [key for key in homes if placed[key] < len(homes[key])]:
        node_id, counts = homes[waiting[0]][placed[waiting[0]]], {}
        for key in waiting:
            while homes[key][placed[key] : placed[key] + 1] == [node_id]:
                placed[key] = counts[key] = placed[key] + 1
        rounds.append(Round(node_id, counts))
    return rounds
