"""The leader's loop that ends the wait of canaries without a user.

- If the canaries are clearly worse (``canary_verdict.py``), the update has failed, unless a label says that 5xx
  responses are intended. With the failure action ``continue``, the update only notes the figures, and waits for a
  user.
- With the label ``pyswarm.update.promote-after``, the update is promoted once each canary that has a node has been
  ready for that long. The time is in the store, so a new leader goes on with it.
- If the leader's clock is set, that time begins again, so that no canary skips its trial.
- A new leader decides nothing before it has asked for the nodes' counts, and no leader promotes an update while it
  awaits the counts of a node.
"""

from collections.abc import Sequence

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.domains.labels import ignores_errors
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.canaries import promote_after_ns
from pyswarm.common.services.service_versions import is_canary, versions_of
from pyswarm.common.types import SECOND_NS, Service
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator import plan_rollback as rollback
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison, ComparisonOf
from pyswarm.manager.tasks.orchestrator.commit import commit_steps
from pyswarm.manager.tasks.orchestrator.promotion import promote

_INTERVAL_S = 1.0
#: The wall clock counts as set once it has moved this far against the monotonic clock between two decisions.
_CLOCK_STEP_S = 5.0


class CanaryLoop(StoreLoop):
    """Fails or promotes updates with canaries. The loop sleeps while no service has canaries."""

    name = "canaries"

    def __init__(self, store: Store, clock: Clock, comparison_of: ComparisonOf) -> None:
        super().__init__(store, clock)
        self._comparison_of = comparison_of
        self._service_ids: set[str] = set()
        self._due_s = 0.0
        self._clock_offset_s = 0.0
        #: The time just after the wall clock was last set, or 0.
        self._clock_set_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._clock_offset_s, self._clock_set_at_s = self.clock.now() - self.clock.monotonic(), 0.0
        self._service_ids = {service.id for service in view.services.values() if _has_undecided_canaries(service)}

    def retry(self, _failed: Sequence[FailedObject]) -> None:
        self._due_s = 0.0

    def handle(self, event: Event) -> None:
        if isinstance(event.old, Service):
            self._service_ids.discard(event.old.id)
        if isinstance(event.new, Service) and _has_undecided_canaries(event.new):
            self._service_ids.add(event.new.id)

    async def tick(self) -> None:
        if self._service_ids and self.clock.monotonic() >= self._due_s:
            self._due_s = self.clock.monotonic() + _INTERVAL_S
            await self._decide()
        if self._service_ids:
            self.wake_in(self._due_s - self.clock.monotonic())

    def _notice_set_clock(self) -> None:
        earlier_s, self._clock_offset_s = self._clock_offset_s, self.clock.now() - self.clock.monotonic()
        if abs(self._clock_offset_s - earlier_s) > _CLOCK_STEP_S:
            self._clock_set_at_s = self.clock.now()

    async def _decide(self) -> None:
        self._notice_set_clock()
        failures, promotions = [], []
        for service_id in sorted(self._service_ids):
            with self.retries.contain(FailedObject("service", service_id)):
                service = self.store.view.services.get(service_id)
                if service is None or (comparison := self._comparison_of(service)) is None:
                    continue
                if comparison.is_clearly_worse and not ignores_errors(versions_of(service).newest.spec):
                    if (action := _when_worse(service, comparison)) and self.store.can_store(NEW_FORMAT):
                        failures.append(act.Step(service, (action,)))
                elif not comparison.awaits_counts and self._is_promotable(service):
                    promotions.append(service)
        await commit_steps(self.store, failures, "failed canaries", self.retries)
        await self.retries.update_each(
            lambda service: FailedObject("service", service.id), promotions, _promote, reason="promotion"
        )

    def _is_promotable(self, service: Service) -> bool:
        now_s = self.clock.now()
        is_measured = now_s - self._clock_set_at_s >= promote_after_ns(service.spec.labels) / SECOND_NS
        return is_measured and _is_due(self.store.view, service, now_s)


def _has_undecided_canaries(service: Service) -> bool:
    return service.canaries is not None and not (rollback.is_halted(service) or service.has_worse_canaries)


def _when_worse(service: Service, comparison: Comparison) -> act.SetUpdateStatus | act.RollBack | None:
    """Returns the action for an update whose canaries are clearly worse, or None if it has none to take now."""
    if not _has_undecided_canaries(service):
        return None
    if rollback.config_of(service).failure_action != "continue":
        return rollback.when_failed(service, UpdateFacts(UpdateCause.WORSE_CANARIES, comparison.text))
    if service.awaits_promotion:
        return act.SetUpdateStatus(rollback.awaiting_promotion(service, 0, comparison.text))
    return None


def _is_due(view: View, service: Service, now_s: float) -> bool:
    """Returns whether the service's canaries have been ready for long enough to be promoted."""
    after_s = promote_after_ns(service.spec.labels) / SECOND_NS
    if not after_s or not service.awaits_promotion or service.has_worse_canaries:
        return False
    canaries = [
        task
        for task in view.tasks.by_service(service.id)
        if is_canary(service, task.slot_key) and (task.is_wanted or act.is_given_up(task)) and not task.lacks_node
    ]
    ready_slots = set()
    for task in canaries:
        since = task.status.running_since
        if task.is_serving and since is not None and now_s - since.timestamp() >= after_s:
            ready_slots.add(task.slot_key)
    return bool(canaries) and all(task.slot_key in ready_slots for task in canaries)


def _promote(tx: Transaction, seen: Service) -> bool:
    """Promotes the service's update unless the service or its canaries have changed since it was ``seen``."""
    service = tx.view.services.get(seen.id)
    if service is not None and service.version == seen.version and _is_due(tx.view, service, tx.now.timestamp()):
        promote(tx, service)
    return True
