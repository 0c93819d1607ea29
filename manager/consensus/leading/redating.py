"""The leader's loop that moves stored times out of the future, after a clock that was ahead is corrected."""

from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.roots import ROOT_BACKDATE
from pyswarm.common.types import EPOCH, Task, timestamp
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.clock_skew import MAX_SKEW_S, usual_offset_s
from pyswarm.manager.consensus.state.entry import Stored, kind_of
from pyswarm.manager.consensus.state.past_times import corrections, past_times, redated

log = get_logger("clock")

CHECK_INTERVAL_S = 10.0
#: The time within which a new leader learns the other nodes' clock offsets. It corrects nothing before that.
FIRST_OFFSETS_S = 20.0
#: Corrected times are put this far before the moment at which the clock's correction was noticed. The change that
#: revealed the correction was stored just before that moment, and has to stay the newer change.
_MARGIN_S = 1.0


class RedatingLoop(StoreLoop):
    """The leader's loop that corrects stored timestamps, such as ``created_at``, that lie in the future because a
    clock was ahead when they were written. It moves those timestamps into the past once one of them is more than
    ``MAX_SKEW_S`` ahead, provided that the leader trusts its own clock and all managers can store the correction.

    ``clock_offsets_s`` returns, by node ID, how far each node's clock is ahead of this manager's clock.
    """

    name = "redating"

    def __init__(self, store: Store, clock: Clock, clock_offsets_s: Callable[[], Mapping[str, float]]) -> None:
        super().__init__(store, clock)
        self._clock_offsets_s = clock_offsets_s
        self._latest = EPOCH
        self._began_s = 0.0
        #: When future times were first noticed in the store, by the monotonic clock; None if there are none.
        self._noticed_s: float | None = None

    async def begin(self, view: View) -> None:
        self._latest, self._began_s, self._noticed_s = EPOCH, self.clock.monotonic(), None
        for obj in self._objects():
            self._track_latest_time(obj)
            await self.slices.pause()

    def handle(self, event: Event) -> None:
        if event.new is not None:
            self._track_latest_time(event.new)

    def _track_latest_time(self, obj: Stored) -> None:
        """Updates the newest timestamp that the loop has seen in the store with the timestamps of past events in
        ``obj``. Of a task, only ``updated_at`` is considered.
        """
        # Of a task only ``updated_at`` is read, because tasks are too many, and change too often, to search all
        # their fields.
        times = (obj.updated_at,) if isinstance(obj, Task) else past_times(obj)
        self._latest = max([self._latest, *times])

    def _objects(self) -> list[Stored]:
        return [obj for table in self.store.view.tables.values() for obj in table.values()]

    async def tick(self) -> None:
        self.wake_in(CHECK_INTERVAL_S)
        if self._latest.timestamp() <= self.clock.now() + MAX_SKEW_S:
            self._noticed_s = None
            return
        if self._noticed_s is None:
            self._noticed_s = self.clock.monotonic()
        if self._trusts_own_clock():
            await self._redate(self.clock.monotonic() - self._noticed_s + _MARGIN_S)
            self._latest, self._noticed_s = EPOCH, None

    def _trusts_own_clock(self) -> bool:
        """Returns whether this leader's clock is reliable enough to correct stored times by it.

        To a clock that is behind, correct times seem to be in the future too. So the leader must have led long
        enough to know the other nodes' clocks, and its clock must be neither before the swarm's creation nor far
        behind most nodes.
        """
        cluster = self.store.view.cluster
        return (
            self.clock.monotonic() >= self._began_s + FIRST_OFFSETS_S
            and (cluster is None or (cluster.created_at - ROOT_BACKDATE).timestamp() <= self.clock.now())
            and usual_offset_s(self._clock_offsets_s().values()) <= MAX_SKEW_S
        )

    async def _redate(self, ago_s: float) -> None:
        """Corrects the stored timestamps of past events, such as ``created_at``, that lie in the future. They are
        moved to just before ``ago_s`` seconds ago, and keep their order.
        """
        before = timestamp(self.clock.now() - ago_s)
        wrong: list[Stored] = []
        times: set[datetime] = set()
        for obj in self._objects():
            now = timestamp(self.clock.now())
            if future := [time for time in past_times(obj) if time > now]:
                wrong.append(obj)
                times.update(future)
            await self.slices.pause()
        if not wrong:
            return
        log.warning("a clock was ahead; correcting stored times", latest=str(max(times)), objects=len(wrong))
        carry_out = partial(_correct, corrections(times, before))
        for start in range(0, len(wrong), MAX_CHANGES):
            await self.store.update_each(wrong[start : start + MAX_CHANGES], carry_out, reason="clock corrected")


def _correct(corrected: Mapping[datetime, datetime], tx: Transaction, obj: Stored) -> bool:
    """Replaces the wrong timestamps of the stored ``obj`` in the transaction, if the object still exists.
    ``corrected`` maps each wrong timestamp to its replacement. Always returns True.
    """
    if (current := tx.view.tables[kind_of(obj)].get(obj.id)) is not None:
        tx.rewrite(redated(current, corrected))
    return True
