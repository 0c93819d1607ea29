"""Exchanges the last-seen term and index of each member with the other members, to detect a rolled-back disk.

``witness`` explains the method and stores the data. This module decides what to record, send and ask, and when.
"""

from collections.abc import Callable

from pyswarm.manager.consensus.raft.messages import Append, LastSeenReply, LastSeenRequest, Marks, Message, Vote
from pyswarm.manager.consensus.raft.stock import LEADER, StockEngine
from pyswarm.manager.consensus.raft.storage import RaftStorage

_TELL_EVERY_S = 1.0


class LastSeenExchange:
    """Handles one node's messages for detecting a Raft member whose disk was rolled back, for example restored
    from an old backup.

    It records in the ``Witness`` the newest term and log entry that each other member was seen with. It passes
    what the others have seen of this node to ``VotingEligibility``, which decides whether this node may vote.
    """

    def __init__(self, engine: StockEngine, storage: RaftStorage, send: Callable[[str, Message], None]) -> None:
        self._engine = engine
        self._witness = storage.witness
        self._eligibility = storage.eligibility
        self._send = send
        self._tell_at = 0.0
        self._was_asked_to_vote = False

    # -- asking ----------------------------------------------------------------------------------------------

    def ask(self, now: float) -> None:
        """Asks the other members for the newest term and entry that they have seen this node with, if such a
        request is due.

        The answers show whether this node's disk was rolled back to an older state.
        """
        if now < self._eligibility.ask_at:
            return
        engine, others = self._engine, self._others()
        # A candidate may need the vote of a new member that has not got the entry of its admission yet.
        if not engine.is_voter and not (self._was_asked_to_vote and others):
            return
        for node_id, request in self._eligibility.requests(now, engine.config.addr, engine.term, others).items():
            self._send(node_id, request)

    def answered(self, sender: str, reply: LastSeenReply) -> None:
        """Compares a member's reply, which names the newest term and entry that it has seen this node with, with
        this node's own term and log. Raises RaftStorageError if the reply shows that this node's disk was rolled
        back to an older state.
        """
        engine = self._engine
        self._eligibility.answer(engine.monotonic(), sender, reply, engine.term, engine.journal, self._others())

    def _others(self) -> list[str]:
        return [n.id for n in self._engine.others]

    # -- seeing ----------------------------------------------------------------------------------------------

    def saw(self, sender: str, message: Message) -> None:
        """Records that ``sender`` has the message's term on its disk, and notes whether this node was asked for a
        vote.

        The term of a pre-vote request is not recorded, because the sender has not stored it.
        """
        self._was_asked_to_vote |= isinstance(message, Vote)
        if not (isinstance(message, Vote) and message.pre):
            self._witness.note(sender, message.term)

    def saw_commit(self, leader: str, message: Append) -> None:
        """Records that the leader's disk holds the log up to the commit index in its message. Call it after the
        message's entries were appended.
        """
        index, engine = message.commit, self._engine
        sure = engine.journal.base_index <= index <= engine.commit_index
        self._witness.note(leader, 0, index, engine.journal.term_at(index) if sure else 0)

    def _note_matches(self) -> None:
        """Records for each member the newest committed entry that it has acknowledged.

        Uncommitted entries are left out, because a later leader may replace them.
        """
        engine = self._engine
        for node, match in engine.match_index.items():
            index = min(match, engine.commit_index)
            term = engine.journal.term_at(index) if index >= engine.journal.base_index else 0
            self._witness.note(node.id, 0, index, term)

    # -- telling -----------------------------------------------------------------------------------------------

    def tell(self, now: float) -> None:
        """Sends the other members the newest term and committed entry that the leader has seen each member with,
        at most once a second.

        That knowledge, which reveals a disk that was rolled back, so outlives this leadership.
        """
        if now < self._tell_at:
            return
        self._tell_at = now + _TELL_EVERY_S
        self._note_matches()
        self._trim()
        known = self._witness.known()
        for node_id in self._others():
            self._send(node_id, Marks(self._engine.config.addr, self._engine.term, known))

    def told(self, sender: str, message: Marks) -> None:
        """Merges the current leader's list of the newest term and committed entry that each member was seen with
        into this node's own list. Items about this node, and messages from anybody but the current leader, are
        ignored.
        """
        engine = self._engine
        if message.term == engine.term and sender == engine.leader_id:
            self._witness.learn([k for k in message.known if k.node_id != engine.config.node_id])
            self._trim()

    def _trim(self) -> None:
        engine = self._engine
        if engine.journal.config[0] <= engine.commit_index:
            self._witness.trim({member.node_id for member in engine.members})

    def asked(self, sender: str, request: LastSeenRequest) -> None:
        """Replies with the newest term and log entry that the sender was seen with, so that the sender can detect
        that its disk was rolled back. Also records the ID of the data folder that the sender uses.

        The sender may not be a member here yet, as the entry that makes it one may still be on its way. It is
        answered anyway, and asks only until it has an answer.
        """
        if self._engine.state == LEADER:
            self._note_matches()
        mark = self._witness.recall(sender, request.folder_id)
        answer = LastSeenReply(self._engine.term, request.run, mark.term, mark.index, mark.entry_term)
        self._send(sender, answer)
        self._witness.runs_on(sender, request.folder_id)
        self._eligibility.met(sender, request.run)
