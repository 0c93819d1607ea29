"""Puts all problems together: root causes first, with the services that fail because of them. Pure."""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.nodes.reboots import is_rebooting, requires_reboot
from pyswarm.common.types import EPOCH, Node, NodeAvailability, NodeState, TaskDiagnosis, Volume
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.paths import HostNetwork
from pyswarm.common.types.status import (
    ManagerCount,
    NodeCount,
    Problem,
    ServiceCount,
    Severity,
    Summary,
    SwarmStatus,
    TaskCount,
)
from pyswarm.common.types.usage import NodeUsage
from pyswarm.common.types.volume import ForeignUse, VolumeUsage
from pyswarm.manager.access.users.isolation import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status import nodes, volumes
from pyswarm.manager.monitoring.status.conflicts import conflict_problems
from pyswarm.manager.monitoring.status.damage import damage_problems, history_problems
from pyswarm.manager.monitoring.status.domains import certificate_problems, request_problems
from pyswarm.manager.monitoring.status.host_networks import host_network_problems
from pyswarm.manager.monitoring.status.missing_images import missing_images
from pyswarm.manager.monitoring.status.missing_volumes import missing_volumes
from pyswarm.manager.monitoring.status.notify_targets import delivery_problems
from pyswarm.manager.monitoring.status.open_ports import open_ports
from pyswarm.manager.monitoring.status.outdated_use import outdated_use_problems
from pyswarm.manager.monitoring.status.promotions import stalled_promotions
from pyswarm.manager.monitoring.status.services import ServiceHealth, explain_trouble, service_problem
from pyswarm.manager.monitoring.status.slots import SlotTrouble, Symptom
from pyswarm.manager.monitoring.status.synchronous import synchronous_problems
from pyswarm.manager.monitoring.status.tunnels import FailedPath, tunnel_problems
from pyswarm.manager.monitoring.status.unprotected import unprotected
from pyswarm.manager.monitoring.status.unrestorable import unrestorable_problems
from pyswarm.manager.monitoring.status.unsent import unsent_problems
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.monitoring.status.zones import zone_problems
from pyswarm.manager.resources.domains.availability import Availability
from pyswarm.manager.resources.volume_records.stranded import stranded_volumes
from pyswarm.manager.tasks.dispatcher.conflicts import RefusedHost
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.recovery.loss_wording import swarm_summary

#: Only listed problems are announced, and a summary refers to the status for those that it leaves out.
MAX_PROBLEMS = 200
#: The nearer to the root, the earlier.
_KINDS = ("swarm", "node", "network", "volume", "service", "domain", "backup")


@dataclass(frozen=True)
class StatusFacts:
    """What is known beside the store. ``placements`` has the scheduler's explanations by service id, ``usages``
    those of nearly full volumes by their ids, and ``first_seen`` the earliest known time of earlier problems, by
    id and severity, as an error has not begun with the warning before it."""

    now: datetime
    services: Sequence[ServiceHealth]
    placements: Mapping[str, TaskDiagnosis] = field(default_factory=dict)
    unreachable_managers: Set[str] = frozenset()
    no_leader: nodes.NoLeader | None = None
    failed_paths: Sequence[FailedPath] = ()
    usages: Mapping[str, VolumeUsage] = field(default_factory=dict)
    first_seen: Mapping[tuple[str, Severity], datetime] = field(default_factory=dict)
    #: The latest usage of each node, by its id.
    node_usage: Mapping[str, NodeUsage] = field(default_factory=dict)
    #: What the firewall of each node blocks, by its id.
    firewall_faults: Mapping[str, str] = field(default_factory=dict)
    #: For the loss of each host; none without a leader, which every failover needs.
    loss_plans: Sequence[HostLossPlan] = ()
    #: The keys of the services' images that no node had when it was last asked.
    missing_images: Set[str] = frozenset()
    #: Since when each promoted node has not been a manager, by its id.
    promotions: Mapping[str, datetime] = field(default_factory=dict)
    #: The hosts that were refused as another one is the same node, by its id.
    refused_hosts: Mapping[str, Sequence[RefusedHost]] = field(default_factory=dict)
    #: The faults of each node's own network, by its id.
    host_networks: Mapping[str, HostNetwork] = field(default_factory=dict)
    #: The names of the volumes that each node has set aside after a failover, by its id.
    unsent: Mapping[str, Sequence[str]] = field(default_factory=dict)
    #: Who uses each outdated copy of a volume, by the id of its node and by its name.
    outdated_uses: Mapping[str, Mapping[str, ForeignUse]] = field(default_factory=dict)
    #: By how much the clock of each node is ahead of the leader's, by its id.
    clock_offsets_s: Mapping[str, float] = field(default_factory=dict)
    path_reports: PathReports = field(default_factory=dict)
    #: How the visitors of each service's domains fare, by its id.
    availability: Mapping[str, Availability] = field(default_factory=dict)


def swarm_status(view: View, facts: StatusFacts) -> SwarmStatus:
    """The status of what ``view`` shows."""
    causes = _RootCauses(view, facts)
    own: list[Problem] = []
    affected: dict[str, list[str]] = {}
    broken: set[str] = set()
    imageless = missing_images(view, facts.missing_images)
    for health in facts.services:
        if root := causes.root_of(health):
            affected.setdefault(root, []).append(health.service.spec.name)
            broken.add(health.service.spec.name)
        elif problem := _own_problem(view, health, facts, imageless.get(health.service.id)):
            own.append(problem)
            if problem.severity is Severity.ERROR:
                broken.add(health.service.spec.name)
    found = [*causes.problems, *own, *certificate_problems(view, facts.now)]
    for problem in request_problems(view, facts.availability):
        found.append(problem)
        broken.update(problem.affected)
    # Draining a node is no problem until a service waits for it.
    if nodes.INACTIVE_PROBLEM_ID in affected:
        found.append(nodes.inactive_problem(view, causes.awaited.values()))
    # Without a leader no copy is made, which is no problem of its own.
    if facts.no_leader is None or facts.no_leader.is_elected:
        found += volumes.copy_problems(view, facts.now)
        found += delivery_problems(view)
        found += damage_problems(view)
        found += unrestorable_problems(view, facts.path_reports)
        found += zone_problems(view)
        found += history_problems(view, facts.now)
        found += unsent_problems(view, facts.unsent, facts.path_reports)
        found += outdated_use_problems(view, facts.outdated_uses)
        found += stalled_promotions(view, facts.promotions, facts.now)
        found += conflict_problems(view, facts.refused_hosts)
    problems = sorted((_completed(each, affected.get(each.id, ()), facts) for each in found), key=_rank)
    return SwarmStatus(
        healthy=all(each.severity is not Severity.ERROR for each in problems),
        stale=facts.no_leader is not None,
        time=facts.now,
        summary=_summary(view, facts, len(broken)),
        problems=tuple(problems[:MAX_PROBLEMS]),
        omitted=max(len(problems) - MAX_PROBLEMS, 0),
        unprotected=unprotected(view, {each.id for each in problems}),
        open_ports=open_ports(view),
        reboot_required=tuple(sorted(node.display_name for node in view.nodes.values() if _awaits_reboot(node))),
        host_loss=swarm_summary(facts.loss_plans),
    )


def _awaits_reboot(node: Node) -> bool:
    return requires_reboot(node) and node.status.state is NodeState.READY and not is_rebooting(node)


def _own_problem(
    view: View, health: ServiceHealth, facts: StatusFacts, of_image: Problem | None
) -> Problem | None:
    """An image without which no task can start explains their failures."""
    if of_image is not None and of_image.severity is Severity.ERROR:
        return of_image
    return service_problem(view, health, facts.placements.get(health.service.id), facts.now) or of_image


def _completed(problem: Problem, affected: Sequence[str], facts: StatusFacts) -> Problem:
    """The store forgets old tasks and has no time for some problems, so the earliest one that was seen is kept."""
    if affected:
        problem = replace(problem, affected=tuple(sorted(affected)), severity=Severity.ERROR)
    seen_at = facts.first_seen.get((problem.id, problem.severity), facts.now)
    return replace(problem, since=min(problem.since or facts.now, seen_at))


def _rank(problem: Problem) -> tuple[bool, int, datetime, str]:
    return problem.severity is not Severity.ERROR, _KINDS.index(problem.kind), problem.since or EPOCH, problem.id


def _summary(view: View, facts: StatusFacts, broken: int) -> Summary:
    ready = sum(node.status.state is NodeState.READY for node in view.nodes.values())
    managers = len(view.nodes.managers())
    counts = [each.counts for each in facts.services if not each.service.spec.mode.is_job]
    # During an update a service may have more tasks than it needs, which must not hide what another one lacks.
    running = sum(min(each.running_tasks, each.desired_tasks) for each in counts)
    return Summary(
        NodeCount(ready, len(view.nodes)),
        ManagerCount(managers - len(facts.unreachable_managers), managers),
        ServiceCount(len(facts.services) - broken, len(facts.services)),
        TaskCount(running, sum(each.desired_tasks for each in counts)),
    )


class _RootCauses:
    """The problems below services, and which of them explains a service's trouble."""

    def __init__(self, view: View, facts: StatusFacts) -> None:
        self._view = view
        self._by_id = {health.service.id: health for health in facts.services}
        #: The ids of problems: by the id of a node that runs nothing, or whose tunnel is blocked; and by the
        #: service id and slot whose data is on such a node, or in a full volume.
        self._outages: dict[str, str] = {}
        self._tunnels: dict[str, str] = {}
        self._stranded: dict[tuple[str, int], str] = {}
        self._full: dict[tuple[str, int], str] = {}
        self.problems = [*self._of_nodes(facts), *self._of_tunnels(facts), *self._of_volumes(facts)]
        self.problems += firewall_problems(view, facts.firewall_faults)
        self.problems += nodes.clock_problems(view, facts.clock_offsets_s)
        #: The nodes that work, but are drained or paused; and by id those for which ``root_of`` found a service
        #: waiting.
        self._inactive = [
            node
            for node in view.nodes.values()
            if node.spec.availability is not NodeAvailability.ACTIVE and node.status.state is NodeState.READY
        ]
        self.awaited: dict[str, Node] = {}

    def _of_nodes(self, facts: StatusFacts) -> Iterator[Problem]:
        view = self._view
        stranded: dict[str, list[Volume]] = {}
        for volume in stranded_volumes(view):
            stranded.setdefault(volume.node_id, []).append(volume)
        plans = {plan.node_id: plan for plan in facts.loss_plans if plan.is_down}
        if facts.no_leader is not None:
            managers = view.nodes.managers()
            unreachable = [node for node in managers if node.id in facts.unreachable_managers]
            autolock = view.cluster is not None and view.cluster.spec.auto_lock_managers
            yield nodes.leader_problem(facts.no_leader, unreachable, managers, autolock=autolock)
        for node in view.nodes.values():
            is_unreachable = node.id in facts.unreachable_managers
            kept = stranded.get(node.id, [])
            if is_unreachable and facts.no_leader is not None and not facts.no_leader.is_elected:
                self._note_outage(node.id, kept, nodes.LEADER_PROBLEM_ID)
                continue
            yield from nodes.node_warnings(node, facts.node_usage.get(node.id), is_unreachable=is_unreachable)
            if (problem := nodes.outage(view, node, kept, plans.get(node.id))) is not None:
                self._note_outage(node.id, kept, problem.id)
                yield problem

    def _note_outage(self, node_id: str, stranded: Sequence[Volume], problem_id: str) -> None:
        self._outages[node_id] = problem_id
        for volume in stranded:
            self._stranded |= {(claim.service_id, claim.slot): problem_id for claim in volume.claims}

    def _of_tunnels(self, facts: StatusFacts) -> Iterator[Problem]:
        of_hosts = host_network_problems(self._view, facts.host_networks)
        for ends, problem in (*of_hosts, *tunnel_problems(self._view, facts.failed_paths)):
            self._tunnels = dict.fromkeys(ends, problem.id) | self._tunnels
            yield problem

    def _of_volumes(self, facts: StatusFacts) -> Iterator[Problem]:
        has_quorum = facts.no_leader is None or facts.no_leader.is_elected
        for volume, problem in synchronous_problems(self._view, () if has_quorum else facts.unreachable_managers):
            if problem.severity is Severity.ERROR:
                self._stranded |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem
        for volume, problem in missing_volumes(self._view):
            self._stranded |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem
        for node, volume in volumes.nearly_full(self._view):
            problem = volumes.space_problem(self._view, node, volume, facts.usages)
            if problem.severity is Severity.ERROR:
                self._full |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem

    def root_of(self, health: ServiceHealth, visited: frozenset[str] = frozenset()) -> str:
        """The id of the problem that explains all troubles of a service; empty if it has a problem of its own, or
        none."""
        if health.no_node:
            return self._only_fitting(health)
        # A paused update needs a command of its own, also after its cause is gone.
        if not health.troubles or rollback.is_halted(health.service):
            return ""
        is_unplaced = any(each.symptom is Symptom.UNPLACED for each in health.troubles)
        fitting = self._only_fitting(health) if is_unplaced else ""
        dependency = self._failed_dependency(health, visited | {health.service.id})
        roots = (self._root_of_slot(health, each, fitting, dependency) for each in health.troubles)
        first = next(roots)
        return first if first and all(roots) else ""

    def _root_of_slot(self, health: ServiceHealth, trouble: SlotTrouble, fitting: str, dependency: str) -> str:
        task = trouble.task
        slot = (task.service_id, task.slot)
        if root := self._stranded.get(slot) or self._outages.get(task.node_id):
            return root
        if trouble.symptom is Symptom.UNPLACED:
            return fitting
        if trouble.symptom is not Symptom.FAILING:
            return dependency if task.waiting_for else ""
        if not explain_trouble(self._view, health.service, trouble).is_in_application:
            return ""
        tunnel = self._tunnels.get(trouble.failures[0].node_id, "") if task.spec.networks else ""
        return self._full.get(slot) or dependency or tunnel

    def _only_fitting(self, health: ServiceHealth) -> str:
        """If no active, working node meets the service's constraints, the problem of those that do. An outage
        comes before a drain, which somebody has asked for."""
        if not self._outages and not self._inactive:
            return ""
        fitness, root = Fitness(health.service, {}), ""
        for node in self._view.nodes.values():
            if node.spec.availability is NodeAvailability.ACTIVE and fitness.matches(node):
                if node.id not in self._outages:
                    return ""
                root = root or self._outages[node.id]
        if root:
            return root
        fitting = {node.id: node for node in self._inactive if fitness.matches(node)}
        self.awaited |= fitting
        return nodes.INACTIVE_PROBLEM_ID if fitting else ""

    def _failed_dependency(self, health: ServiceHealth, visited: frozenset[str]) -> str:
        """The root cause of a service that is down and on which this one depends, directly or not."""
        seen, waiting = set(visited), [health]
        while waiting:
            spec = waiting.pop().service.spec
            for dependency in spec.pyswarm.depends_on:
                service = find_dependency(self._view, spec, dependency.service)
                needed = self._by_id.get(service.id) if service is not None else None
                if needed is None or needed.service.id in seen:
                    continue
                if needed.is_down:
                    return self.root_of(needed, visited) or f"service/{needed.service.id}"
                seen.add(needed.service.id)
                waiting.append(needed)
        return ""


def firewall_problems(view: View, faults: Mapping[str, str]) -> Iterator[Problem]:
    """``faults`` has what each node has reported, by its id. Commands to paste are never taken from a node."""
    for node_id, fault in faults.items():
        if (node := view.nodes.get(node_id)) is not None and node.status.state is NodeState.READY:
            name = node.display_name
            yield Problem(
                id=f"network/{node_id}/firewall",
                severity=Severity.ERROR,
                kind="network",
                name=name,
                title=f"The firewall of {name} blocks its containers",
                cause=sentence(fault),
                remedy=f"Run 'pyswarm doctor' on {name}, which prints the commands that allow this traffic.",
            )
