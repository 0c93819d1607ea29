"""Members of a cluster of whole nodes join, leave, change their address and hand over the leadership."""

import asyncio

import pytest
from support import raft_cluster
from support.deadline import Deadline
from support.raft_cluster import RaftCluster, eventually

from pyswarm.common.errors import NotLeader, OutcomeUnknown, Unavailable

cluster = raft_cluster.cluster


async def test_members_leave_and_come_back(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    left = await leader.remove_member("c", 5.0)
    assert [m.node_id for m in left] == ["a", "b"]
    gone = cluster.nodes["c"]
    await eventually(lambda: [m.node_id for m in gone.members] == ["a", "b"], what="the removed node learns of it")
    sender = cluster.nodes["a"]._sender
    await eventually(lambda: "c" in sender.forgotten, what="the connection is closed")  # type: ignore[attr-defined]
    term = leader.term
    assert await leader.remove_member("c", 5.0) == left, "asking again changes nothing"
    await cluster.stop("b")
    with pytest.raises(OutcomeUnknown):
        await leader.propose(b"c does not count any more", timeout_s=3.0)
    await cluster.start("b")
    leader = await cluster.new_leader()
    assert leader.term > term
    members = await leader.add_member(cluster.member("c"), 5.0)
    assert [m.node_id for m in members] == ["a", "b", "c"]
    await cluster.write(b"again")
    await cluster.settled()
    assert cluster.ledgers["c"].commands[-1] == b"again"


async def test_a_member_that_cannot_be_reached_never_counts(cluster: RaftCluster) -> None:
    leader = await cluster.form("a")
    with pytest.raises(Unavailable, match="did not catch up"):
        await leader.add_member(cluster.member("ghost"), 0.3)
    assert [m.node_id for m in leader.members] == ["a"]
    assert await leader.propose(b"still works") == b"applied still works"


async def test_members_that_join_at_the_same_time_are_all_added(cluster: RaftCluster) -> None:
    leader = await cluster.form("a")
    names = ["b", "c", "d", "e"]
    for name in names:
        await cluster.start(name, ["a"])
    await asyncio.gather(*(leader.add_member(cluster.member(n), 10.0) for n in names))
    assert {m.node_id for m in leader.members} == {"a", *names}
    await cluster.write(b"five")
    await cluster.settled()


async def test_an_address_may_change_and_adding_twice_changes_nothing(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b")
    commit = leader.commit_index
    await leader.add_member(cluster.member("b"), 5.0)
    assert leader.commit_index == commit
    moved = type(cluster.member("b"))("b", "elsewhere:2377")
    assert moved in await leader.add_member(moved, 5.0)
    assert len(leader.members) == 2


async def test_the_leader_hands_over_before_it_leaves(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    await cluster.settled()
    deadline = Deadline(1.0)
    with pytest.raises(NotLeader):
        await leader.remove_member("a", 5.0)
    successor = await cluster.new_leader(without="a")
    assert not deadline.is_over
    assert [m.node_id for m in await successor.remove_member("a", 5.0)] == ["b", "c"]
    await eventually(lambda: len(cluster.nodes["a"].members) == 2)
    await cluster.write(b"without a")


async def test_handing_over_is_fast_and_loses_nothing(cluster: RaftCluster) -> None:
    await cluster.form("a", "b", "c")
    for n in range(3):
        old = cluster.leader()
        deadline = Deadline(1.0)
        await old.transfer_leadership(5.0)
        await cluster.write(b"%d" % n)
        assert not deadline.is_over
        assert cluster.leader() is not old
    await cluster.settled()
    assert cluster.ledgers["a"].commands == [b"0", b"1", b"2"]
