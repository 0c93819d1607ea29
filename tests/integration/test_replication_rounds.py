"""Rounds of replication between two hosts, over a real manager and on real file systems."""

import itertools
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.replica_hosts import SIZE_BYTES, ReplicaCluster, replica_cluster
from support.volume_files import described, set_default_acl

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system.programs import run_program
from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.volumes.settings import MIB
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.replicas import promote_order, round_orders
from pyswarm.manager.volume_data.operations.steps import Order, decoded

_SEQUENCE = itertools.count(1)


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[ReplicaCluster]:
    async with replica_cluster(tmp_path, 2) as made:
        yield made


async def run(hosts: ReplicaCluster, *orders: Order) -> int:
    manager = hosts.jobs.cluster.managers[0]
    runner = JobRunner(hosts.store, manager.queries, SystemClock(), manager.identity.node_id)
    return decoded((await runner.run("test", next(_SEQUENCE), orders))[0], int)


async def copy(hosts: ReplicaCluster, volume: Volume) -> int:
    return await run(hosts, *round_orders(volume, hosts.ids[1]))


async def test_rounds_send_only_changes_and_the_promoted_copy_is_the_same(hosts: ReplicaCluster) -> None:
    volume, file = await hosts.create(), hosts.live(0) / "table"
    file.write_bytes(os.urandom(8 * MIB))
    os.chown(file, 70, 71)
    file.chmod(0o2640)
    os.setxattr(file, "user.note", b"kept")
    os.link(file, file.with_name("link"))
    os.mkfifo(file.with_name("fifo"))
    os.chown(hosts.live(0), 70, 70)
    assert await copy(hosts, volume) > 8 * MIB
    with file.open("r+b") as opened:
        for page in range(0, 1000, 100):
            os.pwrite(opened.fileno(), os.urandom(8192), page * 8192)
    assert 10 * 8192 < await copy(hosts, volume) < 2 * 10 * 8192
    assert len(hosts.volumes[0].snapshots.names("data")) == 1
    assert not await hosts.volumes[1].all()

    assert await run(hosts, promote_order(volume, hosts.ids[1])) == 1
    promoted = hosts.live(1) / "table"
    assert promoted.read_bytes() == file.read_bytes()
    assert (promoted.stat().st_uid, promoted.stat().st_mode, promoted.stat().st_nlink) == (70, 0o102640, 2)
    assert (os.getxattr(promoted, "user.note"), hosts.live(1).stat().st_uid) == (b"kept", 70)
    assert hosts.volumes[1].store.names() == ["data"]
    with pytest.raises(FailedPrecondition, match="is newer than the sender's"):
        await copy(hosts, volume)


async def test_the_files_of_a_copy_do_not_inherit_the_default_acl_of_the_volume(hosts: ReplicaCluster) -> None:
    volume, live = await hosts.create(), hosts.live(0)
    (live / "private").mkdir()
    (live / "private" / "first").write_bytes(os.urandom(MIB))
    set_default_acl(live)
    await copy(hosts, volume)
    (live / "private" / "second").touch()
    (live / "shared").touch()
    await copy(hosts, volume)
    await run(hosts, promote_order(volume, hosts.ids[1]))
    assert described(hosts.live(1)) == described(live)


@pytest.mark.long
async def test_without_a_parent_on_either_side_a_nearly_full_volume_is_sent_whole(hosts: ReplicaCluster) -> None:
    volume = await hosts.create()
    (hosts.live(0) / "table").write_bytes(os.urandom(SIZE_BYTES // 2))
    await copy(hosts, volume)
    await hosts.volumes[0].snapshots.drop_all("data")
    assert await copy(hosts, volume) > SIZE_BYTES // 2
    (key,) = hosts.volumes[1].store.names()
    (snapshot,) = (hosts.volumes[1].store.paths(key).mount_point / "received").iterdir()
    await run_program("btrfs", "subvolume", "delete", snapshot)
    with pytest.raises(FailedPrecondition, match="the copy of volume data is damaged"):
        await run(hosts, promote_order(volume, hosts.ids[1]))
    assert await copy(hosts, volume) > SIZE_BYTES // 2
    assert await copy(hosts, volume) < MIB


@pytest.mark.long
async def test_what_cannot_be_copied_is_named_and_the_last_copy_stays(
    hosts: ReplicaCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume, live = await hosts.create(), hosts.live(0)
    (live / "table").write_text("copied")
    await copy(hosts, volume)
    (live / "table").write_text("not copied")

    os.mknod(live / "null", 0o20600, os.makedev(1, 3))
    with pytest.raises(PyswarmError, match="has a device file"):
        await copy(hosts, volume)
    (live / "null").unlink()
    await run_program("btrfs", "subvolume", "create", live / "nested")
    with pytest.raises(PyswarmError, match='"nested" in the volume is a btrfs subvolume'):
        await copy(hosts, volume)
    (live / "nested").rmdir()
    with pytest.raises(PyswarmError, match="has an older copy of volume"):
        await copy(hosts, replace(volume, replication=Replication(epoch=2)))
    await hosts.volumes[0].snapshots.drop_all("data")
    monkeypatch.setattr(hosts.volumes[1].store, "free_bytes", lambda: MIB)
    with pytest.raises(PyswarmError, match=r"the copy of data needs \S+ on \S+, which has 1MiB free"):
        await copy(hosts, volume)

    await run(hosts, promote_order(volume, hosts.ids[1]))
    assert (hosts.live(1) / "table").read_text() == "copied"
