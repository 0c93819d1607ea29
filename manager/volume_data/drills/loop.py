"""The leader's loop that starts scheduled drills and rehearsals, and forgets the results of removed projects."""

from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial

from pyswarm.common.errors import FailedPrecondition, LimitReached, NotFound, PermissionDenied
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.common.types.drill import DrillPlan, DrillRequest, DrillResult, ProjectDrills, Rehearsal
from pyswarm.common.types.drill_order import DrillReport
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.usage import Usage
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.volume_data.drills import operation, rehearsal, results
from pyswarm.manager.volume_data.drills.planner import plan_drill

log = get_logger("drills")

#: Also the time for which a new leader waits, so that it knows the nodes and their memory when it plans a drill.
CHECK_INTERVAL_S = 60.0


class DrillLoop(StoreLoop):
    """Starts the scheduled drills that are due, one at a time. ``usage`` returns what services and nodes use."""

    name = "drills"

    def __init__(self, store: Store, clock: Clock, usage: Callable[[], Usage]) -> None:
        super().__init__(store, clock)
        self._usage = usage
        self._check_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._check_at_s = self.clock.monotonic() + CHECK_INTERVAL_S

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s = 0.0

    def handle(self, event: Event) -> None:
        """Ignores changes, because no drill is urgent."""

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._check_at_s:
            self._check_at_s = self.clock.monotonic() + CHECK_INTERVAL_S
            if _of_removed_projects(self.store.view):
                await self.store.update(_forget_removed_projects, reason="drills of removed projects")
            await self._begin_if_due()
        self.wake_in(self._check_at_s - self.clock.monotonic())

    async def _begin_if_due(self) -> None:
        """Starts the drill that is due. If that raises, the next project takes the turn."""
        while project := self._due_project(self.store.view, timestamp(self.clock.now())):
            with self.retries.contain(FailedObject("project", project)):
                try:
                    await self.store.update(partial(self._begin, project), reason="scheduled drill")
                except LimitReached as exc:
                    log.warning("a scheduled drill has to wait", reason=str(exc))
                return

    def _due_project(self, view: View, now: datetime) -> str:
        contain = self.retries.contain
        return results.due_rehearsal(view, contain) or results.due_project(view, now, contain)

    def _begin(self, project: str, tx: Transaction) -> None:
        """Starts a project's drill or rehearsal if it is still due, or stores why it cannot run."""
        is_due = project == self._due_project(tx.view, tx.now)
        if not is_due or operation.obstacle(tx.view, is_scheduled=True) is not None:
            return
        if project == results.due_rehearsal(tx.view, self.retries.contain):
            self._begin_rehearsal(project, tx)
            return
        try:
            drill = plan_drill(tx.view, project, DrillRequest(), self._usage(), withheld={})
        except (FailedPrecondition, NotFound) as exc:
            results.record(tx, project, DrillResult(at=tx.now, report=DrillReport(error=str(exc))))
        else:
            operation.begin(tx, drill, is_scheduled=True)

    def _begin_rehearsal(self, project: str, tx: Transaction) -> None:
        users = rehearsal.limited_operators(tx.view, project)
        try:
            drill, key = rehearsal.plan_rehearsal(tx.view, project, DrillRequest(), self._usage(), {}, users)
        except (FailedPrecondition, NotFound, PermissionDenied) as exc:
            plan, key = (
                DrillPlan(images=rehearsal.known_update(tx.view, project)),
                rehearsal.project_key(tx.view, project),
            )
            result = DrillResult(at=tx.now, plan=plan, report=DrillReport(error=str(exc)))
            rehearsal.record(tx, Rehearsal(id=project, result=result, project_key=key, is_scheduled=True))
        else:
            operation.begin(tx, drill, is_scheduled=True, project_key=key)


def _of_removed_projects(view: View) -> list[ProjectDrills | Rehearsal]:
    stored: list[ProjectDrills | Rehearsal] = [*view.drills.values(), *view.rehearsals.values()]
    projects = results.intervals_s(view) if stored else {}
    return [record for record in stored if record.id not in projects]


def _forget_removed_projects(tx: Transaction) -> None:
    for record in _of_removed_projects(tx.view)[:MAX_CHANGES]:
        tx.delete(record)
