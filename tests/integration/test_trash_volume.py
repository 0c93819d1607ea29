"""The trash works on a real engine whose volumes have a disk of their own."""

import asyncio
import itertools
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from support.dockerd import Dockerd, real_engine
from support.trash_host import LABELS, TrashHost, fill, trash_host

from pyswarm.agent.volumes.local import trash
from pyswarm.agent.volumes.local.deletion_plan import Why
from pyswarm.agent.volumes.local.directories import flush
from pyswarm.agent.volumes.local.trash_volume import remove_empty_trash
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import run_blocking, run_program
from pyswarm.common.types import VolumePrune
from pyswarm.common.types.copies import DEFAULT_TRASH_S, SetAside
from pyswarm.common.volumes.names import TRASH_VOLUME
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.slow]


class Disk:
    """An ext4 file system on a loop device, which is mounted at the directory ``volumes`` of an engine."""

    def __init__(self, dockerd: Dockerd, image: Path) -> None:
        self._dockerd, self._image = dockerd, image
        self.directory = Path(dockerd.docker("info", "--format", "{{.DockerRootDir}}").strip(), "volumes")
        run_blocking("truncate", "--size=128M", str(image), timeout_s=30).check_returncode()
        run_blocking("mkfs.ext4", "-q", str(image), timeout_s=30).check_returncode()

    def mount(self) -> None:
        """Starts the engine with its volumes on the disk."""
        run_blocking("mount", "-o", "loop", str(self._image), str(self.directory), timeout_s=30).check_returncode()
        self._dockerd.start()

    def unmount(self) -> None:
        """Ends the engine, and takes its disk away."""
        self._dockerd.kill()
        run_blocking("umount", "--lazy", str(self.directory), timeout_s=30).check_returncode()

    async def cut_power(self) -> None:
        """Restarts the engine with only those writes to its volumes that have reached the disk."""
        flushed = shutil.copyfile(self._image, self._image.with_suffix(".flushed"))
        self.unmount()
        flushed.rename(self._image)
        await asyncio.to_thread(self.mount)  # Meanwhile, the engine's clients notice that it has ended.

    def volumes(self) -> list[str]:
        return sorted(
            path.name for path in self.directory.iterdir() if path.is_dir() and path.name != "lost+found"
        )


@pytest.fixture(scope="module")
def dockerd() -> Iterator[Dockerd]:
    with real_engine() as dockerd:
        yield dockerd


@pytest.fixture(scope="module")
def disk(dockerd: Dockerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Disk]:
    made = Disk(dockerd, tmp_path_factory.mktemp("disk") / "image")
    dockerd.kill()
    made.mount()
    yield made
    made.unmount()


@pytest.fixture
async def host(dockerd: Dockerd, disk: Disk, tmp_path: Path) -> AsyncIterator[TrashHost]:
    async with trash_host(dockerd, tmp_path) as made:
        if disk.directory.joinpath("lost+found").exists():
            made.docker("volume", "rm", "lost+found")
        yield made


def prune_engine(host: TrashHost) -> None:
    """Has the engine prune all volumes that it can."""
    host.docker("system", "prune", "--force", "--volumes")
    host.docker("volume", "prune", "--force", "--all", check=False)  # Engine 20.10 has no such option.


async def test_a_volume_outlasts_a_power_cut_and_a_prune_and_comes_back(host: TrashHost, disk: Disk) -> None:
    await host.make("data", "kept")
    assert [volume.trash_s for volume in await host.volumes.all()] == [DEFAULT_TRASH_S]
    await flush(disk.directory)
    await host.volumes.remove("data", why=Why.PROMISED)
    await disk.cut_power()
    prune_engine(host)
    host.restart()
    assert (await host.rows(), await host.deleted()) == ({}, ["data"])
    await host.undelete()
    assert (host.row_in_container("data"), disk.volumes()) == ("kept", ["data"])
    assert [volume.labels for volume in await host.volumes.all()] == [LABELS]


async def test_the_trash_volume_is_not_listed_removed_or_read_by_mistake(host: TrashHost) -> None:
    await host.make("data", "kept")
    await host.volumes.remove("data")
    assert await host.volumes.prune(VolumePrune()) == []
    with pytest.raises(FailedPrecondition, match="has the deleted volumes of"):
        await host.volumes.remove(TRASH_VOLUME, force=True, why=Why.PURGED)
    assert (
        host.docker("run", "--rm", "--network=none", "-v", f"{TRASH_VOLUME}:/d", "busybox", "ls", "-A", "/d") == ""
    )
    await host.volumes.upkeep.check()
    assert (await host.rows(), await host.deleted()) == ({}, ["data"])
    host.docker("volume", "rm", TRASH_VOLUME)
    await host.volumes.upkeep.check()
    assert await host.deleted() == []


async def test_the_trash_volume_goes_with_its_last_entry(host: TrashHost, disk: Disk) -> None:
    for name in ("purged", "expired"):
        await host.make(name, "row")
        await host.volumes.remove(name)
    await host.volumes.purge([(await host.volumes.deleted())[0].id])
    assert (await host.deleted(), disk.volumes()) == (["expired"], [TRASH_VOLUME])
    host.volumes.trash.set_retention(0)
    await host.volumes.trash.check()
    await host.volumes.upkeep.check()
    assert disk.volumes() == []


async def test_a_trash_volume_without_its_options_is_made_again(host: TrashHost) -> None:
    await host.make("data", "kept")
    host.docker("volume", "create", TRASH_VOLUME)
    await host.volumes.remove("data")
    prune_engine(host)
    await host.undelete()
    assert await host.rows() == {"data": "kept"}


async def test_a_copy_comes_back_set_aside(host: TrashHost) -> None:
    await host.make("data", "kept")
    await host.volumes.remove("data")
    await host.undelete("data-copy", SetAside(name="data"))
    assert (await host.rows(), await host.marks()) == ({"data-copy": "kept"}, {"data-copy": SetAside(name="data")})


@pytest.mark.parametrize("command", ["remove", "undelete"])
async def test_a_kill_at_any_step_loses_nothing(host: TrashHost, disk: Disk, command: str) -> None:
    await host.make("data", "kept")
    for step in itertools.count():
        if command == "undelete":
            await host.volumes.remove("data")
        work = host.undelete if command == "undelete" else lambda: host.volumes.remove("data")
        is_killed = await host.is_killed_at(step, work)
        if await host.deleted():
            await host.undelete()
        await host.volumes.upkeep.check()
        assert (await host.rows(), await host.deleted(), disk.volumes()) == ({"data": "kept"}, [], ["data"])
        if not is_killed:
            break
    assert step >= 4


@pytest.mark.long
async def test_a_power_cut_at_any_step_loses_nothing(host: TrashHost, disk: Disk) -> None:
    async def remove_and_undelete() -> None:
        await host.volumes.remove("data")
        await host.undelete()

    await host.make("data", "kept")
    for step in itertools.count():
        await flush(disk.directory)
        is_killed = await host.is_killed_at(step, remove_and_undelete)
        await disk.cut_power()
        host.restart()
        if await host.deleted():
            await host.undelete()
        await host.volumes.upkeep.check()
        assert (await host.rows(), await host.deleted(), disk.volumes()) == ({"data": "kept"}, [], ["data"])
        if not is_killed:
            break
    assert step >= 8


async def remove_into_old_trash(host: TrashHost, disk: Disk) -> None:
    """Deletes the volume ``data``, and puts its entry where it would be if the disk had been added afterwards."""
    await host.volumes.remove("data")
    (entry,) = (disk.directory / TRASH_VOLUME / "trash").iterdir()
    old_trash = host.volumes.shelter.home / "trash"
    old_trash.mkdir(parents=True, exist_ok=True)
    await run_program("mv", entry, old_trash)
    host.restart()


async def test_an_entry_from_before_the_disk_is_copied_back_if_it_fits(host: TrashHost, disk: Disk) -> None:
    (await host.make("data", "kept") / "table").write_bytes(bytes(20 * MIB))
    await remove_into_old_trash(host, disk)
    other = await host.make("other", "row")
    fill(other / "logs")
    assert await host.deleted() == ["data"]
    await host.volumes.trash.measure()
    with pytest.raises(FailedPrecondition, match="there is no room for volume data"):
        await host.undelete()
    await host.volumes.remove("other", why=Why.PURGED)
    await host.undelete()
    (volume,) = await host.volumes.all()
    assert (host.row_in_container("data"), Path(volume.mountpoint).stat().st_uid) == ("kept", 70)
    assert (await host.deleted(), list(host.volumes.shelter.home.rglob("row"))) == ([], [])
    assert disk.volumes() == ["data"]


@pytest.mark.long
async def test_a_kill_at_any_step_of_the_copy_loses_nothing(host: TrashHost, disk: Disk) -> None:
    await host.make("data", "kept")
    for step in itertools.count():
        await remove_into_old_trash(host, disk)
        is_killed = await host.is_killed_at(step, host.undelete)
        if not await host.rows():
            await host.undelete()
        assert await host.rows() == {"data": "kept"}
        await host.volumes.purge([entry.id for entry in await host.volumes.deleted()])
        if not is_killed:
            break
    assert step >= 8


async def test_an_entry_gives_way_when_the_disk_of_the_volumes_fills(
    host: TrashHost, disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trash, "GRACE_S", 0)
    (await host.make("large", "row") / "table").write_bytes(bytes(20 * MIB))
    await host.make("small", "kept")
    files = await host.make("growing", "row")
    await host.volumes.remove("large")
    await host.volumes.trash.check()
    assert await host.deleted() == ["large"]
    fill(files / "logs")
    await host.volumes.remove("small")
    await host.volumes.trash.check()
    assert (await host.deleted(), [loss.names for loss in host.volumes.trash.losses()]) == (["small"], ["large"])


async def test_a_volume_stays_if_a_full_disk_has_no_room_for_the_trash_volume(host: TrashHost) -> None:
    fill(await host.make("data", "kept") / "logs")
    with pytest.raises(FailedPrecondition, match="volume rm --purge"):
        await host.volumes.remove("data")
    assert await host.rows() == {"data": "kept"}
    await host.volumes.remove("data", why=Why.PURGED)
    assert await host.rows() == {}


async def test_leaving_removes_an_empty_trash_and_names_any_other(host: TrashHost, disk: Disk) -> None:
    await host.make("data", "kept")
    await host.volumes.remove("data")
    await host.volumes.upkeep.check()
    kept = disk.directory / TRASH_VOLUME / "trash"
    assert f"deleted volumes stay in {kept} " in await host.volumes.upkeep.leave()
    assert await remove_empty_trash(host.engine) == [kept]
    shutil.rmtree(kept)
    assert await remove_empty_trash(host.engine) == []
    assert (disk.volumes(), host.volumes.shelter.home.exists()) == ([], False)
