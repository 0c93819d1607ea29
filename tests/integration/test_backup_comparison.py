"""No stale file stays in the backups: a node's real jobs, with real releases of restic."""

import asyncio
import mmap
import os
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support import conda_forge
from support.env import require_binary, require_root
from support.path_host import PathHost
from support.s3_server import s3_server
from support.sized_volumes import volume_store

from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups import copies, rereads
from pyswarm.agent.volumes.backups.comparison import job
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.backups.survey import is_unchanged, survey
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.causes import ErrorCause
from pyswarm.common.types.backup import (
    Backup,
    BackupOrder,
    BackupResult,
    CompareOrder,
    CompareResult,
    ReadOrder,
    RestoreOrder,
    Snapshot,
)
from pyswarm.proto import jobs as actions

pytestmark = pytest.mark.slow

_LONG = pytest.mark.long
_ODD_NAME = os.fsdecode('a "\\x41\n\u00e4\u200b'.encode() + b"\xff")


class ComparingNode:
    """A node that backs up ``volume``, whose files are in ``data``. Its next backup gets other content for the
    files in ``stale``, as if it had missed a write.
    """

    def __init__(
        self, directory: Path, monkeypatch: pytest.MonkeyPatch, backups: ObjectStore | None = None
    ) -> None:
        self.host = PathHost(directory, backups=backups)
        self.data = self.host.srv / "data"
        self.data.mkdir()
        self.volume, self.stale = str(self.data), list[str]()
        self.backup = Backup(id="b", snapshot=Snapshot(id="0" * 64))
        run_backup = VolumeRepository.run_backup

        async def spoil_then_run(restic: VolumeRepository, *args: Any, cwd: Path, **options: Any) -> Snapshot:
            while self.stale:
                overwrite(cwd / "backup" / self.stale.pop())
            return await run_backup(restic, *args, cwd=cwd, **options)

        monkeypatch.setattr(VolumeRepository, "run_backup", spoil_then_run)
        monkeypatch.setattr(EnginePauses, "paused", lambda *_: nullcontext())
        # The other tests would leave no processor time for the lowest priority.
        monkeypatch.setattr(job, "lowest_priority", list)

    def add(self, name: str, size_bytes: int = 5000) -> Path:
        path = self.data / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(size_bytes))
        os.utime(path, ns=(0, 1_500_000_000_120_000_000))
        return path

    async def back_up(self) -> None:
        # The second makes up for the comparison's margin, so that the test need not wait.
        started_at = datetime.now(UTC) + timedelta(seconds=1)
        made = await self.host.do(actions.CREATE_BACKUP, BackupOrder(volume=self.volume, grant=self.host.grant))
        self.backup = Backup(id="b", snapshot=msgspec.convert(made, BackupResult).snapshot, started_at=started_at)

    async def compare(self, part: int = 0, parts: int = 1, leader_ahead_s: int = 0) -> CompareResult:
        order = CompareOrder(
            volume=self.volume,
            grant=self.host.grant,
            snapshot_id=self.backup.snapshot.id,
            started_at=self.backup.started_at + timedelta(seconds=leader_ahead_s),
            age_s=(datetime.now(UTC) - self.backup.started_at).total_seconds(),
            part=part,
            parts=parts,
        )
        return msgspec.convert(await self.host.do(actions.COMPARE_BACKUP, order), CompareResult)

    async def restored(self, name: str) -> bytes:
        target, read = self.host.srv / "restored", ReadOrder(backup=self.backup, grant=self.host.grant)
        await self.host.do(actions.RESTORE_BACKUP, RestoreOrder(volume=str(target), backup=read))
        return (target / name).read_bytes()


def overwrite(path: Path) -> None:
    """Changes a file's last bytes, and keeps its size and its modification time."""
    status = path.stat()
    with path.open("r+b") as file:
        file.seek(-8, os.SEEK_END)
        file.write(os.urandom(8))
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


@contextmanager
def mapping_of(path: Path) -> Iterator[mmap.mmap]:
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:3] = b"old"
        yield mapping


@pytest.fixture(params=["debian", pytest.param("newest", marks=_LONG)])
async def node(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[ComparingNode]:
    require_root()
    require_binary("restic")
    if request.param == "newest":
        monkeypatch.setenv("PATH", f"{conda_forge.program('restic').parent}:{os.environ['PATH']}")
    made = ComparingNode(tmp_path, monkeypatch)
    yield made
    await made.host.jobs.stop()


async def test_damage_in_the_backup_is_the_cause_of_a_failed_comparison(
    node: ComparingNode, tmp_path: Path
) -> None:
    node.add("file")
    await node.back_up()
    (snapshot,) = tmp_path.rglob(node.backup.snapshot.id)
    overwrite(snapshot)
    order = CompareOrder(
        volume=node.volume,
        grant=node.host.grant,
        snapshot_id=node.backup.snapshot.id,
        started_at=node.backup.started_at,
    )
    status = await node.host.run(actions.COMPARE_BACKUP, order)
    assert ErrorCause.DAMAGE in status.causes, status.error


async def test_a_stale_file_is_found_and_read_again_but_a_changed_file_is_no_finding(node: ComparingNode) -> None:
    for name in ("dir/stale", "rewritten", "removed", "blue/twin", "green/twin", _ODD_NAME):
        node.add(name)
    (node.data / "link").symlink_to("dir")
    os.mkfifo(node.data / "pipe")
    node.stale = ["dir/stale"]
    with mapping_of(node.add("mapped")) as mapping:
        await node.back_up()
        mapping[:3] = b"new"
    overwrite(node.data / "rewritten")
    (node.data / "removed").unlink()
    (node.data / "blue").rename(node.data / "former")
    (node.data / "green").rename(node.data / "blue")
    node.add("blue/new")
    node.add("dir/new")
    assert await node.compare(leader_ahead_s=3600) == CompareResult(
        paths=("dir/stale",), count=1, has_changed=True
    )
    await node.back_up()
    assert await node.compare() == CompareResult()
    assert await node.restored("dir/stale") == (node.data / "dir/stale").read_bytes()


@_LONG
async def test_a_write_that_sets_no_time_is_no_finding_but_is_read_again(node: ComparingNode) -> None:
    await asyncio.to_thread(subprocess.run, ["mount", "-t", "tmpfs", "tmpfs", node.data], check=True)
    try:
        with mapping_of(node.add("mapped")) as mapping:
            await node.back_up()
            mapping[:3] = b"new"
            assert await node.compare() == CompareResult(has_changed=True)
    finally:
        await asyncio.to_thread(subprocess.run, ["umount", node.data], check=True)
    (note,) = node.host.sources.lists_directory.glob("*.reread")
    assert rereads.read_note(note) == [b"mapped"]


@_LONG
async def test_a_stale_file_is_found_in_s3(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_root()
    with s3_server(tmp_path / "s3") as server:
        bucket = S3Store(server.store())
        node = ComparingNode(tmp_path, monkeypatch, bucket)
        try:
            node.stale = [node.add("stale").name]
            await node.back_up()
            assert await node.compare() == CompareResult(paths=("stale",), count=1)
            assert list(server.bucket_dir.rglob("snapshots/*"))
        finally:
            await node.host.jobs.stop()


@_LONG
async def test_a_single_large_file_is_compared_in_parts(node: ComparingNode) -> None:
    node.volume, node.stale = str(node.add("large", 20 * 1024**2)), ["large"]
    await node.back_up()
    results = {await node.compare(part, 2) for part in range(2)}
    assert results == {CompareResult(), CompareResult(paths=("large",), count=1)}


@_LONG
@pytest.mark.parametrize("cause", ["recent write", "earlier release", "unknown"])
async def test_a_btrfs_volume_inherits_no_stale_file(
    node: ComparingNode, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, read_names, run_backup = node.host.volumes.store, list[str](), VolumeRepository.run_backup

    def on_file(name: str, was_read: bool) -> None:
        if was_read:
            read_names.append(name)

    async def run_and_watch(restic: VolumeRepository, *args: Any, **options: Any) -> Snapshot:
        if cause == "earlier release" and not read_names:
            options["host"] = "pyswarm"
        return await run_backup(restic, *args, on_file=on_file, **options)

    monkeypatch.setattr(VolumeRepository, "run_backup", run_and_watch)
    async with volume_store(store.directory):
        node.volume, node.data = "data", (await store.create("data", 256 * 1024**2)).live
        try:
            node.add("file")
            monkeypatch.setattr(copies, "LONGEST_WRITE_S", 600 if cause == "recent write" else 0)
            await node.back_up()
            monkeypatch.setattr(copies, "LONGEST_WRITE_S", 0)
            if cause == "unknown":
                rereads.write_note(rereads.new_note_path(node.host.sources.lists_directory, "data"), [b"file"])
            for _ in range(2):
                await node.back_up()
                assert read_names == ["/backup/file"] * 2
        finally:
            await store.remove("data")


async def test_a_survey_follows_the_link_to_a_volume(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    (tmp_path / "_data").symlink_to("disk")
    before = await survey(Files(tmp_path / "_data"))
    (tmp_path / "disk/file").touch()
    assert not await is_unchanged(Files(tmp_path / "_data"), before)


async def test_a_mapped_file_whose_times_miss_writes_never_seems_unchanged() -> None:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        file = Path(name, "file")
        file.write_bytes(bytes(100))
        with mapping_of(file):
            assert not (await survey(Files(file.parent))).fingerprint
        assert (await survey(Files(file.parent))).fingerprint
