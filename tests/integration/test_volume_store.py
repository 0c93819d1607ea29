"""Volumes with a size, on real loop devices and file systems."""

import asyncio
import errno
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from support.sized_volumes import volume_store

from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.file_systems import VolumePaths
from pyswarm.agent.volumes.local.snapshots import NoRoomForSnapshots, Snapshots
from pyswarm.agent.volumes.local.store import VolumeDamaged, VolumeStore
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.volumes.settings import MIB, MIN_SIZE_BYTES

SMALL = MIN_SIZE_BYTES["btrfs"]


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[VolumeStore]:
    async with volume_store(tmp_path / "a store") as made:
        yield made


def _fill(directory: Path) -> int:
    """Allocates files until the file system is full, and returns their size."""
    for count in range(1000):
        with (directory / f"filler-{os.urandom(4).hex()}").open("wb") as file:
            try:
                os.posix_fallocate(file.fileno(), 0, MIB)
            except OSError as exc:
                if exc.errno != errno.ENOSPC:
                    raise
                return count * MIB
    raise AssertionError("the volume has no limit")


def _devices(directory: Path) -> list[str]:
    listed = subprocess.run(["losetup", "-nO", "BACK-FILE"], check=True, capture_output=True, text=True).stdout
    return [line for line in listed.splitlines() if line.startswith(str(directory))]


@pytest.mark.parametrize("file_system", ["btrfs", "xfs"])
async def test_the_size_is_hard_and_grows_while_in_use(store: VolumeStore, file_system: str) -> None:
    size = MIN_SIZE_BYTES[file_system]
    paths = await store.create("data", size, file_system)
    assert 0.7 * size < shutil.disk_usage(paths.live).total <= size
    with (paths.live / "open").open("w") as file:
        assert 0.5 * size < _fill(paths.live) < size
        await store.grow("data", size + 100 * MIB)
        file.write("kept")
    assert 70 * MIB < _fill(paths.live) <= 110 * MIB

    for filler in paths.live.glob("filler-*"):
        filler.unlink()
    await asyncio.to_thread(subprocess.run, ["fstrim", paths.mount_point], check=False, capture_output=True)
    assert paths.image.stat().st_blocks * 512 >= size + 100 * MIB
    await loop.unmount(paths.image, paths.mount_point)
    assert ((await store.mount("data")).live / "open").read_text() == "kept"

    await store.remove("data")
    assert not store.names()
    assert not list(store.directory.rglob("disk.img"))


async def test_an_unmounted_volume_has_no_directory_and_gets_none(store: VolumeStore) -> None:
    paths = await store.create("data", SMALL)
    await loop.unmount(paths.image, paths.mount_point)
    assert not paths.live.exists()
    with pytest.raises(FileExistsError):
        paths.live.mkdir(parents=True, exist_ok=True)


def _overwrite(paths: VolumePaths) -> None:
    with paths.image.open("r+b") as file:
        file.write(bytes(MIB))


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda paths: paths.image.unlink(), r"disk\.img: No such file"),
        (lambda paths: os.truncate(paths.image, 64 * MIB), r"disk\.img is cut off at 64MiB"),
        (_overwrite, r"disk\.img cannot be mounted \(mount: "),
        (lambda paths: paths.record.unlink(), r"volume\.json: No such file"),
        (lambda paths: paths.record.write_bytes(b"\xff{"), r"volume\.json is corrupt"),
    ],
)
async def test_a_damaged_volume_is_not_mounted(
    store: VolumeStore, damage: Callable[[VolumePaths], object], reason: str
) -> None:
    paths = await store.create("data", SMALL)
    await loop.unmount(paths.image, paths.mount_point)
    damage(paths)
    with pytest.raises(VolumeDamaged, match=rf"^volume data cannot be used: .*{reason}.*pyswarm volume rm"):
        await store.mount("data")
    assert not paths.live.exists()


async def test_the_floor_stays_free(store: VolumeStore) -> None:
    await store.create("data", SMALL)
    strict = VolumeStore(store.directory, SystemClock(), floor_bytes=2**60)
    with pytest.raises(FailedPrecondition, match=r"^volume more needs 256MiB on .*, which has 0B free beyond"):
        await strict.create("more", SMALL)
    with pytest.raises(FailedPrecondition, match=r"^volume data needs 256MiB on "):
        await strict.grow("data", 2 * SMALL)
    assert [image.stat().st_size for image in store.directory.rglob("disk.img")] == [SMALL]


@pytest.mark.parametrize("name", ["", "..", "../other", "a/b", "a" * 256])
async def test_names_stay_in_the_store(store: VolumeStore, name: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid volume name"):
        await store.create(name, SMALL)


async def test_snapshots_keep_the_past_until_they_are_dropped(store: VolumeStore) -> None:
    snapshots, paths = Snapshots(store), await store.create("data", SMALL)
    (paths.live / "file").write_text("old")
    taken = await snapshots.take("data", "first")
    (paths.live / "file").write_text("new")
    reading = asyncio.Event()

    async def read() -> None:
        async with snapshots.held("data"):
            reading.set()
            await asyncio.Future()

    reader = asyncio.create_task(read())
    await reading.wait()
    assert await snapshots.drop_all("data") == []
    with pytest.raises(NoRoomForSnapshots):
        await reader
    assert (taken / "file").read_text() == "old"
    assert await snapshots.drop_all("data") == ["first"]

    _fill(paths.live)
    with pytest.raises(NoRoomForSnapshots, match="more than 90% full"):
        await snapshots.take("data", "second")
    assert snapshots.names("data") == []
