"""Runs Raft step by step: takes incoming messages and requests, lets the engine decide, writes to disk, and sends.

The order is what makes it safe. Messages and committed entries leave only after the journal's ``sync``. The one
exception is a leader's entries, which may be sent earlier (see ``_send_entries``). The module has no thread and no
clock of its own, so that a simulation can drive it.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from pyswarm.common.errors import InvalidArgument, NotLeader, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.log import get_logger
from pyswarm.manager.consensus.raft import effects as fx
from pyswarm.manager.consensus.raft.engine import RaftEngine
from pyswarm.manager.consensus.raft.entries import REGULAR, SnapshotInfo
from pyswarm.manager.consensus.raft.membership import MembershipChanges
from pyswarm.manager.consensus.raft.messages import Append, Message, decode, encode
from pyswarm.manager.consensus.raft.snapshots import SnapshotStore
from pyswarm.manager.consensus.raft.stock import LEADER
from pyswarm.manager.consensus.raft.storage import RaftStorage
from pyswarm.manager.consensus.raft.types import Member, PeerSender, RaftConfig, StorageFullError
from pyswarm.manager.consensus.raft.waiters import Barrier, HandOver, MemberChange, Proposal, Waiter

log = get_logger("raft")

#: Limits per step, so that a flood never delays heartbeats.
_MESSAGES_PER_STEP = 1024
_PROPOSAL_BYTES_PER_STEP = 4 * 1024 * 1024
#: Work on more bytes than this would block the loop for too long.
_LONG_BYTES = 64 * 1024
#: The most incoming messages that are queued. Further messages are dropped, as a network would drop them.
_MAX_QUEUED_MESSAGES = 20_000

#: The receiver's node id, and the message.
Outgoing = tuple[str, Message]


class RaftCore:
    """Connects the Raft engine with the network, the disk and the callers. Call ``step`` and ``finish`` in
    turn.
    """

    def __init__(
        self,
        config: RaftConfig,
        storage: RaftStorage,
        sender: PeerSender,
        emit: Callable[[list[fx.Effect]], None],
        monotonic: Callable[[], float],
    ) -> None:
        self.config = config
        #: How many entries stay in the log below a snapshot.
        self.trailing_entries = config.trailing_entries
        self._storage = storage
        self._journal = storage.journal
        self._snapshots: SnapshotStore = storage.snapshots
        self._witness = storage.witness
        self._sender = sender
        self._emit = emit
        self._monotonic = monotonic
        self._outbox: list[Outgoing] = []
        self.engine = RaftEngine(config, storage, self._send, monotonic)
        self._changes = MembershipChanges(self.engine, self._fail, self._resolve, self._await_entry, sender.forget)
        self._messages: deque[tuple[str, bytes]] = deque()
        self._requests: deque[Waiter] = deque()
        self._connection_events: deque[Callable[[], None]] = deque()
        self._saved: deque[SnapshotInfo] = deque()
        self._pending: dict[int, tuple[int, Waiter]] = {}
        self._barriers: list[Barrier] = []
        self._hand_over: HandOver | None = None
        self._led_term: int | None = None
        self._withheld = False
        self._effects: list[fx.Effect] = []
        #: Counts the steps begun. If it stands still for a while, the last step hangs.
        self.steps = 0
        #: How long the last ``finish`` took to make entries durable, if there were any.
        self.sync_s: float | None = None
        #: Since when a majority has answered this leader, as of the last step; infinite on other nodes.
        self.quorum_heard_at = float("inf")
        self.status = fx.RaftStatus()
        self._publish_status()

    # -- from other threads: only atomic operations on deques ----------------------------------------------

    def deliver(self, sender: str, payload: bytes) -> None:
        """Queues a message from an authenticated peer for the next step. Drops the message if the queue is
        full.
        """
        if len(self._messages) < _MAX_QUEUED_MESSAGES:
            self._messages.append((sender, payload))

    def submit(self, waiter: Waiter) -> None:
        """Queues a local caller's request, such as a proposal or a read barrier, for the next step."""
        self._requests.append(waiter)

    def connected(self, node_id: str) -> None:
        """Queues, for Raft's next step, the news that a new stream to a member is open. Messages that were sent to
        the member before may be lost.
        """
        self._connection_events.append(lambda: self.engine.reconnected(node_id))

    def ended(self, node_id: str) -> None:
        """Queues, for Raft's next step, the news that a member's process has ended. If the member was the leader,
        the election starts sooner.
        """
        self._connection_events.append(lambda: self.engine.ended(node_id))

    def snapshot_saved(self, snapshot: SnapshotInfo) -> None:
        """Notes that a snapshot taken here is durable, so that the log can be compacted."""
        self._saved.append(snapshot)

    # -- the step ------------------------------------------------------------------------------------------

    def idle_for(self) -> float:
        """Returns how many seconds the node may sleep before its next step, unless a message or request
        arrives.
        """
        if self._messages or self._saved or (self._requests and self._hand_over is None):
            return 0.0
        longest = self.config.tick_s if self._hand_over or self._changes.busy else 1.0
        return min(max(self.engine.next_due - self._monotonic(), 0.0), longest)

    @property
    def step_is_long(self) -> bool:
        """Whether the next ``step`` may take a while: there is much to read, or a whole snapshot to check."""
        return self._snapshots.receiving or sum(len(payload) for _, payload in self._messages) > _LONG_BYTES

    @property
    def finish_writes(self) -> bool:
        """Whether the next call of ``finish`` has to write to disk, for example to sync new log entries or a vote,
        or to compact the log after a snapshot.
        """
        return self._journal.is_pending or bool(self._saved) or self._witness.save_is_due(self._monotonic())

    def step(self) -> None:
        """Handles queued messages and requests, runs the engine's timers, and collects the committed entries.

        The journal is not synced, so ``finish`` must follow.
        """
        now = self._monotonic()
        self.steps += 1
        self._take_messages()
        self._note_leadership()
        self._take_requests()
        self._changes.advance(now)
        self.engine.tick(now)
        for node_id in self.engine.take_departed():
            if node_id != self._changes.departing:
                self._sender.forget(node_id)
        for snapshot, data in self.engine.take_installed():
            self._effects.append(fx.Restore(snapshot, data))
        self._take_committed()
        self._note_leadership()
        self._resume_leadership()
        self._check_barriers()
        self._check_hand_over(now)
        self._send_entries()
        self.quorum_heard_at = self.engine.quorum_heard_at if self.engine.state == LEADER else float("inf")

    def _send_entries(self) -> None:
        """Sends a leader's entries before they are on its own disk, so that its followers write at the same time.

        This is safe because these messages do not claim that the leader has stored the entries (Ongaro,
        *Consensus: Bridging Theory and Practice*, 10.2.1): with other voters, a leader counts itself as having an
        entry only from the next step on, when ``finish`` has made it durable. A leader without other voters counts
        itself at once, so messages with such a commit index wait for ``finish``, as do all messages while the
        current term or vote is not on disk.
        """
        if self.engine.state != LEADER or self._journal.term_is_pending:
            return
        durable, early, rest = self._journal.durable_index, list[Outgoing](), list[Outgoing]()
        for item in self._outbox:
            message = item[1]
            if isinstance(message, Append) and message.commit <= durable:
                early.append(item)
            else:
                rest.append(item)
        if early:
            self._outbox = rest
            self._transmit(early)

    def finish(self) -> None:
        """Completes a Raft step. It syncs the step's log entries, term and vote to disk, then sends the step's
        messages, and hands committed entries and answers for callers to the ``Applier``. It also compacts the log
        if a snapshot was saved.

        Raises StorageFullError while there is no space; call it again later.
        """
        began = self._monotonic()
        self.sync_s = self._monotonic() - began if self._journal.sync() else None
        outbox, self._outbox = self._outbox, []
        self._transmit(outbox)
        self._publish_status()
        if self._effects:
            effects, self._effects = self._effects, []
            self._emit(effects)
        while self._saved:
            self._compact(self._saved.popleft())
        self._witness.save(began)

    def withhold_leadership(self) -> None:
        """Reports to the rest of the manager that this node has lost the leadership, without changing Raft's own
        state. Call it when the disk is full or hangs. May be called from any thread.

        The next ``step`` comes when the disk works again. It announces the leadership again if this node still
        leads.
        """
        self._emit([fx.LeadershipLost(self.status.term)])
        # Set last: a step that begins meanwhile must not take the leadership up before it is reported as lost.
        self._withheld = True

    def abandon(self) -> None:
        """Fails all callers that still wait, and reports the leadership as lost, because the node stops.

        Nothing is sent or applied that was not made durable.
        """
        withheld, self._effects = self._effects, []
        for effect in withheld:
            if isinstance(effect, fx.CommittedEntries):
                for waiter in effect.waiters.values():
                    self._fail(waiter, OutcomeUnknown("this manager stopped before the change was durable here"))
            elif isinstance(effect, fx.ReadIndex | fx.Resolve):
                self._fail(effect.waiter, Unavailable("this manager is stopping"))
            elif isinstance(effect, fx.Fail | fx.LeadershipLost):
                self._effects.append(effect)
        for index, (_, waiter) in sorted(self._pending.items()):
            self._effects.append(
                fx.Fail(waiter, OutcomeUnknown(f"this manager stopped; entry {index} may be stored"))
            )
        self._pending.clear()
        waiting: list[Waiter] = [*self._requests, *self._barriers]
        if self._hand_over is not None:
            waiting.append(self._hand_over)
        self._requests.clear()
        self._barriers.clear()
        self._hand_over = None
        self._effects += [fx.Fail(w, Unavailable("this manager is stopping")) for w in waiting]
        self._changes.abandon(Unavailable("this manager is stopping"))
        if self._led_term is not None:
            self._effects.append(fx.LeadershipLost(self._led_term))
            self._led_term = None
        effects, self._effects = self._effects, []
        self._emit(effects)

    def _transmit(self, messages: list[Outgoing]) -> None:
        for node_id, message in messages:
            addr = self._addr_of(node_id)
            if addr:
                self._sender.send(node_id, addr, encode(message))

    # -- parts of a step --------------------------------------------------------------------------------------

    def _send(self, node_id: str, message: Message) -> None:
        self._outbox.append((node_id, message))

    def _addr_of(self, node_id: str) -> str:
        """Returns a node's address, preferring the address in its last request. Empty if no address is known."""
        heard = self.engine.heard_addr.get(node_id)
        if heard:
            return heard
        learner = self._changes.learner
        if learner is not None and learner.node_id == node_id:
            return learner.addr
        return next((m.addr for m in self.engine.members if m.node_id == node_id), "")

    def _take_messages(self) -> None:
        for _ in range(min(len(self._messages), _MESSAGES_PER_STEP)):
            sender, payload = self._messages.popleft()
            try:
                self.engine.receive(sender, decode(payload))
            except InvalidArgument as exc:
                log.warning("message dropped", sender=sender, reason=str(exc))
            except StorageFullError:
                log.warning("no space for a snapshot; requesting it again", sender=sender)
        # Connection events are handled after the messages that arrived before them. Otherwise the last message of
        # a process that has ended would count as a sign that it is alive.
        while self._connection_events and not self._messages:
            self._connection_events.popleft()()

    def _take_requests(self) -> None:
        """Starts the queued requests of local callers, or fails them with NotLeader. Requests wait during a
        leadership transfer.
        """
        size = 0
        while self._requests and size < _PROPOSAL_BYTES_PER_STEP and self._hand_over is None:
            waiter = self._requests.popleft()
            if not waiter.claim():
                continue
            if self.engine.state != LEADER:
                self._fail(waiter, self._not_leader())
            elif isinstance(waiter, Proposal):
                size += len(waiter.command)
                self._await_entry(*self.engine.append(REGULAR + waiter.command), waiter)
            elif isinstance(waiter, Barrier):
                waiter.seq = self.engine.want_answers()
                waiter.index = max(self.engine.commit_index, self.engine.noop_index)
                self._barriers.append(waiter)
                self.engine.send_soon(beat=True)
            elif isinstance(waiter, MemberChange):
                self._changes.begin(waiter)
            elif isinstance(waiter, HandOver):
                self._hand_over = waiter

    def _await_entry(self, index: int, term: int, waiter: Waiter) -> None:
        self._pending[index] = (term, waiter)

    def _take_committed(self) -> None:
        """Collects the newly committed entries, with the callers that proposed them, so that ``finish`` hands them
        over to be applied.

        A caller whose entry was replaced by an entry of another term gets OutcomeUnknown.
        """
        entries = self.engine.take_committed()
        if not entries:
            return
        waiters: dict[int, Waiter] = {}
        if self._pending:
            for _, index, term in entries:
                waiting = self._pending.pop(index, None)
                if waiting is None:
                    continue
                if waiting[0] == term:
                    waiters[index] = waiting[1]
                else:
                    self._fail(waiting[1], OutcomeUnknown("another leader took over while the change was stored"))
        self._effects.append(fx.CommittedEntries(entries, waiters))

    def _note_leadership(self) -> None:
        """Queues a notification for the ``Applier`` if this node has gained or lost the Raft leadership since the
        last call.

        A loss also fails the proposals, reads and membership changes in progress, and completes a leadership
        transfer.
        """
        leading = self.engine.term if self.engine.state == LEADER else None
        if leading == self._led_term:
            return
        if self._led_term is not None:
            self._effects.append(fx.LeadershipLost(self._led_term))
            self._fail_all_waiting()
        self._led_term = leading
        if leading is not None:
            self._effects.append(fx.LeadershipGained(leading, self.engine.noop_index))

    def _resume_leadership(self) -> None:
        """Reports again that this node leads, if the leadership was reported as lost because of a full or hanging
        disk (``withhold_leadership``) and Raft still has this node as its leader.
        """
        if self._withheld:
            self._withheld = False
            if self._led_term is not None:
                self._effects.append(fx.LeadershipGained(self._led_term, self.engine.noop_index))

    def _fail_all_waiting(self) -> None:
        for index, (_, waiter) in sorted(self._pending.items()):
            text = f"leadership was lost while the change was stored; it may or may not be there (entry {index})"
            self._fail(waiter, OutcomeUnknown(text))
        self._pending.clear()
        for barrier in self._barriers:
            self._fail(barrier, self._not_leader())
        self._barriers.clear()
        self._changes.abandon(self._not_leader())
        if self._hand_over is not None:
            self._resolve(self._hand_over, None)
            self._hand_over = None

    def _check_barriers(self) -> None:
        """Passes on each waiting read barrier (a caller's request for an up-to-date read) once a majority has
        confirmed, after the request, that this node still leads. The ``Applier`` then answers the caller when the
        log is applied far enough.
        """
        if not self._barriers:
            return
        waiting = []
        for barrier in self._barriers:
            if self.engine.quorum_since(barrier.seq):
                self._effects.append(fx.ReadIndex(barrier, barrier.index))
            elif not barrier.future.done():
                waiting.append(barrier)
        self._barriers = waiting

    def _check_hand_over(self, now: float) -> None:
        """Advances a leadership transfer: asks a member with the whole log to campaign, or fails the transfer at
        its deadline.
        """
        waiter, engine = self._hand_over, self.engine
        if waiter is None:
            return
        candidates = [n.id for n in engine.others if engine.match_of(n.id) == self._journal.last_index]
        if now >= waiter.deadline or not engine.others:
            self._fail(waiter, Unavailable("no other manager could take over the leadership in time"))
            self._hand_over = None
        elif candidates and now - waiter.asked_at > self.config.election_max_s:
            waiter.asked_at = now
            engine.hand_over(engine.most_recent(candidates))

    def _compact(self, snapshot: SnapshotInfo) -> None:
        """Makes a saved snapshot the current snapshot, and removes the log entries that it covers.

        Some of those entries stay in memory, for members that are slightly behind.
        """
        if self._snapshots.adopt(snapshot):
            self._journal.shorten(snapshot.index)
            self._storage.forget_old_keys()
            keep = self.trailing_entries, self.config.trailing_bytes
            start = self._journal.trailing_start(snapshot.index, *keep)
            self._journal.compact(self.engine.compactable(start))

    def _not_leader(self) -> NotLeader:
        leader_id = self.engine.leader_id
        if leader_id is None or leader_id == self.config.node_id:
            return NotLeader()
        return NotLeader(self._addr_of(leader_id), leader_id)

    def _fail(self, waiter: Waiter, error: Exception) -> None:
        self._effects.append(fx.Fail(waiter, error))

    def _resolve(self, waiter: Waiter, result: Any) -> None:
        self._effects.append(fx.Resolve(waiter, result))

    def _publish_status(self) -> None:
        engine = self.engine
        leader_id, old = engine.leader_id, self.status
        leader = None
        if leader_id is not None:
            addr = self.config.addr if leader_id == self.config.node_id else self._addr_of(leader_id)
            if old.leader is not None and (old.leader.node_id, old.leader.addr) == (leader_id, addr):
                leader = old.leader
            else:
                leader = Member(leader_id, addr)
        status = fx.RaftStatus(
            engine.term,
            engine.state == LEADER,
            leader,
            engine.members,
            engine.commit_index,
            self._journal.last_index,
            engine.elections,
            self._journal.last_term,
        )
        if status != old:
            self.status = status
