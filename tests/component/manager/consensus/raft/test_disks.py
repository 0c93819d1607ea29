"""Whole nodes with disks that are full, broken or damaged, and nodes whose processes are killed."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path

import pytest
from support import raft_cluster
from support.deadline import Deadline
from support.raft_cluster import RaftCluster, eventually

from pyswarm.common.errors import OutcomeUnknown, Unavailable
from pyswarm.common.nodes.ballast import fill_ballast
from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.raft.disk import Disk

pytestmark = pytest.mark.slow

cluster = raft_cluster.cluster


async def test_a_damaged_journal_stops_the_start(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    await cluster.form("a")
    for n in range(10):
        await cluster.write(b"%d" % n)
    await cluster.close()
    path = next((tmp_path / "a").glob("journal-*.log"))
    data = bytearray(path.read_bytes())
    data[80] ^= 1
    path.write_bytes(data)
    for _ in range(2):
        with pytest.raises(RaftStorageError, match="corrupt"):
            await cluster.start("a")


class FaultyDisk(Disk):
    """Fails when told to."""

    error: int | None = None

    def write(self, fd: int, data: bytes, offset: int) -> None:
        if self.error is not None:
            raise OSError(self.error, os.strerror(self.error))
        super().write(fd, data, offset)


async def test_a_leader_without_space_is_replaced_and_comes_back(cluster: RaftCluster) -> None:
    disk = FaultyDisk()
    first = await cluster.start("a", ["a"], disk)
    await eventually(lambda: first.is_leader)
    await cluster.join("b")
    await cluster.join("c")
    await cluster.write(b"before")
    disk.error = errno.ENOSPC
    lost = asyncio.ensure_future(first.propose(b"no space", timeout_s=2.0))
    leader = await cluster.new_leader(without="a")
    await leader.propose(b"meanwhile")
    with pytest.raises(OutcomeUnknown):
        await lost
    disk.error = None
    await cluster.settled()
    # The entry was sent before the leader knew that its disk is full, so it may be stored, as its caller was told.
    stored = [command for command in cluster.ledgers["a"].commands if command != b"no space"]
    assert stored == [b"before", b"meanwhile"]
    assert cluster.ledgers["a"].commands == cluster.ledgers["b"].commands
    assert not first.is_leader


class HangingDisk(Disk):
    """A disk whose syncs take a while, and do not return while ``answers`` is not set."""

    def __init__(self, sync_s: float) -> None:
        self._sync_s = sync_s
        self.answers = threading.Event()
        self.answers.set()

    def sync(self, fd: int) -> None:
        time.sleep(self._sync_s)
        self.answers.wait()
        super().sync(fd)


@pytest.mark.parametrize("sync_s", [0.0, 0.004], ids=["quick", "spinning"])
async def test_a_leader_whose_disk_hangs_gives_up_its_lead_when_another_is_elected(
    cluster: RaftCluster, sync_s: float
) -> None:
    disk = HangingDisk(sync_s)
    first = await cluster.start("a", ["a"], disk)
    try:
        await eventually(lambda: first.is_leader)
        await cluster.join("b")
        await cluster.join("c")
        await cluster.write(b"before")
        await cluster.settled()  # the next sync is the one of what is proposed then
        disk.answers.clear()
        waiting = asyncio.ensure_future(first.propose(b"hangs", timeout_s=60.0))
        leader = await cluster.new_leader(without="a")
        await eventually(lambda: not first.is_leader, what="the old leader gives up")
        with pytest.raises(OutcomeUnknown, match="it may still happen: the disk of this manager hangs"):
            await waiting
        await leader.propose(b"meanwhile")
    finally:
        disk.answers.set()
    await cluster.settled()
    assert first.trouble == ""
    assert [leads for name, leads, _ in cluster.leaderships if name == "a"] == [True, False]


async def test_a_leader_whose_disk_hangs_gives_up_its_lead_while_it_stops(cluster: RaftCluster) -> None:
    disk = HangingDisk(0.0)
    first = await cluster.start("a", ["a"], disk)
    await eventually(lambda: first.is_leader)
    await cluster.join("b")
    await cluster.settled()
    disk.answers.clear()
    try:
        with pytest.raises(OutcomeUnknown):
            await first.propose(b"hangs", timeout_s=0.05)
        stopping = asyncio.ensure_future(first.stop())
        await eventually(lambda: not first.is_leader, what="the leader gives up")
    finally:
        disk.answers.set()
    await stopping


async def test_the_only_manager_says_that_its_disk_hangs(
    cluster: RaftCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.manager.consensus.raft.node._HANG_REPORT_S", 1.5)
    disk = HangingDisk(0.0)
    only = await cluster.start("a", ["a"], disk)
    try:
        await eventually(lambda: only.is_leader)
        await cluster.write(b"before")
        disk.answers.clear()
        with pytest.raises(OutcomeUnknown, match="the disk of this manager hangs"):
            await only.propose(b"hangs", timeout_s=60.0)
    finally:
        disk.answers.set()
    await eventually(lambda: not only.trouble)
    await cluster.write(b"after")


async def test_a_broken_disk_stops_the_node_and_says_so(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    disk = FaultyDisk()
    node = await cluster.start("a", ["a"], disk)
    try:
        await eventually(lambda: node.is_leader)
        disk.error = errno.EIO
        with pytest.raises(OutcomeUnknown):
            await node.propose(b"x")
        await eventually(lambda: "a" in cluster.failures)
        assert isinstance(cluster.failures["a"], RaftStorageError)
        assert not node.is_leader
        with pytest.raises(Unavailable, match="cannot write"):
            await node.propose(b"y")
    finally:
        await cluster.close()


async def test_a_snapshot_is_made_after_a_certain_number_of_bytes(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path, snapshot_every_bytes=50_000, trailing_bytes=5_000, segment_bytes=20_000)
    try:
        await cluster.form("a")
        for n in range(100):
            await cluster.write(b"%d" % n + b"x" * 1000)
        await eventually(lambda: not (tmp_path / "a" / "journal-0000000001.log").exists(), what="compaction")
    finally:
        await cluster.close()


WRITER = textwrap.dedent(
    """
    import asyncio, sys
    from pathlib import Path
    sys.path.insert(0, sys.argv[2])
    from support.raft_cluster import RaftCluster, eventually

    async def main() -> None:
        limits = {"snapshot_every_entries": 100, "trailing_entries": 10, "segment_bytes": 4000}
        cluster = RaftCluster(Path(sys.argv[1]), **limits)
        fresh = not (Path(sys.argv[1]) / "a" / "meta").exists()
        node = await cluster.start("a", ["a"] if fresh else None)
        await eventually(lambda: node.is_leader)
        number = len(cluster.ledgers["a"].commands)
        print("has", *(c.decode() for c in cluster.ledgers["a"].commands), flush=True)

        async def write() -> None:
            nonlocal number
            while True:
                mine, number = number, number + 1
                await node.propose(str(mine).encode() + b"-" + b"x" * 20)
                print("ok", mine, flush=True)

        await asyncio.gather(*(write() for _ in range(8)))

    asyncio.run(main())
    """
)


async def test_kill_9_loses_nothing_that_was_acknowledged(tmp_path: Path) -> None:
    support = str(Path(__file__).parents[4])
    acknowledged: set[str] = set()
    for kills in range(4):
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", WRITER, str(tmp_path), support, stdout=subprocess.PIPE, limit=1 << 24
        )
        assert process.stdout is not None
        try:
            first = (await asyncio.wait_for(process.stdout.readline(), 20)).decode().split()
            assert first[0] == "has"
            stored = {c.split("-")[0] for c in first[1:]}
            assert acknowledged <= stored, f"lost {sorted(acknowledged - stored)[:5]} after {kills} kills"
            for _ in range(150 + 37 * kills):
                line = (await asyncio.wait_for(process.stdout.readline(), 20)).decode().split()
                acknowledged.add(line[1])
        finally:
            process.send_signal(signal.SIGKILL)
            # The process printed each write after it was acknowledged.
            rest = (await process.stdout.read()).decode().splitlines()
            await process.wait()
        acknowledged |= {line.split()[1] for line in rest if line.startswith("ok ") and len(line.split()) == 2}


async def test_a_leader_with_a_full_disk_refuses_writes_and_leads_again_with_space(
    tmp_path: Path,
) -> None:
    cluster = RaftCluster(tmp_path)
    disk = FaultyDisk()
    node = await cluster.start("a", ["a"], disk)
    try:
        await eventually(lambda: node.is_leader)
        disk.error = errno.ENOSPC
        deadline = Deadline(8)
        with pytest.raises(OutcomeUnknown, match="it may still happen: no space left on"):
            await node.propose(b"one", timeout_s=30.0)
        # By then the manager refuses at once: it does not lead while it cannot store anything.
        assert not node.is_leader
        with pytest.raises(Unavailable, match="no space left on this manager"):
            await node.propose(b"two", timeout_s=30.0)
        assert not deadline.is_over
        disk.error = None
        await eventually(lambda: node.is_leader, what="it leads again")
        assert node.trouble == ""
        await node.propose(b"three")
        # The change in the log is stored after all; the one that was refused is not.
        assert cluster.ledgers["a"].commands == [b"one", b"three"]
        told = [leads for name, leads, _ in cluster.leaderships if name == "a"]
        assert told == [True, False, True]
    finally:
        await cluster.close()
    assert cluster.failures == {}


async def test_the_only_manager_keeps_leading_on_a_full_disk_by_its_ballast(tmp_path: Path) -> None:
    class FreedDisk(FaultyDisk):
        def make_room(self, folder: Path) -> bool:
            if is_freed := super().make_room(folder):
                self.error = None
            return is_freed

    cluster, disk = RaftCluster(tmp_path), FreedDisk()
    fill_ballast(tmp_path, 64 * 1024)
    node = await cluster.start("a", ["a"], disk)
    try:
        await eventually(lambda: node.is_leader)
        for files_left in (1, 0):
            disk.error = errno.ENOSPC
            await node.propose(b"removal")
            assert len(os.listdir(tmp_path / ".ballast")) == files_left
        assert [leads for _, leads, _ in cluster.leaderships] == [True]
    finally:
        await cluster.close()
