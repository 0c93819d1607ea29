"""Backups that copy only the changed files, with a node's real jobs and real releases of restic."""

import os
import random
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support import conda_forge
from support.changing_tree import ChangingTree
from support.env import require_binary, require_root
from support.path_host import PathHost
from support.volume_files import described, fill

from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups.incremental import copy
from pyswarm.agent.volumes.backups.incremental.copy import IncrementalCopy
from pyswarm.agent.volumes.backups.incremental.file_list import FileList
from pyswarm.agent.volumes.backups.incremental.tree import Entry
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.jobs import Job
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.common.types.backup import (
    Backup,
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    PruneOrder,
    ReadOrder,
    RestoreOrder,
    SavedSnapshot,
    Snapshot,
)
from pyswarm.common.types.backup_store import RepositoryAccess
from pyswarm.common.types.operation import NodeJobStatus
from pyswarm.proto import jobs as actions

_LONG = pytest.mark.long
_FILE_BYTES = 100_000
#: Runs a module like ``python -m``, with a clock that is a year behind the times of all files.
_SET_BACK = (
    "import runpy, sys, time; now_ns = time.time_ns; time.time_ns = lambda: now_ns() - 365 * 86400 * 10**9; "
    "runpy.run_module(sys.argv.pop(1), run_name='__main__')"
)


class Node:
    """A node that backs up the directory ``data``. ``before_pause`` and ``before_slice`` stand for containers that
    write at those moments.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.host, self._monkeypatch = PathHost(directory), monkeypatch
        self.data, self._repository = self.host.srv / "data", directory / "backups"
        self.before_pause: Callable[[], object] = lambda: None
        self.before_slice: Callable[[], object] = lambda: None
        #: The disk space of the files in each temporary copy so far.
        self.copied_bytes: list[int] = []
        is_current, run_backup = IncrementalCopy.is_current, VolumeRepository.run_backup

        async def write_then_compare(made: IncrementalCopy) -> bool:
            self.before_pause()
            return await is_current(made)

        async def write_then_run(restic: VolumeRepository, *args: Any, cwd: Path, **options: Any) -> Snapshot:
            if (cwd / "backup").is_symlink():
                self.before_slice()
            else:
                files = (Path(top, name) for top, _, names in os.walk(cwd / "backup") for name in names)
                self.copied_bytes.append(sum(file.lstat().st_blocks * 512 for file in files))
            return await run_backup(restic, *args, cwd=cwd, **options)

        monkeypatch.setattr(EnginePauses, "paused", lambda *_: nullcontext())
        monkeypatch.setattr(IncrementalCopy, "is_current", write_then_compare)
        monkeypatch.setattr(VolumeRepository, "run_backup", write_then_run)

    def read_live(self, above_bytes: int, slice_bytes: int) -> None:
        self._monkeypatch.setattr(copy, "MAX_COPIED_NEW_BYTES", above_bytes)
        self._monkeypatch.setattr(copy, "MIN_SLICE_BYTES", slice_bytes)

    def share_placeholders(self) -> None:
        self._monkeypatch.setattr(copy, "SHARED_FROM_FILES", 0)

    def set_clock_back(self) -> None:
        self._monkeypatch.setattr(copy, "PYTHON", (*copy.PYTHON[:4], "-c", _SET_BACK))

    def add(self, *names: str) -> None:
        for name in names:
            (self.data / name).parent.mkdir(parents=True, exist_ok=True)
            (self.data / name).write_bytes(os.urandom(_FILE_BYTES))

    @property
    def list_path(self) -> Path:
        (path,) = self.host.sources.lists_directory.glob("*.files")
        return path

    def stored(self, kind: str) -> list[Path]:
        return [path for path in self._repository.glob(f"**/{kind}/**/*") if path.is_file()]

    async def try_backup(
        self, max_size_bytes: int = 0, operation_id: str = "op", *, is_large_data: bool = True
    ) -> NodeJobStatus:
        grant = self.host.grant
        order = BackupOrder(
            volume=str(self.data),
            grant=grant,
            max_size_bytes=max_size_bytes,
            is_large_data=is_large_data,
        )
        return await self.host.run(actions.CREATE_BACKUP, order, operation_id)

    async def back_up(self, max_size_bytes: int = 0, operation_id: str = "op") -> BackupResult:
        """Makes a backup, and asserts that its restore equals the data."""
        status = await self.try_backup(max_size_bytes, operation_id)
        assert not status.error
        result = msgspec.msgpack.decode(status.result, type=BackupResult)
        assert await self.restored(result) == described(self.data) | {".": ()}
        return result

    async def restored(self, result: BackupResult) -> dict[str, tuple[object, ...]]:
        assert result.snapshot is not None
        target = self.host.srv / "restored"
        read = ReadOrder(backup=Backup(id="b", snapshot=result.snapshot), grant=self.host.grant)
        order = RestoreOrder(volume=str(target), backup=read)
        await self.host.do(actions.RESTORE_BACKUP, order, result.snapshot.id)
        found = described(target) | {".": ()}
        shutil.rmtree(target)
        return found

    async def delete(self, result: BackupResult) -> None:
        assert result.snapshot is not None
        grant = msgspec.structs.replace(self.host.grant, access=RepositoryAccess.DELETE)
        await self.host.do(actions.PRUNE_BACKUPS, PruneOrder(grant=grant, snapshot_ids=(result.snapshot.id,)))


@pytest.fixture(params=["debian", pytest.param("newest", marks=_LONG)])
async def node(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Node]:
    require_root()
    require_binary("restic")
    if request.param == "newest":
        monkeypatch.setenv("PATH", f"{conda_forge.program('restic').parent}:{os.environ['PATH']}")
    made = Node(tmp_path, monkeypatch)
    yield made
    await made.host.jobs.stop()


@pytest.mark.parametrize(
    ("seed", "backup_count"), [(0, 2), *(pytest.param(seed, 5, marks=_LONG) for seed in range(1, 13))]
)
async def test_every_restore_equals_its_source(node: Node, seed: int, backup_count: int) -> None:
    chance = random.Random(seed)
    tree = ChangingTree(node.data, chance)
    node.before_pause = lambda: tree.change(chance.choice([0, 3, 8]))
    node.before_slice = lambda: tree.change(chance.choice([0, 2]))
    try:
        for number in range(backup_count):
            node.read_live(chance.choice([20_000, 2**30]), slice_bytes=100_000)
            if number == seed % 3:
                node.set_clock_back()
            result = await node.back_up()
            if seed % 2 == 0:
                node.share_placeholders()
            tree.change(12)
            fault = chance.randrange(10)
            if fault == 0:
                node.list_path.write_bytes(node.list_path.read_bytes()[:-1] + b"?")
            elif fault == 1:
                await node.delete(result)
    finally:
        tree.close()
        sys.stdout.write(" ".join(tree.log))


@_LONG
async def test_only_changed_files_are_copied_and_read(node: Node) -> None:
    node.add("photos/1", "photos/2", "db")
    fill(node.data).joinpath("program").unlink()  # a restore to a path drops the setuid bit
    first = await node.back_up()
    node.add("photos/3")
    second = await node.back_up()
    assert (second.read_bytes, node.copied_bytes[-1] < 1.5 * _FILE_BYTES) == (_FILE_BYTES, True)
    assert first.snapshot is not None
    assert second.snapshot is not None
    assert second.snapshot.size_bytes == first.snapshot.size_bytes + _FILE_BYTES
    survey = (await node.host.sources.surveys([str(node.data)]))[str(node.data)]
    assert second.snapshot.disk_bytes == survey.size_bytes


@_LONG
async def test_a_first_backup_copies_nothing_and_continues_after_an_interruption(node: Node) -> None:
    node.add(*(f"{year}/{number}" for year in (2024, 2025) for number in range(4)))
    node.read_live(0, slice_bytes=2 * _FILE_BYTES)
    failures = iter([None, None, None, 0])
    node.before_slice = lambda: setattr(node.host.store, "writes_left", next(failures, None))
    assert "the store has failed" in (await node.try_backup()).error
    assert node.stored("snapshots") == []
    node.host.store.writes_left = None
    result = await node.back_up()
    assert (result.read_bytes, node.copied_bytes, len(node.stored("snapshots"))) == (2 * _FILE_BYTES, [0], 1)
    assert result.snapshot is not None
    assert result.snapshot.added_bytes > 8 * _FILE_BYTES
    assert sum(pack.stat().st_size for pack in node.stored("data")) < 9 * _FILE_BYTES


@_LONG
async def test_a_live_pass_reads_a_file_that_has_kept_its_size_and_time(node: Node) -> None:
    node.add("kept", "changed")
    await node.back_up()
    status = (node.data / "changed").stat()
    node.add("changed")
    os.utime(node.data / "changed", ns=(status.st_atime_ns, status.st_mtime_ns))
    node.read_live(0, slice_bytes=2**30)
    assert ((await node.back_up()).read_bytes, node.copied_bytes[-1]) == (_FILE_BYTES, 0)


@_LONG
async def test_a_copy_is_read_although_it_has_kept_its_size_and_time(node: Node) -> None:
    node.add("kept", "changed")
    await node.back_up()
    status = (node.data / "changed").stat()
    node.add("changed")
    os.utime(node.data / "changed", ns=(status.st_atime_ns, status.st_mtime_ns))
    assert (await node.back_up()).read_bytes == _FILE_BYTES


@_LONG
async def test_a_live_pass_follows_no_link(node: Node) -> None:
    node.add("album/inner/1", "album/inner/2")
    outside = node.host.srv / "outside" / "inner"
    outside.mkdir(parents=True)
    (outside / "1").write_bytes(os.urandom(30 * _FILE_BYTES))

    def plant_link() -> None:
        if not (node.data / "album").is_symlink():
            (node.data / "album").rename(node.data / "moved")
            (node.data / "album").symlink_to(outside.parent)

    node.read_live(0, slice_bytes=1)
    node.before_slice = plant_link
    await node.back_up()
    assert sum(pack.stat().st_size for pack in node.stored("data")) < 3 * _FILE_BYTES


@_LONG
@pytest.mark.parametrize("gets_new_files", [False, True])
async def test_directories_that_are_exchanged_during_a_live_pass_are_not_mixed_up(
    node: Node, monkeypatch: pytest.MonkeyPatch, gets_new_files: bool
) -> None:
    node.add("blue/file", "green/file")
    for name in ("blue", "green"):
        os.utime(node.data / name / "file", (0, 0))
    run_backup = VolumeRepository.run_backup

    def exchange() -> None:
        for old, new in (("blue", "aside"), ("green", "blue"), ("aside", "green")):
            (node.data / old).rename(node.data / new)

    async def run_while_exchanged(*args: Any, **options: Any) -> Snapshot:
        monkeypatch.setattr(VolumeRepository, "run_backup", run_backup)
        exchange()
        snapshot = await run_backup(*args, **options)
        exchange()
        if gets_new_files:
            node.add("blue/new", "green/new")
        return snapshot

    monkeypatch.setattr(VolumeRepository, "run_backup", run_while_exchanged)
    node.read_live(0, slice_bytes=2**30)
    await node.back_up()


@_LONG
async def test_a_placeholder_that_one_of_two_processes_has_missed_is_copied_in_the_pause(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.add("album/1", "album/2", "kept")
    await node.back_up()
    node.share_placeholders()
    require = Floor.require

    async def hide_album(*_: object) -> None:
        monkeypatch.setattr(Floor, "require", require)
        (node.data / "album").rename(node.data / "aside")

    monkeypatch.setattr(Floor, "require", hide_album)  # it is called between the scan and the copy
    node.before_pause = lambda: (node.data / "aside").rename(node.data / "album")
    assert (await node.back_up()).read_bytes == 2 * _FILE_BYTES


@_LONG
async def test_a_wrong_list_never_gives_a_wrong_backup(node: Node) -> None:
    node.add("old")
    await node.back_up()
    node.add("new")
    files = FileList.load(node.list_path)
    files.stamps[b"new"] = Entry.of((node.data / "new").stat()).stamp
    files.save(node.list_path)
    assert (await node.back_up()).read_bytes == 2 * _FILE_BYTES
    assert len(node.stored("snapshots")) == 2


@_LONG
@pytest.mark.parametrize("reads_live", [False, True])
async def test_files_are_read_again_if_the_data_of_the_parent_was_pruned(node: Node, reads_live: bool) -> None:
    node.add("1", "2", "3")
    node.read_live(0, slice_bytes=2 * _FILE_BYTES)
    failures = iter([None, 0])
    node.before_slice = lambda: setattr(node.host.store, "writes_left", next(failures, None))
    assert (await node.try_backup()).error
    node.host.store.writes_left = None
    assert node.stored("data")
    await node.delete(BackupResult(snapshot=Snapshot(id="0" * 64)))
    assert not node.stored("data")
    node.read_live(0 if reads_live else 2**30, slice_bytes=2 * _FILE_BYTES)
    await node.back_up()


@_LONG
async def test_the_limit_holds_only_for_files_that_keep_changing(node: Node) -> None:
    node.add("1", "2", "3")
    assert "of new files" in (await node.try_backup(2 * _FILE_BYTES, is_large_data=False)).error
    await node.back_up(max_size_bytes=2 * _FILE_BYTES)
    node.before_pause = lambda: node.add("1", "2", "3")
    assert "the files that keep changing" in (await node.try_backup(max_size_bytes=2 * _FILE_BYTES)).error
    assert max(node.copied_bytes) == 0


@_LONG
async def test_files_in_memory_are_always_read(node: Node) -> None:
    node.add("on-disk")
    (node.data / "memory").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", node.data / "memory"], check=True)  # noqa: ASYNC221
    try:
        node.add("memory/mapped")
        await node.back_up()
        assert (await node.back_up()).read_bytes == _FILE_BYTES
    finally:
        subprocess.run(["umount", node.data / "memory"], check=True)  # noqa: ASYNC221


@_LONG
async def test_a_result_names_the_earlier_snapshots_that_the_store_still_has(node: Node) -> None:
    node.add("1")
    pruned, lost = await node.back_up(), await node.back_up(operation_id="cancelled")
    await node.delete(pruned)
    assert lost.snapshot is not None
    assert (await node.back_up()).earlier == (SavedSnapshot(lost.snapshot.id, "cancelled"),)


@_LONG
async def test_a_set_shows_the_moment_of_its_capture(node: Node) -> None:
    node.add("library/1", "library/2", "db/table")
    grant = node.host.grant
    grants = {
        str(node.data / name): msgspec.structs.replace(
            grant, repository=msgspec.structs.replace(grant.repository, volume_id=name)
        )
        for name in ("library", "db")
    }
    await node.host.do(actions.CREATE_BACKUP_SET, BackupSetOrder(grants=grants))
    writes = iter([("library/3", "db/table")])
    node.before_pause = lambda: node.add(*next(writes, ()))
    order = BackupSetOrder(grants=grants, is_captured=True)
    await node.host.do(actions.CAPTURE_VOLUMES, order)
    expected = {name: described(Path(name)) | {".": ()} for name in grants}
    node.add("library/1", "db/table")
    result = msgspec.convert(await node.host.do(actions.CREATE_BACKUP_SET, order), BackupSetResult)
    for name, node.host.grant in grants.items():
        assert await node.restored(result.made[name]) == expected[name]
        assert result.made[name].read_bytes == _FILE_BYTES


@_LONG
async def test_a_capture_and_its_transfer_each_report_progress(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.add(*map(str, range(100)))
    reporting_jobs, run_backup = set(), VolumeRepository.run_backup

    async def report_then_run(*args: Any, **options: Any) -> Snapshot:
        progress = args[-1]
        progress(1, 1)  # restic reports nothing in so short a run
        return await run_backup(*args, **options)

    monkeypatch.setattr(VolumeRepository, "run_backup", report_then_run)
    monkeypatch.setattr(copy, "_PROGRESS_INTERVAL_S", 0.001)
    monkeypatch.setattr(Job, "progress", lambda job, *_counts: reporting_jobs.add(job))
    order = BackupSetOrder(grants={str(node.data): node.host.grant}, is_captured=True)
    await node.host.do(actions.CAPTURE_VOLUMES, order)
    await node.host.do(actions.CREATE_BACKUP_SET, order)
    assert len(reporting_jobs) == 2


@_LONG
async def test_a_write_whose_time_was_lost_in_a_power_cut_is_backed_up(node: Node) -> None:
    node.add("photo", "db")
    await node.back_up()
    status = (node.data / "db").stat()
    node.add("db")
    os.utime(node.data / "db", ns=(status.st_atime_ns, status.st_mtime_ns))
    # The disk has the new content under the listed stamp, as after fdatasync and a power cut.
    files = FileList.load(node.list_path)
    files.stamps[b"db"] = Entry.of((node.data / "db").stat()).stamp
    msgspec.structs.replace(files, boot_id="earlier").save(node.list_path)
    await node.back_up()
    assert (await node.back_up()).read_bytes == 0


@_LONG
async def test_a_backup_ignores_a_list_that_another_job_saves_meanwhile(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.add("kept", "changed")
    await node.back_up()
    older, status = node.list_path.read_bytes(), (node.data / "changed").stat()
    node.add("changed")
    os.utime(node.data / "changed", ns=(status.st_atime_ns, status.st_mtime_ns))
    await node.back_up()
    newer, require = node.list_path.read_bytes(), Floor.require

    async def save_then_require(*args: Any) -> None:
        node.list_path.write_bytes(newer)
        await require(*args)

    node.list_path.write_bytes(older)
    monkeypatch.setattr(Floor, "require", save_then_require)
    await node.back_up()


@_LONG
async def test_a_time_that_the_temporary_copy_cannot_keep_fails_no_backup(node: Node, tmp_path: Path) -> None:
    require_binary("mkfs.btrfs")
    node.data.mkdir()
    script = 'truncate -s 128M "$0" && mkfs.btrfs -q "$0" && mount -o loop "$0" "$1"'
    subprocess.run(["sh", "-c", script, tmp_path / "image", node.data], check=True)  # noqa: ASYNC221
    try:
        node.add("photo", "from-windows")
        os.utime(node.data / "from-windows", (0, -11_644_473_600))  # the year 1601
        node.read_live(0, slice_bytes=2**30)
        for _ in range(2):
            status = await node.try_backup()
            assert not status.error
        result = msgspec.msgpack.decode(status.result, type=BackupResult)
        assert result.read_bytes == 0
        restored = await node.restored(result)
        os.utime(node.data / "from-windows", (0, -(2**31)))  # the earliest time on ext4 and xfs
        assert restored == described(node.data) | {".": ()}
    finally:
        subprocess.run(["umount", node.data], check=True)  # noqa: ASYNC221
