"""The trash gives up its entries by age and for room, the oldest first, and only if that helps."""

import ast
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.bad_objects import failing_objects, plant_bug

import pyswarm.agent
from pyswarm.agent.volumes.local import trash
from pyswarm.agent.volumes.local.floor import Floor
from pyswarm.agent.volumes.local.marks import VolumeData
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.local.trash import GRACE_S, Parcel, Record
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.volumes.settings import GIB

DAY_S = 24 * 3600


class SetClock(SystemClock):
    def __init__(self) -> None:
        self.now_s, self.monotonic_s = 1_700_000_000.0, 100.0

    def now(self) -> float:
        return self.now_s

    def monotonic(self) -> float:
        return self.monotonic_s


class Host:
    """A disk of 100 GiB with a floor of 10 GiB, on which an entry takes 10 GiB unless its name is a digit."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.clock, self.others_gib = directory, SetClock(), 0
        self.restart()

    def restart(self) -> None:
        self.store = VolumeStore(self.directory, self.clock)
        self.trash = self.store.trash

    def disk_usage(self, _path: Path) -> SimpleNamespace:
        trash_gib = 10 * sum(map(str.isalpha, self.on_disk()))
        return SimpleNamespace(total=100 * GIB, free=(100 - self.others_gib - trash_gib) * GIB)

    def on_disk(self) -> str:
        return "".join(sorted(path.parent.name for path in self.directory.glob("*/*/data")))

    def delete(self, names: str, *, is_left_by_task: bool = False, mount: str = "") -> None:
        for name in names:
            entry = TrashEntry(
                id=name, name=name, disk_bytes=10 * GIB if name.isalpha() else 7, display_name=mount
            )
            record = Record(entry=entry, is_left_by_task=is_left_by_task)
            parcel = Parcel(self.directory / "transit" / name, record)
            parcel.data.mkdir(parents=True)
            self.trash.add(parcel)
            self.clock.monotonic_s += 1

    async def after(self, days: float) -> str:
        self.clock.monotonic_s += days * DAY_S
        await self.trash.check()
        assert "".join(sorted(entry.name for entry in self.trash.entries())) == self.on_disk()
        return self.on_disk()


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    made = Host(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", made.disk_usage)
    return made


async def test_entries_expire_by_the_running_time_across_restarts(host: Host) -> None:
    host.delete("a")
    assert await host.after(days=4) == "a"
    host.delete("b")
    host.clock.now_s += 365 * DAY_S
    assert await host.after(days=1) == "ab"
    host.clock.monotonic_s = 5.0
    host.restart()
    left_s = host.trash.entries()[0].expires_at.timestamp() - host.clock.now()
    assert left_s == pytest.approx(2 * DAY_S, abs=5)
    assert (await host.after(days=1.9), await host.after(days=0.2), await host.after(days=4)) == ("ab", "b", "")


async def test_the_setting_outlasts_a_restart_and_zero_empties_the_trash(host: Host) -> None:
    host.trash.set_retention(30 * DAY_S)
    host.delete("a")
    host.restart()
    assert await host.after(days=29) == "a"
    host.trash.set_retention(0)
    assert await host.after(days=0) == ""


@pytest.mark.parametrize("fault", ["damaged", "unreadable"])
async def test_settings_that_cannot_be_read_shorten_no_retention(host: Host, fault: str) -> None:
    host.trash.set_retention(30 * DAY_S)
    host.delete("a")
    settings = host.directory / "trash.json"
    settings.write_text("{")
    if fault == "unreadable":
        settings.unlink()
        settings.mkdir()
    host.restart()
    assert await host.after(days=29) == "a"
    host.restart()
    assert await host.after(days=29) == "a"
    host.trash.set_retention(7 * DAY_S)
    assert await host.after(days=0) == ""


async def test_the_oldest_entries_go_well_before_the_floor_is_reached(host: Host) -> None:
    host.delete("cba")
    for host.others_gib, left in ((55, "abc"), (56, "ab"), (70, "a")):
        before = host.on_disk()
        assert await host.after(days=1) == before, "the leader may delete redundant backups instead"
        assert await host.after(days=0.01) == left
    host.others_gib = 86
    assert await host.after(days=0) == ""


async def test_what_tasks_have_left_gives_way_before_what_a_user_has_removed(host: Host) -> None:
    host.delete("a")
    host.delete("bcd", is_left_by_task=True)
    host.restart()
    host.others_gib = 46
    assert (await host.after(days=1), await host.after(days=0.01)) == ("abcd", "acd")
    host.trash.make_room(host.directory, 20 * GIB)
    assert host.on_disk() == "ad"


async def test_of_each_replica_only_the_newest_and_the_largest_volume_stay(host: Host) -> None:
    host.delete("1ab23", is_left_by_task=True, mount="web: /data")
    host.delete("45", is_left_by_task=True, mount="web.2: /data")
    host.delete("678", is_left_by_task=True)
    host.restart()
    assert await host.after(days=0) == "345678a"


@pytest.mark.parametrize("percent", [86, 97, 100])
async def test_a_full_disk_costs_only_large_entries_and_not_at_once(host: Host, percent: int) -> None:
    host.others_gib = percent - 10
    host.delete("1a")
    assert host.trash.would_keep_s(VolumeData("d", host.directory / "transit"), host.directory) == 7 * DAY_S
    assert (await host.after(days=0), host.trash.yielding_bytes(host.directory)) == ("1a", 0)
    assert host.trash.margin_bytes(host.directory) == (85 - percent) * GIB
    left_s = [entry.expires_at.timestamp() - host.clock.now() for entry in host.trash.entries()]
    assert left_s == pytest.approx([7 * DAY_S, GRACE_S], abs=5)
    assert await host.after(days=0.01) == "1"
    host.others_gib = percent
    host.restart()
    assert (await host.after(days=1), await host.after(days=1)) == ("1", "1")
    assert (host.trash.held_bytes(host.directory), host.trash.margin_bytes(host.directory)) == (0, None)
    assert [(loss.names, loss.disk_bytes) for loss in host.trash.losses()] == [("a", 10 * GIB)]
    host.clock.now_s += DAY_S
    assert host.trash.losses() == ()


async def test_a_lack_of_inodes_costs_only_entries_with_many_files(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.delete("a1")
    for number in range(50):
        (host.directory / "trash/1/data" / str(number)).touch()
    monkeypatch.setattr("os.statvfs", lambda _path: SimpleNamespace(f_files=5000, f_favail=0))
    assert await host.after(days=1) == "a"


async def test_the_trash_counts_as_free_and_gives_way_only_if_that_helps(host: Host) -> None:
    host.delete("abc")
    host.others_gib = 50
    floor = Floor(host.store, host.clock)
    assert host.store.free_bytes() == 40 * GIB
    with pytest.raises(FailedPrecondition, match="50GiB is free"):
        await floor.require(host.directory, "the copy", 41 * GIB)
    await floor.require(host.directory, "the copy", 10 * GIB)
    assert host.on_disk() == "abc"
    await floor.require(host.directory, "the copy", 11 * GIB)
    assert host.on_disk() == "bc"

    host.others_gib = 70
    await host.store.reserve("data", host.directory / "image", 4096)
    assert host.on_disk() == "c"

    host.others_gib = 80
    backups = host.store.backups_dir
    DiskStore(backups, "h1", host.store.free_bytes, lambda size: host.trash.make_room(backups, size)).put(
        "k", b"x"
    )
    assert host.on_disk() == ""


async def test_an_entry_whose_deletion_was_interrupted_is_deleted_after_a_restart(host: Host) -> None:
    host.delete("ab")
    host.trash.take("a", "discarded")
    host.restart()
    assert await host.after(days=0) == "b"


def test_only_the_gate_has_the_engine_or_the_store_remove_a_volume() -> None:
    root, callers = Path(pyswarm.agent.__file__).parent, set()
    for path in root.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if not isinstance(node, ast.Attribute):
                continue
            if node.attr == "remove_volume" or (
                node.attr == "remove" and ast.unparse(node.value).endswith("store")
            ):
                callers.add(str(path.relative_to(root)))
    assert callers == {"volumes/local/deletion.py", "volumes/local/trash_volume.py"}


@pytest.mark.usefixtures("failures")
async def test_an_entry_that_cannot_be_deleted_keeps_no_other_and_goes_later(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.delete("ab")
    host.clock.monotonic_s += 365 * DAY_S
    with monkeypatch.context() as bugs:
        plant_bug(bugs, trash, "_delete_tree", "discarded/a")
        await host.trash.check()
    assert (host.on_disk(), failing_objects()) == ("a", {("volume", "a")})
    assert host.trash.held_bytes(host.directory) == 0, "its room does not count as free"
    assert await host.after(days=0) == ""


async def test_a_trash_that_cannot_be_read_lets_the_daemon_start_and_does_not_look_empty(tmp_path: Path) -> None:
    (tmp_path / "trash").symlink_to("trash")
    unreadable = VolumeStore(tmp_path, SystemClock()).trash
    with pytest.raises(OSError, match="symbolic links"):
        unreadable.entries()
    with pytest.raises(OSError, match="symbolic links"):
        await unreadable.check()
    (tmp_path / "trash").unlink()
    await unreadable.check()
    assert unreadable.entries() == []
