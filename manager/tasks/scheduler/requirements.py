"""Reduces a task to what it requires of a node, such as resources, ports and constraints, for the scheduler's
filters. Pure.

Tasks with the same needs have equal ``TaskRequirements``, so the filters' results for one such task apply to all.
"""

from collections.abc import Callable, Mapping

import msgspec

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, shares_in
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.engine_support import EngineNeeds, needs_of
from pyswarm.common.services.host_ports import HostPort
from pyswarm.common.types import NetworkTransport, Task
from pyswarm.common.types.container import Driver, HostOptions, Privileges
from pyswarm.common.types.network import Network
from pyswarm.common.types.service import TaskSpec
from pyswarm.common.types.volume import TaskVolume
from pyswarm.manager.access.policy import permissions_of
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds

_NO_OPTIONS, _NO_PRIVILEGES = HostOptions(), Privileges()
#: Drivers every engine has without a plugin.
_BUILT_IN_VOLUMES = ("", "local")
_BUILT_IN_LOGS = ("", "none")


class TaskRequirements(msgspec.Struct, frozen=True):
    """Everything that a task requires of its node, in a hashable form.

    ``service_id`` is empty when it does not matter how many of the service's tasks a node has already. ``generic``
    holds the generic resources as pairs of kind and number, such as ``("gpu", 2)``.
    """

    service_id: str = ""
    max_replicas: int = 0
    nano_cpus: int = 0
    memory_bytes: int = 0
    generic: tuple[tuple[str, int], ...] = ()
    host_ports: tuple[HostPort, ...] = ()
    constraints: tuple[str, ...] = ()
    platform: PlatformNeeds = PlatformNeeds()
    volume_drivers: tuple[str, ...] = ()
    log_driver: str = ""
    permissions: tuple[str, ...] = ()
    #: The format of tasks that the node's agent has to be able to read.
    format: int = previous_release.FORMAT
    #: The nodes to which the task is tied, for example by the data of its volumes; None when it may go to any
    #: node.
    data_nodes: frozenset[str] | None = None
    #: The volumes with a size that the node has to create unless it has them.
    new_volumes: tuple[TaskVolume, ...] = ()
    #: Whether it is on an encrypted network.
    encrypted: bool = False
    engine: EngineNeeds = EngineNeeds()
    #: Paths, each with the source of the network file system that it has to be on.
    shares: tuple[tuple[str, str], ...] = ()
    #: The nodes with an outdated copy at one of its paths.
    outdated_nodes: frozenset[str] = frozenset()
    #: The ID and the subnet of each of its overlay networks that a route of some node overlaps. The other
    #: networks are left out, so that services on different networks can share one cached ranking of nodes.
    subnets: tuple[tuple[str, str], ...] = ()
    #: Whether it is on an isolated network.
    isolated: bool = False
    #: Whether only nodes with the memory cgroup count. The scheduler tries those first for a memory limit.
    needs_memory_cgroup: bool = False

    def of_no_service(self) -> "TaskRequirements":
        """Returns a copy of these requirements without the service's ID and its maximum of replicas per node, so
        that several services can share one cached ranking of nodes.
        """
        return msgspec.structs.replace(self, service_id="", max_replicas=0)


def host_ports(task: Task) -> tuple[HostPort, ...]:
    """Returns the fixed ports that a task publishes in mode ``host``."""
    if not task.ports:
        return ()
    return tuple(HostPort.of(p) for p in task.ports if p.publish_mode == "host" and p.published_port)


def requirements_of(task: Task, data_nodes: frozenset[str] | None = None) -> TaskRequirements:
    """Returns what a task requires of its node. ``data_nodes`` restricts the task to these nodes."""
    spec = task.spec
    reserved, placement = spec.resources.reservations, spec.placement
    return TaskRequirements(
        task.service_id,
        placement.max_replicas,
        reserved.nano_cpus,
        reserved.memory_bytes,
        generic_of(spec) if reserved.generic_resources else (),
        host_ports(task),
        placement.constraints,
        PlatformNeeds.of_task(task),
        _volume_drivers(spec) if spec.container_spec.mounts else (),
        _log_driver(spec.log_driver or task.log_driver),
        _permissions(spec),
        _format_for(spec),
        data_nodes,
        engine=needs_of(spec),
        shares=shares_in(task.service_labels.get(PATHS_LABEL, "")),
    )


def on_networks(
    found: TaskRequirements, task: Task, networks: Mapping[str, Network], has_route_into: Callable[[str], bool]
) -> TaskRequirements:
    """Returns the requirements ``found``, extended by what the task's overlay networks need: subnets that no
    route of the host overlaps, WireGuard for an encrypted network, and a filter for an isolated network.
    ``networks`` are the swarm's networks by ID, and ``has_route_into`` tells whether a route of any node overlaps
    a subnet.
    """
    joined = [networks[network_id] for network_id in task.network_ids if network_id in networks]
    if subnets := tuple((network.id, network.subnet) for network in joined if has_route_into(network.subnet)):
        found = msgspec.structs.replace(found, subnets=subnets)
    if any(network.isolation.mode is not IsolationMode.OFF for network in joined):
        found = msgspec.structs.replace(found, isolated=True)
    if any(network.transport is NetworkTransport.ENCRYPTED for network in joined):
        found = msgspec.structs.replace(found, encrypted=True)
    return found


def generic_of(spec: TaskSpec) -> tuple[tuple[str, int], ...]:
    """Returns the generic resources that tasks of ``spec`` reserve, as sorted pairs of kind and number.

    A resource that is reserved by name counts towards its kind, and also appears as ``kind=name`` with the number
    1.
    """
    found: dict[str, int] = {}
    for resource in spec.resources.reservations.generic_resources:
        discrete, named = resource.discrete_resource_spec, resource.named_resource_spec
        if discrete is not None:
            found[discrete.kind] = found.get(discrete.kind, 0) + discrete.value
        elif named is not None:
            found[named.kind] = found.get(named.kind, 0) + 1
            found[f"{named.kind}={named.value}"] = 1
    return tuple(sorted((kind, number) for kind, number in found.items() if number > 0))


def _format_for(spec: TaskSpec) -> int:
    """Returns the lowest format that a node's agent must read to run tasks of ``spec``. An agent that reads less
    would run them without the options that it does not know. Only the parts that agents act on count, and not, for
    example, the reservations.
    """
    return max(map(format_of, (spec.container_spec, spec.resources.limits, spec.pyswarm, *spec.networks)))


def _log_driver(driver: Driver | None) -> str:
    return "" if driver is None or driver.name in _BUILT_IN_LOGS else driver.name


def _volume_drivers(spec: TaskSpec) -> tuple[str, ...]:
    found = set()
    for mount in spec.container_spec.mounts:
        options = mount.volume_options
        if mount.type == "volume" and options is not None and options.driver_config is not None:
            found.add(options.driver_config.name)
    return tuple(sorted(found.difference(_BUILT_IN_VOLUMES)))


def _permissions(spec: TaskSpec) -> tuple[str, ...]:
    """Returns the sorted names of the permissions, such as bind mounts or added capabilities, that the spec needs
    and that the swarm's policy must allow.
    """
    container = spec.container_spec
    if (
        container.mounts
        or container.capability_add
        or spec.networks
        or spec.pyswarm != _NO_OPTIONS
        or container.privileges != _NO_PRIVILEGES
    ):
        return tuple(sorted(permissions_of(spec)))
    return ()
