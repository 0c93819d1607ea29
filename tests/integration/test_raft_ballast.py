"""The only manager goes on storing changes on a real disk that has no block or no inode left."""

import itertools
import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.env import require_binary, require_root
from support.raft_cluster import RaftCluster, eventually

from pyswarm.common.nodes.ballast import fill_ballast


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    require_root()
    require_binary("mkfs.ext4")
    script = "truncate -s 32M image; mkfs.ext4 -q -m0 -b4096 -N256 image; mkdir disk; mount -o loop image disk"
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    yield tmp_path / "disk"
    subprocess.run(["umount", tmp_path / "disk"], check=True)


def use_up(disk: Path, lack: str) -> None:
    with suppress(OSError), (disk / "filler").open("ab", buffering=0) as filler:
        for number in itertools.count():
            if lack == "inodes":
                (disk / str(number)).touch()
            else:
                filler.write(bytes(4096))


@pytest.mark.parametrize("lack", ["blocks", "inodes"])
async def test_changes_are_stored_after_a_restart_on_a_full_disk(disk: Path, lack: str) -> None:
    fill_ballast(disk)
    count = len(os.listdir(disk / ".ballast"))
    assert count < 64, "a small disk gets a small ballast"
    cluster = RaftCluster(disk)
    await cluster.form("a")
    await cluster.close()
    use_up(disk, lack)
    cluster = RaftCluster(disk)
    try:
        node = await cluster.start("a")
        await eventually(lambda: node.is_leader)
        for _ in range(10):
            use_up(disk, lack)
            await node.propose(bytes(5000))
    finally:
        await cluster.close()
    assert len(os.listdir(disk / ".ballast")) < count
