"""How a leader reacts to the answers of its followers, one message at a time."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs
from support.raft_bench import Maker, RaftBench, append, benches, entries, members

from pyswarm.manager.consensus.raft.entries import REGULAR, encode_members
from pyswarm.manager.consensus.raft.messages import (
    Append,
    AppendAck,
)
from pyswarm.manager.consensus.raft.stock import FOLLOWER, LEADER


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Maker]:
    with benches(tmp_path) as make:
        yield make


def test_commit_needs_a_majority_of_this_terms_entries(bench: Maker) -> None:
    b = bench("me", "a", "b", "c", "d")
    b.receive("a", append(1, 1, 0, entries(1, 3)))
    b.lead("a", "b")
    for node_id in ("a", "b"):
        b.receive(node_id, AppendAck(b.engine.term, 1, True, 4, 0))
    b.tick()
    assert b.engine.commit_index == 1, "an entry of an older term is not committed by counting"
    b.acknowledge("a")
    b.acknowledge("b")
    b.tick()
    assert b.engine.commit_index == 5


def test_acknowledgements_of_another_term_are_ignored(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.engine.append(REGULAR + b"x")
    b.tick()
    b.receive("a", AppendAck(b.engine.term - 1, 1, True, 3, 0))
    b.tick()
    assert b.engine.commit_index == 1
    assert b.engine.match_of("a") == 0


def test_a_newer_term_in_an_acknowledgement_ends_the_leadership(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.receive("a", AppendAck(b.engine.term + 3, 1, False, 0, 0))
    assert (b.engine.state, b.engine.term, b.engine.leader_id) == (FOLLOWER, 4, None)


def test_acknowledgements_of_entries_or_messages_never_sent_do_not_count(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.tick()
    b.receive("a", AppendAck(b.engine.term, 10_000, True, 2, 0))
    assert b.engine.match_of("a") == 0, "answers a message never sent"
    b.receive("a", AppendAck(b.engine.term, 1, True, 10_000, 0))
    assert b.engine.match_of("a") == b.journal.last_index
    b.receive("stranger", AppendAck(b.engine.term, 1, True, 2, 0))


def test_a_leader_without_answers_steps_down(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.tick(0.1)
    b.acknowledge("a")
    b.tick(1.0)
    assert b.engine.state == LEADER
    b.tick(0.4)
    assert b.engine.state == FOLLOWER
    assert b.engine.leader_id is None


def test_late_rejections_do_not_set_replication_back_again(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("b", append(1, 1, 0, [(1, REGULAR + b"x" * 150) for _ in range(12)]))
    b.lead("b")
    b.take(Append)
    b.tick(0.2)
    term = b.engine.term
    heartbeat = b.take(Append, "a")[-1]
    assert isinstance(heartbeat, Append)
    b.receive("a", AppendAck(term, heartbeat.seq, False, 0, 4))
    b.tick()
    (probe,) = b.take(Append, "a")
    assert isinstance(probe, Append)
    assert probe.prev_index == 3
    # Two more rejections of messages sent before, with higher hints; they change nothing.
    b.receive("a", AppendAck(term, heartbeat.seq, False, 0, 9))
    b.receive("a", AppendAck(term, heartbeat.seq - 1, False, 0, 12))
    b.receive("a", AppendAck(term, probe.seq, True, 3 + len(probe.entries), 0))
    b.tick()
    following = [m for m in b.take(Append, "a") if isinstance(m, Append)]
    assert following[0].prev_index == 3 + len(probe.entries)
    assert len(following) > 1, "after a success the window opens"


def test_an_overtaken_message_is_not_taken_for_a_loss(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.acknowledge("a")
    with capture_logs() as logs:
        b.engine.append(REGULAR + b"x")
        b.tick()
        b.engine.append(REGULAR + b"y")
        b.tick()
        first, second = b.take(Append, "a")[-2:]
        assert isinstance(first, Append)
        assert isinstance(second, Append)
        b.receive("a", AppendAck(b.engine.term, first.seq, True, 3, 0))
        b.receive("a", AppendAck(b.engine.term, second.seq, False, 0, 3))
        assert logs == [], "the second message came first"
        b.tick(0.2)
        later = b.take(Append, "a")[-1]
        assert isinstance(later, Append)
        b.receive("a", AppendAck(b.engine.term, later.seq, False, 3, 2))
        assert logs == [], "a restarted member goes back further than it has to; it still has the entry"
        b.tick(0.2)
        later = b.take(Append, "a")[-1]
        assert isinstance(later, Append)
        b.receive("a", AppendAck(b.engine.term, later.seq, False, 2, 3))
    assert [entry["event"] for entry in logs] == ["member lost entries it had acknowledged"]


def test_an_answer_to_another_leader_does_not_count_as_a_rejection(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("b", append(1, 1, 0, entries(1, 5)))
    b.lead("b")
    seq = b.engine.want_answers()
    b.tick(0.2)
    b.take(Append)
    b.receive("a", AppendAck(b.engine.term, 0, False, 0, 0))
    assert not b.engine.answered_since("a", seq)
    b.tick(0.2)
    heartbeat = b.take(Append, "a")[-1]
    assert isinstance(heartbeat, Append)
    assert heartbeat.prev_index == b.journal.last_index, "it does not begin again at the very start"


def test_a_read_needs_answers_to_messages_sent_after_it(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.tick()
    early = b.take(Append)
    seq = b.engine.want_answers()
    for message in early:
        assert isinstance(message, Append)
        b.receive("a", AppendAck(b.engine.term, message.seq, True, 2, 0))
    assert not b.engine.quorum_since(seq)
    b.engine.send_soon(beat=True)
    b.tick()
    b.acknowledge("a")
    assert b.engine.quorum_since(seq)


def heartbeats(b: RaftBench, seconds: float) -> str:
    """The heartbeats sent to ``a`` meanwhile: ``q`` for a quiet one, ``!`` for one that it answers."""
    seen = ""
    for _ in range(round(seconds / 0.1)):
        b.tick(0.1001)
        for message in b.take(Append, "a"):
            assert isinstance(message, Append)
            seen += "q" if message.quiet else "!"
            if not message.quiet:
                b.receive("a", AppendAck(message.term, message.seq, True, b.journal.last_index, 0))
    return seen


def test_a_member_that_is_up_to_date_is_asked_for_an_answer_only_now_and_then(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    heartbeats(b, 0.5)
    assert heartbeats(b, 4.0).strip("q").split("!").count("qqq") >= 7
    assert b.engine.state == LEADER, "one answer in 0.4 s is enough"


def test_a_leader_asks_for_an_answer_at_once_if_a_read_or_change_waits_for_it(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    heartbeats(b, 0.5)
    assert heartbeats(b, 0.1) == "q"
    seq = b.engine.want_answers()
    assert heartbeats(b, 0.2) == "!q"
    assert b.engine.quorum_since(seq)
    b.engine.append(REGULAR + b"x")
    b.tick()
    (lost,) = b.take(Append, "a")
    assert isinstance(lost, Append)
    assert not lost.quiet
    assert heartbeats(b, 0.2) == "!q", "until it is known to have the entry"


def test_a_silent_member_is_asked_for_an_answer_in_every_heartbeat(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    heartbeats(b, 0.5)
    b.take(Append, "b")
    heartbeats(b, 0.5)
    assert not any(m.quiet for m in b.take(Append, "b") if isinstance(m, Append))


def test_a_learner_receives_entries_but_never_counts_towards_a_majority(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.engine.add_learner("new")
    b.tick()
    assert b.take(Append, "new")
    b.receive("new", AppendAck(b.engine.term, b.engine.want_answers(), True, b.journal.last_index, 0))
    b.tick()
    assert b.engine.commit_index == 1
    assert not b.engine.quorum_since(0)


def test_a_removed_members_acknowledgements_do_not_count(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    b.tick()
    b.acknowledge("b")
    assert b.engine.match_of("b") == 2
    b.engine.append(encode_members(members("me", "a")))
    b.engine.adopt_membership()
    assert b.engine.match_of("b") == 0
    b.receive("b", AppendAck(b.engine.term, 1, True, 3, 0))
    b.tick()
    assert b.engine.commit_index == 1


def test_an_answer_to_an_earlier_membership_does_not_count(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.lead("a")
    for _ in range(3):
        b.tick(0.2)
        b.acknowledge("a")
    (old, *_) = b.take(Append, "b")
    assert isinstance(old, Append)
    b.engine.append(encode_members(members("me", "a")))
    b.engine.adopt_membership()
    b.tick(0.2)
    b.engine.add_learner("b")
    b.receive("b", AppendAck(b.engine.term, old.seq, True, 2, 0))
    assert b.engine.match_of("b") == 0
