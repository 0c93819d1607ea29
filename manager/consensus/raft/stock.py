"""The only module that touches private names of PySyncObj.

``StockEngine`` gives the engine's state typed names, disables what must never run, and offers PySyncObj's own
handlers for votes and entries. ``engine`` decides what may reach them.
"""

import _socket
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node

from pyswarm.manager.consensus.raft.entries import LogEntry
from pyswarm.manager.consensus.raft.journal import RaftJournal
from pyswarm.manager.consensus.raft.transport import EngineTransport
from pyswarm.manager.consensus.raft.types import Member, RaftConfig

FOLLOWER, CANDIDATE, LEADER = 0, 1, 2

# PySyncObj replaces these by functions for Windows, for the whole process. This puts the originals back.
socket.inet_ntop = _socket.inet_ntop
socket.inet_pton = _socket.inet_pton

_create_stock_journal = pysyncobj.syncobj.createJournal


def _create_journal(journal: Any = None) -> Any:
    return journal if isinstance(journal, RaftJournal) else _create_stock_journal(journal)


# Has PySyncObj accept our journal: ``journalFile`` carries the object.
pysyncobj.syncobj.createJournal = _create_journal


class _NoPoller:
    def poll(self, _timeout: float) -> None:
        """Returns at once: the engine has no sockets."""


class StockEngine(SyncObj):  # type: ignore[misc]  # untyped base
    """PySyncObj with our journal and nothing that sends, forks, unpickles or waits."""

    _SyncObj__raftCommitIndex: int
    _SyncObj__raftLastApplied: int
    _SyncObj__raftElectionDeadline: float
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__otherNodes: set[Any]
    _SyncObj__readonlyNodes: set[Any]

    def __init__(
        self,
        config: RaftConfig,
        journal: RaftJournal,
        send: Callable[[str, dict[str, Any]], None],
        monotonic: Callable[[], float],
    ) -> None:
        # Set before the base class runs: it looks at every attribute.
        self.config = config
        self.journal = journal
        self.monotonic = monotonic
        self._committed: list[LogEntry] = []
        # PySyncObj reads CLOCK_MONOTONIC_RAW, which drifts from the clock everybody else reads: deadlines of
        # one, compared with the time of the other, let a follower give up its leader early or never. One
        # clock for the whole process.
        pysyncobj.syncobj.monotonicTime = monotonic
        super().__init__(
            Node(config.node_id),
            [],
            SyncObjConf(
                autoTick=False,
                appendEntriesUseBatch=True,
                dynamicMembershipChange=False,
                commandsWaitLeader=False,
                useFork=False,
                raftMinTimeout=config.election_min_s,
                raftMaxTimeout=config.election_max_s,
                appendEntriesPeriod=config.heartbeat_s,
                leaderFallbackTimeout=config.quorum_timeout_s,
                connectionTimeout=config.election_max_s,
                journalFile=journal,
            ),
            nodeClass=Node,
            transport=EngineTransport(send),
        )
        self._poller = _NoPoller()
        self._SyncObj__needLoadDumpFile = False
        self._SyncObj__serializer = None
        self._SyncObj__raftLastApplied = self._SyncObj__raftCommitIndex

    # -- state -----------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        """The current term."""
        return int(self._SyncObj__raftCurrentTerm)

    @property
    def state(self) -> int:
        """FOLLOWER, CANDIDATE or LEADER."""
        return int(self._SyncObj__raftState)

    @property
    def commit_index(self) -> int:
        """The newest entry known to be committed."""
        return int(self._SyncObj__raftCommitIndex)

    @property
    def noop_index(self) -> int:
        """As leader: the index of the first entry of this leadership."""
        return int(self._SyncObj__noopIDx or 0)

    @property
    def leader_id(self) -> str | None:
        """The node that this one follows; its own id if it leads."""
        leader = self._SyncObj__raftLeader
        return None if leader is None else str(leader.id)

    @property
    def members(self) -> tuple[Member, ...]:
        """The newest membership in the log, committed or not."""
        return self.journal.config[1]

    @property
    def is_voter(self) -> bool:
        """Whether this node is in the newest membership."""
        return self.is_member(self.config.node_id)

    def is_member(self, node_id: str) -> bool:
        """Whether that node is in the newest membership."""
        return any(m.node_id == node_id for m in self.members)

    @property
    def others(self) -> list[Any]:
        """The other voting members."""
        return sorted(self._SyncObj__otherNodes, key=lambda n: str(n.id))

    @property
    def learners(self) -> list[Any]:
        """Nodes that receive the log and do not vote."""
        return sorted(self._SyncObj__readonlyNodes, key=lambda n: str(n.id))

    @property
    def next_index(self) -> dict[Any, int]:
        """As leader, per node: what to send next."""
        table: dict[Any, int] = self._SyncObj__raftNextIndex
        return table

    @property
    def match_index(self) -> dict[Any, int]:
        """As leader, per node: how far its log is known to match. The commit rule reads it."""
        table: dict[Any, int] = self._SyncObj__raftMatchIndex
        return table

    @property
    def answered_at(self) -> dict[Any, float]:
        """As leader, per node: when it last answered. The check for a quorum reads it."""
        table: dict[Any, float] = self._SyncObj__lastResponseTime
        return table

    @property
    def election_deadline(self) -> float:
        """When a follower stops waiting for its leader."""
        return self._SyncObj__raftElectionDeadline

    def campaign_at_once(self) -> None:
        """Has the next tick start an election."""
        self._SyncObj__raftElectionDeadline = 0

    def wait_for_leader(self, now: float) -> None:
        """Waits another election timeout for the leader, from now on."""
        deadline = now + self._SyncObj__generateRaftTimeout()
        self._SyncObj__raftElectionDeadline = max(self._SyncObj__raftElectionDeadline, deadline)

    def wait_no_longer_than(self, when: float) -> None:
        """Stops waiting for the leader at that time, unless it is heard before."""
        self._SyncObj__raftElectionDeadline = min(self._SyncObj__raftElectionDeadline, when)

    def feed_at(self, when: float) -> None:
        """As leader: sets when the next tick must feed the members."""
        self._SyncObj__newAppendEntriesTime = when

    def set_nodes(self, voters: set[Any], learners: set[Any]) -> None:
        """Sets who votes and who only receives the log. All count as connected, whatever the network does."""
        known = voters | learners
        for table in (self.next_index, self.match_index, self.answered_at):
            for node in [n for n in table if n not in known]:
                del table[node]
        for node in known:
            self.next_index.setdefault(node, self.journal.last_index + 1)
            self.match_index.setdefault(node, 0)
            self.answered_at.setdefault(node, self.monotonic())
        self._SyncObj__otherNodes = voters
        self._SyncObj__readonlyNodes = learners
        self._SyncObj__connectedNodes = known

    def set_installed(self, index: int) -> None:
        """Notes that everything up to ``index`` is committed, and restored from a snapshot."""
        self._SyncObj__raftLastApplied = index
        self._SyncObj__raftCommitIndex = index

    def become_follower(self, term: int) -> None:
        """Follows a newer term, whose leader is not known yet."""
        with self._noticing_the_end():
            self._SyncObj__setCurrentTerm(term, None)
            self._SyncObj__setState(FOLLOWER)
            self._SyncObj__raftLeader = None

    def take_committed(self) -> list[LogEntry]:
        """Returns the entries committed since the last call, in order."""
        taken, self._committed = self._committed, []
        return taken

    # -- PySyncObj's own handlers; the caller has checked the message ----------------------------------------

    @contextmanager
    def _noticing_the_end(self) -> Iterator[None]:
        """Tells ``on_leadership_end`` if what is done meanwhile ends this node's leadership."""
        was_leading = self.state == LEADER
        yield
        if was_leading and self.state != LEADER:
            self.on_leadership_end()

    def stock_tick(self) -> None:
        """Runs one tick: election, commit rule, check for a quorum."""
        with self._noticing_the_end():
            super().doTick(0)

    def follow(self, leader: str, term: int, prev: int, new: list[LogEntry], commit: int) -> None:
        """Follows a leader and takes over entries that follow ``prev``."""
        message = {
            "type": "append_entries",
            "term": term,
            "commit_index": commit,
            "prevLogIdx": prev,
            "prevLogTerm": self.journal.term_at(prev),
            "entries": new,
        }
        with self._noticing_the_end():
            self._SyncObj__onMessageReceived(Node(leader), message)

    def consider(self, candidate: str, term: int, last_index: int, last_term: int) -> None:
        """Votes if the candidate's log is good enough and the vote of that term is still free."""
        message = {"type": "request_vote", "term": term, "last_log_index": last_index, "last_log_term": last_term}
        with self._noticing_the_end():
            self._SyncObj__onMessageReceived(Node(candidate), message)

    def count_vote(self, voter: str, term: int) -> None:
        """Counts a vote."""
        self._SyncObj__onMessageReceived(Node(voter), {"type": "response_vote", "term": term})

    # -- called by PySyncObj; overridden -------------------------------------------------------------------------

    def on_new_term(self) -> None:
        """Called when the term changed."""

    def on_leading(self) -> None:
        """Called when this node is about to lead, before the first entry of the leadership."""

    def on_leadership_end(self) -> None:
        """Called when this node no longer leads."""

    def on_feed(self) -> None:
        """Called when the members are to be fed."""

    def may_campaign(self) -> bool:
        """Whether an election may start now."""
        return False

    # -- overrides -----------------------------------------------------------------------------------------------

    def _SyncObj__setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Tells ``on_new_term``, because votes are counted per voter and term."""
        changed = term != self.term
        super()._SyncObj__setCurrentTerm(term, votedForNodeId)
        if changed:
            self.on_new_term()

    def _SyncObj__onBecomeLeader(self) -> None:
        """Tells ``on_leading``, because each leadership finds out the members' progress again."""
        self.on_leading()
        super()._SyncObj__onBecomeLeader()

    def _SyncObj__applyLogEntries(self) -> bool:
        """Only hands committed entries over: applying may raise, and runs elsewhere."""
        first, last = self._SyncObj__raftLastApplied + 1, self._SyncObj__raftCommitIndex
        if last >= first:
            base = self.journal.base_index
            self._committed += self.journal[first - base : last - base + 1]
            self._SyncObj__raftLastApplied = last
        return False

    def _SyncObj__sendAppendEntries(self) -> None:
        """Leaves sending to ``on_feed``: bounded pipelines, sequence numbers, nothing pickled."""
        self.on_feed()

    def _SyncObj__connectedToAnyone(self) -> bool:
        """Has an election depend on a pre-vote and the membership, not on connections."""
        return self.may_campaign()

    def _SyncObj__parseChangeClusterRequest(self, _command: bytes) -> None:
        """Does nothing: it would unpickle the entry. The journal reads membership entries."""

    def _SyncObj__tryLogCompaction(self) -> None:
        """Does nothing: snapshots are ours, without a fork or a file rewritten in place."""

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        """Never called: PySyncObj has no dump file here."""
        raise NotImplementedError

    def _checkCommandsToApply(self) -> None:
        """Does nothing: no command is queued in the engine, so none is forwarded after a change of leader."""
