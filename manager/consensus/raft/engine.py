"""The Raft engine of one node: the Raft library PySyncObj, with its unsafe parts disabled or replaced.

PySyncObj itself does terms and votes, the election, the commit rule and the check for a quorum. This package
checks everything that comes in (``receive``), adds to the election (``election``), and has its own replication and
snapshots (``replication``, ``follower``), membership and log (``journal``).

Only one thread at a time may run the engine. The engine neither sends messages nor syncs the log. Messages go to
an outbox and committed entries to a list, and ``RaftCore`` passes them on when that is safe.
"""

from collections.abc import Callable
from typing import Any

from pysyncobj.node import Node

from pyswarm.manager.consensus.raft.election import WAKE_FRACTION, Election
from pyswarm.manager.consensus.raft.entries import SnapshotInfo
from pyswarm.manager.consensus.raft.follower import Follower
from pyswarm.manager.consensus.raft.last_seen import LastSeenExchange
from pyswarm.manager.consensus.raft.messages import (
    Append,
    AppendAck,
    LastSeenReply,
    LastSeenRequest,
    Marks,
    Message,
    SnapshotAck,
    SnapshotChunk,
    Stalls,
    TimeoutNow,
    Vote,
    VoteReply,
)
from pyswarm.manager.consensus.raft.replication import LogReplicator
from pyswarm.manager.consensus.raft.stalls import StallTracker
from pyswarm.manager.consensus.raft.stock import FOLLOWER, LEADER, StockEngine
from pyswarm.manager.consensus.raft.storage import RaftStorage
from pyswarm.manager.consensus.raft.types import Member, RaftConfig


class RaftEngine(StockEngine):
    """The Raft protocol of one node: elections, replication and membership.

    ``tick`` runs its timers, ``receive`` handles a peer's message, and ``append`` proposes an entry.
    """

    def __init__(
        self,
        config: RaftConfig,
        storage: RaftStorage,
        send: Callable[[str, Message], None],
        monotonic: Callable[[], float],
    ) -> None:
        # These are set before the base class's constructor runs, because it inspects every attribute.
        self.heard_addr: dict[str, str] = {}
        self.elections = 0
        self._send = send
        #: The membership that PySyncObj currently uses: the index of its entry, and its members.
        self._adopted: tuple[int, tuple[Member, ...]] = (-1, ())
        self._departed: list[str] = []
        self._ticked_at = monotonic()
        self._next_beat = 0.0
        self._follower = Follower(self, storage.snapshots, send)
        self._election = Election(self, storage.eligibility, send)
        self._last_seen = LastSeenExchange(self, storage, send)
        self.stalls = StallTracker(self, send)
        super().__init__(config, storage.journal, self._from_stock, monotonic)
        self._replicator = LogReplicator(
            config, storage.journal, storage.snapshots, self.next_index, self.match_index, self.answered_at, send
        )
        self.adopt_membership()
        self.stock_tick()
        if len(self.members) == 1 and self.is_voter:
            self.campaign_at_once()

    # -- state -----------------------------------------------------------------------------------------------

    @property
    def hears_leader(self) -> bool:
        """Whether this node leads or has recently heard its leader. Any thread may read it."""
        return self._election.leader_is_heard(extended=False)

    @property
    def quorum_heard_at(self) -> float:
        """The monotonic time since which a majority, counting this node, has answered this leader."""
        answers = sorted((self.answered_at[node] for node in self.others), reverse=True)
        return answers[(len(answers) - 1) // 2] if answers else float("inf")

    @property
    def next_due(self) -> float:
        """The monotonic time at which ``tick`` has to run next, even if no message arrives."""
        if self.state == LEADER:
            return self._next_beat if self.others or self.learners else self._ticked_at + 1.0
        if not self.is_voter:
            return self._ticked_at + 1.0
        # Wakes in between, too, so that ``tick`` can tell a long pause of this process from a silent leader.
        return min(self.election_deadline, self._ticked_at + self.config.election_min_s * WAKE_FRACTION)

    # -- what drives it ----------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Does Raft's periodic work: starts elections, advances the commit index, and sends entries and
        heartbeats.
        """
        self._last_seen.ask(now)
        if self.state != LEADER:
            self._election.tick(now, self._ticked_at)
        self.stalls.tick(now, self._ticked_at)
        self.set_quorum_timeout(self.config.quorum_timeout_s + self.stalls.extension_s)
        self._ticked_at = now
        term = self.term
        self.stock_tick()
        if self.term != term and self.state != FOLLOWER:
            self.elections += 1
        self._election.ticked()

    def append(self, command: bytes) -> tuple[int, int]:
        """Appends an entry to the leader's log, to be sent at the next tick. Returns the entry's index and
        term.
        """
        index = self.journal.last_index + 1
        self.journal.add(command, index, self.term)
        self.send_soon()
        return index, self.term

    def send_soon(self, beat: bool = False) -> None:
        """Makes the leader send missing entries to the members at the next tick. With ``beat``, members that lack
        nothing get a heartbeat.
        """
        self.feed_at(0.0)
        if beat:
            self._next_beat = 0.0

    def want_answers(self) -> int:
        """Makes the next messages to each member ask for an acknowledgement.

        Returns the sequence number of the last message sent so far, for ``answered_since`` and ``quorum_since``.
        """
        return self._replicator.want_answers()

    def answered_since(self, node_id: str, seq: int) -> bool:
        """Returns whether the node has answered a message with a sequence number above ``seq``."""
        return self._replicator.answered_since(node_id, seq)

    def quorum_since(self, seq: int) -> bool:
        """Returns whether a majority, counting this node, has answered messages with sequence numbers above
        ``seq``.

        That proves that this node was still the leader after it sent message ``seq``.
        """
        others = self.others
        count = 1 + sum(1 for n in others if self._replicator.answered_since(n.id, seq))
        return count * 2 > len(others) + 1

    def match_of(self, node_id: str) -> int:
        """Returns the index up to which the leader knows the node's log to match its own; 0 if it knows
        nothing.
        """
        return self.match_index.get(Node(node_id), 0)

    def most_recent(self, node_ids: list[str]) -> str:
        """Returns the node among ``node_ids`` that has answered this leader most recently."""
        return max(node_ids, key=lambda n: (self.answered_at.get(Node(n), 0.0), n))

    def compactable(self, index: int) -> int:
        """Returns the index up to which the log may be compacted, which is at most ``index``.

        It is lower while a member receives an older snapshot, because the member needs the entries after that
        snapshot.
        """
        lowest = self._replicator.lowest_transfer()
        return index if lowest is None else min(index, lowest)

    def reconnected(self, node_id: str) -> None:
        """Makes the leader treat its unacknowledged messages to a member as lost, and send a heartbeat. Call it
        when a new stream to the member is open.
        """
        if self.state == LEADER:
            self._replicator.reconnected(node_id)
            self.send_soon(beat=True)

    def ended(self, node_id: str) -> None:
        """Handles the end of a member's process: if the member was the leader, this node campaigns sooner."""
        if self.state == LEADER:
            self.stalls.excuse(self.monotonic())
        elif self.state == FOLLOWER and node_id == self.leader_id:
            self._election.leader_ended(node_id, self.monotonic())

    def hand_over(self, node_id: str) -> None:
        """Asks a member that has the whole log to campaign at once."""
        self.stalls.excuse(self.monotonic())
        self._send(node_id, TimeoutNow(self.config.addr, self.term))

    # -- membership ----------------------------------------------------------------------------------------------

    def adopt_membership(self) -> None:
        """Makes PySyncObj use the newest membership in the log, which is in effect even before it is committed."""
        if self._adopted == self.journal.config:
            return
        self._adopted = self.journal.config
        old = set(self.others)
        new = {Node(m.node_id) for m in self.members if m.node_id != self.config.node_id}
        for node in old - new:
            self._replicator.drop(node.id)
            self._election.departed(node.id)
            self._departed.append(node.id)
        self.set_nodes(new, set(self.learners) - new)

    def take_departed(self) -> list[str]:
        """Returns the IDs of the nodes that have left the membership since the last call."""
        taken, self._departed = self._departed, []
        return taken

    def add_learner(self, node_id: str) -> None:
        """Starts replicating to a node that does not vote: a new member that is catching up, or a member that is
        being removed.
        """
        self.set_nodes(set(self.others), {*self.learners, Node(node_id)})
        self.send_soon(beat=True)

    def drop_learner(self, node_id: str) -> None:
        """Stops replicating to a learner."""
        learners = set(self.learners)
        if Node(node_id) in learners:
            self.set_nodes(set(self.others), learners - {Node(node_id)})
            self._replicator.drop(node_id)

    # -- messages ---------------------------------------------------------------------------------------------

    def receive(self, sender: str, message: Message) -> None:
        """Handles one message from an authenticated peer. Replies from nodes that are neither members nor learners
        are dropped.

        Requests from a node that is not known as a member here are judged by their term and log like any other.
        The entry that makes the node a member may still be missing here, and could never arrive if its requests
        were dropped.
        """
        if isinstance(message, AppendAck | VoteReply | SnapshotAck | LastSeenReply):
            if self.is_member(sender) or Node(sender) in self.learners:
                self._on_answer(sender, message)
            return
        self.heard_addr[sender] = message.addr
        if isinstance(message, LastSeenRequest):
            self._last_seen.asked(sender, message)
            return
        if isinstance(message, Marks):
            self._last_seen.told(sender, message)
            return
        if isinstance(message, Stalls):
            self.stalls.receive(sender, message)
            return
        self._last_seen.saw(sender, message)
        if isinstance(message, Append | SnapshotChunk):
            if self._follower.accepts(sender, message):
                self._follower.receive(sender, message)
                self._election.leader_heard(self.stalls.extension_s)
                self.adopt_membership()
            if isinstance(message, Append):
                self._last_seen.saw_commit(sender, message)
        elif isinstance(message, Vote):
            self._election.on_request(sender, message)
        elif message.term == self.term and sender == self.leader_id and self.is_voter:
            self._election.accept_transfer()

    def _on_answer(self, sender: str, message: AppendAck | VoteReply | SnapshotAck | LastSeenReply) -> None:
        """Handles a reply of a member or learner. A newer term makes this node a follower, unless the reply grants
        a pre-vote.
        """
        promised = isinstance(message, VoteReply) and message.pre and message.granted
        if not promised:
            self._last_seen.saw(sender, message)
        if isinstance(message, LastSeenReply):
            # This comes before the reply's term is adopted, because the reply is compared with the term that this
            # node had itself.
            self._last_seen.answered(sender, message)
        if message.term > self.term and not promised:
            self.become_follower(message.term)
        elif isinstance(message, VoteReply):
            self._election.on_reply(sender, message)
        elif isinstance(message, AppendAck | SnapshotAck) and self.state == LEADER and message.term == self.term:
            node, now = Node(sender), self.monotonic()
            self.answered_at[node] = now
            if isinstance(message, AppendAck):
                more = self._replicator.acknowledged(node, message)
            else:
                more = self._replicator.snapshot_acknowledged(node, message, self.term, now)
            if more:
                self.send_soon()

    def _from_stock(self, node_id: str, message: dict[str, Any]) -> None:
        """Translates the vote requests and votes that the Raft library PySyncObj wants to send into pyswarm's own
        messages, and sends those.

        The library's other messages are dropped, because pyswarm's ``Follower`` class sends its own
        acknowledgements.
        """
        if message["type"] == "request_vote":
            last, term = message["last_log_index"], message["last_log_term"]
            self._send(
                node_id, Vote(self.config.addr, message["term"], last, term, False, self._election.transfer)
            )
        elif message["type"] == "response_vote":
            self._send(node_id, VoteReply(message["term"], True, False))

    def take_installed(self) -> list[tuple[SnapshotInfo, bytes]]:
        """Returns (description, data) for each snapshot received from a leader since the last call. The state
        machine must be restored from them.
        """
        return self._follower.take_installed()

    # -- called by PySyncObj -------------------------------------------------------------------------------------

    def on_new_term(self) -> None:
        """Forgets the votes received, because they are valid for one term only."""
        self._election.new_term()

    def on_leading(self) -> None:
        """Prepares a new leadership: forgets the members' replication progress, and makes a heartbeat due at
        once.
        """
        self._replicator.reset()
        self.stalls.leadership_began()
        self._next_beat = 0.0

    def on_leadership_end(self) -> None:
        """Forgets the members' replication progress and the learners, and restarts the election timeout."""
        self.wait_for_leader(self.monotonic())
        self.stalls.leadership_ended(self.monotonic())
        self._replicator.reset()
        self.set_nodes(set(self.others), set())

    def on_feed(self) -> None:
        """Sends each member and learner the entries that it lacks, up to the limit on unacknowledged data, or a
        snapshot if the log no longer has those entries. When a heartbeat is due, each member and learner gets a
        message.
        """
        now = self.monotonic()
        beat = now >= self._next_beat
        if beat:
            self._next_beat = now + self.config.heartbeat_s
        self.feed_at(self._next_beat)
        for node in (*self.others, *self.learners):
            self._replicator.feed(node, self.term, self.commit_index, now, beat)
        if beat:
            self._last_seen.tell(now)

    def may_campaign(self) -> bool:
        """Returns whether this node may start an election now.

        The node must be a member, and after a restart enough other members must have confirmed that its disk was
        not rolled back. Unless it is the only member, it must also have won a pre-vote or been asked by the leader
        to take over.
        """
        return self._election.may_campaign()
