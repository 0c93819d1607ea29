"""Volumes go into the trash and come back, on a real engine, wherever the daemon is killed."""

import itertools
import stat
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.disk_errors import failing_lookups
from support.dockerd import Dockerd, real_engine
from support.trash_host import LABELS, TrashHost, fill, trash_host

from pyswarm.agent.engine import EngineUnavailable
from pyswarm.agent.volumes.local.deletion_plan import Why
from pyswarm.agent.volumes.local.marks import Mark, VolumeData
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, VolumeInUse
from pyswarm.common.system.mount_table import read_mounts
from pyswarm.common.system.programs import run_program
from pyswarm.common.types import VolumeInfo, VolumePrune
from pyswarm.common.types.copies import DEFAULT_TRASH_S, SetAside, Undeletion
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]

both_kinds = pytest.mark.parametrize("size_bytes", [0, 256 * MIB], ids=["plain", "sized"])


@pytest.fixture(scope="module")
def dockerd() -> Iterator[Dockerd]:
    with real_engine() as dockerd:
        yield dockerd


@pytest.fixture
async def host(dockerd: Dockerd, tmp_path: Path) -> AsyncIterator[TrashHost]:
    async with trash_host(dockerd, tmp_path) as made:
        yield made


@both_kinds
async def test_a_volume_comes_back_with_its_labels_owner_and_mode(host: TrashHost, size_bytes: int) -> None:
    await host.make("data", "kept", size_bytes)
    assert [volume.trash_s for volume in await host.volumes.all()] == [DEFAULT_TRASH_S]
    await host.volumes.remove("data", uid="u")
    assert (host.docker("volume", "ls", "-q"), await host.rows()) == ("", {})
    host.docker("volume", "prune", "--force")
    host.restart()
    (entry,) = await host.volumes.deleted()
    assert (entry.name, entry.uid, entry.labels, entry.size_bytes) == ("data", "u", LABELS, size_bytes)
    for _ in range(2):
        await host.volumes.undelete(Undeletion(entry_id=entry.id, name="data"))
    (volume,) = await host.volumes.all()
    found = Path(volume.mountpoint).stat()
    assert (volume.labels, found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (LABELS, 70, 71, 0o700)
    assert (host.row_in_container("data"), await host.deleted()) == ("kept", [])


@pytest.mark.parametrize("why", [Why.NAMED, Why.PURGED])
async def test_a_disk_that_is_mounted_as_a_volume_keeps_its_files(host: TrashHost, why: Why) -> None:
    await host.make("data", "hidden")
    directory = await host.volumes.directory("data")
    await run_program("mount", "-t", "tmpfs", "tmpfs", directory)
    try:
        (directory / "photo").touch()
        with pytest.raises(FailedPrecondition, match=f"unmount {directory}"):
            await host.volumes.remove("data", why=why)
        assert (directory / "photo").exists()
    finally:
        await run_program("umount", directory)
    await host.volumes.remove("data", why=why)


async def test_a_volume_behind_a_link_comes_back_as_that_link(host: TrashHost, tmp_path: Path) -> None:
    await host.make("data", "kept")
    directory, target = await host.volumes.directory("data"), tmp_path / "larger-disk"
    await run_program("mv", directory, target)
    await run_program("ln", "--symbolic", "--relative", target, directory)
    await host.volumes.remove("data")
    await host.undelete()
    assert (host.row_in_container("data"), directory.resolve()) == ("kept", target)
    await host.volumes.remove("data")


@both_kinds
async def test_no_undeletion_touches_a_volume_that_has_the_name(host: TrashHost, size_bytes: int) -> None:
    await host.make("data", "old", size_bytes)
    await host.volumes.remove("data")
    await host.make("data", "new")
    with pytest.raises(AlreadyExists):
        await host.undelete()
    with pytest.raises(InvalidArgument):
        await host.undelete("../data")
    with pytest.raises(NotFound):
        await host.volumes.undelete(Undeletion(entry_id="unknown", name="other"))
    await host.undelete("other")
    assert await host.rows() == {"data": "new", "other": "old"}


@both_kinds
@pytest.mark.parametrize("is_listed", [True, False], ids=["listed", "just-started"])
async def test_a_volume_in_use_stays(
    host: TrashHost, size_bytes: int, is_listed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = await host.make("data", "kept", size_bytes)
    host.docker("create", "-v", "data:/d", "busybox:latest", "true")
    changed_ns, listed = files.stat().st_ctime_ns, host.engine.volumes

    async def without_users(name: str = "") -> list[VolumeInfo]:
        return [replace(volume, used_by=()) for volume in await listed(name)]

    if not is_listed:
        monkeypatch.setattr(host.engine, "volumes", without_users)
    with pytest.raises(VolumeInUse, match="remove data: volume is in use"):
        await host.volumes.remove("data", force=True)
    assert (await host.rows(), await host.deleted()) == ({"data": "kept"}, [])
    assert not is_listed or files.stat().st_ctime_ns == changed_ns


async def test_the_files_stay_away_while_the_engine_may_still_remove_the_volume(
    host: TrashHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def unanswered(_name: str, *, force: bool) -> None:
        raise EngineUnavailable("the engine did not answer")

    await host.make("data", "kept")
    with monkeypatch.context() as patched:
        patched.setattr(host.engine, "remove_volume", unanswered)
        with pytest.raises(EngineUnavailable):
            await host.volumes.remove("data")
    host.docker("volume", "rm", "data")
    await host.volumes.upkeep.check()
    await host.undelete()
    assert await host.rows() == {"data": "kept"}


async def test_a_prune_uses_the_trash_for_all_but_caches(host: TrashHost) -> None:
    for name in ("data", "cache", "scratch"):
        await host.make(name, name)
    await host.volumes.remove("scratch", why=Why.REDUNDANT)
    gone = await host.volumes.prune(VolumePrune(purge=("cache",), uids={"data": "u"}))
    assert {volume.name: volume.trash_s for volume in gone} == {"data": DEFAULT_TRASH_S, "cache": 0}
    (entry,) = await host.volumes.deleted()
    assert (entry.name, entry.uid) == ("data", "u")
    await host.volumes.purge([entry.id, "unknown"])
    assert not list(host.volumes.shelter.home.rglob("row"))


async def test_what_the_trash_cannot_keep_is_deleted_as_by_the_engine(host: TrashHost, tmp_path: Path) -> None:
    (tmp_path / "bound").mkdir()
    (tmp_path / "bound" / "row").write_text("of the host")
    await host.engine.create_volume("bound", {"type": "none", "o": "bind", "device": str(tmp_path / "bound")}, {})
    assert [volume.trash_s for volume in await host.volumes.all()] == [0]
    await host.volumes.remove("bound")
    assert (await host.rows(), await host.deleted()) == ({}, [])
    assert (tmp_path / "bound" / "row").read_text() == "of the host"


@both_kinds
@pytest.mark.parametrize("command", ["remove", "undelete"])
async def test_a_kill_at_any_step_loses_nothing(host: TrashHost, size_bytes: int, command: str) -> None:
    await host.make("data", "kept", size_bytes)
    for step in itertools.count():
        if command == "undelete":
            await host.volumes.remove("data")
        work = host.undelete if command == "undelete" else lambda: host.volumes.remove("data")
        is_killed = await host.is_killed_at(step, work)
        if await host.deleted():
            assert (await host.rows(), await host.deleted()) == ({}, ["data"])
            await host.undelete()
        assert (await host.rows(), await host.deleted()) == ({"data": "kept"}, [])
        assert [volume.labels for volume in await host.volumes.all()] == [LABELS]
        assert not list(host.volumes.shelter.home.glob("transit/*"))
        if not is_killed:
            break
    assert step >= 4


@pytest.mark.parametrize(
    ("command", "size_bytes"),
    [("remove", 0), ("undelete", 0), pytest.param("undelete", 256 * MIB, marks=pytest.mark.long)],
)
async def test_a_disk_error_at_any_step_loses_nothing(host: TrashHost, command: str, size_bytes: int) -> None:
    await host.make("data", "kept", size_bytes)
    await host.volumes.all()
    for step in itertools.count():
        if command == "undelete":
            await host.volumes.remove("data")
        work = host.undelete if command == "undelete" else lambda: host.volumes.remove("data")
        has_failed = await host.meets_disk_error_at(step, work)
        if await host.deleted():
            assert host.docker("volume", "ls", "-q") == "", f"step {step}"
            await host.undelete()
        assert (await host.rows(), await host.deleted()) == ({"data": "kept"}, []), f"step {step}"
        if not has_failed:
            break
    assert step >= 4


async def test_files_that_reach_the_new_volume_first_stay(
    host: TrashHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.make("data", "old")
    await host.volumes.remove("data")
    create = host.engine.create_volume

    async def create_and_write(*args: Any, **options: Any) -> VolumeInfo:
        volume = await create(*args, **options)
        Path(volume.mountpoint, "row").write_text("new")
        return volume

    monkeypatch.setattr(host.engine, "create_volume", create_and_write)
    with pytest.raises(AlreadyExists):
        await host.undelete()
    assert (await host.rows(), await host.deleted()) == ({"data": "new"}, ["data"])


async def test_a_volume_on_a_failing_disk_hides_no_other_and_is_not_removed(host: TrashHost) -> None:
    files = await host.make("bad", "kept")
    VolumeData("bad", files).write_mark(Mark(set_aside=SetAside()))
    await host.make("good", "kept")
    with failing_lookups(lambda path: path.startswith(str(files))):
        assert sorted(volume.name for volume in await host.volumes.all()) == ["bad", "good"]
        with pytest.raises(FailedPrecondition, match=r"volume bad cannot be removed: .*: Input/output error"):
            await host.volumes.remove("bad")
    assert await host.rows() == {"bad": "kept", "good": "kept"}


async def test_a_volume_whose_own_file_system_fails_can_be_removed(host: TrashHost) -> None:
    await host.make("data", "kept", 256 * MIB)
    mount_point = host.volumes.store.paths("data").mount_point
    with failing_lookups(lambda path: path.startswith(str(mount_point))):
        await host.volumes.remove("data")
    assert not [mount for mount in read_mounts() if mount.point.startswith(str(host.volumes.store.directory))]
    await host.undelete()
    assert await host.rows() == {"data": "kept"}


@both_kinds
async def test_a_volume_stays_if_the_trash_cannot_keep_it_as_announced(host: TrashHost, size_bytes: int) -> None:
    await host.make("data", "row", size_bytes)
    host.volumes.trash.set_retention(0)
    with pytest.raises(FailedPrecondition, match="can no longer keep it"):
        await host.volumes.remove("data", why=Why.PROMISED)
    assert await host.volumes.prune(VolumePrune(must_keep=("data",))) == []
    assert await host.rows() == {"data": "row"}
    host.volumes.trash.set_retention(DEFAULT_TRASH_S)
    await host.volumes.remove("data", why=Why.PROMISED)
    assert await host.deleted() == ["data"]


async def test_a_volume_with_driver_options_comes_back_with_them(host: TrashHost) -> None:
    # Only a quota leaves the files in the engine's directory, and any other size than 0 needs XFS.
    made = await host.engine.create_volume("data", {"size": "0"}, {})
    Path(made.mountpoint, "row").write_text("kept")
    await host.volumes.remove("data")
    await host.undelete()
    assert await host.rows() == {"data": "kept"}
    assert [volume.options for volume in await host.volumes.all()] == [{"size": "0"}]


@pytest.mark.long
@pytest.mark.parametrize("file_system", ["ext4", "xfs"])
async def test_a_volume_reaches_the_trash_of_a_completely_full_disk(
    dockerd: Dockerd, tmp_path: Path, file_system: str
) -> None:
    image, disk = tmp_path / "image", tmp_path / "disk"
    disk.mkdir()
    await run_program("truncate", "--size=1G", image)
    await run_program(f"mkfs.{file_system}", "-q", image)
    await run_program("mount", "-o", "loop", image, disk)
    try:
        async with trash_host(dockerd, disk / "volumes") as host:
            for name in ("purged", "data"):
                await host.make(name, "kept", 256 * MIB)
            fill(disk / "first")
            for name in ("purged", "data"):
                await host.volumes.remove(name)
            assert await host.deleted() == ["purged", "data"]
            await host.volumes.purge([(await host.volumes.deleted())[0].id])
            await host.undelete()
            assert await host.rows() == {"data": "kept"}
    finally:
        await run_program("umount", "--lazy", disk)
