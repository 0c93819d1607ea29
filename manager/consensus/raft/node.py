"""``RaftNode``, the interface to Raft for the rest of pyswarm. It runs on the caller's event loop, and does long
work on a thread.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, cast

from prometheus_client import CollectorRegistry

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import InvalidArgument, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.loop_calls import LoopCalls
from pyswarm.manager.consensus.raft import effects as fx
from pyswarm.manager.consensus.raft.applier import Applier
from pyswarm.manager.consensus.raft.core import RaftCore
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.driver import FinishStep, LoopDriver, Next, Pause, TakeStep, WorkDriver
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.generation import RaftGeneration
from pyswarm.manager.consensus.raft.journal import GENESIS_INDEX, GENESIS_TERM
from pyswarm.manager.consensus.raft.keys import Keyring
from pyswarm.manager.consensus.raft.metrics import RaftMetrics
from pyswarm.manager.consensus.raft.storage import RaftStorage, open_storage
from pyswarm.manager.consensus.raft.types import (
    LogPace,
    Member,
    PeerSender,
    RaftConfig,
    StateMachine,
    StorageFullError,
)
from pyswarm.manager.consensus.raft.waiters import Barrier, HandOver, MemberChange, Proposal, Waiter

log = get_logger("raft")

#: How long a step may take before a manager that has no leadership to give up says that its disk hangs.
_HANG_REPORT_S = 15.0
_FULL_RETRY_S = 0.2
#: How long callers wait for a disk that is full or hangs before they are told.
_DISK_TIMEOUT_S = 2.0


class RaftNode:
    """This manager's member of the Raft group: proposes commands, confirms reads and changes the membership.

    ``initial_members`` is needed only for the first start: this node alone to begin a new cluster, or the leader's
    list to join one. A folder that already holds data ignores it. ``on_failure`` is called on the event loop if
    the node had to stop by itself; after that every request fails.
    """

    def __init__(
        self,
        config: RaftConfig,
        state_machine: StateMachine,
        sender: PeerSender,
        *,
        initial_members: Sequence[Member] | None = None,
        keys: Keyring | None = None,
        collectors: CollectorRegistry | None = None,
        on_failure: Callable[[Exception], None] | None = None,
        disk: Disk | None = None,
        driver: WorkDriver | None = None,
        pace: Callable[[], LogPace] = LogPace,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._config = config
        self._machine = state_machine
        self._sender = sender
        self._initial_members = None if initial_members is None else tuple(initial_members)
        self._on_failure = on_failure
        self._disk = disk or Disk()
        self._keys = keys or Keyring(Path(config.data_dir), self._disk)
        self._pace = pace
        self._monotonic = monotonic
        self._metrics = RaftMetrics(collectors)
        self._metrics.applied_index.set_function(lambda: self.applied_index)
        self._callbacks: list[Callable[[bool, int], None]] = []
        self._on_leader: Callable[[], None] = lambda: None
        self._leader_told: Member | None = None
        self._driver = driver or LoopDriver()
        self._stopping = False
        self._calls = LoopCalls()
        self._storage: RaftStorage | None = None
        self._core: RaftCore | None = None
        self._applier: Applier | None = None
        #: The core's count of steps at the last call of ``_watch_disk``, and for how many calls it has not risen.
        self._steps_seen, self._checks_without_step = -1, 0
        self._disk_watchdog: asyncio.TimerHandle | None = None
        self._changing = asyncio.Lock()
        self._outstanding = 0
        self._replay_until_index = 0
        self._timeouts: set[asyncio.Timeout] = set()
        #: Why this node cannot write its log at the moment (the disk is full or hangs), or an empty string. Only a
        #: leader with other members detects a disk that hangs.
        self.trouble = ""
        self.failure: Exception | None = None
        #: The Raft group that this node belongs to; valid once started.
        self.generation = RaftGeneration()

    # -- life -----------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Opens the data folder, restores the state machine from the snapshot, and starts to take part in Raft.

        Raises RaftStorageError if the data cannot be used, for example because it is damaged, missing, in use or
        another node's, and SwarmLocked if the unlock key is needed. A write that fails for lack of space usually
        raises Unavailable. Errors of the state machine in restoring the snapshot are passed on.
        """
        self._calls.bind()
        try:
            storage = await asyncio.to_thread(
                open_storage,
                self._config,
                self._initial_members,
                self._disk,
                self._metrics.journal_bytes.inc,
                self._keys,
            )
        except StorageFullError as exc:
            raise Unavailable(
                f"no space left for the raft log in {self._config.data_dir}: {exc}", ErrorCause.NO_ROOM
            ) from exc
        self.generation = storage.generation
        try:
            if storage.journal.cut_bytes:
                log.warning(
                    "truncated an incomplete write at the end of the journal", bytes=storage.journal.cut_bytes
                )
            start = SnapshotInfo(GENESIS_INDEX, GENESIS_TERM, storage.journal.config_at(GENESIS_INDEX))
            if storage.restored is not None:
                start, data = storage.restored
                self._machine.restore(data, start.index)
                storage.restored = None
            self._core = RaftCore(self._config, storage, self._sender, self._emit, self._monotonic)
        except BaseException:
            storage.close()
            raise
        self._storage = storage
        self._replay_until_index = storage.journal.last_index
        self._applier = Applier(
            self._config,
            self._machine,
            storage.snapshots,
            start,
            self._snapshot_saved,
            self._failed,
            self._monotonic,
            self._pace,
        )
        for callback in self._callbacks:
            self._applier.on_leadership(callback)
        self._metrics.update(self._core.status)
        self._driver.start(self._work(self._core))
        self._watch_disk(self._core)

    async def stop(self) -> None:
        """Stops and closes the files. Callers still waiting get an error."""
        self._stopping = True
        self._driver.wake()
        try:
            # A disk that hangs holds this wait up, and a leader must give up its leadership meanwhile.
            await self._driver.stopped()
        finally:
            if self._disk_watchdog is not None:
                self._disk_watchdog.cancel()
        # One more turn of the loop, so that the last effects reach the applier and nobody is left waiting.
        await asyncio.sleep(0)
        if self._applier is not None:
            await self._applier.stop()
        if self._storage is not None:
            self._storage.close()
            self._storage = None

    async def protect(self, unlock_key: bytes, as_of: int) -> None:
        """Protects the keys that encrypt this node's Raft data with ``unlock_key``, which an operator then has to
        enter after a restart of the daemon. An empty key turns that (autolock) off, so that the node starts
        unattended.

        ``as_of`` is the version of the cluster object that holds this setting; a setting older than the one on
        disk is ignored. If files may still be encrypted with an old key, a snapshot is requested, which rewrites
        them.
        """
        is_new = await asyncio.to_thread(self._keys.protect, unlock_key, as_of)
        if (is_new or self._keys.has_old) and self._applier is not None:
            # The snapshot is written with the new data key, and so is the journal that follows it.
            self._applier.want_snapshot()

    def _work(self, core: RaftCore) -> Iterator[Next]:
        """Runs Raft steps until the node stops. This generator yields a description of each piece of work before
        doing it, so that its caller can decide when, and on which thread, the piece runs.
        """
        try:
            while not self._stopping:
                yield Pause(core.idle_for(), until_woken=True)
                yield TakeStep(core.step_is_long)
                core.step()
                yield from self._finish(core)
        except Exception as exc:  # noqa: BLE001 - handed on
            self._report_crash(exc)
        try:
            core.abandon()
        except Exception as exc:  # noqa: BLE001 - handed on
            self._report_crash(exc)

    def _report_crash(self, exc: Exception) -> None:
        log.error("raft stopped", reason=str(exc), exc_info=exc)
        self.failure = exc
        self._calls.soon(self._failed, exc)

    def _finish(self, core: RaftCore) -> Iterator[Next]:
        """Syncs a Raft step's changes to disk, sends its messages, and updates the metrics. This generator yields
        a description of each piece of work before doing it.

        On a full disk, it first uses up the ballast. Then it reports the leadership as lost to the rest of the
        manager, and retries.
        """
        while True:
            yield FinishStep(core.finish_writes)
            try:
                core.finish()
            except StorageFullError as exc:
                if self._disk.make_room(Path(self._config.data_dir)):
                    continue
                # Nothing more is sent until there is space; the others elect a new leader if this one led.
                self._metrics.storage_full.set(1)
                no_space = (
                    f"no space left on this manager for the raft log in {self._config.data_dir}: "
                    "free up space, and it resumes automatically"
                )
                if self.trouble != no_space:
                    log.error("no space for the raft log; waiting", folder=self._config.data_dir, reason=str(exc))
                    self._report_disk_trouble(core, no_space)
                if self._stopping:
                    return
                yield Pause(_FULL_RETRY_S)
                continue
            if core.sync_s is not None:
                self._metrics.fsync_seconds.observe(core.sync_s)
            self._metrics.storage_full.set(0)
            if self.trouble:
                log.info("the raft log can be written again", folder=self._config.data_dir)
                self.trouble = ""
            self._metrics.update(core.status)
            # A leader may have replaced the end of the log by fewer entries.
            self._replay_until_index = min(self._replay_until_index, core.status.last_index)
            if core.status.leader is not self._leader_told:
                self._leader_told = core.status.leader
                self._calls.soon(self._on_leader)
            return

    def _watch_disk(self, core: RaftCore) -> None:
        """Reports the leadership as lost to the rest of the manager if the disk hangs, because such a leader would
        not hear of a newer leader. Reschedules itself.

        The disk counts as hanging after two intervals between these checks without a Raft step, and later while
        the timeouts are lengthened. One interval proves nothing, as the whole process may have been paused. A
        follower, or the only member of a group, has no leadership to give up, and only reports a disk that has
        hung for ``_HANG_REPORT_S``.
        """
        interval_s = self._config.quorum_timeout_s / 2
        self._checks_without_step = self._checks_without_step + 1 if core.steps == self._steps_seen else 0
        self._steps_seen = core.steps
        hangs = self._checks_without_step >= 2 + self.timeout_extension_s // interval_s
        trouble = f"the disk of this manager hangs, with the raft log in {self._config.data_dir}"
        if hangs and self.is_leader and len(self.members) > 1:
            log.error(
                "the disk is not responding; stepping down as leader until it does", folder=self._config.data_dir
            )
            self._report_disk_trouble(core, trouble)
        elif self._checks_without_step * interval_s >= _HANG_REPORT_S and not self.trouble:
            log.error("the disk is not responding", folder=self._config.data_dir)
            self.trouble = trouble
            self._shorten_timeouts()
        self._disk_watchdog = asyncio.get_running_loop().call_later(interval_s, self._watch_disk, core)

    def _report_disk_trouble(self, core: RaftCore, trouble: str) -> None:
        """Records ``trouble``, a message which says that the disk is full or hangs, reports the leadership as
        lost, and shortens the timeouts of waiting callers.
        """
        self.trouble = trouble
        core.withhold_leadership()
        self._calls.soon(self._shorten_timeouts)

    def _shorten_timeouts(self) -> None:
        """Shortens the timeouts of all waiting callers to at most ``_DISK_TIMEOUT_S`` from now, because the disk
        accepts no writes.
        """
        soon = asyncio.get_running_loop().time() + _DISK_TIMEOUT_S
        for limit in self._timeouts:
            when = limit.when()
            if when is None or when > soon:
                limit.reschedule(soon)

    def _emit(self, effects: list[fx.Effect]) -> None:
        if effects:
            self._calls.soon(self._take, effects)

    def _take(self, effects: list[fx.Effect]) -> None:
        if self._applier is not None:
            self._applier.take(effects)

    def _failed(self, exc: Exception) -> None:
        if self.failure is None:
            log.error("raft stopped", reason=str(exc))
            self.failure = exc
        self._stopping = True
        self._driver.wake()
        if self._on_failure is not None:
            self._on_failure(exc)

    def _snapshot_saved(self, snapshot: SnapshotInfo) -> None:
        if self._core is not None:
            self._core.trailing_entries = max(self._config.trailing_entries, self._pace().trailing_entries)
            self._core.snapshot_saved(snapshot)
            self._driver.wake()

    # -- the network's side; any thread ----------------------------------------------------------------------

    def deliver(self, from_node_id: str, payload: bytes) -> None:
        """Queues a Raft message from the peer whose certificate names ``from_node_id``. May be called from any
        thread.
        """
        core = self._core
        if core is not None and not self._stopping:
            core.deliver(from_node_id, payload)
            self._driver.wake()

    def peer_connected(self, node_id: str) -> None:
        """Notes that a new stream to that peer is open; messages sent before may be lost."""
        core = self._core
        if core is not None:
            core.connected(node_id)
            self._driver.wake()

    def peer_ended(self, node_id: str) -> None:
        """Tells Raft that a peer's process has ended. If the peer was the leader, the election starts sooner."""
        core = self._core
        if core is not None:
            core.ended(node_id)
            self._driver.wake()

    # -- callers on the loop ---------------------------------------------------------------------------------

    async def propose(self, command: bytes, *, timeout_s: float = 10.0) -> bytes:
        """Replicates a command to a majority, and returns the state machine's result of applying it.

        Raises NotLeader, Unavailable or InvalidArgument if nothing was stored, and OutcomeUnknown if the command
        may be stored. If the state machine fails on the command, a PyswarmError says so.
        """
        if len(command) > self._config.max_command_bytes:
            raise InvalidArgument(
                f"the change is {len(command)} bytes, at most {self._config.max_command_bytes} fit into one"
            )
        if self._outstanding >= self._config.max_outstanding:
            raise Unavailable("too many changes are waiting to be stored; try again")
        self._metrics.proposals.inc()
        self._outstanding += 1
        timeout_s += self.timeout_extension_s
        try:
            return cast(
                bytes, await self._submit_and_wait(Proposal(self._future(), command), timeout_s, "store a change")
            )
        finally:
            self._outstanding -= 1

    async def read_barrier(self, *, timeout_s: float = 5.0) -> int:
        """Waits until every entry committed before the call is applied here, and returns the applied index.

        Raises NotLeader on a follower, and Unavailable if no majority confirms the leadership in time.
        """
        waiter = Barrier(self._future())
        timeout_s += self.timeout_extension_s
        try:
            return cast(int, await self._submit_and_wait(waiter, timeout_s, "confirm the leadership"))
        except OutcomeUnknown as exc:
            raise Unavailable("no majority of the managers confirmed the leadership in time") from exc

    async def add_member(self, member: Member, timeout_s: float) -> tuple[Member, ...]:
        """Makes a node a voting member once it has caught up with the log, or changes a member's address.

        Returns the new membership.
        """
        return await self._change(member, True, timeout_s)

    async def remove_member(self, node_id: str, timeout_s: float) -> tuple[Member, ...]:
        """Removes a member and returns the new membership.

        A leader never removes itself. If there is another member, the leader first transfers the leadership, and
        raises Unavailable if no member takes over in time. After the transfer, or without another member, it
        raises NotLeader.
        """
        if node_id == self._config.node_id and len(self.members) > 1 and self.is_leader:
            await self.transfer_leadership(timeout_s)
        return await self._change(Member(node_id, ""), False, timeout_s)

    async def _change(self, member: Member, add: bool, timeout_s: float) -> tuple[Member, ...]:
        deadline = self._monotonic() + timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                await self._changing.acquire()
        except TimeoutError as exc:
            raise Unavailable("another change of the managers is in progress; try again") from exc
        try:
            # Raft keeps the deadline itself and says what was in the way; the longer limit is for when it cannot.
            wait_s = deadline - self._monotonic() + 0.5
            waiter = MemberChange(self._future(), member, add, deadline)
            return cast(tuple[Member, ...], await self._submit_and_wait(waiter, wait_s, "change the managers"))
        finally:
            self._changing.release()

    async def transfer_leadership(self, timeout_s: float) -> None:
        """Transfers the leadership to a member that has the whole log, and waits until this node no longer leads.

        Raises NotLeader on a follower, and Unavailable if no member takes over in time.
        """
        deadline = self._monotonic() + timeout_s
        await self._submit_and_wait(
            HandOver(self._future(), deadline), timeout_s + 0.5, "hand over the leadership"
        )

    def _future(self) -> "asyncio.Future[Any]":
        return asyncio.get_running_loop().create_future()

    async def _submit_and_wait(self, waiter: Waiter, timeout_s: float, what: str) -> Any:
        """Submits a request to Raft and returns its result. ``what`` describes the request in errors.

        On a timeout it raises Unavailable if Raft has not begun the request, and otherwise OutcomeUnknown.
        """
        core = self._core
        if core is None or self._stopping:
            raise Unavailable(
                f"this manager is stopping: {self.failure}" if self.failure else "this manager is stopping"
            )
        core.submit(waiter)
        self._driver.wake()
        try:
            async with asyncio.timeout(min(timeout_s, _DISK_TIMEOUT_S) if self.trouble else timeout_s) as limit:
                self._timeouts.add(limit)
                try:
                    return await waiter.future
                finally:
                    self._timeouts.discard(limit)
        except TimeoutError as exc:
            within = "" if self.trouble else f" within {timeout_s:g} s"
            if waiter.claim():
                raise Unavailable(f"could not {what}{within}: {self._timeout_hint()}") from exc
            raise OutcomeUnknown(f"could not {what}{within}; it may still happen: {self._timeout_hint()}") from exc

    def _timeout_hint(self) -> str:
        """Returns a hint for timeout errors: that this manager's disk is full or hangs, the leader's address, or
        that there is no leader.
        """
        if self.trouble:
            return self.trouble
        leader = self.leader
        return "no leader" if leader is None else f"the leader is {leader.addr}"

    # -- what anybody may read -------------------------------------------------------------------------------

    @property
    def _status(self) -> fx.RaftStatus:
        return self._core.status if self._core is not None else fx.RaftStatus()

    @property
    def node_id(self) -> str:
        """This node's id."""
        return self._config.node_id

    @property
    def is_leader(self) -> bool:
        """Whether this node leads and has applied all entries of earlier leaders. It is also False while the
        leadership is reported as lost because the disk is full or hangs.
        """
        return self._applier is not None and self._applier.leads_in is not None

    @property
    def term(self) -> int:
        """The current term."""
        return self._status.term

    @property
    def leader(self) -> Member | None:
        """The leader, as far as this node knows.

        While the timeouts are lengthened, a leader that has fallen silent is not named. Its host may be lost, and
        callers should wait for the next leader instead of sending changes whose outcome would be unknown.
        """
        if self.timeout_extension_s and not self.hears_leader:
            return None
        return self._status.leader

    @property
    def timeout_extension_s(self) -> float:
        """How much longer than usual an election may take now, because leaders have stalled."""
        return self._core.engine.stalls.extension_s if self._core is not None else 0.0

    @property
    def stalled_leaders(self) -> int:
        """How often a leader was deposed although it was alive, since the last quiet time."""
        return len(self._core.engine.stalls.terms) if self._core is not None else 0

    @property
    def cut_off_s(self) -> float:
        """For how long no majority has answered this leader, if only the lengthened timeouts keep it from stepping
        down. It is 0 otherwise.
        """
        if self._core is None or not self.timeout_extension_s:
            return 0.0
        unheard_s = self._monotonic() - self._core.quorum_heard_at
        return unheard_s if unheard_s > self._config.quorum_timeout_s else 0.0

    @property
    def hears_leader(self) -> bool:
        """Whether this node leads or has recently heard its leader. ``leader`` does not tell that, as a follower
        that is cut off keeps its last value.
        """
        return self._core is not None and self._core.engine.hears_leader

    @property
    def members(self) -> tuple[Member, ...]:
        """The newest membership in this node's log."""
        return self._status.members

    @property
    def commit_index(self) -> int:
        """The index of the newest entry that this node knows to be committed."""
        return self._status.commit_index

    @property
    def applied_index(self) -> int:
        """The index of the newest entry that the state machine has applied."""
        return self._applier.applied_index if self._applier is not None else 0

    @property
    def has_replayed(self) -> bool:
        """Whether this node has applied all entries that its log had when the node started.

        A node starts from its last snapshot, because only a leader can tell which of the later entries are
        committed.
        """
        return self.applied_index >= self._replay_until_index

    def on_leader(self, callback: Callable[[], None]) -> None:
        """Sets the callback that runs on the event loop whenever Raft's leader changes, also to None."""
        self._on_leader = callback

    def on_leadership(self, callback: Callable[[bool, int], None]) -> None:
        """Registers ``callback(leads, term)``, which runs on the event loop when this node gains or loses the
        leadership.

        A gain is reported only once all entries of earlier leaders are applied. A loss is also reported when the
        leader stops acting as such because its disk is full or hangs.
        """
        self._callbacks.append(callback)
        if self._applier is not None:
            self._applier.on_leadership(callback)
