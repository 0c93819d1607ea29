"""A disk that was rolled back to an earlier state, and what members remember of each other."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.raft_bench import Maker, RaftBench, append, benches, confirm, entries, members

from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.raft.disk import Disk, seal
from pyswarm.manager.consensus.raft.engine import RaftEngine
from pyswarm.manager.consensus.raft.entries import NO_OP, REGULAR, SnapshotInfo, encode_members
from pyswarm.manager.consensus.raft.messages import (
    LastSeenReply,
    LastSeenRequest,
    Marks,
    MemberMark,
    Message,
    Vote,
    VoteReply,
)
from pyswarm.manager.consensus.raft.storage import open_storage
from pyswarm.manager.consensus.raft.witness import MAX_FOLDERS, MAX_STRANGERS


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Maker]:
    with benches(tmp_path) as make:
        yield make


def restarted(b: RaftBench) -> tuple[RaftEngine, list[Message]]:
    """The same node in a new process."""
    b.journal.sync()
    b.storage.close()
    b.storage = open_storage(b.engine.config, None, Disk())
    b.journal = b.storage.journal
    sent: list[Message] = []
    return RaftEngine(b.engine.config, b.storage, lambda _n, m: sent.append(m), lambda: b.now), sent


def test_a_restarted_node_does_not_vote_before_a_majority_said_what_it_had(bench: Maker) -> None:
    b = bench("me", "a", "b", "c", "d")
    engine, sent = restarted(b)
    engine.receive("a", Vote("a:2377", 3, 9, 2, True, False))
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert sent == [VoteReply(0, False, True)]
    assert engine.term == 0
    confirm(engine, sent, "a", b.now)
    b.now += 1
    engine.tick(b.now)
    sent.clear()
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert sent == [], "one of four others is no majority"
    confirm(engine, sent, "b", b.now + 1)
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert sent == [VoteReply(3, True, False)]


def test_a_node_that_restarts_just_before_its_admission_arrives_can_vote(bench: Maker) -> None:
    """The only other manager has stored the admission, and can never lead again without this vote."""
    b = bench("a")
    b.receive("a", append(3, 1, 0, entries(3, 4)))
    engine, sent = restarted(b)
    engine.tick(b.now)
    assert sent == []
    engine.receive("a", Vote("a:2377", 4, 9, 3, True, False))
    assert sent == [VoteReply(3, False, True)]
    confirm(engine, sent, "a", b.now + 1)
    engine.receive("a", Vote("a:2377", 4, 9, 3, False, False))
    assert sent == [VoteReply(4, True, False)]


def test_a_restarted_node_waits_a_moment_for_the_answers_of_all_others(bench: Maker) -> None:
    b = bench("me", "a", "b")
    engine, sent = restarted(b)
    confirm(engine, sent, "a", b.now)
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert sent == []
    b.now += 0.3
    confirm(engine, sent, "b", b.now)
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert sent == [VoteReply(3, True, False)], "all have answered"


def test_a_restarted_node_starts_no_election_before_the_others_said_what_it_had(bench: Maker) -> None:
    b = bench("me", "a", "b")
    engine, sent = restarted(b)
    for _ in range(60):
        b.now += 0.05
        engine.tick(b.now)
    assert not [m for m in sent if isinstance(m, Vote)]
    assert len([m for m in sent if isinstance(m, LastSeenRequest)]) > 4, "it keeps asking"
    b.now += 1
    confirm(engine, sent, "b", b.now)
    for _ in range(60):
        b.now += 0.05
        engine.tick(b.now)
    assert [m for m in sent if isinstance(m, Vote)]


def test_answers_to_a_question_of_an_earlier_process_do_not_count(bench: Maker) -> None:
    b = bench("me", "a", "b")
    engine, sent = restarted(b)
    engine.tick(b.now)
    question = next(m for m in sent if isinstance(m, LastSeenRequest))
    engine.receive("a", LastSeenReply(0, question.run + 1, 0, 0))
    engine.receive("a", Vote("a:2377", 3, 9, 2, False, False))
    assert engine.term == 0


@pytest.mark.parametrize(
    ("term", "index", "what"),
    [(1, 9, "it ends at entry 4, and this manager had acknowledged 9"), (7, 3, "it is at term 1, and .* term 7")],
)
def test_a_node_whose_disk_was_put_back_to_an_earlier_state_stops(
    bench: Maker, term: int, index: int, what: str
) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(1, 1, 0, entries(1, 3)))
    engine, sent = restarted(b)
    with pytest.raises(RaftStorageError, match=f"rolled back to an earlier state: {what}.*known by b"):
        confirm(engine, sent, "b", b.now, term, index)


def test_old_entries_do_not_pass_for_newer_ones_that_the_disk_lost(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(1, 1, 0, entries(1, 5)))
    engine, sent = restarted(b)
    # The leader's heartbeat overtakes the answer: the term is the newest, and the log is long enough.
    engine.receive("a", append(3, 1, 0, []))
    with pytest.raises(RaftStorageError, match=r"its entry 4 is of term 1, and this manager had .* one of term 3"):
        confirm(engine, sent, "b", b.now, term=3, index=4, entry_term=3)


@pytest.mark.parametrize(("index", "entry_term"), [(4, 1), (4, 0), (1, 9)])
def test_a_node_that_still_has_its_entries_goes_on_and_votes(bench: Maker, index: int, entry_term: int) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(1, 1, 0, entries(1, 5), commit=5))
    b.storage.snapshots.save(SnapshotInfo(3, 1, members("me", "a", "b")), b"state")
    engine, sent = restarted(b)
    confirm(engine, sent, "b", b.now, 1, index, entry_term)
    confirm(engine, sent, "a", b.now + 1)
    engine.receive("a", Vote("a:2377", 9, 99, 9, False, False))
    assert sent == [VoteReply(9, True, False)]


def test_a_restarted_node_does_not_vote_in_a_term_in_which_it_may_have_voted(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(1, 1, 0, []))
    engine, sent = restarted(b)
    engine.receive("b", append(5, 1, 0, []))
    confirm(engine, sent, "b", b.now, term=5)
    b.now += 1
    confirm(engine, sent, "a", b.now, term=5)
    sent.clear()
    # The node may have voted in term 5, and nobody would know.
    engine.receive("a", Vote("a:2377", 5, 99, 5, False, False))
    assert sent == []
    engine.receive("a", Vote("a:2377", 6, 99, 5, False, False))
    assert sent == [VoteReply(6, True, False)]


def test_members_remember_which_entry_their_leader_had_committed(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", LastSeenRequest("a:2377", 0, 1, "disk-1"))
    b.receive("a", append(3, 1, 0, entries(2, 3), commit=3))
    b.receive("a", append(3, 4, 2, [], commit=99))
    b.receive("a", LastSeenRequest("a:2377", 0, 2, "disk-1"))
    assert b.take(LastSeenReply)[-1] == LastSeenReply(3, 2, 3, 99), "what is not here yet is of a term nobody said"
    b.receive("a", append(3, 1, 0, entries(2, 3), commit=4))
    b.receive("b", LastSeenRequest("b:2377", 0, 3, "disk-2"))
    b.receive("b", append(4, 4, 2, [], commit=4))
    b.receive("b", LastSeenRequest("b:2377", 0, 4, "disk-2"))
    assert b.take(LastSeenReply)[-1] == LastSeenReply(4, 4, 4, 4, 2)


def test_a_restarted_member_is_told_again_which_folder_this_node_uses(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", LastSeenRequest("a:2377", 0, 1, "disk-1"))
    b.tick()
    question = b.take(LastSeenRequest, "a")[0]
    assert isinstance(question, LastSeenRequest)
    answer = LastSeenReply(0, question.run, 0, 0)
    b.receive("a", answer)
    b.receive("a", LastSeenRequest("a:2377", 0, 1, "disk-1"))
    b.tick(3)
    assert b.take(LastSeenRequest, "a") == [], "it was not restarted since"
    b.receive("a", LastSeenRequest("a:2377", 0, 2, "disk-1"))
    b.tick(1.5)
    assert b.take(LastSeenRequest, "a") == [question, question]
    b.receive("a", answer)
    b.tick(3)
    assert b.take(LastSeenRequest, "a") == []


def test_notes_about_other_members_in_a_newer_format_are_refused(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.storage.close()
    path = Path(b.engine.config.data_dir) / "peers"
    body = msgspec.msgpack.encode([{"b": "disk-2"}, [["b", "disk-2", 3, 14]]])
    Disk().write_beside(path, seal(b"PSWPEER3", body))
    with pytest.raises(RaftStorageError, match="peers has format 3, this release reads up to 2"):
        open_storage(b.engine.config, None, Disk())
    Disk().write_beside(path, seal(b"PSWPEER2", body))
    b.storage = open_storage(b.engine.config, None, Disk())


def test_members_remember_what_others_had_and_tell_them_after_a_restart(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", LastSeenRequest("a:2377", 0, 77, "disk-1"))
    assert b.take(LastSeenReply) == [LastSeenReply(0, 77, 0, 0)]
    b.receive("b", LastSeenRequest("b:2377", 0, 78, "disk-2"))
    b.lead("a")
    term = b.engine.term
    index, _ = b.engine.append(REGULAR + b"x")
    for _ in range(3):
        b.tick(0.2)
        b.acknowledge("a")
    b.receive("a", LastSeenRequest("a:2377", 0, 79, "disk-1"))
    assert b.take(LastSeenReply)[-1] == LastSeenReply(term, 79, term, index, term)
    b.receive("a", LastSeenRequest("a:2377", 0, 80, "another disk"))
    assert b.take(LastSeenReply) == [LastSeenReply(term, 80, 0, 0)], "a new folder has nothing to remember"
    b.tick(1.5)
    told = [m for m in b.take(Marks, "b") if isinstance(m, Marks)]
    assert MemberMark("a", "disk-1", term, index, term) in told[-1].known


def test_a_restarted_member_remembers_what_the_leader_told_it_about_others(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("b", LastSeenRequest("b:2377", 0, 1, "disk-2"))
    b.receive("a", append(3, 1, 0, []))
    b.receive("b", Marks("b:2377", 3, [MemberMark("b", "disk-2", 9, 99)]))
    b.receive("a", Marks("a:2377", 3, [MemberMark("b", "disk-2", 3, 14, 2), MemberMark("me", "disk-0", 3, 99)]))
    b.storage.witness.save(b.now + 20)
    engine, sent = restarted(b)
    engine.receive("b", LastSeenRequest("b:2377", 0, 2, "disk-2"))
    assert sent == [LastSeenReply(3, 2, 3, 14, 2)], "from the leader only, and not of oneself"


def test_a_new_member_is_remembered_even_if_its_question_came_before_its_admission(bench: Maker) -> None:
    b = bench("me", "a")
    b.receive("b", LastSeenRequest("b:2377", 0, 1, "disk-2"))
    b.receive("a", append(3, 1, 0, [(3, encode_members(members("me", "a", "b")))], commit=2))
    b.lead("a")
    for _ in range(3):
        b.tick(0.2)
        b.acknowledge("a")
        b.acknowledge("b")
    b.take(LastSeenReply)
    b.receive("b", LastSeenRequest("b:2377", 0, 2, "disk-2"))
    assert b.take(LastSeenReply) == [LastSeenReply(b.engine.term, 2, b.engine.term, 3, b.engine.term)]


def test_the_notes_about_a_member_are_kept_while_its_removal_is_not_committed(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("b", LastSeenRequest("b:2377", 0, 1, "disk-2"))
    b.receive("a", append(3, 1, 0, []))
    b.receive("a", Marks("a:2377", 3, [MemberMark("b", "disk-2", 3, 14)]))
    b.receive("a", append(3, 1, 0, [(3, encode_members(members("me", "a")))]))
    b.receive("c", append(4, 1, 0, [(4, NO_OP)]))
    assert [m.node_id for m in b.engine.members] == ["me", "a", "b"]
    b.take(LastSeenReply)
    b.receive("b", LastSeenRequest("b:2377", 0, 2, "disk-2"))
    assert b.take(LastSeenReply) == [LastSeenReply(4, 2, 3, 14)]


def marks(b: RaftBench, sender: str, known: list[MemberMark]) -> None:
    b.receive(sender, Marks(f"{sender}:2377", b.engine.term, known))


def follower(make: Maker) -> RaftBench:
    b = make("me", "a", "b")
    b.receive("a", append(1, 1, 0, entries(1, 2), commit=3))
    return b


def test_only_the_latest_folders_of_each_node_are_remembered(bench: Maker) -> None:
    b = follower(bench)
    b.receive("b", LastSeenRequest("b:2377", 0, 1, "running"))
    for n in range(1, 4 * MAX_FOLDERS):
        marks(b, "a", [MemberMark("b", f"disk-{n}", 1, n)])
    witness = b.storage.witness
    assert len([k for k in witness.known() if k.node_id == "b"]) == MAX_FOLDERS + 1
    assert witness.recall("b", f"disk-{4 * MAX_FOLDERS - 1}").index == 4 * MAX_FOLDERS - 1
    assert witness.recall("b", "disk-1").index == 0
    assert any(k.folder_id == "running" for k in witness.known())
    marks(b, "a", [MemberMark("b", "disk-1", 1, 1)])
    assert witness.recall("b", "disk-1").index == 0, "what others still know of an old one comes back"


def test_only_a_limited_number_of_former_members_is_remembered(bench: Maker) -> None:
    b = follower(bench)
    marks(b, "a", [MemberMark("a", "d", 1, 1), MemberMark("b", "d", 1, 1)])
    marks(b, "a", [MemberMark(f"gone-{n}", "d", 1, 2 + n) for n in range(3 * MAX_STRANGERS)])
    b.receive("soon", LastSeenRequest("soon:2377", 0, 1, "d"))
    marks(b, "a", [])
    known = [k.node_id for k in b.storage.witness.known()]
    assert len(known) == 2 + MAX_STRANGERS + 1
    assert {"a", "b", "soon", f"gone-{3 * MAX_STRANGERS - 1}"} <= set(known)
    assert "gone-0" not in known


def test_former_members_are_forgotten_only_after_their_removal_is_committed(bench: Maker) -> None:
    b = follower(bench)
    marks(b, "a", [MemberMark("b", "d", 1, 1)])
    removal = (1, encode_members(members("me", "a")))
    b.receive("a", append(1, 3, 1, [removal], commit=3, seq=2))
    marks(b, "a", [MemberMark(f"gone-{n}", "d", 1, 2 + n) for n in range(3 * MAX_STRANGERS)])
    assert b.storage.witness.recall("b", "d").index == 1
    b.receive("a", append(1, 4, 1, entries(1, 1), commit=5, seq=3))
    marks(b, "a", [])
    assert b.storage.witness.recall("b", "d").index == 0


def test_entries_that_are_not_committed_are_not_remembered(bench: Maker) -> None:
    b = bench("me", "a", "b", "c", "d")
    b.receive("a", LastSeenRequest("a:2377", 0, 1, "disk-1"))
    b.lead("a", "b")
    b.engine.append(REGULAR + b"x")
    for _ in range(3):
        b.tick(0.2)
        b.acknowledge("a")
    assert b.engine.match_of("a") == 3
    b.take(LastSeenReply)
    b.receive("a", LastSeenRequest("a:2377", 0, 2, "disk-1"))
    assert b.take(LastSeenReply) == [LastSeenReply(b.engine.term, 2, b.engine.term, 1)], (
        "two of five have it: not committed"
    )
