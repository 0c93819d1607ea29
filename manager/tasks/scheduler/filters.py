"""Decides which nodes may run a task, and says why the others may not. Pure."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence

from pyswarm.common.causes import NodeCause
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.docker.recorded_paths import innermost
from pyswarm.common.drbd.support import why_no_synchronous_volumes
from pyswarm.common.nodes.disk_error import DISK_NOT_WRITABLE
from pyswarm.common.nodes.engine_support import EngineNeeds, lacks_memory_cgroup, refusal
from pyswarm.common.nodes.isolation_support import why_no_isolation
from pyswarm.common.services.host_ports import in_the_way, listeners_in_the_way
from pyswarm.common.types import Node, NodeAvailability, NodeState
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.network import network_of
from pyswarm.common.types.node import overlapping_route
from pyswarm.common.volumes.settings import FILE_SYSTEM_PACKAGES
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements
from pyswarm.manager.tasks.scheduler.routes import keeps_network_up


class Filter(ABC):
    """One condition that a node must meet to run tasks with the given requirements.

    ``changes_with_load`` says that a node which has met the condition may fail it once the node has more tasks.
    ``selects_nodes`` says that the condition chooses the nodes that the task is meant for. Any other condition
    names an obstacle on such a node, which is what the user has to mend.
    """

    name = ""
    changes_with_load = False
    selects_nodes = False

    def __init__(self, requirements: TaskRequirements) -> None:
        self.requirements = requirements

    @property
    def applies(self) -> bool:
        """Whether the filter can rule out any node for these requirements. If not, it is skipped."""
        return True

    @abstractmethod
    def check(self, load: NodeLoad) -> bool:
        """Returns whether the node meets this filter's condition."""

    @abstractmethod
    def explain(self, nodes: int) -> str:
        """Returns the reason why this filter ruled out that many nodes, as ``service ps`` shows it."""


class ReadyFilter(Filter):
    """Accepts the nodes that are ready, and neither paused nor drained."""

    name = "ready"

    def check(self, load: NodeLoad) -> bool:
        node = load.node
        return node.status.state is NodeState.READY and node.spec.availability is NodeAvailability.ACTIVE

    def explain(self, nodes: int) -> str:
        return f"{count(nodes)} not available for new tasks"


class DiskFilter(Filter):
    """Rejects the nodes that cannot store their tasks, because their disk is full, read-only or hangs."""

    name = "disk"

    def check(self, load: NodeLoad) -> bool:
        return load.node.description.engine_cause is not NodeCause.DISK_NOT_WRITABLE

    def explain(self, nodes: int) -> str:
        return f"{DISK_NOT_WRITABLE} on {count(nodes)}"


class EngineFilter(Filter):
    """Accepts the nodes that report no error of their Docker Engine."""

    name = "engine"

    def check(self, load: NodeLoad) -> bool:
        return not load.node.description.engine_error

    def explain(self, nodes: int) -> str:
        return f"Docker Engine not available on {count(nodes)}"


class ResourceFilter(Filter):
    """Accepts the nodes that have enough unreserved CPU, memory and generic resources for the task's reservations.

    Resource limits do not count.
    """

    name = "resources"
    changes_with_load = True

    @property
    def applies(self) -> bool:
        return bool(self.requirements.nano_cpus or self.requirements.memory_bytes or self.requirements.generic)

    def check(self, load: NodeLoad) -> bool:
        requirements, total = self.requirements, load.node.description.resources
        if requirements.nano_cpus and requirements.nano_cpus > total.nano_cpus - load.reserved_cpus:
            return False
        if requirements.memory_bytes and requirements.memory_bytes > total.memory_bytes - load.reserved_memory:
            return False
        return all(load.free_generic(kind) >= number for kind, number in requirements.generic)

    def explain(self, nodes: int) -> str:
        return f"insufficient resources on {count(nodes)}"


class PluginFilter(Filter):
    """Accepts the nodes whose engine has the task's volume drivers and log driver.

    An engine that reports no log drivers at all is too old to report them, and passes that part of the check.
    """

    name = "plugins"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.volume_drivers or self.requirements.log_driver)

    def check(self, load: NodeLoad) -> bool:
        plugins = load.node.description.engine.plugins
        volumes = {plugin.name.removesuffix(":latest") for plugin in plugins if plugin.type == "Volume"}
        if any(driver.removesuffix(":latest") not in volumes for driver in self.requirements.volume_drivers):
            return False
        logs = {plugin.name.removesuffix(":latest") for plugin in plugins if plugin.type == "Log"}
        return (
            not self.requirements.log_driver
            or not logs
            or self.requirements.log_driver.removesuffix(":latest") in logs
        )

    def explain(self, nodes: int) -> str:
        return f"missing plugin on {count(nodes)}"


class AgentFilter(Filter):
    """Accepts the nodes whose release of pyswarm is new enough for the features that the task uses."""

    name = "release"

    @property
    def applies(self) -> bool:
        return self.requirements.format > previous_release.FORMAT

    def check(self, load: NodeLoad) -> bool:
        return reported_format(load.node.description) >= self.requirements.format

    def explain(self, nodes: int) -> str:
        return f"pyswarm too old on {count(nodes)}"


class OptionsFilter(Filter):
    """Accepts the nodes whose engine and kernel can apply the task's container options."""

    name = "options"

    @property
    def applies(self) -> bool:
        return self.requirements.engine != EngineNeeds()

    def check(self, load: NodeLoad) -> bool:
        if self.requirements.needs_memory_cgroup and lacks_memory_cgroup(load.node.description):
            return False
        return not refusal(self.requirements.engine, load.node.description)

    def explain(self, nodes: int) -> str:
        options = dict.fromkeys(self.requirements.engine.options)
        return f"{' or '.join(options)} not supported on {count(nodes)}"


class EncryptionFilter(Filter):
    """Accepts only nodes with a WireGuard key, if the task is on an overlay network whose traffic is encrypted."""

    name = "encryption"

    @property
    def applies(self) -> bool:
        return self.requirements.encrypted

    def check(self, load: NodeLoad) -> bool:
        return bool(load.node.description.wireguard_key)

    def explain(self, nodes: int) -> str:
        return f"encrypted networks not available on {count(nodes)}"


class IsolationFilter(Filter):
    """Accepts only the nodes that can keep projects apart, if the task is on an isolated network."""

    name = "isolation"

    @property
    def applies(self) -> bool:
        return self.requirements.isolated

    def check(self, load: NodeLoad) -> bool:
        return not why_no_isolation(load.node.description)

    def explain(self, nodes: int) -> str:
        return f"isolated networks not available on {count(nodes)}"


class ConstraintFilter(Filter):
    """Accepts the nodes that meet the task's placement constraints."""

    name = "constraints"
    selects_nodes = True

    def __init__(self, requirements: TaskRequirements) -> None:
        super().__init__(requirements)
        self.constraints = constraints.readable(requirements.constraints)

    @property
    def applies(self) -> bool:
        return bool(self.requirements.constraints)

    def check(self, load: NodeLoad) -> bool:
        return constraints.fits(self.constraints, load.node)

    def explain(self, nodes: int) -> str:
        return f"scheduling constraints not satisfied on {count(nodes)}"


class PlatformFilter(Filter):
    """Accepts the nodes whose operating system and architecture can run the task's image."""

    name = "platform"
    selects_nodes = True

    @property
    def applies(self) -> bool:
        return self.requirements.platform != PlatformNeeds()

    def check(self, load: NodeLoad) -> bool:
        return self.requirements.platform.are_met_by(load.node)

    def explain(self, nodes: int) -> str:
        return f"unsupported platform on {count(nodes)}"


class HostPortFilter(Filter):
    """Accepts the nodes on which the ports that the task publishes in mode ``host`` are free.

    A port is free if neither another task nor the host itself has it on the same address.
    """

    name = "host ports"
    changes_with_load = True

    @property
    def applies(self) -> bool:
        return bool(self.requirements.host_ports)

    def check(self, load: NodeLoad) -> bool:
        ports = self.requirements.host_ports
        return not (in_the_way(load.host_ports, ports) or listeners_in_the_way(load.node.description, ports))

    def explain(self, nodes: int) -> str:
        return f"host-mode port already in use on {count(nodes)}"


class MaxReplicasFilter(Filter):
    """Accepts the nodes that have fewer tasks of the service than its ``--replicas-max-per-node``."""

    name = "max replicas"
    changes_with_load = True

    @property
    def applies(self) -> bool:
        return self.requirements.max_replicas > 0

    def check(self, load: NodeLoad) -> bool:
        return load.by_service.get(self.requirements.service_id, 0) < self.requirements.max_replicas

    def explain(self, nodes: int) -> str:
        return "max replicas per node limit exceed"


class VolumesFilter(Filter):
    """Accepts only the nodes to which the task is tied (``requirements.data_nodes``), or any node if it is tied to
    none.

    A task is tied to a node by the data of its volumes, by its group, or by its port host.
    """

    name = "volumes"
    selects_nodes = True

    @property
    def applies(self) -> bool:
        return self.requirements.data_nodes is not None

    def check(self, load: NodeLoad) -> bool:
        return self.requirements.data_nodes is None or load.node.id in self.requirements.data_nodes

    def explain(self, nodes: int) -> str:
        return f"the volume data is on another node on {count(nodes)}"


class OutdatedFilter(Filter):
    """Rejects the nodes on which a host path that the task mounts holds an outdated copy."""

    name = "outdated data"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.outdated_nodes)

    def check(self, load: NodeLoad) -> bool:
        return load.node.id not in self.requirements.outdated_nodes

    def explain(self, nodes: int) -> str:
        return f"outdated data at its path on {count(nodes)}"


class ShareFilter(Filter):
    """Accepts the nodes that have mounted the network file systems on which the task's host paths lie."""

    name = "network file systems"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.shares)

    def check(self, load: NodeLoad) -> bool:
        mounted = load.node.description.shares
        return all(mounted.get(innermost(mounted, path)) == share for path, share in self.requirements.shares)

    def explain(self, nodes: int) -> str:
        return f"network file system not mounted on {count(nodes)}"


class FileSystemFilter(Filter):
    """Accepts the nodes that have the programs to create the file systems of the task's new volumes with a fixed
    size. A node that has not reported its file systems yet passes.
    """

    name = "file systems"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.new_volumes)

    def check(self, load: NodeLoad) -> bool:
        space = load.node.description.volume_space
        return space is None or all(v.file_system in space.file_systems for v in self.requirements.new_volumes)

    def explain(self, nodes: int) -> str:
        return f"{self.packages} not installed on {count(nodes)}"

    @property
    def packages(self) -> str:
        """The names of the system packages that a node needs to create the file systems of the task's new volumes,
        joined with "or" for a message.
        """
        return " or ".join(sorted({FILE_SYSTEM_PACKAGES[v.file_system] for v in self.requirements.new_volumes}))


class DrbdFilter(Filter):
    """Accepts only the nodes that can replicate a volume with DRBD, if a new volume of the task is to be mirrored
    synchronously to another node.
    """

    name = "DRBD"

    @property
    def applies(self) -> bool:
        return any(volume.is_synchronous for volume in self.requirements.new_volumes)

    def check(self, load: NodeLoad) -> bool:
        return not why_no_synchronous_volumes(load.node)

    def explain(self, nodes: int) -> str:
        return f"synchronous standbys not available on {count(nodes)}"


class VolumeSpaceFilter(Filter):
    """Accepts the nodes that have disk space for the task's new volumes with a fixed size, or that have these
    volumes already.

    A node that has not reported its space yet passes, and rejects the task itself if need be.
    """

    name = "volume space"
    changes_with_load = True

    @property
    def applies(self) -> bool:
        return bool(self.requirements.new_volumes)

    def check(self, load: NodeLoad) -> bool:
        left = load.free_for_volumes(self.requirements.new_volumes)
        return left is None or left >= 0 or left == load.free_for_volumes()

    def explain(self, nodes: int) -> str:
        return f"insufficient disk space for volumes on {count(nodes)}"


class RouteFilter(Filter):
    """Rejects the nodes that cannot set up an overlay network of the task, because a route of the host overlaps
    the network's subnet.
    """

    name = "routes"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.subnets)

    def check(self, load: NodeLoad) -> bool:
        return not self.conflict(load)

    def explain(self, nodes: int) -> str:
        return f"a route overlaps with the task's network on {count(nodes)}"

    def conflict(self, load: NodeLoad) -> str:
        """Returns a text that names the subnet and the route that rule the node out, or an empty string."""
        for network_id, subnet in self.requirements.subnets:
            route = overlapping_route(network_of(subnet), load.node.description.routes)
            if route is not None and not keeps_network_up(load.placed.values(), network_id):
                return f"{subnet} overlaps with {route.described_for(load.node.display_name)}"
        return ""


class PolicyFilter(Filter):
    """Accepts the nodes on which the swarm's current policy allows the permissions that the task needs, such as
    bind mounts or added capabilities.
    """

    name = "policy"

    def __init__(self, requirements: TaskRequirements, policy: Policy) -> None:
        super().__init__(requirements)
        self.forbidden = tuple(name for name in requirements.permissions if name not in policy.allowed)
        self._texts = tuple(text for name in requirements.permissions for text in policy.nodes.get(name, ()))
        self._limits = constraints.readable(self._texts)

    @property
    def applies(self) -> bool:
        return bool(self.forbidden or self._texts)

    def check(self, load: NodeLoad) -> bool:
        return not self.forbidden and constraints.fits(self._limits, load.node)

    def explain(self, nodes: int) -> str:
        return f"not allowed by the swarm's policy on {count(nodes)}"


class NodeFilters:
    """Checks nodes against all filters that apply to tasks with the given requirements, in a fixed order."""

    def __init__(self, requirements: TaskRequirements, policy: Policy) -> None:
        every: tuple[Filter, ...] = (
            ReadyFilter(requirements),
            DiskFilter(requirements),
            EngineFilter(requirements),
            ResourceFilter(requirements),
            PluginFilter(requirements),
            AgentFilter(requirements),
            EncryptionFilter(requirements),
            IsolationFilter(requirements),
            ConstraintFilter(requirements),
            PlatformFilter(requirements),
            HostPortFilter(requirements),
            MaxReplicasFilter(requirements),
            VolumesFilter(requirements),
            PolicyFilter(requirements, policy),
            OptionsFilter(requirements),
            RouteFilter(requirements),
            OutdatedFilter(requirements),
            ShareFilter(requirements),
            FileSystemFilter(requirements),
            DrbdFilter(requirements),
            VolumeSpaceFilter(requirements),
        )
        self.in_order = tuple(f for f in every if f.applies)
        self._with_load = tuple(f for f in self.in_order if f.changes_with_load)

    def failed(self, load: NodeLoad) -> Filter | None:
        """Returns the first filter that rules the node out, or None if the node passes all filters."""
        for condition in self.in_order:
            if not condition.check(load):
                return condition
        return None

    def overloaded(self, load: NodeLoad) -> Filter | None:
        """Returns the first filter that rules the node out among those that depend on its tasks, such as the
        filters for free resources and host ports, or None if there is none.

        This is the shorter check for a node that has passed all filters before, and may have more tasks now.
        """
        for condition in self._with_load:
            if not condition.check(load):
                return condition
        return None


def facts_of(node: Node | None) -> tuple[object, ...]:
    """Returns the fields of a node that the scheduler's filters read, or an empty tuple for None. While these
    fields and the node's tasks stay the same, a filter's result stays valid.
    """
    if node is None:
        return ()
    return node.spec, node.description, node.status.state, node.status.addr, node.foreign_images


def no_suitable_node(causes: Sequence[str]) -> str:
    """Returns Docker's message for a task that fits on no node, with the causes in parentheses."""
    return "no suitable node" + (f" ({'; '.join(causes)})" if causes else "")


def explain(ruled_out: Mapping[Filter, int]) -> str:
    """Returns Docker's ``no suitable node (...)`` message, with the most frequent cause first.

    ``ruled_out`` says how many nodes each filter ruled out.
    """
    found = [(nodes, f) for f, nodes in ruled_out.items() if nodes]
    if not found:
        return no_suitable_node([])
    found.sort(key=lambda entry: entry[0], reverse=True)
    return no_suitable_node([f.explain(nodes) for nodes, f in found])


def explain_all(filters: NodeFilters, loads: Iterable[NodeLoad]) -> str:
    """Runs the filters on every node, and returns the ``no suitable node (...)`` message for the rejected
    nodes.
    """
    ruled_out = dict.fromkeys(filters.in_order, 0)
    for load in loads:
        failed = filters.failed(load)
        if failed is not None:
            ruled_out[failed] += 1
    return explain(ruled_out)


def count(nodes: int) -> str:
    """Returns ``1 node`` or ``N nodes``."""
    return f"{nodes} node" if nodes == 1 else f"{nodes} nodes"
