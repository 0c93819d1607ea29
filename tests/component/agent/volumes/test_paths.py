"""What a node checks before it reads, fills or renames a path, whatever the leader orders."""

import os
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.path_host import PathHost

from pyswarm.agent.engine import MountUser
from pyswarm.agent.volumes.paths import host as paths_host
from pyswarm.agent.volumes.paths import inspection
from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.errors import FailedPrecondition, VolumeInUse
from pyswarm.common.types import timestamp
from pyswarm.common.types.copies import MovedAway
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.move import MovedVolume
from pyswarm.common.types.replacement import KEPT_DIRECTORY, STAGING_SUFFIX, Swap
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import TaskVolume
from pyswarm.proto import jobs as actions


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[PathHost]:
    made = PathHost(tmp_path)
    yield made
    await made.jobs.stop()


def filled(directory: Path, text: str = "old") -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "rows").write_text(text)
    return directory


def tree(directory: Path) -> dict[str, str]:
    return {str(p.relative_to(directory)): p.read_text() if p.is_file() else "" for p in directory.rglob("*")}


async def received(host: PathHost, path: Path, **labels: str) -> MovedVolume:
    moved = MovedVolume(name=str(path), labels=labels)
    await host.do(actions.PREPARE_MOVE, (moved,))
    with host.paths.staged(str(path)) as directory:
        filled(directory, "new")
    return moved


async def refusal(host: PathHost, path: Path, used_bytes: int = 0) -> str:
    before = tree(host.root)
    status = await host.run(actions.PREPARE_MOVE, (MovedVolume(name=str(path), used_bytes=used_bytes),))
    assert tree(host.root) == before
    return status.error


async def test_a_node_reports_what_it_has_at_a_path(host: PathHost) -> None:
    (host.srv / "disk" / "lost+found").mkdir(parents=True)
    (host.srv / "link").symlink_to(filled(host.root / "etc"))
    os.mkfifo(host.srv / "pipe")
    host.set_mounts((host.srv / "disk", "ext4", "/dev/sdb"), (host.srv / "nas", "nfs4", "nas:/export"))
    disk, file = await host.info(host.srv / "disk"), await host.info(filled(host.srv / "app") / "rows")
    assert (disk.state, disk.mount_point, disk.refusal) == (PathState.EMPTY, str(host.srv / "disk"), "")
    assert (file.state, file.is_file, file.mount_point, file.share) == (PathState.DATA, True, "/", "")
    assert file.free_bytes > 0
    assert (await host.info(host.srv / "nas" / "films")).share == "nas:/export"
    assert (await host.info(host.srv / "link")).left_out.endswith("/etc, which belongs to the system")
    assert (await host.info(host.srv / "pipe")).left_out == "is a device or a pipe"


async def test_nothing_is_written_where_it_must_not_be(host: PathHost) -> None:
    (host.srv / "link").symlink_to(filled(host.srv / "app"))
    (host.srv / "dangling").symlink_to(host.srv / "nothing")
    (host.srv / "disk").mkdir()
    host.fstab.write_text(f"# a comment\nUUID=1 {host.srv}/disk/ ext4 nofail 0 2\n/swap none swap sw 0 0\n")
    assert "belongs to the system" in await refusal(host, host.root / "etc" / "cron.d")
    assert "belongs to Docker Engine" in await refusal(host, host.root / "engine" / "new")
    assert "user's account" in await refusal(host, host.root / "root" / ".ssh")
    assert "is not empty" in await refusal(host, host.srv / "app")
    assert "below the symbolic link" in await refusal(host, host.srv / "link" / "new")
    assert "is a symbolic link" in await refusal(host, host.srv / "dangling")
    assert "not a directory" in await refusal(host, host.srv / "app" / "rows" / "new")
    assert "listed in fstab, but not mounted" in await refusal(host, host.srv / "disk" / "new")
    assert "there is no room" in await refusal(host, host.srv / "new", used_bytes=2**59)


@pytest.mark.parametrize("before", ["missing", "empty", "mount point"])
async def test_new_data_keeps_its_modes_but_gives_no_privileges(host: PathHost, before: str) -> None:
    path = host.srv / "app" / "data"
    if before != "missing":
        path.mkdir(parents=True)
        inode = path.stat().st_ino
    if before == "mount point":
        host.set_mounts((path, "ext4", "/dev/sdb"))
    moved = await received(host, path)
    assert (await host.info(path)).state is not PathState.DATA
    with host.paths.staged(str(path)) as directory:
        (directory / "rows").chmod(0o6750)
        directory.chmod(0o2770)
    for action, request in [(actions.INSTALL_MOVE, moved)] * 2 + [(actions.DISCARD_MOVE, (moved,))]:
        await host.do(action, request)
    assert tree(host.srv / "app") == {"data": "", "data/rows": "new"}
    assert [each.stat().st_mode & 0o7777 for each in (path, path / "rows")] == [0o2770, 0o750]
    assert before == "missing" or path.stat().st_ino == inode


async def test_a_file_takes_the_place_of_the_directory_that_docker_has_made(host: PathHost) -> None:
    (host.srv / "db").mkdir()
    await host.do(actions.INSTALL_MOVE, await received(host, host.srv / "db", **{FILE_LABEL: ""}))
    assert tree(host.srv) == {"db": "new"}


async def test_data_that_appears_during_a_copy_stays(host: PathHost) -> None:
    moved = await received(host, host.srv / "app")
    filled(host.srv / "app")
    assert "is not empty" in (await host.run(actions.INSTALL_MOVE, moved)).error
    await host.do(actions.DISCARD_MOVE, (moved,))
    await host.do(actions.DISCARD_RESTORE, moved.name)
    assert tree(host.srv) == {"app": "", "app/rows": "old"}


async def test_a_link_that_appears_during_a_copy_is_not_followed(host: PathHost) -> None:
    moved = await received(host, host.srv / "app" / "data")
    (host.srv / "app").rename(host.srv / "other")
    (host.srv / "app").symlink_to("other")
    assert (await host.run(actions.INSTALL_MOVE, moved)).error
    assert not (host.srv / "other" / "data").exists()


async def staged_swap(host: PathHost) -> Swap:
    name = str(filled(host.srv / "app"))
    swap = Swap(name=name, incoming=name + STAGING_SUFFIX, kept=f"{name}-replaced")
    await host.do(actions.PREPARE_REPLACEMENT, swap)
    await host.paths.begin(name, {}, replaces=True)
    with host.paths.staged(name) as directory:
        filled(directory, "new")
    return swap


async def test_an_outdated_copy_is_not_renamed_under_a_users_stopped_container(host: PathHost) -> None:
    path = str(filled(host.root / "srv/data"))
    host.engine.bound = [MountUser(container_id="c", container_name="mine", source=path, is_running=False)]
    with pytest.raises(VolumeInUse, match="container mine uses the outdated copy"):
        await host.paths.set_aside(path, "unsent")
    host.engine.bound = []
    assert await host.paths.set_aside(path, "unsent") == f"{path}-unsent"


async def test_replaced_data_is_renamed_once_its_users_have_stopped(host: PathHost) -> None:
    swap = await staged_swap(host)
    host.engine.bound = [
        MountUser(container_id="c", container_name="web", source=f"{swap.name}/logs", is_task=True)
    ]
    assert "container web uses" in (await host.run(actions.SWAP_REPLACEMENT, swap)).error
    host.engine.bound = []
    assert [await host.do(actions.SWAP_REPLACEMENT, swap) for _ in range(2)] == ["intact"] * 2
    await host.do(actions.DISCARD_REPLACEMENT, swap)
    assert tree(host.srv) == {"app": "", "app/rows": "new", "app-replaced": "", "app-replaced/rows": "old"}


@pytest.mark.parametrize("is_missing", [False, True])
async def test_replaced_data_is_brought_back(host: PathHost, is_missing: bool) -> None:
    name, kept = host.srv / "app", str(filled(host.srv / "app-replaced", "old"))
    if not is_missing:
        filled(name, "new")
    swap = Swap(name=str(name), incoming=kept, kept=kept)
    await host.do(actions.PREPARE_REPLACEMENT, swap)
    swap = Swap(name=str(name), incoming=kept, kept=kept, inode=await host.do(actions.CHECK_REPLACEMENT, swap))
    former = "missing" if is_missing else "intact"
    assert [await host.do(actions.SWAP_REPLACEMENT, swap) for _ in range(2)] == [former] * 2
    replaced = {} if is_missing else {"app-replaced": "", "app-replaced/rows": "new"}
    assert tree(host.srv) == {"app": "", "app/rows": "old", **replaced}


async def staged_around(host: PathHost, *spared: str) -> Swap:
    """Stages new data for ``app``, which has a stale copy of the database in ``var/db``."""
    name = str(host.srv / "app")
    await host.paths.begin(name, {}, replaces=True)
    with host.paths.staged(name) as directory:
        filled(filled(filled(directory, "new") / "var", "new") / "db", "stale")
    kept = f"{name}/{KEPT_DIRECTORY}/app-replaced-1"
    return Swap(name=name, incoming=name + STAGING_SUFFIX, kept=kept, spared=spared, is_plain_directory=True)


def files_in(directory: Path) -> dict[str, str]:
    return {name: text for name, text in tree(directory).items() if text}


async def test_a_directory_is_replaced_around_a_path_that_is_in_use_and_comes_back(host: PathHost) -> None:
    app = filled(host.srv / "app")
    database = filled(filled(app / "var") / "db", "live")
    inode = database.stat().st_ino
    host.engine.bound = [MountUser(container_id="c", container_name="db", source=str(database), is_task=True)]
    swap = await staged_around(host, "var/db")
    for action in (actions.CHECK_REPLACEMENT, *[actions.SWAP_REPLACEMENT] * 2, actions.DISCARD_REPLACEMENT):
        await host.do(action, swap)

    def expected(present: str, kept: str) -> dict[str, str]:
        files = {f"app/{name}": present for name in ("rows", "var/rows")}
        files |= {f"app/{KEPT_DIRECTORY}/app-replaced-1/{name}": kept for name in ("rows", "var/rows")}
        return files | {"app/var/db/rows": "live"}

    assert files_in(host.srv) == expected("new", "old")
    back = replace(swap, incoming=swap.kept)
    back = replace(back, inode=await host.do(actions.CHECK_REPLACEMENT, back, "back"))
    for _ in range(2):
        await host.do(actions.SWAP_REPLACEMENT, back, "back")
    assert (files_in(host.srv), database.stat().st_ino) == (expected("old", "new"), inode)


@pytest.mark.parametrize("is_inner_first", [False, True])
async def test_a_directory_and_a_path_inside_it_are_replaced_in_any_order(
    host: PathHost, is_inner_first: bool
) -> None:
    name = str(filled(filled(host.srv / "app") / "var" / "db"))
    await host.paths.begin(name, {}, replaces=True)
    with host.paths.staged(name) as directory:
        filled(directory, "own backup")
    inner = Swap(name=name, incoming=name + STAGING_SUFFIX, kept=f"{name}-replaced-1")
    swaps = [await staged_around(host, "var/db"), inner]
    for swap in reversed(swaps) if is_inner_first else swaps:
        assert await host.do(actions.SWAP_REPLACEMENT, swap) == "intact"
    assert files_in(host.srv / "app" / "var") == {
        "rows": "new",
        "db/rows": "own backup",
        "db-replaced-1/rows": "old",
    }


async def test_a_host_without_the_directory_gets_no_stale_copy_of_the_path_inside_it(host: PathHost) -> None:
    assert await host.do(actions.SWAP_REPLACEMENT, await staged_around(host, "var/db")) == "missing"
    assert files_in(host.srv) == {"app/rows": "new", "app/var/rows": "new"}


async def test_a_link_on_the_way_to_an_inner_path_stays_and_is_not_followed(host: PathHost) -> None:
    elsewhere = filled(host.srv / "elsewhere", "other")
    (filled(host.srv / "app") / "var").symlink_to(elsewhere)
    await host.do(actions.SWAP_REPLACEMENT, await staged_around(host, "var/db"))
    assert ((host.srv / "app" / "var").readlink(), tree(elsewhere)) == (elsewhere, {"rows": "other"})
    assert (host.srv / "app" / "rows").read_text() == "new"


async def test_a_swap_that_is_given_up_halfway_puts_the_data_back(host: PathHost) -> None:
    swap = await staged_swap(host)
    os.rename(swap.name, swap.kept)
    await host.do(actions.DISCARD_REPLACEMENT, swap)
    assert tree(host.srv) == {"app": "", "app/rows": "old"}


async def test_a_swap_with_a_path_in_another_directory_touches_no_third_one(host: PathHost) -> None:
    name, other = str(filled(host.srv / "a" / "data")), str(filled(host.srv / "b" / "copy", "new"))
    for namesake in ("a/copy", "b/data"):
        filled(host.srv / namesake, "other")
    swap = Swap(name=name, incoming=other, kept=other, inode=os.stat(other).st_ino)
    await host.do(actions.SWAP_REPLACEMENT, swap)
    rows = {path: text for path, text in tree(host.srv).items() if text}
    assert rows == {"a/data/rows": "new", "b/copy/rows": "old", "a/copy/rows": "other", "b/data/rows": "other"}


async def test_outdated_copies_are_renamed_and_never_overwritten(host: PathHost) -> None:
    order = ReplicaOrder(name=str(host.srv / "app"))
    for text, kept in (("first", "app-unsent"), ("second", "app-unsent-2")):
        filled(host.srv / "app", text)
        assert await host.do(actions.SET_ASIDE_BY_NAME, order) == str(host.srv / kept)
        assert (host.srv / kept / "rows").read_text() == text
    assert await host.do(actions.SET_ASIDE_BY_NAME, order) == ""


async def test_a_path_that_contains_a_mount_point_is_never_renamed(host: PathHost) -> None:
    name = str(filled(host.srv / "app"))
    host.set_mounts((host.srv / "app" / "disk", "ext4", "/dev/sdb"))
    assert "mount point" in (await host.run(actions.SET_ASIDE_BY_NAME, ReplicaOrder(name=name))).error
    assert "mount point" in (await host.run(actions.PREPARE_REPLACEMENT, Swap(name=name, kept=f"{name}-x"))).error


async def test_a_mount_point_that_the_leader_has_not_planned_for_is_not_renamed(host: PathHost) -> None:
    name = str(filled(host.srv / "app"))
    host.set_mounts((host.srv / "app", "ext4", "/dev/sdb"))
    refused = await host.run(actions.PREPARE_REPLACEMENT, Swap(name=name, kept=f"{name}-x"))
    assert "has not planned for" in refused.error


async def linked_swap(host: PathHost) -> Swap:
    real = str(filled(host.srv / "disk" / "app"))
    (host.srv / "link").symlink_to("disk")
    name = str(host.srv / "link" / "app")
    swap = Swap(name=name, incoming=real + STAGING_SUFFIX, kept=f"{real}-replaced", real_path=real)
    await host.do(actions.PREPARE_REPLACEMENT, swap)
    await host.paths.begin(real, {}, replaces=True)
    with host.paths.staged(real) as directory:
        filled(directory, "new")
        (directory / "system").symlink_to(filled(host.root / "etc"))
    return swap


async def test_a_path_is_replaced_where_its_recorded_link_leads(host: PathHost) -> None:
    swap = await linked_swap(host)
    info = await host.info(Path(swap.name))
    assert (info.real_path, info.real_path_refusal) == (swap.real_path, "")
    assert "below the symbolic link" in info.refusal
    for source in (swap.name, swap.real_path):
        host.engine.bound = [MountUser(container_id="c", container_name="web", source=source)]
        assert "container web uses" in (await host.run(actions.SWAP_REPLACEMENT, swap)).error
    host.engine.bound = []
    assert [await host.do(actions.SWAP_REPLACEMENT, swap) for _ in range(2)] == ["intact"] * 2
    assert [Path(path, "rows").read_text() for path in (swap.name, swap.kept)] == ["new", "old"]
    with pytest.raises(FailedPrecondition, match="a link in restored data leads"):
        await host.paths.require_no_received_link(f"{swap.name}/system", is_recorded=False)


async def test_nothing_is_replaced_once_a_link_has_changed(host: PathHost) -> None:
    swap = await linked_swap(host)
    filled(host.srv / "other" / "app", "other")
    (host.srv / "link").unlink()
    (host.srv / "link").symlink_to("other")
    assert "no longer leads to" in (await host.run(actions.SWAP_REPLACEMENT, swap)).error
    await host.do(actions.DISCARD_REPLACEMENT, swap)
    assert [tree(host.srv / name) for name in ("disk", "other")] == [
        {"app": "", "app/rows": "old"},
        {"app": "", "app/rows": "other"},
    ]


async def test_the_mount_table_is_read_once_for_all_paths(host: PathHost) -> None:
    with mock.patch.object(inspection, "read_mounts", wraps=inspection.read_mounts) as read_mounts:
        infos = await host.paths.inspect([str(host.srv / f"app{number}") for number in range(150)])
    assert ({info.state for info in infos}, len(infos), read_mounts.call_count) == ({PathState.MISSING}, 150, 1)


async def test_a_path_that_hangs_holds_up_no_other_and_takes_one_thread(
    host: PathHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    hanging, released, calls = str(host.srv / "nas"), threading.Event(), []

    def probe(path: str) -> inspection.PathProbe:
        if path == hanging:
            calls.append(path)
            released.wait()
        return inspection.probe(path)

    monkeypatch.setattr(paths_host, "probe", probe)
    monkeypatch.setattr(paths_host, "_QUERY_TIMEOUT_S", 0.5)
    try:
        for _ in range(2):
            infos = await host.paths.inspect([hanging, str(host.srv / "app")])
            assert [(info.is_silent, bool(info.refusal)) for info in infos] == [(True, True), (False, False)]
        assert calls == [hanging]
    finally:
        released.set()


async def test_a_restored_swarm_starts_no_task_on_a_path_that_has_moved_away(host: PathHost) -> None:
    path, mark = str(host.srv), MovedAway(at=timestamp(200), hostname="h3")
    await host.paths.mark_moved_away({path: mark})
    await host.paths.mark_moved_away({path: MovedAway(at=timestamp(50), hostname="h4")})
    assert [info.moved_away for info in await host.paths.inspect([path])] == [mark]
    with pytest.raises(FailedPrecondition, match="has moved to h3 since the backup"):
        await host.paths.require_for_task(TaskVolume(name=path, recorded_at=timestamp(100)))
    await host.paths.require_for_task(TaskVolume(name=path, recorded_at=timestamp(300)))
    await host.paths.require_for_task(TaskVolume(name=path))
    host.paths.note_filled(path, "the move back")
    await host.paths.require_for_task(TaskVolume(name=path, recorded_at=timestamp(100)))


async def test_a_task_does_not_start_without_the_data_of_its_path(host: PathHost) -> None:
    disk = host.srv / "disk"
    disk.mkdir()
    recorded = TaskVolume(name=str(disk), has_data=True, mount_point=str(disk))
    with pytest.raises(FailedPrecondition, match="is no longer on the file system at"):
        await host.paths.require_for_task(recorded)
    with pytest.raises(FailedPrecondition, match="is missing"):
        await host.paths.require_for_task(TaskVolume(name=str(disk / "app"), has_data=True))
    await host.paths.require_for_task(TaskVolume(name=str(disk / "new")))
    host.fstab.write_text(f"/dev/sdb {disk} ext4 defaults\n")
    for volume in (TaskVolume(name=str(disk / "new")), TaskVolume(name=str(host.srv), has_data=True)):
        with pytest.raises(FailedPrecondition, match="listed in fstab, but not mounted"):
            await host.paths.require_for_task(volume)
    host.set_mounts((disk, "ext4", "/dev/sdb"))
    await host.paths.require_for_task(recorded)


async def test_a_survey_tells_busy_files_from_a_library(host: PathHost) -> None:
    media = filled(host.srv / "media", "x" * 200_000)
    (media / "film").write_bytes(b"x" * 900_000)
    os.utime(media / "film", (0, 0))
    found = await host.sources.surveys([str(media), str(host.srv / "missing")])
    assert found.keys() == {str(media)}
    assert found[str(media)].size_bytes == pytest.approx(1_100_000, rel=0.05)
    assert found[str(media)].busy_bytes == pytest.approx(200_000, rel=0.05)


async def test_a_file_with_hard_links_is_measured_once_and_in_full(host: PathHost) -> None:
    media, downloads = filled(host.srv / "media"), filled(host.srv / "downloads")

    async def size_bytes() -> int:
        return (await host.sources.surveys([str(media)]))[str(media)].size_bytes

    (media / "film").write_bytes(b"x" * 200_000)
    unlinked_bytes = await size_bytes()
    (downloads / "film").hardlink_to(media / "film")
    (media / "same-film").hardlink_to(media / "film")
    assert await size_bytes() == pytest.approx(unlinked_bytes, abs=1000)


async def test_a_link_in_received_data_gives_a_task_nothing_else(host: PathHost) -> None:
    app, own = host.srv / "app", filled(host.srv / "own")
    moved = await received(host, app)
    with host.paths.staged(str(app)) as staged:
        for directory in (staged, own):
            (directory / "system").symlink_to(filled(host.root / "etc"))
            (directory / "other").symlink_to(filled(host.srv / "other"))
            (directory / "inner").symlink_to("rows")
    await host.do(actions.INSTALL_MOVE, moved)
    assert (await host.info(app / "other")).outside_of == (str(app),)
    for name, is_recorded in (("system", False), ("system/new", False), ("other", True)):
        await host.paths.require_no_received_link(str(own / name), is_recorded=is_recorded)
        with pytest.raises(FailedPrecondition, match="a link in restored data leads"):
            await host.paths.require_no_received_link(str(app / name), is_recorded=is_recorded)
    await host.paths.require_no_received_link(str(app / "inner"), is_recorded=True)
    await host.paths.require_no_received_link(str(app / "other"), is_recorded=False)


async def test_only_lasting_disks_inside_a_path_are_reported_and_required(host: PathHost) -> None:
    path = filled(host.srv / "app")
    host.fstab.write_text(f"/dev/sdd {path}/stick ext4 noauto 0 0\n")
    mounts = [
        (path / "disk", "ext4", "/dev/sdb"),
        (path / "pool", "zfs", "tank/photos"),
        (path / "pool/.zfs/snapshot/monday", "zfs", "tank/photos@monday"),
        (path / "auto", "autofs", "/etc/auto.misc"),
        (path / "auto/disk", "ext4", "/dev/sdc"),
        (path / "stick", "ext4", "/dev/sdd"),
        (path / "film", "udf", "/dev/sr0"),
        (path / "scratch", "tmpfs", "tmpfs"),
        (path / "nas", "nfs4", "nas:/export"),
    ]
    host.set_mounts(*mounts)
    disks = (f"{path}/disk", f"{path}/pool")
    assert (await host.info(path)).inner_disks == disks
    volume = TaskVolume(name=str(path), has_data=True, inner_disks=disks)
    await host.paths.require_for_task(volume)

    host.set_mounts(mounts[0])
    with pytest.raises(FailedPrecondition, match=f"lacks the file system at {path}/pool"):
        await host.paths.require_for_task(volume)
    with pytest.raises(FailedPrecondition, match=f"lacks the file system at {path}/pool"):
        await host.volumes.files(str(path), "/", disks)


@pytest.mark.parametrize("is_disk", [False, True])
async def test_an_empty_path_is_set_aside_only_on_the_named_disk(host: PathHost, is_disk: bool) -> None:
    path = host.srv / "inbox"
    path.mkdir()
    if is_disk:
        host.set_mounts((path, "ext4", "/dev/sdb"))
    assert await host.paths.set_aside(str(path), "unsent") == ""
    assert await host.paths.set_aside(str(path), "unsent", str(host.srv)) == ""
    kept = await host.paths.set_aside(str(path), "unsent", str(path) if is_disk else "/")
    assert (kept.endswith("inbox-unsent"), os.listdir(kept)) == (True, [])
