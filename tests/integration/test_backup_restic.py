"""Backups with real releases of restic, against rclone's server of restic's REST protocol."""

import asyncio
import os
import shutil
import socket
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support import conda_forge
from support.env import require_binary, require_root, wait_until
from support.etcd_lab import free_port
from support.sized_volumes import volume_store
from support.volume_files import described, fill, has_holes, set_default_acl

from pyswarm.agent.volumes.backups.copies import devices_in
from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.system.attributes import remove_acls
from pyswarm.common.system.programs import ProgramFailed, started
from pyswarm.common.volumes.settings import MIB


def _no_progress(_done_bytes: int, _total_bytes: int) -> None:
    pass


@pytest.fixture(params=["debian", pytest.param("newest", marks=pytest.mark.long)])
def program(request: pytest.FixtureRequest) -> str:
    require_root()
    require_binary("restic")
    return str(shutil.which("restic") if request.param == "debian" else conda_forge.program("restic"))


@pytest.fixture
def env(tmp_path: Path) -> Iterator[dict[str, str]]:
    port = free_port("127.0.0.1")
    argv = [conda_forge.program("rclone"), "serve", "restic", "-q", f"--addr=127.0.0.1:{port}", tmp_path / "store"]

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([*argv, "--cache-objects=false", "--config="]) as server:
        try:
            wait_until(listens, 20, "rclone listens")
            yield {"RESTIC_REPOSITORY": f"rest:http://127.0.0.1:{port}/", "RESTIC_PASSWORD": "secret"}
        finally:
            server.kill()


@pytest.fixture
async def restic(program: str, env: dict[str, str], tmp_path: Path) -> VolumeRepository:
    for name in ("scratch", "target"):
        (tmp_path / name).mkdir()
    restic = VolumeRepository(program, env, tmp_path / "scratch")
    await restic.ensure_created()
    return restic


async def test_a_restore_has_everything_but_devices(
    restic: VolumeRepository, program: str, tmp_path: Path
) -> None:
    source = tmp_path / "data"
    source.mkdir()
    os.mknod(source / "größe [1] ?", stat.S_IFCHR, os.makedev(1, 3))
    expected = described(fill(source))
    del expected["größe [1] ?"]
    snapshot = await restic.backup(source, "data", await devices_in(source), _no_progress)
    set_default_acl(tmp_path / "target")
    await restic.restore(snapshot, tmp_path / "target", _no_progress)
    assert described(tmp_path / "target") == expected
    assert has_holes(tmp_path / "target") or program == "/usr/bin/restic"
    assert len(snapshot.id) == 64
    assert 300_000 < snapshot.added_bytes < snapshot.size_bytes


@pytest.mark.long
async def test_a_copy_is_found_by_its_origin_and_shares_data_with_later_backups(
    restic: VolumeRepository, program: str, env: dict[str, str], tmp_path: Path
) -> None:
    source = fill(tmp_path / "data")
    (source / "large").write_bytes(os.urandom(8 * MIB))
    snapshot = await restic.backup(source, "data", (), _no_progress)
    origins = await restic.origins([snapshot.id, "0" * 64])
    second_env = {"RESTIC_REPOSITORY": env["RESTIC_REPOSITORY"] + "second/", "RESTIC_PASSWORD": "other"}
    second_env |= {name.replace("_", "_FROM_"): value for name, value in env.items()}
    second = VolumeRepository(program, second_env, tmp_path / "scratch")
    for _ in range(2):
        await second.copy_in([snapshot.id])
    ((copy_id, origin),) = (await second.origins()).items()
    assert origins == {snapshot.id: origin}
    await second.restore(replace(snapshot, id=copy_id), tmp_path / "target", _no_progress)
    assert described(tmp_path / "target") == described(source)
    os.utime(source / "large")
    assert (await second.backup(source, "data", (), _no_progress)).added_bytes < MIB / 8


@pytest.mark.long
async def test_sparse_files_fit_into_a_volume_that_is_smaller_than_they_seem(
    restic: VolumeRepository, tmp_path: Path
) -> None:
    source = fill(tmp_path / "data")
    large = source / "base" / 'größe "[1]" \\ *'
    for path, size_bytes in ((large, 300 * MIB), *((source / f"small{n}", 30 * MIB) for n in range(9))):
        with path.open("wb") as file:
            file.write(os.urandom(5000))
            file.seek(size_bytes // 2 + 1)
            file.write(b"middle")
            file.truncate(size_bytes + 7)
    os.link(large, source / "link")
    os.chown(large, 999, 998)
    os.setxattr(large, "user.a", b"\xff")
    remove_acls(large)
    large.chmod(0o4750)
    snapshot = await restic.backup(source, "data", (), _no_progress)
    async with volume_store(tmp_path / "volumes") as store:
        live = (await store.create("data", 256 * MIB)).live
        await restic.restore(snapshot, live, _no_progress)
        assert described(live) == described(source)
    await restic.restore(snapshot, tmp_path / "target", _no_progress, path=f"base/{large.name}")
    (only,) = (tmp_path / "target" / "base").iterdir()
    assert (only.name, only.stat().st_size) == (large.name, large.stat().st_size)
    assert only.stat().st_blocks * 512 < 20 * MIB


@pytest.mark.long
async def test_one_path_is_restored_without_the_rest(restic: VolumeRepository, tmp_path: Path) -> None:
    source = fill(tmp_path / "data")
    snapshot = await restic.backup(source, "data", (), _no_progress)
    for number, path in enumerate(("base", "größe [1] *", "absolute")):
        (target := tmp_path / str(number)).mkdir()
        await restic.restore(snapshot, target, _no_progress, path=path)
        assert [each.name for each in target.iterdir()] == [path]
    assert (tmp_path / "0/base/table").read_bytes() == (source / "base/table").read_bytes()
    for path in ("table", "base/*", "absolute/x"):
        with pytest.raises(NotFound, match="the backup has no"):
            await restic.restore(snapshot, tmp_path / "target", _no_progress, path=path)


@pytest.mark.long
async def test_exactly_what_restic_alters_is_reported(restic: VolumeRepository, tmp_path: Path) -> None:
    source, latin1 = fill(tmp_path / "data"), os.fsdecode(b"caf\xe9")
    (source / latin1).write_text("only its name is not UTF-8")
    (source / "link").symlink_to(latin1)
    os.setxattr(source / "program", f"user.{latin1}", b"")
    await restic.restore(await restic.backup(source, "data", (), _no_progress), tmp_path / "target", _no_progress)
    before, after = described(source), described(tmp_path / "target")
    count, reported = await restic.altered_in(source)
    assert sorted(reported) == sorted(path for path in before if before[path] != after[path])
    assert count == len(reported) > 0


@pytest.mark.long
async def test_stale_locks_stop_nothing_and_damage_is_found(
    restic: VolumeRepository, program: str, env: dict[str, str], tmp_path: Path
) -> None:
    async def leave_lock(*command: str) -> None:
        """Keeps a copy of the lock that a command takes, as if it had been killed."""
        locks: dict[Path, bytes] = {}
        async with started([program, "--no-cache", *command], env=env) as running:
            while not locks:
                assert not running.stdout.at_eof()
                await asyncio.sleep(0.001)
                found = (tmp_path / "store" / "locks").glob("?" * 64)
                locks = {path: data for path in found if (data := path.read_bytes())}
        for path, data in locks.items():
            path.write_bytes(data)

    source = fill(tmp_path / "data")
    first = await restic.backup(source, "data", (), _no_progress)
    await leave_lock("check")
    (source / "base" / "table").write_bytes(os.urandom(200_000))
    second = await restic.backup(source, "data", (), _no_progress)
    assert second.added_bytes < 250_000

    await leave_lock("snapshots")
    await restic.forget([first.id, "0" * 64])
    assert [path.name for path in (tmp_path / "store" / "snapshots").iterdir()] == [second.id]
    await restic.verify(second.id, _no_progress)

    largest = max((tmp_path / "store" / "data").glob("*/*"), key=lambda path: path.stat().st_size)
    damaged = bytearray(largest.read_bytes())
    damaged[len(damaged) // 2] ^= 1
    largest.write_bytes(damaged)
    with pytest.raises(ProgramFailed, match="verification failed"):
        await restic.verify(second.id, _no_progress)


@pytest.mark.long
async def test_a_snapshot_of_a_link_changes_nothing_outside(restic: VolumeRepository, tmp_path: Path) -> None:
    outside = fill(tmp_path / "outside")
    before = described(outside)
    (tmp_path / "data").symlink_to(outside)
    snapshot = await restic.backup(tmp_path / "data", "data", (), _no_progress)
    with pytest.raises(FailedPrecondition, match="not the backup of a volume"):
        await restic.restore(snapshot, tmp_path / "target", _no_progress)
    assert described(outside) == before
