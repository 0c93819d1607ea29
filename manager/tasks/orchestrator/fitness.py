"""Judges nodes for the tasks of one service: which tasks may stay, which must leave, where new ones may go."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.docker.update_order import START_FIRST
from pyswarm.common.services.service_versions import ServiceVersion, versions_of
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Node, NodeAvailability, NodeState, Resources, Service, Task, TaskState
from pyswarm.manager.resources.volume_records.lasting_data import runs_database
from pyswarm.manager.resources.volume_records.mounts import keeps_data
from pyswarm.manager.resources.volume_records.shared_databases import outlasts_silence
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.drain import drains_start_first
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.filters import ResourceFilter
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds
from pyswarm.manager.tasks.scheduler.requirements import requirements_of

_NOTHING = Resources()


def named_constraints(texts: Sequence[str]) -> str:
    """Returns constraints as a part of a sentence, such as ``the constraint node.labels.disk==ssd``."""
    return f"the constraint{'s' if len(texts) > 1 else ''} {abridged([excerpt(text) for text in texts])}"


class Fitness:
    """Decides which nodes can keep a service's tasks, and which can take new tasks.

    ``overbooked`` are the IDs of the tasks whose node no longer has the resources that they reserve. The nodes
    are judged for ``version``, or else for the service's newest version.
    """

    def __init__(
        self,
        service: Service,
        nodes: Mapping[str, Node],
        overbooked: Collection[str] = frozenset(),
        version: ServiceVersion | None = None,
    ) -> None:
        self._service = service
        self._version = version = version or versions_of(service).newest
        self._nodes = nodes
        self._overbooked = overbooked
        self._placement = version.template.placement
        self._constraints = constraints.readable(self._placement.constraints)
        self._platform = PlatformNeeds.of_service(version.spec)
        self._matching: dict[str, bool] = {}
        self._can_keep_tasks: dict[str, bool] = {}
        self._late_refusal = _why_not_start_first(service, version)
        self._may_fit_one_node = _may_fit_one_node_only(service, version)
        if service.spec.mode.is_global and nodes and not any(map(self._is_active_and_matches, nodes.values())):
            # No node can run this image, so platforms are ignored here. Otherwise an update to the image would
            # stop all tasks at once, and complete. This way the scheduler refuses the first new task, and the
            # other tasks keep running.
            self._platform = PlatformNeeds()

    def _is_active_and_matches(self, node: Node) -> bool:
        return node.spec.availability is NodeAvailability.ACTIVE and self.matches(node)

    def matches(self, node: Node) -> bool:
        """Returns whether the node meets the service's constraints, and can run its image."""
        return self.meets_constraints(node) and self._runs_image(node)

    def mismatch(self, node: Node) -> str:
        """Returns why the node fails the service's constraints or platforms, or an empty string if the node
        matches.

        The text is meant to follow the node's name in a sentence.
        """
        if unmet := self.unmet_constraints([node]):
            return f"does not meet {named_constraints(unmet)} of {self._service.spec.name}"
        return (
            "" if self._runs_image(node) else f"has another platform than the image of {self._service.spec.name}"
        )

    def unmet_constraints(self, nodes: Collection[Node]) -> list[str]:
        """Returns the constraints that keep the service off all these nodes: those that none of the nodes meets,
        or else all that some node fails. The result is empty if a node meets all constraints.
        """
        if any(map(self.meets_constraints, nodes)):
            return []
        if self._constraints is None:
            return list(self._placement.constraints)
        never_met = [c.text for c in self._constraints if not any(map(c.matches, nodes))]
        return never_met or [c.text for c in self._constraints if not all(map(c.matches, nodes))]

    def _runs_image(self, node: Node) -> bool:
        """Returns whether the node's platform can run the service's image.

        A node that has not reported its platform passes, and is left to the scheduler. So does every node if the
        service is global and no active node matches its constraints and platforms.
        """
        return not node.description.platform.architecture or self._platform.are_met_by(node)

    def meets_constraints(self, node: Node) -> bool:
        """Returns whether the node meets the service's placement constraints. The result is cached for each
        node.
        """
        known = self._matching.get(node.id)
        if known is None:
            known = self._matching[node.id] = constraints.fits(self._constraints, node)
        return known

    def keeps(self, task: Task) -> bool:
        """Returns whether a running task can certainly stay on its node.

        This is a quick, cached check. If it returns False, ``lost_because`` has to decide.
        """
        known = self._can_keep_tasks.get(task.node_id)
        if known is None:
            node = self._nodes.get(task.node_id)
            known = self._can_keep_tasks[task.node_id] = (
                node is not None
                and node.status.state is not NodeState.DOWN
                and node.spec.availability is not NodeAvailability.DRAIN
                and not self._is_unfit(node)
            )
        return known and task.id not in self._overbooked

    def lost_because(self, task: Task) -> str:
        """Returns why a task cannot stay on its node, or an empty string if it can stay."""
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
            refusal = self._why_stops_first(task) if node.spec.pyswarm.drain_order == START_FIRST else ""
            return f"{act.NODE_DRAINED} ({refusal})" if refusal else act.NODE_DRAINED
        if self._service.spec.mode.is_global:
            return act.NODE_UNFIT if self._is_unfit(node) else ""
        if node.spec.availability is NodeAvailability.ACTIVE:
            if task.id in self._overbooked:
                return act.NODE_TOO_SMALL
            if self._is_unfit(node) and not self._meets_old_constraints(task, node):
                return act.NODE_UNFIT
        return ""

    def keeps_until_replaced(self, task: Task) -> bool:
        """Returns whether a running task on a node that is down should not be told to stop until its replacement
        has got another node.

        That is so if the task may still be running, perhaps cannot be replaced on another node, and has no other
        reason to leave, such as a drain, a constraint or a lack of resources. If only the node's Docker Engine is
        lost, the task can still be running only with live-restore.
        """
        node = self._nodes.get(task.node_id)
        return (
            (self._may_fit_one_node or bool(added_volumes(task.spec)) or outlasts_silence(task, self._service))
            and node is not None
            and node.status.state is NodeState.DOWN
            and (node.status.is_away or node.runs_on)
            and node.spec.availability is not NodeAvailability.DRAIN
            and task.status.state is TaskState.RUNNING
            and task.id not in self._overbooked
            and not self._is_unfit(node)
        )

    def _is_unfit(self, node: Node) -> bool:
        """Returns whether the node fails the service's constraints or, for a global service, cannot run its image.

        Constraints that only a newer pyswarm release can read make no node unfit. The platform counts only for a
        global service, whose update skips such a node. In other services the update itself replaces the node's
        tasks.
        """
        if self._service.spec.mode.is_global and not self._runs_image(node):
            return True
        return self._constraints is not None and not self.meets_constraints(node)

    def _meets_old_constraints(self, task: Task, node: Node) -> bool:
        """Returns whether the task was created with other placement settings than its service has now, and the
        node still meets the task's own constraints.

        Such a task is replaced by the rolling update, and not at once because of its node.
        """
        placement = task.spec.placement
        return placement != self._placement and constraints.fits(constraints.readable(placement.constraints), node)

    def leaves_late(self, task: Task) -> bool:
        """Returns whether the task runs on a node that is being drained with ``--drain-order start-first``, and
        may keep running until its replacement runs.

        A task may not do so if its service is global or a job, has a fixed host port or address, or if the task
        keeps data on the node or a database's data anywhere.
        """
        node = self._nodes.get(task.node_id)
        return (
            node is not None
            and task.status.state is TaskState.RUNNING
            and drains_start_first(node)
            and not self._why_stops_first(task)
            and not added_volumes(task.spec)
        )

    def _why_stops_first(self, task: Task) -> str:
        """Returns why a drain cannot start a replacement beside the task, or an empty string if it can."""
        if not self._late_refusal and runs_database(self._version.spec, task):
            return "its database must not have two writers"
        return self._late_refusal

    def is_open(self, node: Node | None) -> bool:
        """Returns whether the node can take new tasks of the service: it is ready, active, and matches the
        spec.
        """
        return (
            node is not None
            and node.status.state is NodeState.READY
            and node.spec.availability is NodeAvailability.ACTIVE
            and self.matches(node)
        )


def _why_not_start_first(service: Service, version: ServiceVersion) -> str:
    """Returns why a drain cannot start a replacement beside a running task of the service, or an empty string if
    it can.

    It cannot for a job, a global service, a service with a fixed host port or address, and a service whose tasks
    stay with their data.
    """
    spec = version.spec
    if spec.mode.is_job or spec.mode.is_global:
        return f"a task of a {spec.mode.kind} service has no second"
    if part := version.endpoint.exclusive_part:
        return f"its {part} must be let go first"
    if keeps_data(service, version.spec):
        return "its volume is on that node"
    return ""


def _may_fit_one_node_only(service: Service, version: ServiceVersion) -> bool:
    """Returns whether something in the service's spec, such as a constraint or a volume, may keep a task off other
    nodes.

    Tasks that fit on any node are told to stop as soon as their node is down, without waiting for a replacement to
    be placed.
    """
    template = version.template
    reserved = template.resources.reservations
    return (
        service.spec.mode.is_global
        or bool(template.placement.constraints or template.placement.max_replicas)
        or reserved != _NOTHING
        or any(p.publish_mode == "host" and p.published_port for p in version.endpoint.ports)
        or keeps_data(service, version.spec)
    )


def overbooked(node: Node, tasks: Iterable[Task]) -> frozenset[str]:
    """Returns the IDs of the tasks that must leave the node because it no longer has the resources that they
    reserve.

    The oldest tasks keep their reservations, so the youngest leave first. A task also leaves if the node has lost
    a named generic resource that the task was given. The scheduler's filter decides what fits.
    """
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
