"""Connects the timeline's decisions to the store and to the leader's status."""

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.status import SwarmStatus
from pyswarm.common.types.timeline import TimelineEntry
from pyswarm.manager.access.users.visibility import callers_name
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.consensus.state.requester import REQUESTER
from pyswarm.manager.monitoring.notify.alerts import Timers
from pyswarm.manager.monitoring.timeline import problems
from pyswarm.manager.monitoring.timeline.narrator import narrate
from pyswarm.manager.monitoring.timeline.spells import spell_entries

log = get_logger("timeline")


class TimelineRecorder:
    """Records the timeline. The store calls ``narrate`` for each transaction, and the leader's status calls
    ``record_problems`` in each round.
    """

    def __init__(self, store: Store, raft: RaftLeadership, clock: Clock) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        #: This leader's timers, and the Raft term in which they were started.
        self._timers: Timers | None = None
        self._term = 0

    def narrate(self, tx: Transaction) -> None:
        """Adds the timeline's entries to a transaction. An error in that is reported, and spares the change."""
        with Containment("manager.timeline", None):
            narrate(tx, self._store.timeline, None if REQUESTER.get() is None else callers_name(self._store.view))

    async def record_problems(self, status: SwarmStatus) -> None:
        """Stores which problems have begun or ended. What cannot be stored is due again in the next round."""
        store, now_s = self._store, self._clock.monotonic()
        if self._timers is None or self._term != self._raft.term:
            self._timers, self._term = Timers(now_s), self._raft.term
        self._timers = problems.observe(self._timers, store.timeline, status, store.view, now_s)
        due = list(problems.due_entries(self._timers, store.timeline, status, store.view, now_s))
        due += spell_entries(store.timeline, status, store.view, now_s - self._timers.began_s)
        try:
            await store.update_each(due, _add, reason="timeline")
        except PyswarmError as exc:
            log.info("the timeline's problems are stored later", reason=str(exc))


def _add(tx: Transaction, entry: TimelineEntry) -> bool:
    tx.add_to_timeline(entry)
    return True
