"""Runs all checks, and puts their problems together into the swarm's status. Pure.

The checks run in three groups, and the group decides whether a problem can explain other problems:

1. ``_RootCauses`` checks what services depend on: the leader, nodes, tunnels and host networks, and volumes. A
   service whose troubles are all explained by these problems, or by a service that it depends on, is listed as
   affected by one of them and gets no problem of its own. Firewalls and clocks are checked there too, but explain
   no service.
2. Every other service has at most one problem of its own. Certificates, the requests to domains and the
   failures of pyswarm's own processes are checked next.
3. The remaining checks, such as those of backups, notification targets and DNS zones, explain nothing. They are
   skipped while there is no leader, as the work that they check cannot be done then.

The rules for the result:

- A service that lacks ready tasks for too long is an error, whatever the cause (``shortfall.py``). So is a node or
  manager that is missing.
- A problem that explains a service's trouble is an error, whatever its own severity.
- Tasks that do not answer are no further problem if a domain is unavailable because none of them listens.
- A drained or paused node is a problem only while a service waits for it.
- Errors come before warnings. Then problems are sorted by kind, the nearest to the root cause first, and then by
  age.
- A check or a service that raises an exception is an error of its own (``checks.py``).
- The swarm is healthy if there is no error.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.nodes.reboots import is_rebooting, requires_reboot
from pyswarm.common.types import (
    EPOCH,
    Node,
    NodeAvailability,
    NodeState,
    TaskDiagnosis,
    Volume,
    VolumeInfo,
)
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.image_checks import FailingCheck, ImageNotice
from pyswarm.common.types.paths import HostNetwork
from pyswarm.common.types.status import (
    CanaryNotice,
    ClearTraffic,
    IgnoredLimits,
    OpenPort,
    Problem,
    ProblemSubject,
    Severity,
    SwarmStatus,
    Unprotected,
)
from pyswarm.common.types.usage import NodeUsage
from pyswarm.common.types.volume import ForeignUse, VolumeUsage
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status import nodes, volumes
from pyswarm.manager.monitoring.status.canaries import canary_notices
from pyswarm.manager.monitoring.status.checks import Check, Checks, unexamined_id
from pyswarm.manager.monitoring.status.clear_traffic import clear_traffic
from pyswarm.manager.monitoring.status.conflicts import conflict_problems
from pyswarm.manager.monitoring.status.damage import damage_problems, history_problems
from pyswarm.manager.monitoring.status.domains import certificate_problems, request_problems
from pyswarm.manager.monitoring.status.drills import drill_problems
from pyswarm.manager.monitoring.status.elections import repeated_elections
from pyswarm.manager.monitoring.status.failing_checks import failing_checks
from pyswarm.manager.monitoring.status.hanging_steps import hanging_removals, hanging_steps
from pyswarm.manager.monitoring.status.host_networks import host_network_problems
from pyswarm.manager.monitoring.status.ignored_limits import ignored_limits
from pyswarm.manager.monitoring.status.missing_images import missing_images
from pyswarm.manager.monitoring.status.missing_nodes import as_error_if_lasting, last_known, silence_problems
from pyswarm.manager.monitoring.status.missing_volumes import missing_volumes
from pyswarm.manager.monitoring.status.newer_images import image_notices
from pyswarm.manager.monitoring.status.notify_targets import delivery_problems
from pyswarm.manager.monitoring.status.open_ports import open_ports
from pyswarm.manager.monitoring.status.outdated_use import outdated_use_problems
from pyswarm.manager.monitoring.status.own_failures import NodeFailure, own_failure_problems
from pyswarm.manager.monitoring.status.promotions import stalled_promotions
from pyswarm.manager.monitoring.status.prunes import keeper_problems, unsaved_image_problems
from pyswarm.manager.monitoring.status.rollbacks import unfinished_rollbacks
from pyswarm.manager.monitoring.status.services import ServiceHealth, explain_trouble, service_problem
from pyswarm.manager.monitoring.status.set_aside import set_aside_problems
from pyswarm.manager.monitoring.status.slots import SlotTrouble, Symptom
from pyswarm.manager.monitoring.status.standings import standings_of
from pyswarm.manager.monitoring.status.subjects import subjects_of
from pyswarm.manager.monitoring.status.summary import conditions_of, node_counts, summary_of
from pyswarm.manager.monitoring.status.synchronous import synchronous_problems
from pyswarm.manager.monitoring.status.takeover import undo_offer
from pyswarm.manager.monitoring.status.tunnels import FailedPath, tunnel_problems
from pyswarm.manager.monitoring.status.unprotected import unprotected
from pyswarm.manager.monitoring.status.unrestorable import unrestorable_problems
from pyswarm.manager.monitoring.status.unsent import unsent_problems
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.monitoring.status.zones import zone_problems
from pyswarm.manager.resources.domains.availability import Availability
from pyswarm.manager.resources.volume_records.stranded import is_needed, stranded_volumes
from pyswarm.manager.tasks.dispatcher.conflicts import RefusedHost
from pyswarm.manager.tasks.dispatcher.liveness import is_down_on_purpose
from pyswarm.manager.tasks.images.saving import SavingNeed
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.canary_verdict import ComparisonOf
from pyswarm.manager.tasks.orchestrator.fitness import Fitness
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.recovery.loss_wording import swarm_summary

#: The most problems that a status lists. It is high, because only listed problems are announced, and a
#: notification refers to the status for the problems that it leaves out.
MAX_PROBLEMS = 200
#: The kinds of problems in the order in which they are listed: the nearer to the root cause, the earlier.
_KINDS = ("swarm", "node", "network", "volume", "service", "domain", "backup")

_Checklist = Mapping[Check, Callable[[], Iterable[Problem]]]


@dataclass(frozen=True)
class StatusFacts:
    """The inputs of the status that are not in the store, such as the nodes' answers and the examined services.

    ``placements`` has the scheduler's explanations by service ID, and ``usages`` the usage of nearly full volumes
    by volume ID. ``first_seen`` has the earliest known time of each problem in the leader's previous status. Its
    key includes the severity, so that an error does not seem to have begun with the warning before it.
    """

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
    #: The plan for the loss of each host. Empty without a leader, because every failover needs a leader.
    loss_plans: Sequence[HostLossPlan] = ()
    #: The keys of the services' images that no node had when it was last asked, and that no backup store is known
    #: to have.
    missing_images: Set[str] = frozenset()
    #: Since when each promoted node has not been a manager, by its id.
    promotions: Mapping[str, datetime] = field(default_factory=dict)
    #: How often a leader was deposed although it was alive, since the last quiet time.
    stalled_leaders: int = 0
    #: The hosts that were refused because another host is the same node, by the node's ID.
    refused_hosts: Mapping[str, Sequence[RefusedHost]] = field(default_factory=dict)
    #: The faults of each node's own network, by its id.
    host_networks: Mapping[str, HostNetwork] = field(default_factory=dict)
    #: The volumes that each node has set aside after a failover, by its id.
    unsent: Mapping[str, Sequence[VolumeInfo]] = field(default_factory=dict)
    #: The nodes that may still be setting such volumes aside.
    renaming_ids: Set[str] = frozenset()
    #: The copies that are unsheltered, or whose name is taken, by node ID.
    exposed: Mapping[str, Sequence[VolumeInfo]] = field(default_factory=dict)
    #: Who uses each outdated copy of a volume, by the id of its node and by its name.
    outdated_uses: Mapping[str, Mapping[str, ForeignUse]] = field(default_factory=dict)
    #: By how much the clock of each node is ahead of the leader's, by its id.
    clock_offsets_s: Mapping[str, float] = field(default_factory=dict)
    path_reports: PathReports = field(default_factory=dict)
    #: The last answers about the paths with unsent data, and about the recorded paths, also of nodes that are
    #: away.
    unsent_paths: PathReports = field(default_factory=dict)
    recorded_paths: PathReports = field(default_factory=dict)
    #: Whether each service's domains are available to visitors, by the service's ID.
    availability: Mapping[str, Availability] = field(default_factory=dict)
    comparison_of: ComparisonOf = field(default=lambda _service: None)
    #: Why the keeper of each node's volumes cannot start, by node ID.
    keeper_faults: Mapping[str, str] = field(default_factory=dict)
    #: The needed images that are not saved, once for each node that would have to save them.
    unsaved_images: Set[SavingNeed] = frozenset()
    #: What fails in pyswarm's own processes, and whether the caller is limited to stacks.
    failures: Sequence[NodeFailure] = ()
    is_limited: bool = False


def swarm_status(view: View, facts: StatusFacts, checks: Checks) -> SwarmStatus:
    """Returns the status of the swarm as ``view`` shows it: its problems with the worst first, a summary in
    numbers, and hints that are no problems, such as data without a backup or open database ports. ``checks`` has
    the errors that arose while the facts were gathered, and gets those that arise here.
    """
    causes = _RootCauses(view, facts, checks)
    of_requests = _run(checks, {Check.REQUESTS: lambda: request_problems(view, facts.availability)})
    own, affected, broken = _service_problems(view, facts, causes, of_requests, checks)
    found = [*causes.problems, *own]
    found += _run(checks, {Check.CERTIFICATES: lambda: certificate_problems(view, facts.now)})
    failures: _Checklist = {
        Check.FAILURES: lambda: own_failure_problems(view, facts.failures, is_limited=facts.is_limited)
    }
    for problem in (*of_requests, *_run(checks, failures)):
        found.append(problem)
        broken.update(problem.affected)
    found += _run(checks, {Check.ELECTIONS: lambda: repeated_elections(facts.stalled_leaders)})
    # Draining a node is no problem until a service waits for it.
    if nodes.INACTIVE_PROBLEM_ID in affected:
        with checks.running(Check.INACTIVE_NODES):
            found.append(nodes.inactive_problem(view, causes.awaited.values()))
    # Without a leader no backup or standby is made, which is no problem of its own.
    if facts.no_leader is None or facts.no_leader.is_elected:
        found += _run(checks, _checks_with_leader(view, facts))
    hints = _hints(view, facts, {problem.id for problem in found}, checks)
    subjects: dict[str, ProblemSubject] = {}
    with checks.running(Check.SUBJECTS):
        subjects = subjects_of(view, (problem.key for problem in found))
    found += checks.problems(is_limited=facts.is_limited)
    problems = sorted(
        (_with_affected_and_since(problem, affected.get(problem.id, ()), facts) for problem in found), key=_rank
    )
    listed = tuple(problems[:MAX_PROBLEMS])
    undo = undo_offer(view, facts.now, has_leader=facts.no_leader is None)
    broken.update(service.spec.name for service in checks.unexamined.values())
    counts = node_counts(view, causes.outages.keys(), causes.retired.keys(), facts.unreachable_managers)
    drained = (node for node in causes.retired.values() if node.id not in causes.outages)
    return SwarmStatus(
        healthy=all(problem.severity is not Severity.ERROR for problem in problems),
        stale=facts.no_leader is not None,
        time=facts.now,
        summary=summary_of(counts, facts.services, broken),
        conditions=conditions_of(facts.services, broken, drained),
        standings=standings_of(
            view,
            facts.services,
            problems,
            subjects,
            broken=broken,
            retired_ids=causes.retired.keys(),
            awaited_ids=causes.awaited.keys(),
        ),
        problems=listed,
        omitted=len(problems) - len(listed),
        subjects={problem.id: subjects[problem.id] for problem in listed if problem.id in subjects},
        reboot_required=tuple(sorted(node.display_name for node in view.nodes.values() if _awaits_reboot(node))),
        undo_until=undo.until,
        undo_obstacle=undo.obstacle,
        unprotected=hints.unprotected,
        open_ports=hints.open_ports,
        clear_traffic=hints.clear_traffic,
        ignored_limits=hints.ignored_limits,
        host_loss=hints.host_loss,
        newer_images=hints.newer_images,
        failing_checks=hints.failing_checks,
        canaries=hints.canaries,
    )


def _run(checks: Checks, checklist: _Checklist) -> list[Problem]:
    """Runs checks, and returns their problems, including those that a check has yielded before an error."""
    found: list[Problem] = []
    for check, find in checklist.items():
        with checks.running(check):
            found.extend(find())
    return found


def _checks_with_leader(view: View, facts: StatusFacts) -> _Checklist:
    """Returns the checks that explain nothing, and that are skipped while there is no leader."""
    return {
        Check.COPIES: lambda: volumes.copy_problems(view, facts.now),
        Check.NOTIFICATIONS: lambda: delivery_problems(view),
        Check.DAMAGED_BACKUPS: lambda: damage_problems(view),
        Check.DRILLS: lambda: drill_problems(view),
        Check.ROLLBACKS: lambda: unfinished_rollbacks(view, facts.now),
        Check.UNRESTORABLE_PATHS: lambda: unrestorable_problems(
            view, {**facts.recorded_paths, **facts.path_reports}
        ),
        Check.ZONES: lambda: zone_problems(view),
        Check.LOST_HISTORY: lambda: history_problems(view, facts.now),
        Check.UNSENT_DATA: lambda: unsent_problems(
            view, facts.unsent, {**facts.unsent_paths, **facts.path_reports}, facts.renaming_ids
        ),
        Check.SET_ASIDE_VOLUMES: lambda: set_aside_problems(view, facts.exposed),
        Check.OUTDATED_COPIES: lambda: outdated_use_problems(view, facts.outdated_uses),
        Check.KEEPERS: lambda: keeper_problems(view, facts.keeper_faults),
        Check.UNSAVED_IMAGES: lambda: unsaved_image_problems(view, facts.unsaved_images),
        Check.PROMOTIONS: lambda: stalled_promotions(view, facts.promotions, facts.now),
        Check.CONFLICTS: lambda: conflict_problems(view, facts.refused_hosts),
    }


def _service_problems(
    view: View, facts: StatusFacts, causes: "_RootCauses", of_requests: Sequence[Problem], checks: Checks
) -> tuple[list[Problem], dict[str, list[str]], set[str]]:
    """Returns the services' own problems, the names of the affected services by the ID of their root cause, and
    the names of all services that have an error. ``of_requests`` are the problems of the requests to domains.
    """
    own: list[Problem] = []
    affected: dict[str, list[str]] = {}
    broken: set[str] = set()
    imageless: Mapping[str, Problem] = {}
    with checks.running(Check.MISSING_IMAGES):
        imageless = missing_images(view, facts.missing_images)
    own_ids: dict[str, str] = {}
    outage_ids = {problem.subject_id: problem.id for problem in of_requests if problem.severity is Severity.ERROR}
    for examined in facts.services:
        health, own_id = examined, f"service/{examined.service.id}"
        with checks.examining(health.service):
            # A problem that was listed before stays, as its disappearance would be announced as its end.
            is_new = (own_id, Severity.ERROR) not in facts.first_seen
            has_closed_ports = bool(facts.availability.get(health.service.id, Availability()).closed_ports)
            if is_new and has_closed_ports and health.service.id in outage_ids and health.is_unresponsive:
                health, own_ids[own_id] = health._replace(faulty=()), outage_ids[health.service.id]
            if root := causes.root_of(health):
                affected.setdefault(root, []).append(health.service.spec.name)
                broken.add(health.service.spec.name)
            elif problem := _own_problem(view, health, facts, imageless.get(health.service.id)):
                own.append(problem)
                own_ids.setdefault(own_id, problem.id)
                if problem.severity is Severity.ERROR:
                    broken.add(health.service.spec.name)
    own_ids |= {f"service/{service.id}": unexamined_id(service) for service in checks.unexamined.values()}
    # A dependency is blamed as ``service/ID``, but the problem of its lost image, for example, has another ID.
    return own, {own_ids.get(root, root): names for root, names in affected.items()}, broken


@dataclass
class _Hints:
    """The parts of the status that are no problems."""

    unprotected: tuple[Unprotected, ...] = ()
    open_ports: tuple[OpenPort, ...] = ()
    clear_traffic: ClearTraffic | None = None
    ignored_limits: IgnoredLimits | None = None
    host_loss: str = ""
    newer_images: tuple[ImageNotice, ...] = ()
    failing_checks: tuple[FailingCheck, ...] = ()
    canaries: tuple[CanaryNotice, ...] = ()


def _hints(view: View, facts: StatusFacts, problem_ids: Set[str], checks: Checks) -> _Hints:
    hints = _Hints()
    with checks.running(Check.UNPROTECTED_DATA):
        hints.unprotected = unprotected(view, problem_ids)
    with checks.running(Check.OPEN_PORTS):
        hints.open_ports = open_ports(view)
    with checks.running(Check.CLEAR_TRAFFIC):
        hints.clear_traffic = clear_traffic(view)
    with checks.running(Check.IGNORED_LIMITS):
        hints.ignored_limits = ignored_limits(view)
    with checks.running(Check.HOST_LOSSES):
        hints.host_loss = swarm_summary(view, facts.loss_plans)
    with checks.running(Check.NEWER_IMAGES):
        hints.newer_images = image_notices(view)
        hints.failing_checks = failing_checks(view)
    with checks.running(Check.CANARIES):
        hints.canaries = canary_notices(view, facts.comparison_of)
    return hints


def _awaits_reboot(node: Node) -> bool:
    return requires_reboot(node) and node.status.state is NodeState.READY and not is_rebooting(node)


def _own_problem(
    view: View, health: ServiceHealth, facts: StatusFacts, of_image: Problem | None
) -> Problem | None:
    """Returns the one problem to list for a service whose failures no other problem, such as a node that is down,
    explains. Returns None if it has no problem.

    ``of_image`` is the problem that its container image is missing. It takes precedence only if it is an error,
    because it then explains why tasks fail.
    """
    if of_image is not None and of_image.severity is Severity.ERROR:
        return of_image
    # The error of a node's part may name the objects of any stack.
    failures = () if facts.is_limited else facts.failures
    return service_problem(view, health, facts.placements.get(health.service.id), facts.now, failures) or of_image


def _with_affected_and_since(problem: Problem, affected: Sequence[str], facts: StatusFacts) -> Problem:
    """Returns the problem with the services that it affects, which make it an error, and with the earliest known
    time of its start.

    The earliest time that was seen is kept while the problem lasts with the same severity, because the store
    forgets old tasks and has no time for some problems.
    """
    if affected:
        problem = replace(problem, affected=tuple(sorted({*problem.affected, *affected})), severity=Severity.ERROR)
    seen_at = facts.first_seen.get((problem.id, problem.severity), facts.now)
    return replace(problem, since=min(problem.since or facts.now, seen_at))


def _rank(problem: Problem) -> tuple[bool, int, datetime, str]:
    return problem.severity is not Severity.ERROR, _KINDS.index(problem.kind), problem.since or EPOCH, problem.id


class _RootCauses:
    """Finds the problems of nodes, networks and volumes, and tells which of these problems explains a service's
    trouble.
    """

    def __init__(self, view: View, facts: StatusFacts, checks: Checks) -> None:
        self._view = view
        self._by_id = {health.service.id: health for health in facts.services}
        #: These four map what is broken to the ID of its problem. ``outages`` is by the ID of a node that has an
        #: outage, and ``_tunnels`` by that of a node that a fault of a tunnel or of a host's network concerns.
        #: ``_stranded`` and ``_full`` are by the service ID and slot whose volume is out of reach or missing, or
        #: full.
        self.outages: dict[str, str] = {}
        self._tunnels: dict[str, str] = {}
        self._stranded: dict[tuple[str, int], str] = {}
        self._full: dict[tuple[str, int], str] = {}
        #: The problem of each slot in which a step of a task hangs, by the service's ID and the slot's key.
        self._stuck: dict[tuple[str, int | str], str] = {}
        #: The workers that are down on purpose, by ID.
        self.retired: dict[str, Node] = {}
        checklist: _Checklist = {
            Check.LEADER: lambda: self._leader_problems(facts),
            Check.NODES: lambda: self._node_problems(facts),
            Check.HANGING_STEPS: self._hanging_step_problems,
            Check.HANGING_REMOVALS: lambda: () if facts.is_limited else hanging_removals(facts.failures),
            Check.NETWORKS: lambda: self._network_problems(host_network_problems(view, facts.host_networks)),
            Check.TUNNELS: lambda: self._network_problems(tunnel_problems(view, facts.failed_paths)),
            Check.SYNCHRONOUS_STANDBYS: lambda: self._synchronous_problems(facts),
            Check.MISSING_VOLUMES: self._missing_volume_problems,
            Check.VOLUME_SPACE: lambda: self._space_problems(facts),
            Check.FIREWALLS: lambda: firewall_problems(view, facts.firewall_faults),
            Check.CLOCKS: lambda: nodes.clock_problems(view, facts.clock_offsets_s),
        }
        self.problems = _run(checks, checklist)
        #: ``_inactive`` has the nodes that work, but are drained or paused. ``awaited`` has, by ID, those of them
        #: for which ``root_of`` has found a service waiting.
        self._inactive = [
            node
            for node in view.nodes.values()
            if node.spec.availability is not NodeAvailability.ACTIVE and node.status.state is NodeState.READY
        ]
        self.awaited: dict[str, Node] = {}

    def _leader_problems(self, facts: StatusFacts) -> Iterator[Problem]:
        view = self._view
        if facts.no_leader is not None:
            managers = view.nodes.managers()
            unreachable = [node for node in managers if node.id in facts.unreachable_managers]
            autolock = view.cluster is not None and view.cluster.spec.auto_lock_managers
            yield nodes.leader_problem(facts.no_leader, unreachable, managers, autolock=autolock)

    def _node_problems(self, facts: StatusFacts) -> Iterator[Problem]:
        view = self._view
        stranded: dict[str, list[Volume]] = {}
        for volume in stranded_volumes(view):
            stranded.setdefault(volume.node_id, []).append(volume)
        plans = {plan.node_id: plan for plan in facts.loss_plans if plan.is_down}
        for node in view.nodes.values():
            is_unreachable = node.id in facts.unreachable_managers
            kept = stranded.get(node.id, [])
            if is_unreachable and facts.no_leader is not None and not facts.no_leader.is_elected:
                self._note_outage(node.id, kept, nodes.LEADER_PROBLEM_ID)
                continue
            for warning in nodes.node_warnings(node, facts.node_usage.get(node.id), is_unreachable=is_unreachable):
                yield as_error_if_lasting(warning, facts.first_seen, facts.now) if is_unreachable else warning
            if node.status.state is not NodeState.READY:
                yield from silence_problems(node, facts.now)
                if is_down_on_purpose(node, has_data=any(is_needed(view, volume) for volume in kept)):
                    self.retired[node.id] = node
            if (problem := nodes.outage(view, node, kept, plans.get(node.id))) is not None:
                self._note_outage(node.id, kept, problem.id)
                yield problem

    def _note_outage(self, node_id: str, stranded: Sequence[Volume], problem_id: str) -> None:
        self.outages[node_id] = problem_id
        for volume in stranded:
            self._stranded |= {(claim.service_id, claim.slot): problem_id for claim in volume.claims}

    def _hanging_step_problems(self) -> Iterator[Problem]:
        for tasks, problem in hanging_steps(self._view):
            self._stuck |= {(task.service_id, task.slot_key): problem.id for task in tasks}
            yield problem

    def _network_problems(self, found: Iterable[tuple[Iterable[str], Problem]]) -> Iterator[Problem]:
        for ends, problem in found:
            self._tunnels = dict.fromkeys(ends, problem.id) | self._tunnels
            yield problem

    def _synchronous_problems(self, facts: StatusFacts) -> Iterator[Problem]:
        has_quorum = facts.no_leader is None or facts.no_leader.is_elected
        for volume, problem in synchronous_problems(self._view, () if has_quorum else facts.unreachable_managers):
            if problem.severity is Severity.ERROR:
                self._stranded |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem

    def _missing_volume_problems(self) -> Iterator[Problem]:
        for volume, problem in missing_volumes(self._view):
            self._stranded |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem

    def _space_problems(self, facts: StatusFacts) -> Iterator[Problem]:
        for node, volume in volumes.nearly_full(self._view):
            problem = last_known(node, volumes.space_problem(self._view, node, volume, facts.usages))
            if problem.severity is Severity.ERROR:
                self._full |= {(claim.service_id, claim.slot): problem.id for claim in volume.claims}
            yield problem

    def root_of(self, health: ServiceHealth, visited: frozenset[str] = frozenset()) -> str:
        """Returns the ID of the problem, such as a node that is down, that is the root cause of a service's
        troubles.

        Returns an empty string if the service has no trouble, or has a trouble that no other problem explains. It
        also does so if replicas are in trouble while an update or rollback is paused, which needs a command of its
        own. ``visited`` has the IDs of the services that were already followed through their dependencies.
        """
        if health.no_node:
            return self._problem_of_fitting_nodes(health)
        # A paused update needs a command of its own, also after its cause is gone.
        if not health.troubles or rollback.is_halted(health.service):
            return ""
        is_unplaced = any(trouble.symptom is Symptom.UNPLACED for trouble in health.troubles)
        fitting = self._problem_of_fitting_nodes(health) if is_unplaced else ""
        dependency = self._root_of_failed_dependency(health, visited | {health.service.id})
        roots = (self._root_of_slot(health, trouble, fitting, dependency) for trouble in health.troubles)
        first = next(roots)
        return first if first and all(roots) else ""

    def _root_of_slot(self, health: ServiceHealth, trouble: SlotTrouble, fitting: str, dependency: str) -> str:
        """Returns the ID of the problem that explains the trouble of one service replica (slot), or an empty
        string if no problem does.

        ``fitting`` is the ID of the problem that makes all nodes unusable which meet the service's constraints.
        ``dependency`` is that of the problem of a service on which this one depends. Either may be empty.
        """
        task = trouble.task
        slot = (task.service_id, task.slot)
        if root := self._stranded.get(slot) or self.outages.get(task.node_id):
            return root
        if root := self._stuck.get((task.service_id, task.slot_key)):
            return root
        if trouble.symptom is Symptom.UNPLACED:
            return fitting
        if trouble.symptom not in (Symptom.FAILING, Symptom.UNREADY):
            return dependency if task.waiting_for else ""
        if trouble.failures and not explain_trouble(self._view, health.service, trouble).is_in_application:
            return ""
        affected = next(iter(trouble.failures), task)
        tunnel = self._tunnels.get(affected.node_id, "") if task.spec.networks else ""
        return self._full.get(slot) or dependency or tunnel

    def _problem_of_fitting_nodes(self, health: ServiceHealth) -> str:
        """Returns the ID of the problem that makes all nodes unusable that fit the service's constraints and
        platform: an outage, or else a drain or pause.

        Returns an empty string if an active node without an outage fits, or if no unusable node does. An outage
        comes first, because a drain is intended. The drained or paused nodes that the service waits for are added
        to ``awaited``, so that the status can name them.
        """
        if not self.outages and not self._inactive:
            return ""
        fitness, root = Fitness(health.service, {}), ""
        for node in self._view.nodes.values():
            if node.spec.availability is NodeAvailability.ACTIVE and fitness.matches(node):
                if node.id not in self.outages:
                    return ""
                root = root or self.outages[node.id]
        if root:
            return root
        fitting = {node.id: node for node in self._inactive if fitness.matches(node)}
        self.awaited |= fitting
        return nodes.INACTIVE_PROBLEM_ID if fitting else ""

    def _root_of_failed_dependency(self, health: ServiceHealth, visited: frozenset[str]) -> str:
        """Looks for a service that is down and on which this service depends, directly or not. Returns the ID of
        that service's root cause, ``service/ID`` if the problem is its own, or an empty string if no dependency is
        down.
        """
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
    """Yields an error for each ready node whose firewall blocks its containers. ``faults`` has the nodes' reports,
    by node ID.

    The problem has no commands, because commands for a user to paste are never taken from a node.
    """
    for node_id, fault in faults.items():
        if (node := view.nodes.get(node_id)) is not None and node.status.state is NodeState.READY:
            name = node.display_name
            yield Problem(
                severity=Severity.ERROR,
                kind="network",
                subject_id=node_id,
                aspect="firewall",
                name=name,
                title=f"The firewall of {name} blocks its containers",
                cause=sentence(fault),
                remedy=f"Run 'pyswarm doctor' on {name}, which prints the commands that allow this traffic.",
            )
