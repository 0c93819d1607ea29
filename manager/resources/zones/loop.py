"""The leader's loop that keeps the DNS records of services' domains up to date at the provider of each DNS
zone.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument, NotFound, NotLeader, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Node, Secret, Service
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.resources.zones import hosts, stored
from pyswarm.manager.resources.zones.child_calls import AskProvider, ask_provider
from pyswarm.manager.resources.zones.plan import plan_changes
from pyswarm.manager.resources.zones.protocol import Failure
from pyswarm.manager.resources.zones.settings import request_for
from pyswarm.manager.resources.zones.wanted import WantedRecords, names_by_zone, wanted_records

log = get_logger("zones")

#: How often a zone is read to see what others have changed, and how often while a name has a conflict that
#: somebody may be fixing.
CHECK_INTERVAL_S, CONFLICT_INTERVAL_S = 600.0, 120.0
#: For how long an unused name keeps its records. Resolvers cache for long that a name does not exist, so the
#: records outlast a ``down`` that is followed by an ``up``.
KEEP_UNUSED_S = 300.0
_FIRST_RETRY_S, _LONGEST_RETRY_S = 5.0, 60.0
#: The least delay of a retry for each failed change. Many failures must not use up Hetzner's one request a second.
_RETRY_S_PER_FAILURE = 3.0
#: How many zones are updated at once. Each job has a child process of some 50 MB.
_MAX_JOBS = 4
_UPDATES = "leader.zone-updates"


@dataclass
class _Progress:
    """The state of the leader's DNS loop for one zone: when its next update is due, its backoff after failures,
    and since when each published name has been without a service. ``inputs`` are the wanted records and the zone's
    settings and credentials at the last attempt, so that a change of them starts a new attempt at once.
    """

    inputs: object = None
    due_s: float = 0.0
    backoff: Backoff = field(default_factory=lambda: Backoff(_FIRST_RETRY_S, _LONGEST_RETRY_S))
    unused_since_s: dict[str, float] = field(default_factory=dict)


class ZoneLoop(StoreLoop):
    """The leader's loop that keeps the DNS records of each zone up to date at its provider. Zones that are paused,
    as after a restore of the swarm, are left alone.

    Each zone is updated in its own asyncio task, up to four zones at a time, so that one update that hangs does
    not hold up the other zones. Waiting times restart with each leader, and so depend on no wall clock.
    """

    name = "zones"

    def __init__(self, store: Store, clock: Clock, provider: AskProvider = ask_provider) -> None:
        super().__init__(store, clock)
        self._provider = provider
        self._owner = TaskGroupOwner(self.name)
        self._jobs: dict[str, asyncio.Task[None]] = {}
        self._progress: dict[str, _Progress] = {}
        self._healthy_since_s: dict[str, float] = {}
        self._broken_since_s: dict[str, float] = {}
        self._check_at_s = 0.0

    async def run(self) -> None:
        self._jobs, self._progress = {}, {}
        self._healthy_since_s, self._broken_since_s = {}, {}
        try:
            await super().run()
        finally:
            await self._owner.stop()

    async def begin(self, view: View) -> None:
        self._check_at_s = 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s = 0.0

    def handle(self, event: Event) -> None:
        has_domains = any(isinstance(obj, Service) and obj.endpoint.domains for obj in (event.old, event.new))
        if has_domains or isinstance(event.obj, Zone | Node | Secret | DomainCertificate):
            self._check_at_s = 0.0

    async def tick(self) -> None:
        view, now_s = self.store.view, self.clock.monotonic()
        if not len(view.zones) and not self._progress:
            return
        if now_s >= self._check_at_s:
            self._check_at_s = now_s + CHECK_INTERVAL_S
            self._check(view, now_s)
        self.wake_in(self._check_at_s - now_s)

    def _check(self, view: View, now_s: float) -> None:
        zones = [zone for zone in view.zones.values() if not zone.is_paused]
        self._progress = {zone.id: self._progress.get(zone.id) or _Progress() for zone in zones}
        for name in self._jobs.keys() - self._progress.keys():
            self._jobs[name].cancel()
        nodes = tuple(view.nodes.values()) if self._progress else ()
        healthy = [node.id for node in nodes if hosts.is_healthy(node)]
        broken = [node.id for node in nodes if hosts.is_broken(node)]
        healthy_for_s = self._ages(self._healthy_since_s, healthy, hosts.ADD_AFTER_S, now_s)
        broken_for_s = self._ages(self._broken_since_s, broken, hosts.DROP_AFTER_S, now_s)
        # An error here fails the whole loop, as the records of a skipped name would be deleted.
        used = names_by_zone(view)
        for zone in zones:
            with self.retries.contain(FailedObject("zone", zone.id)):
                addrs = hosts.chosen_addrs(zone, nodes, healthy_for_s, broken_for_s)
                self._update_if_due(zone, used.get(zone.id, set()), addrs, now_s)

    def _update_if_due(self, zone: Zone, names: set[str], addrs: tuple[str, ...], now_s: float) -> None:
        """Starts an update of a zone if one is due. ``names`` are the zone's names that services use, and
        ``addrs`` the addresses that the names should have.
        """
        view, progress = self.store.view, self._progress[zone.id]
        unused_for_s = self._ages(progress.unused_since_s, zone.addrs.keys() - names, KEEP_UNUSED_S, now_s)
        names |= {name for name, age_s in unused_for_s.items() if age_s < KEEP_UNUSED_S}
        wanted = wanted_records(view, zone, names, addrs)
        inputs = wanted, zone.spec, [version.id for version in view.secrets.versions(zone.spec.secret_id)]
        if inputs == progress.inputs and now_s < progress.due_s and zone.checked_at is not None:
            self._check_at_s = min(self._check_at_s, progress.due_s)
        elif zone.id not in self._jobs and len(self._jobs) < _MAX_JOBS:
            progress.inputs = inputs
            job = self._jobs[zone.id] = self._owner.spawn(self._attempt(zone, wanted, progress), zone.id)
            job.add_done_callback(partial(self._job_ended, zone.id))

    def _ages(
        self, since_s: dict[str, float], keys: Iterable[str], limit_s: float, now_s: float
    ) -> dict[str, float]:
        """Returns for how many seconds each of ``keys`` has been present without a break, and updates their start
        times in ``since_s``. Also schedules a check for the moment when the next key reaches ``limit_s``.
        """
        present = {key: since_s.get(key, now_s) for key in keys}
        since_s.clear()
        since_s.update(present)
        ages_s = {key: now_s - at_s for key, at_s in present.items()}
        for age_s in ages_s.values():
            if age_s < limit_s:
                self._check_at_s = min(self._check_at_s, now_s + limit_s - age_s)
        return ages_s

    def _job_ended(self, name: str, _task: asyncio.Task[None]) -> None:
        self._jobs.pop(name, None)
        self._check_at_s = 0.0
        self.wake_in(0)

    async def _attempt(self, zone: Zone, wanted: WantedRecords, progress: _Progress) -> None:
        """Updates a zone's records once, stores any error, and sets when the next update is due."""
        try:
            try:
                wait_s = await self._update_records(zone, wanted, progress.backoff)
            except (InvalidArgument, Unavailable) as exc:
                error = str(exc)
                log.warning("cannot update the DNS records", zone=zone.name, reason=error)
                wait_s = progress.backoff.next_s()
                await self._change(zone, lambda current, now: replace(current, checked_at=now, error=error))
            progress.due_s = self.clock.monotonic() + wait_s
            FAILURES.succeeded(_UPDATES, FailedObject("zone", zone.id))
        except (NotFound, NotLeader, OutcomeUnknown, Unavailable):
            progress.inputs = None
            await self.clock.sleep(_FIRST_RETRY_S)
        except Exception as exc:  # noqa: BLE001 - only this zone waits
            # Repeating at once would use up the provider's rate limits.
            FAILURES.report(_UPDATES, exc, FailedObject("zone", zone.id))
            progress.inputs = None
            await self.clock.sleep(_LONGEST_RETRY_S)

    async def _update_records(self, zone: Zone, wanted: WantedRecords, backoff: Backoff) -> float:
        """Reads the zone, changes its records, and stores the result. Returns the seconds until the next update is
        due.
        """
        versions = self.store.view.secrets.versions(zone.spec.secret_id)
        if not versions:
            raise InvalidArgument("the zone's secret is gone")
        request = request_for(zone.name, zone.spec, versions[-1])
        reply = await self._provider(request)
        plan = plan_changes(zone, wanted, reply.records)
        failures: tuple[Failure, ...] = ()
        if plan.changes:
            await self._change(zone, lambda current, now: stored.before_changes(current, plan, now))
            failures = (await self._provider(replace(request, changes=tuple(plan.changes)))).failures
            for failure in failures:
                log.warning("cannot update the DNS records", name=failure.name, reason=failure.reason)
            if made := len(plan.changes) - len(failures):
                log.info("updated DNS records", zone=zone.name, changes=made, addrs=wanted.addrs)

        def with_result(current: Zone, now: datetime) -> Zone:
            result = stored.after_changes(current, wanted, plan, failures, now)
            return replace(result, nameservers=stored.nameservers(request, reply))

        await self._change(zone, with_result)
        if failures:
            return max(backoff.next_s(), len(failures) * _RETRY_S_PER_FAILURE)
        backoff.reset()
        return CONFLICT_INTERVAL_S if plan.conflicts or plan.bypassed_wildcards else CHECK_INTERVAL_S

    async def _change(self, zone: Zone, change: Callable[[Zone, datetime], Zone]) -> None:
        """Applies ``change`` to the store's object for a DNS zone, and commits the result. Raises NotFound if the
        zone was removed, or if its settings (``spec``) have changed since ``zone`` was read.
        """

        def build(tx: Transaction) -> None:
            current = tx.view.zones.get(zone.id)
            if current is None or current.spec != zone.spec:
                raise NotFound(f"zone {zone.name} not found")
            tx.update(change(current, tx.now))

        await self.store.update(build, reason="DNS records")
