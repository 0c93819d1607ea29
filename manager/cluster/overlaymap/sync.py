"""The leader's loop that writes the overlay map, the data from which hosts set up overlay networks, into etcd, and
keeps it in line with the replicated store.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.network.fence import Fence
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.runtime.pace import Pace
from pyswarm.manager.cluster.overlaymap.bursts import may_wait
from pyswarm.manager.cluster.overlaymap.map import OverlayMap, withdraws
from pyswarm.manager.consensus.state import Event, ResyncRequired, Store, Watch
from pyswarm.manager.consensus.state.loop import Slices, WakeTimer
from pyswarm.manager.consensus.state.retries import ObjectRetries
from pyswarm.overlay.etcd.client import EtcdClient
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror
from pyswarm.overlay.etcd.errors import EtcdError, EtcdFenced
from pyswarm.overlay.etcd.model import EntryKey
from pyswarm.overlay.etcd.writer import EtcdWriter

log = get_logger("overlaysync")

#: How long to wait for further changes, so that a burst, as when a service is scaled, is written together.
DEBOUNCE_S = 0.01
#: The ratio of pause to work, so that a continuous stream of changes takes a third of a core at most, unless
#: single writes need a longer pause than ``MAX_PAUSE_S``. If changes are rare, the credit below spares the next
#: write its pause, even after a write that etcd's disk made slow.
BUSY_FACTOR = 2.0
PAUSE_CREDIT_S = 0.2
MAX_PAUSE_S = 0.5
#: How long the changes that ``bursts.py`` names wait for a change that is written at once.
MAX_BURST_WAIT_S = 1.0
RETRY_S = 0.5
#: How long writes may fail before a warning is logged. etcd takes seconds to start and to elect a leader.
WARN_AFTER_S = 10.0
#: How often etcd's content is compared with the whole store.
FULL_SYNC_S = 60.0
_WRITING = "leader.etcd-writes"


class OverlaySyncMetrics:
    """The Prometheus metrics about writing the overlay networks' data to etcd. Create them only once per
    process.
    """

    def __init__(self, collectors: CollectorRegistry) -> None:
        self.up_to_date = Gauge(
            "pyswarm_overlaysync_up_to_date", "1 while etcd holds what the store says", registry=collectors
        )
        self.entries = Counter(
            "pyswarm_overlaysync_entries", "Entries written to etcd", [PublicLabel("op")], registry=collectors
        )


class OverlaySync:
    """The leader's loop that writes the overlay map to etcd whenever the replicated store changes.

    ``fence`` returns this leader's Raft term and log index. Each write carries that pair, so that etcd refuses the
    writes of a former leader. After a write, ``on_synced`` is called with the log index up to which etcd has all
    changes, and with the (term, index) pair that hosts report back to confirm that they have applied the map.
    """

    def __init__(
        self,
        store: Store,
        client: EtcdClient,
        fence: Callable[[], Fence],
        clock: Clock,
        metrics: OverlaySyncMetrics,
        on_synced: Callable[[int, Fence], None] = lambda _index, _fence: None,
    ) -> None:
        self._store = store
        self._client = client
        self._writer = EtcdWriter(client)
        self._fence = fence
        self._clock = clock
        self._metrics = metrics
        self._on_synced = on_synced
        self._synced_fence: Fence | None = None
        self._retries = ObjectRetries("leader.overlay-map", store, clock)
        self._map = OverlayMap(store, self._retries.fail)
        self._has_written = False
        self._slices = Slices(clock)
        self._scan_due_s = 0.0
        #: The entries that changed since the last write, with what they were before.
        self._changed: dict[EntryKey, object] = {}
        #: Whether hosts have to confirm the next write. True at first, as an earlier leader may have been about to
        #: stop tasks.
        self._asks = True
        self._failing_since_s: float | None = None
        self._warned = False
        self._pace = Pace(
            debounce_s=DEBOUNCE_S, busy_factor=BUSY_FACTOR, credit_s=PAUSE_CREDIT_S, max_pause_s=MAX_PAUSE_S
        )

    async def run(self) -> None:
        """Writes the overlay networks' data to etcd so that it matches the replicated store, and then writes each
        change, until cancelled.
        """
        self._writer.invalidate()
        self._synced_fence, self._asks = None, True
        await self._store.follow(self._follow)

    async def _scan_all(self) -> None:
        for changed in self._map.scan_all():
            self._note(changed)
            await self._slices.pause()
        self._scan_due_s = self._clock.monotonic() + FULL_SYNC_S

    def _note(self, changed: Mapping[EntryKey, object]) -> None:
        for key, before in changed.items():
            self._changed.setdefault(key, before)

    def _apply(self, events: Sequence[Event]) -> None:
        """Updates the map for changes of the store, and for the failing objects that are due."""
        self._retries.changed(events)
        with self._retries.round() as due:
            self._note(self._map.follow(events, due))

    async def _follow(self, watch: Watch) -> None:
        timer = WakeTimer("overlay-map", self._clock, watch.poke)
        try:
            await self._write_changes(watch, timer)
        finally:
            await timer.stop()

    async def _write_changes(self, watch: Watch, timer: WakeTimer) -> None:
        await self._scan_all()
        await self._sync_until_done(watch)
        changes = aiter(watch)
        while True:
            if (delay_s := self._retries.next_in_s()) is not None:
                timer.set_in(delay_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(FULL_SYNC_S):
                    self._apply(await anext(changes))
            if self._may_wait():
                await until_first_ends(self._gather(watch), self._clock.sleep(MAX_BURST_WAIT_S))
            await self._clock.sleep(self._pace.pause_s(self._clock.monotonic()))
            if self._clock.monotonic() >= self._scan_due_s:
                await self._scan_all()
                self._writer.invalidate()
            await self._sync_until_done(watch)

    def _may_wait(self) -> bool:
        return may_wait(self._changed, self._map.state, self._store.view)

    async def _gather(self, watch: Watch) -> None:
        """Follows the store's changes until one of them must be written at once."""
        async for events in watch:
            self._apply((*events, *watch.drain()))
            if not self._may_wait():
                return

    async def _sync_until_done(self, watch: Watch) -> None:
        while not await self._sync(watch):
            await self._clock.sleep(RETRY_S)

    async def _start_from_etcd(self, watch: Watch) -> None:
        """Computes the map anew on top of what etcd holds, so that a failing object keeps the entries that an
        earlier leader has written. Raises EtcdError.
        """
        keys = KeyLayout()
        mirror = Mirror(keys)
        for entry in (await self._client.list(keys.root)).kvs:
            mirror.apply(entry.key, entry.value)
            await self._slices.pause()
        if not mirror.complete:
            self._apply(watch.drain())
            # Hosts keep their map while etcd is incomplete. A map that lacks an entry could open a port.
            raise EtcdError("etcd was emptied, and cannot be filled while some entries cannot be computed")
        self._map.start_from(mirror.snapshot())
        await self._scan_all()

    async def _sync(self, watch: Watch) -> bool:
        """Writes the pending changes of the overlay networks' data to etcd. Returns False if the write failed and
        should be retried.

        Raises EtcdFenced if a newer leader has written, and ResyncRequired if changes of the store were missed.
        """
        began_s = self._clock.monotonic()
        try:
            if self._retries.is_failing and not self._has_written:
                await self._start_from_etcd(watch)
            if watch.has_gap:
                raise ResyncRequired("changes were missed")
            self._apply(watch.drain())
            index, fence, state = self._store.view.index, self._fence(), self._map.state
            ask = self._asks or withdraws(self._changed, state)
            result = await self._writer.sync(state, fence, changed=self._changed, ask=ask)
        except EtcdFenced:
            raise
        except EtcdError as exc:
            self._metrics.up_to_date.set(0)
            FAILURES.note(_WRITING, exc)
            now_s = self._clock.monotonic()
            if self._failing_since_s is None:
                self._failing_since_s = now_s
            if not self._warned and now_s - self._failing_since_s > WARN_AFTER_S:
                log.warning("cannot write to etcd; hosts keep their current network state", reason=str(exc))
                self._warned = True
            return False
        FAILURES.succeeded(_WRITING)
        if self._warned:
            log.info("can write to etcd again")
        self._pace.worked(began_s, self._clock.monotonic())
        self._failing_since_s, self._warned = None, False
        self._changed, self._asks, self._has_written = {}, False, True
        if result.reported:
            self._synced_fence = fence
        if self._synced_fence is not None:
            self._on_synced(index, self._synced_fence)
        self._metrics.up_to_date.set(not self._retries.is_failing)
        self._metrics.entries.labels("put").inc(result.puts)
        self._metrics.entries.labels("delete").inc(result.deletes)
        return True
