"""A node's backup job with real btrfs and restic, when the volume or the store is not as it should be."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest
from support.deadline import crowd
from support.env import require_binary
from support.fake_engine import FakeEngine
from support.pki import Pki
from support.sized_volumes import volume_store

from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups.checks import CheckJobs
from pyswarm.agent.volumes.backups.jobs import BackupJobs
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores import rest
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.backup import (
    Backup,
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    CheckOrder,
)
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.operation import JobOrder, NodeJobStatus

pytestmark = pytest.mark.long


class Host:
    """A node with the volume ``data``, whose backups are on its own disk. It knows no manager."""

    def __init__(self, volumes: HostVolumes, directory: Path) -> None:
        clock, identity = SystemClock(), Pki().identity("worker")
        self.volumes, self.free_bytes, self._sequence = volumes, 2**30, 0
        self.repository = Repository(node_id=identity.node_id, volume_id="v" * 25)
        self._node_id = identity.node_id
        disk = DiskStore(directory / "backups", "h1", lambda: self.free_bytes)
        pauses = EnginePauses(EngineClient(f"unix://{directory}/no-engine"), directory / "pauses")
        repositories = Repositories(disk, lambda: identity, lambda _name: (), clock)
        self.jobs = Jobs(clock, lambda: identity)
        self.sources = BackupSources(volumes, pauses, clock)
        CheckJobs(self.sources, repositories).register(self.jobs)
        BackupJobs(volumes, self.sources, repositories, lambda: identity).register(self.jobs)

    @property
    def grant(self) -> RepositoryGrant:
        access = RepositoryAccess.APPEND
        return RepositoryGrant(repository=self.repository, node_id=self._node_id, access=access, password="secret")

    async def run(self, action: str, body: msgspec.Struct) -> NodeJobStatus:
        self._sequence += 1
        order = JobOrder(key="op", sequence=self._sequence, action=action, body=msgspec.msgpack.encode(body))
        while not (status := await self.jobs.run(order)).ended:
            pass
        return status

    async def back_up(self) -> NodeJobStatus:
        status = await self.run("backup.create", BackupOrder(volume="data", grant=self.grant))
        assert self.volumes.snapshots.names("data") == []
        assert list((self.volumes.store.directory / "backup-tmp").iterdir()) == []
        return status


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    require_binary("restic")
    async with volume_store(tmp_path / "volumes") as store:
        await store.create("data", 256 * 1024**2)
        made = Host(HostVolumes(cast(Any, FakeEngine()), store), tmp_path)
        yield made
        await made.jobs.stop()


async def test_a_failed_backup_says_why_and_leaves_the_last_one_intact(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    live, repository = host.volumes.store.paths("data").live, host.repository
    (live / "table").write_bytes(os.urandom(100_000))
    made = msgspec.msgpack.decode((await host.back_up()).result, type=BackupResult)
    good = Backup(id="b", snapshot=made.snapshot)

    (live / "table").write_bytes(os.urandom(2_000_000))
    host.free_bytes = 1_000_000
    assert "is full: free space there" in (await host.back_up()).error

    host.free_bytes = 2**30
    subprocess.run(["btrfs", "-q", "subvolume", "create", live / "nested"], check=True)  # noqa: ASYNC221
    assert (await host.back_up()).error.startswith('"nested" in the volume is a btrfs subvolume')

    monkeypatch.setattr(rest, "RETRY_FOR_S", 0.0)
    host.repository = Repository(store="offsite", volume_id=repository.volume_id)
    away = await host.back_up()
    assert (away.error_code, "knows no manager" in away.error) == ("failed_precondition", True)

    host.repository = repository
    checked = await host.run("backup.check", CheckOrder(grant=host.grant, snapshot=good.snapshot))
    assert (checked.error, checked.result) == ("", b"")


async def test_only_the_captured_data_is_stored(host: Host) -> None:
    table = host.volumes.store.paths("data").live / "table"
    order = BackupSetOrder(grants={"data": host.grant}, is_captured=True)
    table.write_bytes(b"old")
    assert (await host.run("backup.capture", order)).error == ""
    table.write_bytes(b"migrated")
    stored = msgspec.msgpack.decode((await host.run("backup.create-set", order)).result, type=BackupSetResult)
    assert [each.snapshot and each.snapshot.size_bytes for each in stored.made.values()] == [len(b"old")]
    assert "its copy of the data is gone" in (await host.run("backup.create-set", order)).error
    assert host.volumes.snapshots.names("data") == []


async def test_a_cleanup_removes_the_captured_data(host: Host) -> None:
    await host.run("backup.capture", BackupSetOrder(grants={"data": host.grant}))
    assert host.volumes.snapshots.names("data") == ["backup"]
    await host.jobs.run(JobOrder(key="op", sequence=99))
    assert host.volumes.snapshots.names("data") == []


async def test_the_next_daemon_removes_what_a_killed_backup_has_left(host: Host) -> None:
    store = host.volumes.store
    await host.volumes.snapshots.take("data", "backup")
    copies = [(await store.create("fast", 300 * 1024**2, "xfs")).mount_point / "backup"]
    copies.append(store.directory / "backup-tmp" / "copy")
    for copy in copies:
        (copy / "directory").mkdir(parents=True)
    await host.sources.remove_leftovers()
    assert host.volumes.snapshots.names("data") == []
    assert not any(copy.exists() for copy in copies)


async def test_a_backup_waits_for_the_cleanup_of_the_backup_that_has_given_way(host: Host) -> None:
    table = host.volumes.store.paths("data").live / "table"
    body = msgspec.msgpack.encode(order := BackupSetOrder(grants={"data": host.grant}, is_captured=True))
    table.write_bytes(b"rows")
    while not (await host.jobs.run(JobOrder(key="earlier", sequence=1, action="backup.capture", body=body))).ended:
        pass
    capture = asyncio.create_task(host.run("backup.capture", order))
    await asyncio.wait([capture], timeout=3 * crowd())  # enough for a capture that does not wait
    await host.jobs.run(JobOrder(key="earlier", sequence=2))
    assert (await capture).error == ""
    stored = msgspec.msgpack.decode((await host.run("backup.create-set", order)).result, type=BackupSetResult)
    assert stored.errors == {}
    assert [made.snapshot and made.snapshot.size_bytes for made in stored.made.values()] == [len(b"rows")]
