"""Decides which candidate a node votes for, and when the node campaigns itself.

These rules are added to the election of the Raft library PySyncObj:

- A node starts an election, which raises its term, only after a majority has granted it a pre-vote (a trial vote
  that changes no state), so that a node that was cut off does not interrupt the others. The only member, and a
  node that the leader has asked to take over, need no pre-vote.
- A node that leads, or has recently heard its leader, grants no pre-vote. It grants no vote for a newer term
  either, unless the leader asked for the election.
- Only votes of members count, and each voter counts once per term.
- After a restart, a node neither votes nor campaigns until enough members have confirmed that its disk was not
  rolled back: all others, or after a short wait enough to form a majority with the node (``witness``).
- A node that has an empty log and is no member does not vote, because it may have lost the record of earlier
  votes.
- When the leader's process ends, the followers campaign early, one after the other in the order of their IDs.
- After leaders have stalled, a follower waits longer for a silent leader (``stalls``). It does not wait longer for
  a leader whose process has ended, nor between the rounds of an election.
"""

from collections.abc import Callable

from pyswarm.manager.consensus.raft.journal import GENESIS_INDEX
from pyswarm.manager.consensus.raft.messages import Message, Vote, VoteReply
from pyswarm.manager.consensus.raft.stock import CANDIDATE, LEADER, StockEngine
from pyswarm.manager.consensus.raft.witness import VotingEligibility

#: The fraction of the shortest election timeout for which a voter ignores candidates after it has heard its
#: leader.
_STICKINESS = 0.9
#: Two more fractions of the shortest election timeout. A follower without messages wakes after ``WAKE_FRACTION``,
#: which is a little more than the time between two heartbeats. If ``_STOOD_STILL`` passes without a tick, the
#: follower's process was not running.
WAKE_FRACTION = 0.4
_STOOD_STILL = 0.65
#: Times after the end of the leader's process, in heartbeats: until when voters wait for a last message of it,
#: when the first of the others may ask for votes, and how much later each next one may.
_LAST_WORD, _FIRST_TURN, _TURN = 1.2, 1.6, 1.0


class Election:
    """Answers requests for votes, counts votes and pre-votes, and decides when this node campaigns."""

    def __init__(
        self, engine: StockEngine, eligibility: VotingEligibility, send: Callable[[str, Message], None]
    ) -> None:
        self._engine = engine
        self._eligibility = eligibility
        self._send = send
        self._voters: set[str] = set()
        self._pre_votes: set[str] | None = None
        self._leader_heard_at = float("-inf")
        #: How much longer than usual this node waits for the leader that it has last heard.
        self._extension_s = 0.0
        self._campaign_now = False
        #: Whether the leader itself asked this node to take over.
        self.transfer = False

    def tick(self, now: float, ran_at: float) -> None:
        """Starts a pre-vote (a trial election that raises no term) when the election timeout has expired, or an
        election after a won pre-vote or a leadership transfer.

        It is called only while this node does not lead. ``ran_at`` is the time of the engine's previous tick.
        """
        engine = self._engine
        if engine.others and now - ran_at > engine.config.election_min_s * _STOOD_STILL:
            # This process did not run; what the leader sent meanwhile may still be on its way.
            engine.wait_for_leader(now)
        if self._campaign_now:
            engine.campaign_at_once()
        elif engine.others and engine.is_voter and self._eligibility.confirmed and now > engine.election_deadline:
            self._start_pre_vote(now)

    def ticked(self) -> None:
        """Clears a pending request to campaign. Call it after the periodic tick of the Raft library PySyncObj,
        which had the chance to start the election.
        """
        self._campaign_now = self.transfer = False

    def may_campaign(self) -> bool:
        """Returns whether this node may start an election now.

        The node must be a member, and after a restart enough other members must have confirmed that its disk was
        not rolled back. Unless it is the only member, it must also have won a pre-vote or been asked by the leader
        to take over.
        """
        engine = self._engine
        return engine.is_voter and self._eligibility.confirmed and (self._campaign_now or not engine.others)

    def accept_transfer(self) -> None:
        """Makes this node campaign at the next tick, without a pre-vote, because the leader is transferring its
        leadership.
        """
        self._campaign_now = self.transfer = True

    def leader_heard(self, extension_s: float) -> None:
        """Records that a leader of this or a newer term has sent a message, and abandons any pre-vote in
        progress. The election timeout for this leader is lengthened by ``extension_s``.

        Call it after the message was handled, because PySyncObj then sets the usual timeout.
        """
        self._leader_heard_at, self._extension_s = self._engine.monotonic(), extension_s
        if extension_s:
            self._engine.wait_for_leader(self._leader_heard_at + extension_s)
        self._pre_votes = None

    def leader_ended(self, leader: str, now: float) -> None:
        """Shortens the election timeout, because the leader's process has ended. If the leader is back already,
        its next heartbeat resets the timeout.

        The followers take turns in the order of their IDs, because two that campaign at once could split the
        votes.
        """
        engine, beat_s = self._engine, self._engine.config.heartbeat_s
        heard_at = now + beat_s * _LAST_WORD - engine.config.election_min_s * _STICKINESS
        self._leader_heard_at, self._extension_s = min(self._leader_heard_at, heard_at), 0.0
        before = sum(1 for node in engine.others if node.id != leader and node.id < engine.config.node_id)
        engine.wait_no_longer_than(now + beat_s * (_FIRST_TURN + _TURN * before))

    def new_term(self) -> None:
        """Forgets the votes and pre-votes received, because they are valid for one term only."""
        self._voters.clear()
        self._pre_votes = None

    def departed(self, node_id: str) -> None:
        """Forgets the vote of a node that is no longer a member, so that its vote is counted again if it
        rejoins.
        """
        self._voters.discard(node_id)

    def _start_pre_vote(self, now: float) -> None:
        """Starts a pre-vote: no term is raised until a majority would vote for this node."""
        engine = self._engine
        engine.wait_for_leader(now)
        self._pre_votes = {engine.config.node_id}
        last_index, last_term = engine.journal.last_index, engine.journal.last_term
        for node in engine.others:
            self._send(node.id, Vote(engine.config.addr, engine.term + 1, last_index, last_term, True, False))

    def leader_is_heard(self, *, extended: bool = True) -> bool:
        """Returns whether this node leads, or has heard its leader within most of the shortest election
        timeout. Without ``extended``, the timeout of a swarm whose leaders do not stall applies.
        """
        engine = self._engine
        if engine.state == LEADER:
            return True
        age = engine.monotonic() - self._leader_heard_at - (self._extension_s if extended else 0.0)
        return engine.leader_id is not None and age < engine.config.election_min_s * _STICKINESS

    def on_request(self, sender: str, request: Vote) -> None:
        """Handles a candidate's request for a vote, or for a pre-vote, which only asks whether the vote would be
        granted. It grants, refuses or ignores the request.

        Beyond Raft's usual rules on terms and logs, nothing is granted in these cases:

        - This node has an empty log and is no member.
        - This node has restarted, and may have forgotten a vote because its disk may have been rolled back.
        - This node leads or has recently heard its leader, and the request is for a pre-vote, or for a newer term
          without the leader having asked for the election.
        """
        engine = self._engine
        if engine.journal.last_index == GENESIS_INDEX and not engine.is_voter:
            # This node may be a member whose data folder was replaced, and may have voted in this term before.
            # Once it is a member again, its log has the entry that makes it one.
            return
        if request.pre:
            granted = (
                self._eligibility.confirmed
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
        if not self._eligibility.may_vote(request.term):
            return
        # A node that was cut off must not disturb the leader, unless the leader itself asked for the election.
        wanted = request.transfer and engine.is_member(sender)
        if request.term > engine.term and self.leader_is_heard() and not wanted:
            return
        engine.consider(sender, request.term, request.last_index, request.last_term)

    def on_reply(self, sender: str, reply: VoteReply) -> None:
        """Counts a vote or pre-vote that a member has granted. With a majority of pre-votes, this node campaigns
        at the next tick.
        """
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
