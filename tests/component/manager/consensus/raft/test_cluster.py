"""Whole nodes over a network that can be cut: threads, journals and loop as in production."""

import asyncio
import time
from pathlib import Path

import pytest
from support import raft_cluster
from support.deadline import Deadline
from support.raft_cluster import RaftCluster, eventually

from pyswarm.common.errors import (
    InvalidArgument,
    NewerRelease,
    NotLeader,
    OutcomeUnknown,
    PyswarmError,
    Unavailable,
)
from pyswarm.manager.consensus.raft.messages import Append, Message, SnapshotChunk, encode

cluster = raft_cluster.cluster


async def test_one_node_leads_at_once_also_after_a_restart(cluster: RaftCluster) -> None:
    deadline = Deadline(1.0)
    node = await cluster.start("a", ["a"])
    await eventually(lambda: node.is_leader, 1.0)
    assert not deadline.is_over
    assert await node.propose(b"one") == b"applied one"
    assert await node.read_barrier() >= 3
    term = node.term
    await cluster.stop("a")
    deadline = Deadline(1.0)
    node = await cluster.start("a")
    await eventually(lambda: node.is_leader, 1.0)
    assert not deadline.is_over
    assert cluster.ledgers["a"].commands == [b"one"]
    assert node.term > term
    assert cluster.leaderships == [("a", True, term), ("a", False, term), ("a", True, node.term)]


async def test_members_join_and_all_apply_the_same(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    assert [m.node_id for m in leader.members] == ["a", "b", "c"]
    results = await asyncio.gather(*(leader.propose(b"%d" % n) for n in range(300)))
    assert results == [b"applied %d" % n for n in range(300)]
    await cluster.settled()
    assert cluster.ledgers["c"].commands == [b"%d" % n for n in range(300)]
    for name in ("b", "c"):
        node = cluster.nodes[name]
        assert not node.is_leader
        assert node.leader == cluster.member("a")
        with pytest.raises(NotLeader) as caught:
            await node.propose(b"x")
        assert (caught.value.leader_addr, caught.value.leader_id) == ("a:2377", "a")
        with pytest.raises(NotLeader):
            await node.read_barrier()


async def test_a_new_leader_is_elected_when_the_old_one_stops_and_nothing_is_lost(cluster: RaftCluster) -> None:
    await cluster.form("a", "b", "c")
    for n in range(20):
        await cluster.write(b"%d" % n)
    await cluster.stop("a")
    deadline = Deadline(2 * cluster.settings["election_max_s"] + 0.5)  # the first election may be a draw
    leader = await cluster.new_leader()
    await leader.propose(b"after")
    assert not deadline.is_over
    await cluster.start("a")
    await cluster.settled()
    assert cluster.ledgers["a"].commands == [*(b"%d" % n for n in range(20)), b"after"]


async def test_every_node_is_notified_of_a_new_leader(cluster: RaftCluster) -> None:
    await cluster.form("a", "b", "c")
    await cluster.settled()
    known: dict[str, list[str]] = {name: [] for name in ("b", "c")}
    for name, seen in known.items():
        node = cluster.nodes[name]
        node.on_leader(lambda node=node, seen=seen: seen.append(node.leader.node_id if node.leader else ""))  # type: ignore[misc]
    await cluster.stop("a")
    leader = cluster.name_of(await cluster.new_leader())
    await eventually(lambda: all(seen and seen[-1] == leader for seen in known.values()), what="both know")


async def test_a_full_restart_keeps_everything(cluster: RaftCluster) -> None:
    await cluster.form("a", "b", "c")
    await asyncio.gather(*(cluster.write(b"%d" % n) for n in range(100)))
    before = list(cluster.ledgers["a"].entries)
    await cluster.close()
    for name in ("a", "b", "c"):
        await cluster.start(name)
    leader = await cluster.new_leader()
    assert await leader.read_barrier() >= before[-1][0]
    await cluster.settled()
    assert cluster.ledgers["b"].entries == before
    assert [m.node_id for m in leader.members] == ["a", "b", "c"]


async def test_a_cut_off_leader_acknowledges_nothing_and_steps_down(cluster: RaftCluster) -> None:
    old = await cluster.form("a", "b", "c")
    await cluster.write(b"before")
    cluster.network.isolate("a")
    deadline = Deadline(2 * cluster.settings["quorum_timeout_s"] + 0.3)
    with pytest.raises(OutcomeUnknown):
        await old.propose(b"lost")
    assert not deadline.is_over
    assert not old.is_leader
    with pytest.raises(NotLeader):
        await old.read_barrier()
    leader = await cluster.new_leader(without="a")
    await leader.propose(b"kept")
    cluster.network.heal()
    await cluster.settled()
    assert cluster.ledgers["a"].commands == [b"before", b"kept"]


async def test_a_cut_off_leader_answers_no_reader(cluster: RaftCluster) -> None:
    old = await cluster.form("a", "b", "c")
    await cluster.settled()
    cluster.network.isolate("a")
    with pytest.raises((NotLeader, Unavailable)):
        await old.read_barrier(timeout_s=2.0)


async def test_a_cut_off_follower_does_not_disturb_when_it_returns(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    await cluster.settled()
    term = leader.term
    cluster.network.isolate("c")
    # Long enough for several of its election timeouts; the others keep working.
    until = time.monotonic() + 1.5
    while time.monotonic() < until:
        await leader.propose(b"meanwhile")
        await asyncio.sleep(0.05)
    cluster.network.heal()
    await cluster.settled()
    assert leader.is_leader
    assert (leader.term, cluster.nodes["c"].term) == (term, term)


async def test_without_a_majority_writes_fail_within_their_time_limit(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    await cluster.stop("b")
    await cluster.stop("c")
    with pytest.raises(OutcomeUnknown):
        await leader.propose(b"x", timeout_s=3.0)
    await eventually(lambda: not leader.is_leader)
    with pytest.raises(NotLeader) as caught:
        await leader.propose(b"y")
    assert caught.value.leader_addr == ""


async def test_replayed_old_appends_truncate_nothing(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    cluster.network.record = True
    for n in range(30):
        await leader.propose(b"%d" % n)
    await cluster.settled()
    cluster.network.record = False
    old = [(s, t, m) for s, t, m in cluster.network.seen if isinstance(m, Append)]
    for sender, to, message in reversed(old):
        cluster.network.carry(sender, to, encode(message))
    await leader.propose(b"end")
    await cluster.settled()
    assert cluster.ledgers["b"].commands[-1] == b"end"
    assert len(cluster.ledgers["b"].commands) == 31


async def test_loss_repetition_and_delay_do_no_harm(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    kept: list[tuple[str, str, Message]] = []
    count = 0

    def lossy(sender: str, to: str, message: Message) -> Message | None:
        nonlocal count
        count += 1
        if count % 5 == 0:
            return None
        if count % 7 == 0:
            kept.append((sender, to, message))
            return None
        if count % 11 == 0 and kept:
            late = kept.pop(0)
            if (late[0], late[1]) == (sender, to):
                return late[2]
        return message

    cluster.network.filter = lossy
    for n in range(60):
        await cluster.write(b"%d" % n)
    cluster.network.filter = None
    await cluster.settled()
    assert leader is not None
    assert set(cluster.ledgers["c"].commands) == {b"%d" % n for n in range(60)}


async def test_a_member_far_behind_is_caught_up_by_a_snapshot(tmp_path: Path) -> None:
    cluster = RaftCluster(
        tmp_path, snapshot_every_entries=200, trailing_entries=20, snapshot_chunk_bytes=1000, segment_bytes=20_000
    )
    try:
        await cluster.form("a", "b", "c")
        cluster.network.isolate("c")
        for n in range(5):
            await asyncio.gather(*(cluster.write(b"%d-%d-" % (n, i) + b"x" * 50) for i in range(200)))
        leader = cluster.nodes["a"]
        await eventually(lambda: not (tmp_path / "a" / "journal-0000000001.log").exists(), what="compaction")
        dropped = 0

        def lossy(_sender: str, to: str, message: Message) -> Message | None:
            nonlocal dropped
            if isinstance(message, SnapshotChunk) and message.offset == 8000 and dropped == 0:
                dropped += 1
                return None
            return message

        cluster.network.filter = lossy
        cluster.network.heal()
        await cluster.settled()
        assert dropped == 1
        assert cluster.ledgers["c"].restored == 1
        assert len(cluster.ledgers["c"].commands) == 1000
        await leader.propose(b"after")
        await cluster.settled()
        # The member also restarts from the snapshot.
        await cluster.stop("c")
        await cluster.start("c")
        await cluster.settled()
        assert cluster.ledgers["c"].commands[-1] == b"after"
        assert [m.node_id for m in cluster.nodes["c"].members] == ["a", "b", "c"]
        assert cluster.network.largest < 1024 * 1024
        assert cluster.failures == {}
    finally:
        await cluster.close()


async def test_a_follower_with_many_uncommitted_entries_catches_up(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path, append_batch_bytes=2000)
    try:
        old = await cluster.form("a", "b", "c")
        await cluster.settled()
        cluster.network.isolate("a")
        dead = [asyncio.ensure_future(old.propose(b"dead" + b"x" * 200)) for _ in range(100)]
        leader = await cluster.new_leader(without="a")
        await asyncio.gather(*(leader.propose(b"%d" % n + b"x" * 200) for n in range(200)))
        assert all(isinstance(e, OutcomeUnknown) for e in await asyncio.gather(*dead, return_exceptions=True))
        cluster.network.heal()
        await cluster.settled()
        assert not any(c.startswith(b"dead") for c in cluster.ledgers["a"].commands)
    finally:
        await cluster.close()


async def test_an_entry_that_cannot_be_applied_does_not_stop_the_cluster(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    with pytest.raises(PyswarmError, match="could not be applied"):
        await leader.propose(b"raise")
    assert await leader.propose(b"next") == b"applied next"
    await cluster.settled()
    assert cluster.ledgers["b"].commands == [b"next"]


async def test_a_member_too_old_for_an_entry_stops_until_it_is_upgraded(
    cluster: RaftCluster,
) -> None:
    leader = await cluster.form("a", "b", "c")
    await leader.propose(b"before")
    cluster.ledgers["b"].newer = b"newer"
    await asyncio.gather(*(leader.propose(command) for command in (b"newer", b"after")))
    await eventually(lambda: "b" in cluster.failures)
    assert isinstance(cluster.failures.pop("b"), NewerRelease)
    await leader.propose(b"later")
    assert cluster.ledgers["b"].commands == [b"before"]
    await cluster.stop("b")
    await cluster.start("b")
    await cluster.settled()
    assert cluster.ledgers["b"].commands == [b"before", b"newer", b"after", b"later"]
    assert len(leader.members) == 3


async def test_a_new_leader_is_announced_only_once_its_state_is_current(cluster: RaftCluster) -> None:
    seen: list[tuple[bool, int]] = []
    await cluster.form("a", "b", "c")
    for n in range(50):
        await cluster.write(b"%d" % n)
    for name in ("b", "c"):
        ledger, node = cluster.ledgers[name], cluster.nodes[name]
        node.on_leadership(lambda leads, _t, ledger=ledger: seen.append((leads, len(ledger.commands))))  # type: ignore[misc]
    await cluster.stop("a")
    await cluster.new_leader()
    assert seen == [(True, 50)]


async def test_too_large_a_change_is_refused(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b")
    big = b"x" * (2 * 1024 * 1024)
    assert await leader.propose(big) == b"applied " + big
    with pytest.raises(InvalidArgument, match="at most"):
        await leader.propose(big + b"x")


async def test_noise_from_the_network_is_dropped(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b")
    for noise in (b"", b"\x01", b"\x80\x04N.", b"\x01" + b"\xff" * 100):
        leader.deliver("b", noise)
    assert await leader.propose(b"fine") == b"applied fine"


async def test_callers_that_wait_when_a_node_stops_get_an_error(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    cluster.network.isolate("a")
    waiting = [asyncio.ensure_future(leader.propose(b"x")), asyncio.ensure_future(leader.read_barrier())]
    await asyncio.sleep(0)
    await cluster.stop("a")
    results = await asyncio.gather(*waiting, return_exceptions=True)
    assert all(isinstance(r, PyswarmError) for r in results)
    with pytest.raises(Unavailable, match="stopping"):
        await leader.propose(b"x")
