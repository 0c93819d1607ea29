"""Linearizable reads: many at the same time cost no more messages than one."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.raft_cluster import RaftCluster

from pyswarm.manager.consensus.raft.messages import Append

READERS = 300


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[RaftCluster]:
    """A cluster with such rare heartbeats that every message seen was sent for a reader."""
    slow = RaftCluster(tmp_path, heartbeat_s=2.0, election_min_s=7.0, election_max_s=9.0, quorum_timeout_s=8.0)
    yield slow
    await slow.close()
    assert slow.failures == {}


async def test_concurrent_reads_share_one_round_of_messages(cluster: RaftCluster) -> None:
    leader = await cluster.form("a", "b", "c")
    await leader.propose(b"one")
    await cluster.settled()
    cluster.network.record = True
    one = await leader.read_barrier()
    alone = rounds(cluster)
    assert 1 <= alone <= 3
    answers = await asyncio.gather(*(leader.read_barrier() for _ in range(READERS)))
    assert set(answers) == {one}
    # The first reader's round may already be on its way when the others come: more than one, but only a handful.
    assert rounds(cluster) - alone <= 5


def rounds(cluster: RaftCluster) -> int:
    """How many messages the leader sent to the member that got the most."""
    sent = [to for sender, to, message in cluster.network.seen if sender == "a" and isinstance(message, Append)]
    return max(sent.count(to) for to in ("b", "c"))
