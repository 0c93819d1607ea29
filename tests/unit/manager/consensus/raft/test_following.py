"""Which entries and snapshots of a leader a follower accepts, one message at a time."""

import pickle
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.raft_bench import Maker, append, benches, entries, members

from pyswarm.manager.consensus.raft import RaftInvariantError
from pyswarm.manager.consensus.raft.entries import MEMBERSHIP, NO_OP, SnapshotInfo, encode_members
from pyswarm.manager.consensus.raft.messages import (
    AppendAck,
    SnapshotAck,
    SnapshotChunk,
)
from pyswarm.manager.consensus.raft.snapshots import encode_snapshot


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Maker]:
    with benches(tmp_path) as make:
        yield make


def test_a_replayed_append_truncates_nothing_and_commits_nothing_new(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(3, 1, 0, entries(3, 6), commit=6))
    b.tick()
    assert (b.journal.last_index, b.engine.commit_index) == (7, 6)
    b.take(AppendAck)
    b.receive("a", append(3, 1, 0, entries(3, 2), commit=3, seq=2))  # late, shorter
    assert (b.journal.last_index, b.engine.commit_index) == (7, 6)
    assert b.take(AppendAck) == [AppendAck(3, 2, True, 3, 0)]
    b.receive("a", append(3, 3, 3, [], commit=7, seq=3))  # a heartbeat that proves only entry 3
    assert (b.journal.last_index, b.engine.commit_index) == (7, 6)
    assert b.take(AppendAck) == [AppendAck(3, 3, True, 3, 0)]


def test_a_heartbeat_that_asks_for_no_answer_is_answered_only_to_refuse_it(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(3, 1, 0, entries(3, 6)))
    b.take(AppendAck)
    b.receive("a", replace(append(3, 7, 3, [], commit=7, seq=2), quiet=True))
    assert (b.engine.commit_index, b.take(AppendAck)) == (7, [])
    b.receive("a", replace(append(3, 8, 3, [], seq=3), quiet=True))
    assert b.take(AppendAck) == [AppendAck(3, 3, False, 7, 8)]
    b.receive("b", replace(append(2, 7, 3, [], seq=4), quiet=True))
    assert b.take(AppendAck) == [AppendAck(3, 0, False, 0, 0)], "an old leader learns that there is another"


def test_a_heartbeat_commits_only_entries_that_are_known_to_match(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 5)))
    b.receive("b", append(3, 3, 2, [], commit=6))  # the new leader has other entries after 3
    assert b.engine.commit_index == 3
    b.receive("b", append(3, 3, 2, entries(3, 1), commit=4))
    assert (b.journal.last_index, b.journal.last_term, b.engine.commit_index) == (4, 3, 4)


def test_only_a_conflict_truncates_and_never_below_the_commit(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 5), commit=4))
    b.receive("b", append(3, 2, 2, [*entries(2, 2), (3, NO_OP)], commit=4))
    assert [b.journal.term_at(i) for i in range(2, b.journal.last_index + 1)] == [2, 2, 2, 3]
    with pytest.raises(RaftInvariantError, match="diverged"):
        b.receive("c", append(4, 2, 2, [(4, NO_OP)]))


def test_a_rejection_names_the_entry_from_which_to_go_on(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 3)))
    b.take(AppendAck)
    b.receive("a", append(2, 40, 2, [], seq=2))
    assert b.take(AppendAck) == [AppendAck(2, 2, False, 4, 5)]
    b.receive("b", append(5, 4, 4, [], seq=3))  # the whole term 2 is passed over at once
    assert b.take(AppendAck) == [AppendAck(5, 3, False, 4, 2)]
    assert b.journal.last_index == 4


def test_a_leader_of_an_old_term_is_refused_and_told_the_new_term(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(5, 1, 0, entries(5, 1)))
    b.take(AppendAck)
    b.receive("b", append(4, 1, 0, entries(4, 3), seq=8))
    # The answer repeats no number: another message of this term may have the same, and would seem answered.
    assert b.take(AppendAck) == [AppendAck(5, 0, False, 0, 0)]
    assert (b.journal.last_term, b.engine.leader_id) == (5, "a")
    b.receive("b", SnapshotChunk("b:2377", 4, 100, 4, 10, 0, b"x" * 10))
    assert b.take(SnapshotAck) == []


def test_a_membership_change_applies_while_its_entry_is_in_the_log(bench: Maker) -> None:
    b = bench("me", "a", "b")
    more = encode_members(members("me", "a", "b", "c"))
    b.receive("a", append(2, 1, 0, [(2, NO_OP), (2, more)]))
    assert [m.node_id for m in b.engine.members] == ["me", "a", "b", "c"]
    b.receive("b", append(3, 2, 2, [(3, NO_OP)]))
    assert [m.node_id for m in b.engine.members] == ["me", "a", "b"]
    assert b.engine.take_departed() == ["c"]


def test_a_pickled_membership_entry_is_never_loaded(bench: Maker) -> None:
    b = bench("me", "a", "b")
    evil = MEMBERSHIP + b"\x80\x04cos\nsystem\n(S'true'\ntR."
    with pytest.raises(msgspec.DecodeError):
        b.receive("a", append(2, 1, 0, [(2, evil)]))
    assert b.engine._SyncObj__parseChangeClusterRequest(MEMBERSHIP + pickle.dumps("loaded")) is None


def chunks(snapshot: SnapshotInfo, term: int, data: bytes = b"state") -> list[SnapshotChunk]:
    content = encode_snapshot(snapshot, data)
    return [
        SnapshotChunk("a:2377", term, snapshot.index, snapshot.term, len(content), at, content[at : at + 16])
        for at in range(0, len(content), 16)
    ]


def test_snapshot_pieces_commit_nothing_until_all_are_verified(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 5)))  # entries that were never committed
    pieces = chunks(SnapshotInfo(4, 3, members("me", "a", "b")), term=4)
    for piece in pieces[:-1]:
        b.receive("a", piece)
        b.tick()
        assert b.engine.commit_index == 1
        assert b.engine.take_committed() == []
    b.receive("a", pieces[-1])
    assert (b.engine.commit_index, b.journal.base_index, b.journal.last_index) == (4, 4, 4)
    assert [s.index for s, _ in b.engine.take_installed()] == [4]
    assert b.take(SnapshotAck)[-1] == SnapshotAck(4, 4, pieces[0].size, True)


def test_an_old_snapshot_never_replaces_newer_state(bench: Maker) -> None:
    b = bench("me", "a", "b")
    b.receive("a", append(2, 1, 0, entries(2, 9), commit=9))
    b.tick()
    for piece in chunks(SnapshotInfo(5, 2, members("me", "a")), term=2):
        b.receive("a", piece)
    assert (b.engine.commit_index, b.journal.last_index) == (9, 10)
    assert b.engine.take_installed() == []
    assert b.engine.members == members("me", "a", "b")


def test_a_damaged_snapshot_is_asked_for_again(bench: Maker) -> None:
    b = bench("me", "a", "b")
    pieces = chunks(SnapshotInfo(50, 3, members("me", "a", "b")), term=4)
    broken = SnapshotChunk("a:2377", 4, 50, 3, pieces[-1].size, pieces[-1].offset, b"\0" * len(pieces[-1].data))
    for piece in [*pieces[:-1], broken]:
        b.receive("a", piece)
    assert b.take(SnapshotAck)[-1] == SnapshotAck(4, 50, 0, False)
    assert b.engine.commit_index == 1
    for piece in pieces:
        b.receive("a", piece)
    assert b.engine.commit_index == 50
