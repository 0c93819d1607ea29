"""Judges nodes for the tasks of one service: which tasks may stay, which must leave, where new ones may go."""

from collections.abc import Collection, Iterable, Mapping

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.update_order import START_FIRST
from pyswarm.common.types import Node, NodeAvailability, NodeState, Resources, Service, Task, TaskState
from pyswarm.manager.resources.volume_records.mounts import keeps_data
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.drain import drains_start_first
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.filters import ResourceFilter, is_platform
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import platforms_of, requirements_of

_NOTHING = Resources()


class Fitness:
    """Judges nodes by the service's present spec. ``overbooked`` are the tasks whose node became too small."""

    def __init__(
        self, service: Service, nodes: Mapping[str, Node], overbooked: Collection[str] = frozenset()
    ) -> None:
        self._service = service
        self._nodes = nodes
        self._overbooked = overbooked
        self._placement = service.spec.task_template.placement
        self._constraints = constraints.readable(self._placement.constraints)
        self._platforms = platforms_of(service.spec.task_template, service.spec.pyswarm.build_architecture)
        self._matching: dict[str, bool] = {}
        self._keeping: dict[str, bool] = {}
        self.late_refusal = _why_not_start_first(service)
        self._is_choosy = _may_fit_one_node_only(service)
        if self._platforms and service.spec.mode.is_global and nodes and not any(map(self._takes, nodes.values())):
            # Otherwise an update to such an image would end all tasks at once, and complete. This way the
            # scheduler refuses its first task, and the others go on.
            self._platforms = ()

    def _takes(self, node: Node) -> bool:
        return node.spec.availability is NodeAvailability.ACTIVE and self.matches(node)

    def matches(self, node: Node) -> bool:
        """Whether the node meets the service's constraints, and can run its image."""
        return self.meets_constraints(node) and self._runs_image(node)

    def mismatch(self, node: Node) -> str:
        """Why the node does not match, as the end of a sentence about it; empty if it does."""
        if not self.meets_constraints(node):
            return f"does not meet the constraints of {self._service.spec.name}"
        return (
            "" if self._runs_image(node) else f"has another platform than the image of {self._service.spec.name}"
        )

    def _runs_image(self, node: Node) -> bool:
        """A node that has not described itself is left to the scheduler."""
        actual = node.description.platform
        if not self._platforms or not actual.architecture:
            return True
        return any(is_platform(actual, wanted) for wanted in self._platforms)

    def meets_constraints(self, node: Node) -> bool:
        """Whether the node meets the service's constraints."""
        known = self._matching.get(node.id)
        if known is None:
            known = self._matching[node.id] = constraints.fits(self._constraints, node)
        return known

    def keeps(self, task: Task) -> bool:
        """Whether a running task may certainly stay where it is. If False, ``lost_because`` has to decide."""
        known = self._keeping.get(task.node_id)
        if known is None:
            node = self._nodes.get(task.node_id)
            known = self._keeping[task.node_id] = (
                node is not None
                and node.status.state is not NodeState.DOWN
                and node.spec.availability is not NodeAvailability.DRAIN
                and not self._is_unfit(node)
            )
        return known and task.id not in self._overbooked

    def lost_because(self, task: Task) -> str:
        """Why a task cannot stay where it is; empty when it can."""
        node = self._nodes.get(task.node_id)
        if node is not None and node.status.state is NodeState.DOWN:
            return act.NODE_DOWN
        if task.status.state is TaskState.ORPHANED:
            return act.NODE_REMOVED
        if not task.node_id:
            return ""
        if node is None:
            return act.NODE_REMOVED
        if node.spec.availability is NodeAvailability.DRAIN:
            late = node.spec.pyswarm.drain_order == START_FIRST and self.late_refusal
            return f"{act.NODE_DRAINED} ({self.late_refusal})" if late else act.NODE_DRAINED
        if self._service.spec.mode.is_global:
            return act.NODE_UNFIT if self._is_unfit(node) else ""
        if node.spec.availability is NodeAvailability.ACTIVE:
            if task.id in self._overbooked:
                return act.NODE_TOO_SMALL
            if self._is_unfit(node) and not self._met_its_own(task, node):
                return act.NODE_UNFIT
        return ""

    def may_go_on(self, task: Task) -> bool:
        """Whether a task on a node that is down may still run, and perhaps fits on no other node. It is told to
        end only once another node has taken its replacement. Without live-restore, containers end with their
        engine."""
        node = self._nodes.get(task.node_id)
        return (
            (self._is_choosy or bool(added_volumes(task.spec)))
            and node is not None
            and node.status.state is NodeState.DOWN
            and (node.status.is_away or node.runs_on)
            and node.spec.availability is not NodeAvailability.DRAIN
            and task.status.state is TaskState.RUNNING
            and task.id not in self._overbooked
            and not self._is_unfit(node)
        )

    def _is_unfit(self, node: Node) -> bool:
        """Whether the node fails the constraints. Those that this release cannot read end no task. An update
        replaces a task with an image for another platform, but leaves out such a node of a global service."""
        if self._service.spec.mode.is_global and not self._runs_image(node):
            return True
        return self._constraints is not None and not self.meets_constraints(node)

    def _met_its_own(self, task: Task, node: Node) -> bool:
        """Whether the task was placed by other constraints, which the node still meets. It is then replaced by the
        update, not because of its node."""
        placement = task.spec.placement
        return placement != self._placement and constraints.fits(constraints.readable(placement.constraints), node)

    def leaves_late(self, task: Task) -> bool:
        """Whether the task runs on a node that is being drained, and goes on until its replacement runs."""
        node = self._nodes.get(task.node_id)
        return (
            node is not None
            and not self.late_refusal
            and not added_volumes(task.spec)
            and task.status.state is TaskState.RUNNING
            and drains_start_first(node)
        )

    def is_open(self, node: Node | None) -> bool:
        """Whether the node takes new tasks of the service."""
        return (
            node is not None
            and node.status.state is NodeState.READY
            and node.spec.availability is NodeAvailability.ACTIVE
            and self.matches(node)
        )


def _why_not_start_first(service: Service) -> str:
    """Why a replacement cannot run beside the task that it replaces; empty when it can."""
    spec = service.spec
    if spec.mode.is_job or spec.mode.is_global:
        return f"a task of a {spec.mode.kind} service has no second"
    if any(p.publish_mode == "host" and p.published_port for p in service.endpoint.ports):
        return "its host port must be let go first"
    if keeps_data(service):
        return "its volume is on that node"
    return ""


def _may_fit_one_node_only(service: Service) -> bool:
    """Whether something in the spec may keep the service's tasks off other nodes. Tasks that any node takes are
    replaced at once when their node is lost."""
    template = service.spec.task_template
    reserved = template.resources.reservations
    return (
        service.spec.mode.is_global
        or bool(template.placement.constraints or template.placement.max_replicas)
        or reserved != _NOTHING
        or any(p.publish_mode == "host" and p.published_port for p in service.endpoint.ports)
        or keeps_data(service)
    )


def overbooked(node: Node, tasks: Iterable[Task]) -> frozenset[str]:
    """The tasks for which the node became too small, or which were given resources that it no longer has. The
    youngest of those that reserve something go first. The scheduler's filter decides what fits."""
    load = NodeLoad(node)
    evicted: set[str] = set()
    placed = [t for t in tasks if t.is_wanted and t.is_placed and not t.status.state.ended]
    ids = {task.id for task in placed}
    # A successor may share the room of the task that it replaces.
    for task in sorted((t for t in placed if t.replaces not in ids), key=lambda t: (t.created_at, t.id)):
        if load.still_has(task.generic_resources) and ResourceFilter(requirements_of(task)).check(load):
            load.add(task)
        else:
            evicted.add(task.id)
    return frozenset(evicted)
