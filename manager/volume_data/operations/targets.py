"""Decides which nodes can take a group: volumes and service replicas that must be on one node together. Pure."""

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, Refusal
from pyswarm.common.types import Node, NodeAvailability, NodeState, Task, Volume
from pyswarm.common.types.node import NodeStatus
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.copies import move_by_hand
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.groups import Group, Groups, group_of, why_left_behind
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.group_filters import ignores_memory_limits, wanted_tasks
from pyswarm.manager.tasks.scheduler.group_nodes import GroupNodes
from pyswarm.manager.tasks.scheduler.nodes import ClusterLoad
from pyswarm.manager.tasks.scheduler.plan import TaskPlacement, plan_placements
from pyswarm.manager.tasks.scheduler.scheduler import policy_of
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot
from pyswarm.manager.volume_data.operations.matching import require_matching
from pyswarm.manager.volume_data.operations.restorability import require_paths
from pyswarm.manager.volume_data.operations.steps import require_reported, running_on


class TargetCapacity:
    """A simulation of the scheduler on some nodes, which tells whether tasks, or groups, would fit there. It
    changes nothing in the swarm.
    """

    def __init__(self, view: View, nodes: Iterable[Node]) -> None:
        self._view = view
        cluster = ClusterLoad(nodes)
        for node_id in cluster.loads:
            for task in view.tasks.by_node(node_id):
                cluster.observe_task(None, task)
        self._snapshot = SchedulerSnapshot(cluster, policy_of(view.cluster), networks=view.networks.values())
        self._taken: list[tuple[Task, str]] = []

    def obstacle(self, group: Group, node_id: str) -> str:
        """Returns why the tasks of a group could not all be placed on this node, or an empty text if
        they could.
        """
        filters = self._snapshot.filters_for(group)
        if not group.slots or (failed := filters.failed(self._snapshot.cluster.loads[node_id])) is None:
            return ""
        owner = filters.owner(failed)
        names = sorted(service.spec.name for service in ([owner] if owner else group.services.values()))
        return f"{', '.join(names)} could not run on {self._view.nodes.display_name(node_id)}: {failed.explain(1)}"

    def take(self, group: Group, node_id: str) -> None:
        """Counts the tasks of a group as placed on the node in the simulation, so that later questions see their
        resources as taken. The tasks of job services are not counted.
        """
        load = self._snapshot.cluster.loads[node_id]
        for task in wanted_tasks(group):
            if not group.services[task.service_id].spec.mode.is_job:
                self._snapshot.place(task, node_id, load.claim(self._snapshot.requirements_of(task).generic))
                self._taken.append((task, node_id))

    def schedule(self, tasks: Iterable[Task], groups: Groups, now_s: float) -> list[TaskPlacement]:
        """Places tasks that no volume ties to a node in the simulation, as the scheduler would, and returns their
        placements.
        """
        self._snapshot.groups = GroupNodes(groups, self._view.nodes.get)
        placements = [
            placement for placement in plan_placements(tasks, self._snapshot, now_s) if placement is not None
        ]
        self._taken += [(placement.task, placement.node_id) for placement in placements if placement.node_id]
        return placements

    def fits(self, task: Task, node_id: str) -> bool:
        """Returns whether the node passes the scheduler's filters for the task."""
        filters = NodeFilters(self._snapshot.requirements_of(task), self._snapshot.policy)
        return filters.failed(self._snapshot.cluster.loads[node_id]) is None

    @contextmanager
    def without(self, node_id: str) -> Iterator[None]:
        """Treats a node as down in the simulation of the scheduler, within the ``with`` block. The placements that
        are made in the block are undone at its end.
        """
        cluster, counted = self._snapshot.cluster, len(self._taken)
        if (node := cluster.find(node_id)) is not None:
            cluster.observe_node(node_id, replace(node, status=NodeStatus(state=NodeState.DOWN)))
        try:
            yield
        finally:
            while len(self._taken) > counted:
                self._snapshot.unplace(*self._taken.pop())
            cluster.observe_node(node_id, node)


def candidate_nodes(view: View, lost: Volume) -> list[Node]:
    """Returns the active nodes that are considered as the new place of a volume whose node is down or removed, the
    best node first. If other volumes of its group, or else their standbys, are on nodes that are up, only those
    nodes count.
    """
    group, former_hostname = group_of(view, lost), hostname_of(view, lost)
    with_others = {member.node_id for member in group.volumes if not is_gone(view, member.node_id)}
    standbys = (member.replication.any_standby_id for member in group.volumes if member.id != lost.id)
    # A standby can only be promoted where it is.
    with_others = with_others or {node_id for node_id in standbys if not is_gone(view, node_id)}
    active = (node for node in view.nodes.values() if node.spec.availability is NodeAvailability.ACTIVE)
    candidates = [n for n in active if not n.status.is_away and (n.id in with_others or not with_others)]
    load = Counter(volume.node_id for volume in view.volumes.values())
    capacity = TargetCapacity(view, candidates)

    def rank(node: Node) -> tuple[bool, bool, bool, int, str]:
        hostname, is_full = node.description.hostname, bool(capacity.obstacle(group, node.id))
        return is_full, ignores_memory_limits(group, node), hostname != former_hostname, load[node.id], hostname

    return sorted(candidates, key=rank)


def require_open(group: Group, node: Node) -> None:
    """Raises Refusal if a service of the group could not start tasks on the node, as it does not match
    the service or takes no new tasks. A move there would stop the tasks for nothing.
    """
    require_matching(group.services.values(), [node])
    for service in group.services.values():
        if not Fitness(service, {}).is_open(node):
            raise Refusal(
                f"{node.description.hostname} takes no new tasks, so {service.spec.name} could not start there",
                f"run {quoted_command('pyswarm node update --availability active', node.id)} first",
            )


def require_movable(view: View, group: Group) -> None:
    """Raises FailedPrecondition unless the volumes of a group can leave the node of its first volume: that node is
    up, none is a path that is left out, and all their tasks would follow them.
    """
    first = group.volumes[0]
    for volume in group.beside_first:
        if volume.left_out:
            raise FailedPrecondition(f"{volume.spec.name} cannot be moved: {move_by_hand(volume)}")
        if why := why_left_behind(view, volume):
            raise FailedPrecondition(f"{why}: remove its mount")
    if is_gone(view, first.node_id):
        raise FailedPrecondition(f"{hostname_of(view, first)} is down, so {first.spec.name} cannot be copied")


def require_target(view: View, group: Group, node: Node) -> None:
    """Raises FailedPrecondition unless the node can take the volumes of a group and run its tasks, or
    AlreadyExists if it has a volume with one of their names.
    """
    first, hostname = group.volumes[0], view.nodes.display_name(node.id)
    if node.id == first.node_id:
        raise FailedPrecondition(f"volume {first.spec.name} is on {hostname} already")
    if is_gone(view, node.id):
        raise FailedPrecondition(f"{hostname} is down: choose another node")
    if running_on(view, node.id) is not None:
        raise FailedPrecondition(f"{hostname} is being drained: choose another node")
    require_reported(node)
    for volume in group.beside_first:
        if volume_id(node.id, name := volume.spec.name) in view.volumes:
            raise AlreadyExists(f"{hostname} has a volume {name} already: remove it, or choose another node")
    require_paths(view, node, (volume.spec.name for volume in group.beside_first))
    require_open(group, node)
    if obstacle := TargetCapacity(view, [node]).obstacle(group, node.id):
        raise FailedPrecondition(obstacle)


def best_target(view: View, group: Group, excluded: Container[str] = ()) -> Node:
    """Returns the node to move a group to. It prefers a node that has other volumes of the group, then a node with
    their standby, and then the node with the fewest tasks. Raises FailedPrecondition if no active node outside
    ``excluded`` can take the group.
    """
    first = group.volumes[0]
    holders = {volume.node_id for volume in group.volumes}
    standbys = {volume.replication.any_standby_id for volume in group.volumes}

    def rank(node: Node) -> tuple[bool, bool, int, str]:
        tasks = sum(task.is_wanted for task in view.tasks.by_node(node.id))
        return node.id not in holders, node.id not in standbys, tasks, node.id

    refused = f"no node can take volume {first.spec.name}"
    others = [node for node in view.nodes.values() if node.id != first.node_id and node.id not in excluded]
    if not any(map(_is_active, others)):
        raise FailedPrecondition(f"{refused}: there is no other active node")
    try:
        matching = require_matching(group.services.values(), sorted(others, key=rank))
    except Refusal as exc:
        raise FailedPrecondition(f"{refused}: {exc}") from exc
    reasons = []
    # If only drained or paused nodes match the services, the refusal says how to activate one.
    for node in list(filter(_is_active, matching)) or matching:
        try:
            require_target(view, group, node)
        except (AlreadyExists, FailedPrecondition) as exc:
            reasons.append((node.status.is_away, str(exc)))
        else:
            return node
    # The obstacle on a host that is up is the easiest to remove.
    _, reason = min(reasons, key=lambda found: found[0])
    raise FailedPrecondition(f"{refused}: {reason}")


def _is_active(node: Node) -> bool:
    return node.spec.availability is NodeAvailability.ACTIVE
