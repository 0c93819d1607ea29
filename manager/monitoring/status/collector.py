"""Gathers the facts for the swarm's status, computes the status, and caches it for all callers."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import islice
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from pyswarm.common.errors import NotLeader
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, Containment
from pyswarm.common.runtime.shared_failures import as_failure
from pyswarm.common.types import TaskDiagnosis, User, timestamp
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.operation import OperationProgress
from pyswarm.common.types.status import RunningOperation, Severity, SwarmStatus
from pyswarm.common.types.usage import NodeUsage
from pyswarm.manager.access.users import view_for
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.monitoring.status.checks import Check, Checks
from pyswarm.manager.monitoring.status.domain_observer import DomainObserver, RecentRequests
from pyswarm.manager.monitoring.status.host_loss_facts import FactFinder, Resolve
from pyswarm.manager.monitoring.status.host_losses import HostLosses
from pyswarm.manager.monitoring.status.log_tails import LogTails, ReadLogs
from pyswarm.manager.monitoring.status.nodes import NoLeader
from pyswarm.manager.monitoring.status.observer import NodeObserver
from pyswarm.manager.monitoring.status.operations import running_operations
from pyswarm.manager.monitoring.status.own_failures import CHECKS_PART, NodeFailure, failures_in
from pyswarm.manager.monitoring.status.promotions import pending_promotions
from pyswarm.manager.monitoring.status.report import MAX_PROBLEMS, StatusFacts, swarm_status
from pyswarm.manager.monitoring.status.running_faults import SilentTasks
from pyswarm.manager.monitoring.status.services import ServiceHealth, examine
from pyswarm.manager.monitoring.status.unrestorable import recorded_path_reports
from pyswarm.manager.monitoring.status.unsent import unsent_path_reports
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.tasks.dispatcher.conflicts import RefusedHost
from pyswarm.manager.tasks.images.saving import SavingNeed
from pyswarm.manager.tasks.orchestrator.canary_verdict import ComparisonOf
from pyswarm.manager.tasks.rebalance.moves import would_help
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot
from pyswarm.manager.tasks.scheduler.why import why_task
from pyswarm.manager.volume_data.operations.progress import ProgressOf
from pyswarm.manager.volume_data.operations.restorability import PathReports
from pyswarm.manager.volume_data.recovery.loss_wording import visible_part

T = TypeVar("T")

#: The time between two rounds in which the leader computes the status unasked, to note when problems began.
ROUND_S = 10.0
#: For how long a status is reused while the store is unchanged. It is short, as problems also come and go with
#: time.
MAX_AGE_S = 1.0
#: Even if the store changes, a status is reused for this many times as long as it took to compute, to bound the
#: load. Each round empties the cache.
_REUSE_FACTOR = 5


class _Cached(NamedTuple):
    status: SwarmStatus
    store_index: int
    made_s: float
    took_s: float

    def is_current(self, index: int, now_s: float) -> bool:
        return now_s - self.made_s < max(
            MAX_AGE_S if index == self.store_index else 0, self.took_s * _REUSE_FACTOR
        )


class StatusCollector:
    """Computes and caches the swarm's status, from the store and from what it asks the nodes in the background.

    Every manager calls ``run``, and also ``losses.run``, which works out what the loss of each host would cost.
    ``is_reachable`` returns whether this manager is connected to the manager with a given node ID.
    ``disk_trouble`` returns why this manager (``node_id``) cannot write its Raft log, or an empty text.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        clock: Clock,
        *,
        queries: QueryBroker,
        node_usage: Callable[[], Mapping[str, NodeUsage]],
        read_logs: ReadLogs,
        is_reachable: Callable[[str], bool],
        clock_offsets_s: Callable[[], Mapping[str, float]] = dict,
        resolve: Resolve | None = None,
        stored_images: Callable[[], frozenset[str]] = frozenset,
        missing_images: Callable[[], frozenset[str]] = frozenset,
        unsaved_images: Callable[[], frozenset[SavingNeed]] = frozenset,
        stalled_leaders: Callable[[], int] = lambda: 0,
        refused_hosts: Callable[[], Mapping[str, Sequence[RefusedHost]]] = dict,
        recent_requests: RecentRequests = lambda _service_id: {},
        comparison_of: ComparisonOf = lambda _service: None,
        progress_of: ProgressOf = lambda _operation_id: OperationProgress(),
        node_id: str = "",
        disk_trouble: Callable[[], str] = str,
    ) -> None:
        self.disk_trouble = disk_trouble
        self.comparison_of = comparison_of
        self._node_id = node_id
        finder = FactFinder(store, queries, is_reachable, resolve, stored_images)
        self.losses = HostLosses(store, raft, clock, finder)
        self.domains = DomainObserver(store, queries, clock, recent_requests)
        self._store = store
        self._raft = raft
        self._clock = clock
        self._node_usage = node_usage
        self._missing_images = missing_images
        self._unsaved_images = unsaved_images
        self._stored_images = stored_images
        self._clock_offsets_s = clock_offsets_s
        self._is_reachable = is_reachable
        self._stalled_leaders = stalled_leaders
        self._refused_hosts = refused_hosts
        self._progress_of = progress_of
        self._observer = NodeObserver(store, queries, clock)
        self.tails = LogTails(read_logs)
        self._lock = asyncio.Lock()
        #: The cached statuses, by the stacks to which the caller is limited and by the reason why the leader gave
        #: no status (None for the leader's own status).
        self._cached: dict[tuple[tuple[str, ...], str | None], _Cached] = {}
        self._first_seen: dict[tuple[str, Severity], datetime] = {}
        self._promotions: dict[str, datetime] = {}
        self._leaderless_since: datetime | None = None
        self._last_usage: Mapping[str, NodeUsage] = {}
        self._last_offsets_s: Mapping[str, float] = {}
        self._unsent_paths: PathReports = {}
        self._recorded_paths: PathReports = {}

    async def run(self, record: Callable[[SwarmStatus], Awaitable[None]] | None = None) -> None:
        """Asks the nodes and computes the status at regular intervals while this manager leads, until
        cancelled. ``record`` gets each of these statuses.
        """
        try:
            while True:
                await self._clock.sleep(ROUND_S)
                self._cached.clear()
                if self.has_leader() and self._raft.is_leader:
                    with suppress(NotLeader):
                        with Containment("manager.domain-observer", None, passing=(NotLeader,)):
                            await self.domains.observe()
                        with Containment("manager.node-observer", None, passing=(NotLeader,)):
                            await self._observer.observe()
                        status = await self._shared(None, None)
                        if record is not None:
                            with Containment("manager.timeline-problems", None):
                                await record(status)
                else:
                    self._observer.forget()
                    self.domains.forget()
                    self._first_seen, self._promotions = {}, {}
                    self._last_usage, self._last_offsets_s, self._unsent_paths = {}, {}, {}
                    self._recorded_paths = {}
        finally:
            await self.tails.stop()

    def has_leader(self) -> bool:
        """Returns whether this manager leads or can reach the leader, and notes since when there has been no
        leader.

        Raft's own answer is not enough: followers still name a dead leader while they are too few for an election.
        So does a manager that cannot write its log, which hears of no change.
        """
        leader = None if self.disk_trouble() else self._raft.leader
        if self._raft.is_leader or (leader is not None and self._is_reachable(leader.node_id)):
            self._leaderless_since = None
            return True
        self._leaderless_since = self._leaderless_since or timestamp(self._clock.now())
        return False

    def can_elect(self) -> bool:
        """Returns whether this manager reaches a majority of the managers, which usually elects a leader within
        seconds.
        """
        managers = self._store.view.nodes.managers()
        return 2 * sum(self._is_reachable(node.id) for node in managers) > len(managers)

    def failures(self) -> list[NodeFailure]:
        """Returns what fails in pyswarm's own processes on all hosts, also if it has only just begun."""
        own = (as_failure("manager", failing) for failing in FAILURES.failing())
        return failures_in(self._store.view, self._node_id, own)

    def silent_tasks(self) -> SilentTasks:
        """Returns the tasks that the regular probes cannot reach."""
        return self._observer.silent_tasks()

    async def current(self, caller: User | None) -> SwarmStatus:
        """Returns the status as the leader knows it, limited to the caller's stacks. The first few problems that
        name a failed task get its last log lines.
        """
        with Containment("manager.path-reports", None, passing=(NotLeader,)):
            await self.losses.refresh_paths()
        status = await self._shared(caller, None)
        return replace(status, problems=await self.tails.add_to(status.problems))

    async def without_logs(self) -> SwarmStatus:
        """Returns the status of the whole swarm as the leader knows it, without reading the log of any task."""
        return await self._shared(None, None)

    async def stale(self, caller: User | None, cause: str) -> SwarmStatus:
        """Returns a status computed from this manager's own copy of the store, for when the leader gives no
        status. ``cause`` says why the leader gave none.
        """
        is_elected = self.has_leader()
        since, trouble = self._leaderless_since, self.disk_trouble()
        return await self._shared(caller, NoLeader(cause, since, is_elected, trouble, self._node_id))

    async def _shared(self, caller: User | None, no_leader: NoLeader | None) -> SwarmStatus:
        """Returns the cached status for the stacks that the calling user may see, or computes and caches a new
        status if the cached one is too old. ``no_leader`` is None on the leader, and otherwise says why this
        manager computes the status itself.
        """
        key = (caller.stacks if caller is not None else (), no_leader.cause if no_leader is not None else None)
        async with self._lock:
            index, start_s = self._store.view.index, self._clock.monotonic()
            cached = self._cached.get(key)
            if cached is not None and cached.is_current(index, start_s):
                return cached.status
            checks = Checks()
            status = await self._collect(view_for(caller, self._store.view), no_leader, checks)
            self._report(checks, is_whole=not key[0])
            end_s = self._clock.monotonic()
            self._cached[key] = _Cached(status, index, end_s, end_s - start_s)
            if key == ((), None):
                self._first_seen = {
                    (problem.id, problem.severity): problem.since for problem in status.problems if problem.since
                }
            return status

    def _report(self, checks: Checks, *, is_whole: bool) -> None:
        """Records the errors of a status for the log, the metrics and ``service why``. Only a status of the whole
        swarm shows that an earlier error is over.
        """
        for failed, error in checks.errors.items():
            FAILURES.report(CHECKS_PART, error, failed)
        if not is_whole:
            return
        for failing in FAILURES.failing():
            if failing.part == CHECKS_PART and failing.failed_object not in checks.errors:
                FAILURES.succeeded(CHECKS_PART, failing.failed_object)

    async def _collect(self, view: View, no_leader: NoLeader | None, checks: Checks) -> SwarmStatus:
        now, slices = timestamp(self._clock.now()), Slices(self._clock)
        services: list[ServiceHealth] = []
        silent = self.silent_tasks()
        for service in list(view.services.values()):
            with checks.examining(service):
                services.append(examine(view, service, now, silent))
            await slices.pause()
        placements = await self._explain_placements(view, services, slices, checks)
        # A follower has a connection to the leader only, or to all managers while it asks for their votes.
        if no_leader is None or not no_leader.is_elected:
            unreachable = {node.id for node in view.nodes.managers() if not self._is_reachable(node.id)}
        else:
            unreachable = {node.id for node in view.nodes.managers() if node.status.is_away}
        observer = self._observer
        with checks.running(Check.PROMOTIONS):
            self._promotions = pending_promotions(self._store.view, self._promotions, now)
        loss_plans: list[HostLossPlan] = []
        if no_leader is None:
            with checks.running(Check.HOST_LOSSES):
                loss_plans = [visible_part(plan, view) for plan in await self.losses.recent()]
        self._last_usage = _with_last_known(self._store.view, self._node_usage(), self._last_usage)
        self._last_offsets_s = _with_last_known(self._store.view, self._clock_offsets_s(), self._last_offsets_s)
        path_reports = self.losses.facts().path_infos if no_leader is None else {}
        with checks.running(Check.UNSENT_DATA):
            self._unsent_paths = unsent_path_reports(self._store.view, path_reports, self._unsent_paths)
        with checks.running(Check.UNRESTORABLE_PATHS):
            self._recorded_paths = recorded_path_reports(self._store.view, path_reports, self._recorded_paths)
        facts = StatusFacts(
            now,
            services,
            placements,
            unreachable,
            no_leader,
            observer.failed_paths,
            observer.usages,
            self._first_seen,
            self._last_usage,
            observer.firewall_faults,
            loss_plans,
            # Tasks get an image from a backup store too.
            missing_images=self._missing_images() - self._stored_images() if no_leader is None else frozenset(),
            promotions=self._promotions,
            stalled_leaders=self._stalled_leaders(),
            refused_hosts=self._refused_hosts(),
            host_networks=observer.host_networks,
            unsent=observer.unsent,
            renaming_ids=observer.renaming_ids(self._unsent_paths.keys()),
            exposed=observer.exposed,
            # A user who is limited to stacks is not told about the containers of others.
            outdated_uses=observer.outdated_uses if view is self._store.view else {},
            clock_offsets_s=self._last_offsets_s,
            path_reports=path_reports,
            unsent_paths=self._unsent_paths,
            recorded_paths=self._recorded_paths,
            availability=self.domains.availability,
            comparison_of=self.comparison_of,
            # The engine's error may name the volumes of any stack.
            keeper_faults=observer.keeper_faults if view is self._store.view else {},
            unsaved_images=self._unsaved_images() if no_leader is None else frozenset(),
            failures=self.failures(),
            is_limited=view is not self._store.view,
        )
        can_rebalance, operations = False, tuple[RunningOperation, ...]()
        with checks.running(Check.REBALANCING):
            # A user who is limited to stacks is not told about the load of others.
            can_rebalance = no_leader is None and view is self._store.view and await would_help(view, slices)
        with checks.running(Check.OPERATIONS):
            operations = running_operations(view, self._progress_of)
        return replace(
            swarm_status(view, facts, checks),
            can_rebalance=can_rebalance,
            operations=operations,
            recovery_key_unseen=no_leader is None
            and view is self._store.view
            and _awaits_showing_key(self._store),
        )

    async def _explain_placements(
        self, view: View, services: list[ServiceHealth], slices: Slices, checks: Checks
    ) -> dict[str, TaskDiagnosis]:
        """Returns the scheduler's explanation for one unplaced task of each service that has such a task, by the
        service's ID. At most ``MAX_PROBLEMS`` services get an explanation.
        """
        waiting = list(islice(filter(None, (health.unplaced for health in services)), MAX_PROBLEMS))
        if not waiting:
            return {}
        found = {}
        with checks.running(Check.PLACEMENTS):
            snapshot = await take_snapshot(self._store.view, view, slices)
            for task in waiting:
                with checks.running(Check.PLACEMENTS):
                    found[task.service_id] = why_task(task, snapshot)
                await slices.pause()
        return found


def _with_last_known(view: View, present: Mapping[str, T], earlier: Mapping[str, T]) -> Mapping[str, T]:
    """Returns the nodes' ``present`` values by node ID, and the ``earlier`` value of each node that has none."""
    silent_ids = (node_id for node_id in earlier.keys() - present.keys() if node_id in view.nodes)
    return {**present, **{node_id: earlier[node_id] for node_id in silent_ids}}


def _awaits_showing_key(store: Store) -> bool:
    """Returns whether showing the recovery key would now turn on the encryption of the daily backups."""
    cluster = store.view.cluster
    return cluster is not None and not cluster.unlock_key and not cluster.backup_stores.is_key_known
