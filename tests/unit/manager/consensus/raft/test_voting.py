"""Which candidate gets a vote, and when a node starts an election, one message at a time."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.raft_bench import Maker, append, benches, confirm, entries

from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.engine import RaftEngine
from pyswarm.manager.consensus.raft.messages import (
    AppendAck,
    Message,
    TimeoutNow,
    Vote,
    VoteReply,
)
from pyswarm.manager.consensus.raft.stock import CANDIDATE, FOLLOWER, LEADER
from pyswarm.manager.consensus.raft.storage import open_storage


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Maker]:
    with benches(tmp_path) as make:
        yield make


def test_a_repeated_vote_counts_once(bench: Maker) -> None:
    b = bench("me", "a", "b", "c", "d")
    b.campaign()
    for _ in range(5):
        b.receive("a", VoteReply(b.engine.term, True, False))
    assert b.engine.state == CANDIDATE
    b.receive("b", VoteReply(b.engine.term, True, False))
    assert b.engine.state == LEADER


def test_votes_of_nodes_that_are_no_members_and_of_other_terms_do_not_count(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.campaign()
    b.receive("stranger", VoteReply(b.engine.term, True, False))
    b.receive("a", VoteReply(b.engine.term - 1, True, False))
    assert b.engine.state == CANDIDATE


def test_the_answer_of_a_node_that_is_no_member_ends_no_leadership(bench: Maker) -> None:
    b = bench("me", "b", "c")
    b.lead("b")
    term = b.engine.term
    b.receive("stranger", AppendAck(term + 7, 1, False, 0, 0))
    assert (b.engine.state, b.engine.term) == (LEADER, term)
    b.receive("c", AppendAck(term + 7, 1, False, 0, 0))
    assert (b.engine.state, b.engine.term) == (FOLLOWER, term + 7)


def test_no_term_is_raised_without_a_majority_in_the_pre_vote(bench: Maker) -> None:
    b = bench("me", "a", "b")
    for _ in range(100):
        b.tick(0.1)
    assert (b.engine.term, b.engine.state) == (0, FOLLOWER)
    assert len(b.take(Vote)) >= 10
    b.receive("stranger", VoteReply(1, True, True))
    b.tick()
    assert b.engine.term == 0


def test_a_candidate_is_not_followed_while_the_leader_is_heard(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 1)))
    for pre in (True, False):
        b.receive("b", Vote("b:2377", 9, 99, 9, pre, False))
    assert (b.engine.term, b.engine.leader_id) == (2, "a")
    assert b.take(VoteReply) == [VoteReply(2, False, True)]
    b.tick(2.0)
    b.take(Vote)
    b.receive("b", Vote("b:2377", 9, 99, 9, True, False))
    b.receive("b", Vote("b:2377", 9, 99, 9, False, False))
    assert b.take(VoteReply) == [VoteReply(9, True, True), VoteReply(9, True, False)]


def test_a_leader_is_not_deposed_by_a_node_that_was_cut_off(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    term = b.engine.term
    b.receive("b", Vote("b:2377", term + 5, 99, 99, False, False))
    assert (b.engine.state, b.engine.term) == (LEADER, term)


def test_one_vote_per_term_also_after_a_restart(bench: Maker, tmp_path: Path) -> None:
    b = bench("me", "a", "b")
    b.receive("a", Vote("a:2377", 4, 1, 0, False, False))
    assert b.take(VoteReply) == [VoteReply(4, True, False)]
    b.journal.sync()
    b.storage.close()
    again = open_storage(b.engine.config, None, Disk())
    sent: list[Message] = []
    engine = RaftEngine(b.engine.config, again, lambda _n, m: sent.append(m), lambda: b.now)
    b.storage = again
    assert again.journal.getVotedForNodeId() == "a"
    confirm(engine, sent, "a", b.now)
    b.now += 0.5
    confirm(engine, sent, "b", b.now)
    engine.receive("b", Vote("b:2377", 4, 99, 9, False, False))
    assert sent == []
    assert engine.term == 4
    engine.receive("b", Vote("b:2377", 5, 99, 9, False, False))
    assert sent == [VoteReply(5, True, False)]


def test_a_node_that_joins_gives_no_vote_before_the_leader_spoke_to_it(bench: Maker) -> None:
    b = bench("a", "b")
    b.receive("a", Vote("a:2377", 4, 9, 3, True, False))
    b.receive("a", Vote("a:2377", 4, 9, 3, False, False))
    assert b.sent == []
    assert b.journal.getVotedForNodeId() is None


def test_a_candidate_whose_log_is_behind_gets_no_vote(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(3, 1, 0, entries(3, 4)))
    b.tick(2.0)
    b.sent.clear()
    b.receive("b", Vote("b:2377", 9, 4, 3, True, False))
    b.receive("b", Vote("b:2377", 9, 50, 2, False, False))
    assert [m for m in b.take(VoteReply) if isinstance(m, VoteReply) and m.granted] == []


def test_a_node_that_is_no_member_never_starts_an_election(bench: Maker) -> None:
    b = bench("a", "b")
    for _ in range(50):
        b.tick(0.1)
    assert b.sent == []
    assert b.engine.term == 0


def test_a_hand_over_starts_an_election_at_once_and_only_on_the_leaders_word(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 1)))
    b.receive("b", TimeoutNow("b:2377", 2))
    b.tick()
    assert b.engine.state == FOLLOWER
    b.receive("a", TimeoutNow("a:2377", 2))
    b.tick()
    assert (b.engine.state, b.engine.term) == (CANDIDATE, 3)
    votes = b.take(Vote)
    assert all(isinstance(v, Vote) and v.transfer and not v.pre for v in votes)


def test_a_long_pause_of_the_process_is_not_taken_for_a_silent_leader(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 1)))
    b.now += 30.0
    b.engine.tick(b.now)
    assert b.take(Vote) == []


def test_a_leader_whose_process_ended_is_replaced_before_a_silent_one_would_be(bench: Maker) -> None:
    b = bench("me", "leader", "z")
    b.receive("leader", append(2, 1, 0, entries(2, 1)))
    b.engine.ended("z")
    b.tick(0.15)
    b.receive("leader", append(2, 2, 2, []))
    b.engine.ended("leader")
    b.tick(0.1)
    b.receive("z", Vote("z:2377", 3, 99, 2, True, False))
    assert b.take(Vote) == [], "its last word may be on the way"
    assert b.take(VoteReply) == [VoteReply(2, False, True)]
    b.tick(0.1)
    assert [vote.pre for vote in b.take(Vote) if isinstance(vote, Vote)] == [True, True]
    b.receive("z", Vote("z:2377", 3, 99, 2, True, False))
    assert b.take(VoteReply) == [VoteReply(3, True, True)]


def test_members_wait_different_times_before_they_replace_a_leader_that_ended(bench: Maker) -> None:
    b = bench("me", "a", "b", "leader")
    b.receive("leader", append(2, 1, 0, entries(2, 1)))
    b.engine.ended("leader")
    b.tick(0.35)
    assert b.take(Vote) == []
    b.tick(0.05)
    assert len(b.take(Vote)) == 3


def test_a_leader_whose_connection_ended_stays_if_it_is_heard_again_at_once(bench: Maker) -> None:
    b = bench("me", "leader", "z")
    b.receive("leader", append(2, 1, 0, entries(2, 1)))
    b.engine.ended("leader")
    for _ in range(20):
        b.tick(0.1)
        b.receive("leader", append(2, 2, 2, []))
        b.receive("z", Vote("z:2377", 3, 99, 2, True, False))
    assert b.take(Vote) == []
    assert {reply.granted for reply in b.take(VoteReply) if isinstance(reply, VoteReply)} == {False}
