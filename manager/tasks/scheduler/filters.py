"""Decides which nodes may run a task, and says why the others may not. Pure."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping

from pyswarm.common.compatibility.node_formats import read_by
from pyswarm.common.docker.architecture import architecture
from pyswarm.common.drbd.support import why_no_synchronous_volumes
from pyswarm.common.nodes.engine_support import EngineNeeds, refusal
from pyswarm.common.types import Node, NodeAvailability, NodeState, Platform
from pyswarm.common.types.cluster import Policy
from pyswarm.common.volumes.settings import FILE_SYSTEM_PACKAGES
from pyswarm.manager.resources.volume_records.mounts import innermost
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements


class Filter(ABC):
    """One condition that a node has to meet for tasks with the same wants. ``changes_with_load`` says that a node
    which met it may fail it once it has more tasks."""

    name = ""
    changes_with_load = False

    def __init__(self, requirements: TaskRequirements) -> None:
        self.requirements = requirements

    @property
    def applies(self) -> bool:
        """Whether it can rule out any node."""
        return True

    @abstractmethod
    def check(self, load: NodeLoad) -> bool:
        """Whether the node may run such a task."""

    @abstractmethod
    def explain(self, nodes: int) -> str:
        """Why that many nodes were ruled out, as ``service ps`` shows it."""


class ReadyFilter(Filter):
    """The node is ready, and neither paused nor drained."""

    name = "ready"

    def check(self, load: NodeLoad) -> bool:
        node = load.node
        return node.status.state is NodeState.READY and node.spec.availability is NodeAvailability.ACTIVE

    def explain(self, nodes: int) -> str:
        return f"{count(nodes)} not available for new tasks"


class EngineFilter(Filter):
    """The node's engine works."""

    name = "engine"

    def check(self, load: NodeLoad) -> bool:
        return not load.node.description.engine_error

    def explain(self, nodes: int) -> str:
        return f"Docker Engine not available on {count(nodes)}"


class ResourceFilter(Filter):
    """The node has as much left unreserved as the task reserves. Limits do not count."""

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
    """The node's engine has the drivers for the task's volumes and logs. An engine that reports no log drivers at
    all is too old to report them, and passes."""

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
    """The node's release of pyswarm knows what the task needs."""

    name = "release"

    @property
    def applies(self) -> bool:
        return self.requirements.format > 1

    def check(self, load: NodeLoad) -> bool:
        return read_by(load.node.description) >= self.requirements.format

    def explain(self, nodes: int) -> str:
        return f"pyswarm too old on {count(nodes)}"


class OptionsFilter(Filter):
    """The node's engine and kernel can apply the task's options."""

    name = "options"

    @property
    def applies(self) -> bool:
        return self.requirements.engine != EngineNeeds()

    def check(self, load: NodeLoad) -> bool:
        return not refusal(self.requirements.engine, load.node.description)

    def explain(self, nodes: int) -> str:
        options = dict.fromkeys(self.requirements.engine.options)
        return f"{' or '.join(options)} not supported on {count(nodes)}"


class EncryptionFilter(Filter):
    """The node can run the task's encrypted networks."""

    name = "encryption"

    @property
    def applies(self) -> bool:
        return self.requirements.encrypted

    def check(self, load: NodeLoad) -> bool:
        return bool(load.node.description.wireguard_key)

    def explain(self, nodes: int) -> str:
        return f"encrypted networks not available on {count(nodes)}"


class ConstraintFilter(Filter):
    """The node meets the constraints of the task's spec."""

    name = "constraints"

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
    """The node's platform is one that the task's image is made for."""

    name = "platform"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.platforms)

    def check(self, load: NodeLoad) -> bool:
        actual = load.node.description.platform
        return any(is_platform(actual, wanted) for wanted in self.requirements.platforms)

    def explain(self, nodes: int) -> str:
        return f"unsupported platform on {count(nodes)}"


class HostPortFilter(Filter):
    """The ports that the task publishes in mode ``host`` are free: no other task publishes them on the node, and
    the host does not listen on them itself."""

    name = "host ports"
    changes_with_load = True

    @property
    def applies(self) -> bool:
        return bool(self.requirements.host_ports)

    def check(self, load: NodeLoad) -> bool:
        listening = load.node.description.listening
        ports = self.requirements.host_ports
        return all(not load.host_ports[key] and f"{key[0]}/{key[1]}" not in listening for key in ports)

    def explain(self, nodes: int) -> str:
        return f"host-mode port already in use on {count(nodes)}"


class MaxReplicasFilter(Filter):
    """The node has fewer of the service's tasks than one node may have."""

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
    """The node has the data of all the task's volumes, unless they have no data anywhere yet."""

    name = "volumes"

    @property
    def applies(self) -> bool:
        return self.requirements.data_nodes is not None

    def check(self, load: NodeLoad) -> bool:
        return self.requirements.data_nodes is None or load.node.id in self.requirements.data_nodes

    def explain(self, nodes: int) -> str:
        return f"the volume data is on another node on {count(nodes)}"


class OutdatedFilter(Filter):
    """The node has no outdated copy at the task's paths."""

    name = "outdated data"

    @property
    def applies(self) -> bool:
        return bool(self.requirements.outdated_nodes)

    def check(self, load: NodeLoad) -> bool:
        return load.node.id not in self.requirements.outdated_nodes

    def explain(self, nodes: int) -> str:
        return f"outdated data at its path on {count(nodes)}"


class ShareFilter(Filter):
    """The node has mounted the network file systems that the task's paths are on."""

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
    """The node has the programs that make the file systems of the task's new volumes."""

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
        """The packages that the task needs."""
        return " or ".join(sorted({FILE_SYSTEM_PACKAGES[v.file_system] for v in self.requirements.new_volumes}))


class DrbdFilter(Filter):
    """The node can be the primary of the task's new volumes with a synchronous standby."""

    name = "DRBD"

    @property
    def applies(self) -> bool:
        return any(volume.is_synchronous for volume in self.requirements.new_volumes)

    def check(self, load: NodeLoad) -> bool:
        return not why_no_synchronous_volumes(load.node)

    def explain(self, nodes: int) -> str:
        return f"synchronous standbys not available on {count(nodes)}"


class VolumeSpaceFilter(Filter):
    """The node has the task's new volumes already, or the space for them. One that has not reported its space yet
    passes, and rejects the task itself if need be."""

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


class PolicyFilter(Filter):
    """The swarm's present policy allows the node to run what the task asks for."""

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
    """The filters that can rule out a node for tasks with the same wants, in the order in which they are
    applied."""

    def __init__(self, requirements: TaskRequirements, policy: Policy) -> None:
        every: tuple[Filter, ...] = (
            *(
                ReadyFilter(requirements),
                EngineFilter(requirements),
                ResourceFilter(requirements),
                PluginFilter(requirements),
            ),
            AgentFilter(requirements),
            EncryptionFilter(requirements),
            *(
                ConstraintFilter(requirements),
                PlatformFilter(requirements),
                HostPortFilter(requirements),
                MaxReplicasFilter(requirements),
            ),
            *(VolumesFilter(requirements), PolicyFilter(requirements, policy), OptionsFilter(requirements)),
            *(OutdatedFilter(requirements), ShareFilter(requirements)),
            *(FileSystemFilter(requirements), DrbdFilter(requirements), VolumeSpaceFilter(requirements)),
        )
        self.in_order = tuple(f for f in every if f.applies)
        self._with_load = tuple(f for f in self.in_order if f.changes_with_load)

    def failed(self, load: NodeLoad) -> Filter | None:
        """The first filter that rules the node out."""
        for condition in self.in_order:
            if not condition.check(load):
                return condition
        return None

    def overloaded(self, load: NodeLoad) -> Filter | None:
        """The first filter that rules out a node which passed before and may have more tasks now."""
        for condition in self._with_load:
            if not condition.check(load):
                return condition
        return None


def facts_of(node: Node | None) -> tuple[object, ...]:
    """The parts of a node that filters look at. While these are equal, a filter's result for the node holds."""
    return (node.spec, node.description, node.status.state, node.status.addr) if node is not None else ()


def explain(ruled_out: Mapping[Filter, int]) -> str:
    """Docker's words, the most frequent cause first."""
    found = [(nodes, f) for f, nodes in ruled_out.items() if nodes]
    if not found:
        return "no suitable node"
    found.sort(key=lambda entry: entry[0], reverse=True)
    return f"no suitable node ({'; '.join(f.explain(nodes) for nodes, f in found)})"


def explain_all(filters: NodeFilters, loads: Iterable[NodeLoad]) -> str:
    """The same as ``explain`` says, found by looking at every node."""
    ruled_out = dict.fromkeys(filters.in_order, 0)
    for load in loads:
        failed = filters.failed(load)
        if failed is not None:
            ruled_out[failed] += 1
    return explain(ruled_out)


def count(nodes: int) -> str:
    """``1 node``, ``2 nodes``."""
    return f"{nodes} node" if nodes == 1 else f"{nodes} nodes"


def is_platform(actual: Platform, wanted: Platform) -> bool:
    """Whether a node of the ``actual`` platform runs images for the ``wanted`` one."""
    if wanted.architecture and architecture(wanted.architecture) != architecture(actual.architecture):
        return False
    return not wanted.os or wanted.os.lower() == actual.os.lower()
