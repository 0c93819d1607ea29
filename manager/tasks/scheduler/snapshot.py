"""What the scheduler knows of the cluster when it plans, explains or rebalances."""

from collections.abc import Callable, Container, Iterable, Iterator

import msgspec

from pyswarm.common.types import Network, Task
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.node import GenericResource
from pyswarm.manager.resources.volume_records.groups import Group
from pyswarm.manager.resources.volume_records.index import VolumeIndex, why_closed
from pyswarm.manager.resources.volume_records.mounts import named_volumes
from pyswarm.manager.tasks.scheduler.filters import (
    NodeFilters,
)
from pyswarm.manager.tasks.scheduler.group_filters import GroupFilters
from pyswarm.manager.tasks.scheduler.group_nodes import GroupNodes
from pyswarm.manager.tasks.scheduler.index import NodeIndex
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad, NodeLoad
from pyswarm.manager.tasks.scheduler.owners import Owners
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements, on_networks, requirements_of


class SchedulerSnapshot:
    """The scheduler's view of the cluster: the nodes with their tasks and reserved resources, the volumes, the
    groups, and the swarm's policy.

    Planning adds each task that it places to the snapshot, so that the next decision takes that task into account.
    """

    def __init__(
        self,
        cluster: ClusterLoad,
        policy: Policy = Policy(),  # noqa: B008 - immutable
        volumes: VolumeIndex | None = None,
        visible: Container[str] | None = None,
        networks: Iterable[Network] = (),
    ) -> None:
        self.cluster = cluster
        self.volumes = volumes if volumes is not None else VolumeIndex()
        self.policy = policy
        self.index = NodeIndex(cluster, policy)
        #: The ids of the tasks that an explanation may name; None for all.
        self.visible = visible
        self.networks = {network.id: network for network in networks}
        self.groups = GroupNodes()
        #: The paths on which no task may start, each with its node.
        self.outdated: set[tuple[str, str]] = set()
        #: Finds the tasks that sidecars join. It is None in plans that are not carried out, where a sidecar
        #: follows its group like any other task.
        self.owners: Owners | None = None
        #: Returns the home of a task's replica (``homes.py``), or None.
        self.find_home: Callable[[Task], NodeLoad | None] = lambda _task: None

    def nodes_for(self, task: Task) -> frozenset[str] | None:
        """Returns the IDs of the nodes to which the task is restricted by the data of its volumes, or else by its
        port host or its group.

        Returns an empty set if no node qualifies, and None if there is no such restriction.
        """
        nodes = self.volumes.nodes_for(task)
        return self.groups.nodes_for(task) if nodes is None else nodes

    def data_reason(self, task: Task) -> str:
        """Returns a text that says which volumes or ports tie the task to a node, or an empty string if none
        do.
        """
        find, group = self.cluster.find, self.groups.group_of(task)
        if own := self.volumes.reason(task, find, self._fitting_nodes(task) if group is None else ()):
            return own
        if (node := self.groups.port_host(task)) is not None:
            reason = f"it stays on {node.description.hostname} for ports that answer only there"
            return f"{reason}, and that node is {why_closed(node)}" if why_closed(node) else reason
        if group is None or not group.volumes:
            return ""
        return self.groups.reason(task, find) + self.volumes.remedy(group.volumes, find)

    def _fitting_nodes(self, task: Task) -> Iterator[str]:
        """Yields the IDs of the nodes that could run the task if its data did not tie it to a node."""
        filters = NodeFilters(self.requirements_of(task), self.policy)
        for node_id, load in sorted(self.cluster.loads.items()):
            if filters.failed(load) is None:
                yield node_id

    def filters_for(self, group: Group) -> GroupFilters:
        """Returns the filters that a node must pass in order to run all tasks of a group."""
        return GroupFilters(group, self.cluster, self.policy, self.requirements_of)

    def requirements_of(self, task: Task, data_nodes: frozenset[str] | None = None) -> TaskRequirements:
        """Returns the task's requirements for a node, including those that depend on the state of the cluster.

        These follow from overlay networks, host paths that hold outdated data on some nodes, and volumes with a
        size. ``data_nodes`` restricts the task to these nodes.
        """
        found = requirements_of(task, data_nodes)
        found = on_networks(found, task, self.networks, self.cluster.routes.overlap)
        if task.paths and self.outdated:
            mounted = {volume.name for volume in named_volumes(task)}
            node_ids = frozenset(node_id for path, node_id in self.outdated if path in mounted)
            found = msgspec.structs.replace(found, outdated_nodes=node_ids)
        if new_volumes := self.volumes.to_create(task):
            found = msgspec.structs.replace(found, new_volumes=new_volumes)
        return found

    def use_policy(self, policy: Policy) -> bool:
        """Sets the swarm's policy. Returns whether it changed, in which case the cached rankings of nodes are
        dropped.
        """
        if policy == self.policy:
            return False
        self.policy = policy
        self.index = NodeIndex(self.cluster, policy)
        return True

    def place(self, task: Task, node_id: str, claimed: tuple[GenericResource, ...] = ()) -> None:
        """Records in the snapshot that a task is about to be assigned to a node, with its volumes and generic
        resources.
        """
        if volumes := self.volumes.to_create(task):
            task = msgspec.structs.replace(task, volumes=volumes)
        self.cluster.place(task, node_id, claimed)
        self.volumes.place(task, node_id)
        if self.owners is not None:
            self.owners.placed[task.id] = node_id

    def unplace(self, task: Task, node_id: str) -> None:
        """Takes a task off a node in the snapshot, with its volumes and resources, because its assignment to that
        node could not be stored.
        """
        self.cluster.unplace(task.id, node_id)
        self.volumes.unplace(task, node_id)
