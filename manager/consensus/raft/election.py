"""Decides whom a node votes for, and when it asks for votes itself.

Adds to PySyncObj's election: a pre-vote, so that a node that was cut off does not interrupt the others; one vote
per voter; no vote for a candidate while the leader is heard; no vote before the other members said what this node
had.
"""

from collections.abc import Callable

from pyswarm.manager.consensus.raft.journal import GENESIS_INDEX
from pyswarm.manager.consensus.raft.messages import Message, Vote, VoteReply
from pyswarm.manager.consensus.raft.stock import CANDIDATE, LEADER, StockEngine
from pyswarm.manager.consensus.raft.witness import VotingEligibility

#: A voter listens to candidates after this part of the shortest election timeout without its leader.
_STICKINESS = 0.9
#: Two more parts of that timeout. A follower without messages wakes after the first, which is a little more than
#: the time between two heartbeats. After the second without a tick, its process did not run.
WAKE_FRACTION = 0.4
_STOOD_STILL = 0.65
#: Times after the end of the leader's process, in heartbeats: until when voters wait for a last message of it,
#: when the first of the others may ask for votes, and how much later each next one may.
_LAST_WORD, _FIRST_TURN, _TURN = 1.2, 1.6, 1.0


class Election:
    """One node's part in elections."""

    def __init__(
        self, engine: StockEngine, standing: VotingEligibility, send: Callable[[str, Message], None]
    ) -> None:
        self._engine = engine
        self._standing = standing
        self._send = send
        self._voters: set[str] = set()
        self._pre_votes: set[str] | None = None
        self._leader_heard_at = float("-inf")
        self._campaign_now = False
        #: Whether the leader itself asked this node to take over.
        self.transfer = False

    def tick(self, now: float, ran_at: float) -> None:
        """Campaigns, or starts a pre-vote, if it is time to.

        Called while this node does not lead; the last call was at ``ran_at``.
        """
        engine = self._engine
        if engine.others and now - ran_at > engine.config.election_min_s * _STOOD_STILL:
            # This process did not run; what the leader sent meanwhile may still be on its way.
            engine.wait_for_leader(now)
        if self._campaign_now:
            engine.campaign_at_once()
        elif engine.others and engine.is_voter and self._standing.confirmed and now > engine.election_deadline:
            self._ask_before_election(now)

    def ticked(self) -> None:
        """Ends an order to campaign, as PySyncObj had its chance to do so."""
        self._campaign_now = self.transfer = False

    def may_campaign(self) -> bool:
        """Whether this node may campaign: only as a member, and only without other members or after a pre-vote."""
        engine = self._engine
        return engine.is_voter and self._standing.confirmed and (self._campaign_now or not engine.others)

    def take_over(self) -> None:
        """Campaigns at the next tick, because the leader asked for it."""
        self._campaign_now = self.transfer = True

    def leader_heard(self) -> None:
        """Notes that a leader of this or a newer term sent something."""
        self._leader_heard_at = self._engine.monotonic()
        self._pre_votes = None

    def leader_ended(self, leader: str, now: float) -> None:
        """Waits less long for a leader whose process has ended. If it is back already, its next heartbeat says so.

        The others take turns, in the order of their ids, because two that ask at once could split the votes.
        """
        engine, beat_s = self._engine, self._engine.config.heartbeat_s
        heard_at = now + beat_s * _LAST_WORD - engine.config.election_min_s * _STICKINESS
        self._leader_heard_at = min(self._leader_heard_at, heard_at)
        before = sum(1 for node in engine.others if node.id != leader and node.id < engine.config.node_id)
        engine.wait_no_longer_than(now + beat_s * (_FIRST_TURN + _TURN * before))

    def new_term(self) -> None:
        """Forgets the votes, which belong to one term."""
        self._voters.clear()
        self._pre_votes = None

    def departed(self, node_id: str) -> None:
        """Forgets the vote of a node that is no longer a member; should it be one again, its vote counts again."""
        self._voters.discard(node_id)

    def _ask_before_election(self, now: float) -> None:
        """Starts a pre-vote: no term is raised until a majority would vote for this node."""
        engine = self._engine
        engine.wait_for_leader(now)
        self._pre_votes = {engine.config.node_id}
        last_index, last_term = engine.journal.last_index, engine.journal.last_term
        for node in engine.others:
            self._send(node.id, Vote(engine.config.addr, engine.term + 1, last_index, last_term, True, False))

    def leader_is_heard(self) -> bool:
        """Whether this node leads, or its leader has sent something lately."""
        engine = self._engine
        if engine.state == LEADER:
            return True
        age = engine.monotonic() - self._leader_heard_at
        return engine.leader_id is not None and age < engine.config.election_min_s * _STICKINESS

    def on_request(self, sender: str, request: Vote) -> None:
        """Answers a candidate that asks for this node's vote, or whether it would get it."""
        engine = self._engine
        if engine.journal.last_index == GENESIS_INDEX and not engine.is_voter:
            # This node may be a member whose data folder was replaced, and may have voted in this term before.
            # Once it is a member again, its log has the entry that makes it one.
            return
        if request.pre:
            granted = (
                self._standing.confirmed
                and request.term > engine.term
                and not self.leader_is_heard()
                and (request.last_term, request.last_index)
                >= (engine.journal.last_term, engine.journal.last_index)
            )
            self._send(sender, VoteReply(request.term if granted else engine.term, granted, True))
            return
        if request.term < engine.term:
            self._send(sender, VoteReply(engine.term, False, False))
            return
        if not self._standing.may_vote(request.term):
            return
        # A node that was cut off must not disturb the leader, unless the leader itself asked for the election.
        wanted = request.transfer and engine.is_member(sender)
        if request.term > engine.term and self.leader_is_heard() and not wanted:
            return
        engine.consider(sender, request.term, request.last_index, request.last_term)

    def on_reply(self, sender: str, reply: VoteReply) -> None:
        """Counts a vote, or the promise of one."""
        engine = self._engine
        if not reply.granted or not engine.is_member(sender) or not engine.is_voter:
            return
        if reply.pre:
            if self._pre_votes is None or engine.state == LEADER or reply.term != engine.term + 1:
                return
            self._pre_votes.add(sender)
            if len(self._pre_votes) * 2 > len(engine.members):
                self._pre_votes = None
                self._campaign_now = True
        # One vote per voter and term: PySyncObj only counts messages.
        elif engine.state == CANDIDATE and reply.term == engine.term and sender not in self._voters:
            self._voters.add(sender)
            engine.count_vote(sender, reply.term)
