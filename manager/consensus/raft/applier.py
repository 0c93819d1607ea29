"""Applies committed entries in order, answers callers, takes snapshots and announces leadership.

Entries are applied on one asyncio loop, in short slices, so that thousands of entries after a restart do not hold
up the loop's other work for long. Snapshots are serialized and written on a thread.
"""

import asyncio
from collections import deque
from collections.abc import Callable

from pyswarm.common.errors import NewerRelease, OutcomeUnknown, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import ThreadPool
from pyswarm.manager.consensus.raft import effects as fx
from pyswarm.manager.consensus.raft.entries import MEMBERSHIP, NO_OP, REGULAR, SnapshotInfo, decode_members
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore
from pyswarm.manager.consensus.raft.types import LOCAL_ERRORS, LogPace, Member, RaftConfig, StateMachine
from pyswarm.manager.consensus.raft.waiters import Waiter

log = get_logger("raft")

_SLICE_S = 0.005
#: The time slice is checked after each entry that is larger than this, and otherwise after every 32 entries.
_LARGE_ENTRY_BYTES = 16 * 1024
_ANSWERS = (fx.ReadIndex, fx.Resolve, fx.Fail)


class Applier:
    """Applies committed entries to the state machine, answers the waiting callers, and takes snapshots.

    It tracks the last applied index, and announces leadership only once all entries of earlier leaders are
    applied.
    """

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        snapshots: SnapshotStore,
        start: SnapshotInfo,
        on_saved: Callable[[SnapshotInfo], None],
        on_failure: Callable[[Exception], None],
        monotonic: Callable[[], float],
        pace: Callable[[], LogPace] = LogPace,
    ) -> None:
        self._config = config
        self._pace = pace
        self._machine = machine
        self._snapshots = snapshots
        self._on_saved = on_saved
        self._on_failure = on_failure
        self._monotonic = monotonic
        self._queue: deque[fx.Effect] = deque()
        self._position = 0
        self._scheduled = False
        self._running = True
        self._failure: Exception | None = None
        self.applied_index = start.index
        self._applied_term = start.term
        self._members: tuple[Member, ...] = start.members
        self._snapshot_index = start.index
        self._bytes_since_snapshot = 0
        self._snapshot_wanted = False
        self._saving: asyncio.Future[None] | None = None
        self._executor = ThreadPool(1, "raft-snapshot")
        self._leading: fx.LeadershipGained | None = None
        self._readers: list[fx.ReadIndex] = []
        self._callbacks: list[Callable[[bool, int], None]] = []
        #: The term in which this node leads and has applied all entries of earlier leaders; None otherwise.
        self.leads_in: int | None = None

    def on_leadership(self, callback: Callable[[bool, int], None]) -> None:
        """Registers ``callback``, which is called with (True, term) when this node gains the leadership and with
        (False, term) when it loses it.
        """
        self._callbacks.append(callback)

    def take(self, effects: list[fx.Effect]) -> None:
        """Queues the effects of one Raft step and starts to carry them out. An effect is an instruction such as
        "apply these committed entries" or "answer this caller". Must be called on the event loop.

        If an earlier effect has failed with an exception, nothing is carried out, and the callers that wait for
        these effects get OutcomeUnknown.
        """
        self._queue.extend(effects)
        if self._failure is not None:
            self._fail_queued(self._failure)
        elif not self._scheduled:
            self._drain()

    def _drain(self) -> None:
        """Carries out Raft's queued effects, such as applying committed entries or answering callers, for one time
        slice, and schedules itself again if some are left.

        An exception stops the applier for good, and is reported to ``on_failure``.
        """
        self._scheduled = False
        until = self._monotonic() + _SLICE_S
        try:
            while self._queue:
                if self._monotonic() > until:
                    self._scheduled = True
                    asyncio.get_running_loop().call_soon(self._drain)
                    break
                if self._carry_out(self._queue[0], until):
                    self._queue.popleft()
        except Exception as exc:  # noqa: BLE001 - a state that lacks something must not be served, or added to
            self._failure = exc
            self._fail_queued(exc)
            self._end_leadership()
            self._on_failure(exc)

    def _fail_queued(self, exc: Exception) -> None:
        """Discards all queued effects of Raft's steps, such as committed entries that are not applied yet, and
        fails the callers that wait for them with OutcomeUnknown.
        """
        queued, self._position = list(self._queue), 0
        self._queue.clear()
        for effect in queued:
            waiters = effect.waiters.values() if isinstance(effect, fx.CommittedEntries) else ()
            for waiter in (*waiters, *([effect.waiter] if isinstance(effect, _ANSWERS) else ())):
                if not waiter.future.done():
                    waiter.future.set_exception(OutcomeUnknown(f"this manager stopped: {exc}"))

    def _carry_out(self, effect: fx.Effect, until: float) -> bool:
        """Carries out one effect of a Raft step, such as applying committed entries, restoring a snapshot or
        answering a caller. Returns False if the time slice ended, at the monotonic time ``until``, before the
        effect was complete.
        """
        match effect:
            case fx.CommittedEntries():
                return self._apply(effect, until)
            case fx.Restore():
                self._restore(effect)
            case fx.LeadershipGained():
                if effect.term != self.leads_in:
                    self._leading = effect
                    self._release_applied_waiters()
            case fx.LeadershipLost():
                self._end_leadership()
            case fx.ReadIndex():
                self._readers.append(effect)
                self._release_applied_waiters()
            case fx.Resolve():
                self._resolve(effect.waiter, effect.result)
            case fx.Fail():
                if not effect.waiter.future.done():
                    effect.waiter.future.set_exception(effect.error)
        return True

    def _apply(self, batch: fx.CommittedEntries, until: float) -> bool:
        """Applies a batch of committed Raft entries to the state machine, and answers the callers that proposed
        them. Returns False if it stopped at the monotonic time ``until`` with entries left.
        """
        entries = batch.entries
        while self._position < len(entries):
            command, index, term = entries[self._position]
            self._position += 1
            if index <= self.applied_index:
                continue
            waiter = batch.waiters.pop(index, None) if batch.waiters else None
            result: object = b""
            error: Exception | None = None
            kind = command[:1]
            self._bytes_since_snapshot += len(command)
            if kind == REGULAR:
                try:
                    result = self._machine.apply(index, command[1:])
                except LOCAL_ERRORS:
                    raise
                except Exception as exc:
                    log.exception("the state machine failed on an entry; it counts as applied", index=index)
                    error = PyswarmError(f"the change could not be applied: {exc}")
            elif kind == MEMBERSHIP:
                self._members = decode_members(command)
                result = self._members
            elif kind != NO_OP:
                raise NewerRelease(f"entries of kind {kind.hex()}")
            self.applied_index, self._applied_term = index, term
            if waiter is not None:
                if error is None:
                    self._resolve(waiter, result)
                elif not waiter.future.done():
                    waiter.future.set_exception(error)
            if (self._position % 32 == 0 or len(command) > _LARGE_ENTRY_BYTES) and self._monotonic() > until:
                break
        self._release_applied_waiters()
        if self._position < len(entries):
            return False
        self._position = 0
        self._maybe_snapshot()
        return True

    def _restore(self, effect: fx.Restore) -> None:
        snapshot = effect.snapshot
        if snapshot.index <= self.applied_index:
            return
        self._machine.restore(effect.data, snapshot.index)
        self.applied_index, self._applied_term = snapshot.index, snapshot.term
        self._members = snapshot.members
        self._snapshot_index = max(self._snapshot_index, snapshot.index)
        self._release_applied_waiters()

    def _resolve(self, waiter: Waiter, result: object) -> None:
        if not waiter.future.done():
            waiter.future.set_result(result)

    def _release_applied_waiters(self) -> None:
        """Tells the leadership callbacks that this node leads, once all entries of earlier leaders are applied.
        Also answers each caller of ``read_barrier`` whose awaited log entry is applied.
        """
        leading = self._leading
        if leading is not None and self.applied_index >= leading.index:
            self._leading = None
            self.leads_in = leading.term
            self._notify_leadership(True, leading.term)
        if self._readers:
            for reader in self._readers:
                if reader.index <= self.applied_index:
                    self._resolve(reader.waiter, self.applied_index)
            self._readers = [r for r in self._readers if r.index > self.applied_index]

    def _end_leadership(self) -> None:
        """Ends this node's leadership, and tells the callbacks if the leadership had been announced."""
        self._leading = None
        if self.leads_in is not None:
            term, self.leads_in = self.leads_in, None
            self._notify_leadership(False, term)

    def _notify_leadership(self, leads: bool, term: int) -> None:
        for callback in self._callbacks:
            try:
                callback(leads, term)
            except Exception:
                log.exception("a leadership callback failed", leads=leads, term=term)

    # -- snapshots -------------------------------------------------------------------------------------------

    def want_snapshot(self) -> None:
        """Requests a snapshot as soon as an entry was applied since the last snapshot and no other is being
        written.
        """
        self._snapshot_wanted = True
        self._maybe_snapshot()

    def _maybe_snapshot(self) -> None:
        """Starts to write a snapshot on a thread if one is due, by number of entries, by bytes or on request."""
        every_entries = self._pace().snapshot_every_entries or self._config.snapshot_every_entries
        due = (
            self.applied_index - self._snapshot_index >= every_entries
            or self._bytes_since_snapshot >= self._config.snapshot_every_bytes
            or (self._snapshot_wanted and self.applied_index > self._snapshot_index)
        )
        if due and self._saving is None and self._running:
            was_wanted, self._snapshot_wanted = self._snapshot_wanted, False
            self._bytes_since_snapshot = 0
            snapshot = SnapshotInfo(self.applied_index, self._applied_term, self._members)
            serialise = self._machine.snapshot()
            loop = asyncio.get_running_loop()
            try:
                self._saving = loop.run_in_executor(self._executor, self._save, snapshot, serialise)
            except RuntimeError as exc:  # No thread can be started. That fails only this snapshot.
                self._saving = loop.create_future()
                self._saving.set_exception(exc)
            self._saving.add_done_callback(lambda done: self._saved(snapshot, done, was_wanted=was_wanted))

    def _save(self, snapshot: SnapshotInfo, serialise: Callable[[], bytes]) -> None:
        self._snapshots.save(snapshot, serialise())

    def _saved(self, snapshot: SnapshotInfo, done: "asyncio.Future[None]", *, was_wanted: bool) -> None:
        self._saving = None
        # The index advances after a failure too, so that the count of entries until the next snapshot starts
        # again.
        self._snapshot_index = max(self._snapshot_index, snapshot.index)
        error = None if done.cancelled() else done.exception()
        if error is not None:
            log.error("snapshot failed; the log grows until one succeeds", index=snapshot.index, reason=str(error))
            # A requested snapshot, as after a new key, is tried again with the next entry.
            self._snapshot_wanted |= was_wanted
        elif not done.cancelled() and self._running:
            self._on_saved(snapshot)
            if self._snapshot_wanted:
                self._maybe_snapshot()

    def _carry_out_all(self) -> None:
        while self._queue:
            if self._carry_out(self._queue[0], float("inf")):
                self._queue.popleft()

    async def stop(self) -> None:
        """Carries out Raft's queued effects, such as applying committed entries and answering callers, and waits
        for a snapshot that is being written.
        """
        self._running = False
        try:
            self._carry_out_all()
        except Exception as exc:  # noqa: BLE001 - stopping already
            log.error("applying failed while stopping", reason=str(exc))
        if self._saving is not None:
            await asyncio.wait([self._saving])
        self._executor.shutdown(wait=True)
