"""The exchange of a mount point's entries, with the node's real jobs on real file systems.

A child process stands for the daemon, and is killed before each call that changes the disk.
"""

import asyncio
import itertools
import os
import shutil
import signal
import subprocess
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.env import require_binary, require_root
from support.path_host import PathHost
from support.volume_files import described, fill, set_default_acl

from pyswarm.agent.engine import MountUser
from pyswarm.agent.volumes.paths.names import EXCHANGE_DIRECTORY, LOST_AND_FOUND, STAGING_PREFIX
from pyswarm.common.errors import FailedPrecondition, VolumeInUse
from pyswarm.common.types.backup import BackupSetOrder
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.replacement import KEPT_DIRECTORY, STAGING_SUFFIX, Swap
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import TaskVolume
from pyswarm.proto import jobs as actions

pytestmark = pytest.mark.slow

#: The audit events of the calls that change a directory, and the start of a program such as ``rm``.
CHANGES = {
    "os.rename",
    "os.mkdir",
    "os.rmdir",
    "os.chown",
    "os.chmod",
    "os.utime",
    "os.setxattr",
    "subprocess.Popen",
}
Content = dict[str, tuple[object, ...]]


class Disk:
    """A mounted file system, and the node that has it."""

    def __init__(self, directory: Path, path: Path) -> None:
        self.directory, self.path = directory, path
        self.kept = path / KEPT_DIRECTORY / "db-replaced-1"
        self.swap = Swap(name=str(path), incoming=f"{path}{STAGING_SUFFIX}", kept=str(self.kept))
        self.task_volume = TaskVolume(name=str(path), has_data=True, mount_point=str(path))

    def run(self, work: Callable[[PathHost], Awaitable[Any]]) -> Any:
        """Starts a daemon, which knows only what is on the disks, and has it do the work."""

        async def main() -> Any:
            host = PathHost(self.directory, has_real_mounts=True)
            try:
                return await work(host)
            finally:
                await host.jobs.stop()

        return asyncio.run(main())

    def is_killed(self, work: Callable[[PathHost], Awaitable[Any]], at_change: int) -> bool:
        """Returns False if the work has ended before that change."""
        changes = itertools.count()

        def kill_at_change(event: str, _arguments: object) -> None:
            if event in CHANGES and next(changes) == at_change:
                os.kill(os.getpid(), signal.SIGKILL)

        async def watched(host: PathHost) -> None:
            sys.addaudithook(kill_at_change)
            await work(host)

        if (pid := os.fork()) == 0:
            try:
                self.run(watched)
                os._exit(0)
            except BaseException:  # noqa: BLE001 - the child must not return into pytest
                traceback.print_exc()
                os._exit(1)
        exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert exit_code in (0, -signal.SIGKILL)
        return exit_code != 0

    def reset(self) -> tuple[Content, Content]:
        """Gives the disk its old data, and stages the new. Returns both."""
        shutil.rmtree(self.directory / "volumes", ignore_errors=True)
        subprocess.run(["find", self.path, "-mindepth", "1", "-delete"], check=True)
        (self.path / LOST_AND_FOUND).mkdir()
        for name in ("base", "rows", ".hidden"):
            (self.path / name).write_text("old")
        os.chown(self.path, 70, 71)
        self.path.chmod(0o750)
        set_default_acl(self.path)

        async def stage(host: PathHost) -> Content:
            await host.paths.begin(str(self.path), {}, replaces=True)
            with host.paths.staged(str(self.path)) as directory:
                directory.rmdir()
                os.removexattr(directory.parent, "system.posix_acl_default")
                (directory / "base").mkdir(parents=True)
                (directory / "base" / "table").write_text("new")
                (directory / "rows").write_text("new")
                os.chown(directory, 999, 998)
                directory.chmod(0o700)
                return content(directory)

        return content(self.path), self.run(stage)

    def leftovers(self) -> list[str]:
        return [name for name in os.listdir(self.path) if name.startswith((EXCHANGE_DIRECTORY, STAGING_PREFIX))]


def content(directory: Path) -> Content:
    """Returns the user's data with owners, modes and ACLs."""
    found = described(directory)
    data, mode, uid, gid, _mtime_ns, xattrs = found["."]
    found["."] = data, mode, uid, gid, xattrs
    return {name: found[name] for name in found if not name.startswith((".pyswarm-", LOST_AND_FOUND))}


@pytest.fixture(params=["ext4", *(pytest.param(name, marks=pytest.mark.long) for name in ("btrfs", "xfs"))])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    require_root()
    require_binary(f"mkfs.{request.param}")
    image, path = tmp_path / "image", tmp_path / "root" / "srv" / "db"
    path.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(320 * 2**20)
    subprocess.run([f"mkfs.{request.param}", "-q", image], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", image, path], check=True)
    yield Disk(tmp_path, path)
    subprocess.run(["umount", "--lazy", path], check=True)
    image.unlink()


def test_a_swap_that_is_killed_at_any_step_continues(disk: Disk) -> None:
    async def swap(host: PathHost) -> None:
        assert await host.do(actions.SWAP_REPLACEMENT, disk.swap) == "intact"

    for change in itertools.count():
        old, new = disk.reset()
        is_killed = disk.is_killed(swap, change)
        # The second daemon may be killed, too.
        disk.is_killed(swap, change // 2)
        disk.run(swap)
        assert (content(disk.path), content(disk.kept), disk.leftovers()) == (new, old, []), change
        if not is_killed:
            break
    assert change > 15


def test_after_a_kill_at_any_step_a_task_gets_all_of_the_old_data_or_all_of_the_new(disk: Disk) -> None:
    outcomes = []
    for change in itertools.count():
        old, new = disk.reset()
        if not disk.is_killed(lambda host: host.do(actions.SWAP_REPLACEMENT, disk.swap), change):
            break
        if content(disk.path) not in (old, new):
            with pytest.raises(FailedPrecondition, match="in the middle of a restore"):
                disk.run(lambda host: host.paths.files(str(disk.path)))
        disk.run(lambda host: host.paths.require_for_task(disk.task_volume))
        found = content(disk.path), content(disk.kept) if disk.kept.exists() else None
        assert found in [(old, None), (new, old)], change
        outcomes.append(found[0] == new)
        disk.run(lambda host: host.do(actions.DISCARD_REPLACEMENT, disk.swap))
        assert (content(disk.path), disk.leftovers()) == (found[0], [])
    assert (outcomes, set(outcomes)) == (sorted(outcomes), {False, True})


def test_replaced_data_comes_back_after_a_kill_at_any_step(disk: Disk) -> None:
    for change in itertools.count():
        old, new = disk.reset()
        disk.run(lambda host: host.do(actions.SWAP_REPLACEMENT, disk.swap))
        back = replace(disk.swap, incoming=str(disk.kept), inode=disk.kept.stat().st_ino)

        async def bring_back(host: PathHost, back: Swap = back) -> None:
            assert await host.do(actions.SWAP_REPLACEMENT, back, "back") == "intact"

        is_killed = disk.is_killed(bring_back, change)
        disk.run(bring_back)
        assert (content(disk.path), content(disk.kept), disk.leftovers()) == (old, new, []), change
        if not is_killed:
            break


def test_after_a_kill_at_any_step_a_plain_directory_is_whole_around_its_inner_path(tmp_path: Path) -> None:
    require_root()
    plain = Disk(tmp_path, tmp_path / "root" / "srv" / "db")
    plain.path.mkdir(parents=True)
    swap = replace(plain.swap, spared=("base/inner",), is_plain_directory=True)
    task_volume = replace(plain.task_volume, mount_point="")
    outcomes = []
    for change in itertools.count():
        plain.reset()
        (plain.path / "base").unlink()
        (plain.path / "base" / "inner").mkdir(parents=True)
        for name in ("table", "inner/rows"):
            (plain.path / "base" / name).write_text("old")
        if not plain.is_killed(lambda host: host.do(actions.SWAP_REPLACEMENT, swap), change):
            break
        plain.run(lambda host: host.paths.require_for_task(task_volume))
        (found,) = {(plain.path / name).read_text() for name in ("rows", "base/table")}
        outcomes.append(found)
        plain.run(lambda host: host.do(actions.SWAP_REPLACEMENT, swap))
        texts = [(directory / "base" / "table").read_text() for directory in (plain.path, plain.kept)]
        assert (texts, (plain.path / "base" / "inner" / "rows").read_text()) == (["new", "old"], "old"), change
    assert (outcomes, set(outcomes)) == (sorted(outcomes, reverse=True), {"old", "new"})


def test_an_outdated_copy_is_set_aside_after_a_kill_at_any_step(disk: Disk) -> None:
    async def set_aside(host: PathHost) -> None:
        await host.do(actions.SET_ASIDE_BY_NAME, ReplicaOrder(name=str(disk.path)))
        info = await host.info(disk.path)
        assert (info.state, info.refusal) == (PathState.EMPTY, "")

    for change in itertools.count():
        old, _ = disk.reset()
        is_killed = disk.is_killed(set_aside, change)
        disk.run(set_aside)
        (unsent,) = (disk.path / KEPT_DIRECTORY).iterdir()
        assert (unsent.name, content(unsent)) == ("db-unsent", old), change
        if not is_killed:
            break


def test_an_entry_that_cannot_be_moved_leaves_the_old_data_in_place(disk: Disk) -> None:
    old, _ = disk.reset()
    subprocess.run(["chattr", "+i", disk.path / "rows"], check=True)
    refused = disk.run(lambda host: host.run(actions.SWAP_REPLACEMENT, disk.swap))
    assert f"{disk.path}/rows cannot be moved" in refused.error
    disk.run(lambda host: host.do(actions.DISCARD_REPLACEMENT, disk.swap))
    assert (content(disk.path), disk.leftovers()) == (old, [])


def test_no_task_starts_while_another_container_keeps_an_exchange_from_continuing(disk: Disk) -> None:
    disk.reset()
    (disk.path / EXCHANGE_DIRECTORY).mkdir()

    async def start_task(host: PathHost) -> None:
        host.engine.bound = [MountUser(container_id="c", container_name="mine", source=str(disk.path))]
        await host.paths.require_for_task(disk.task_volume)

    with pytest.raises(VolumeInUse, match="container mine uses"):
        disk.run(start_task)


def test_a_link_in_place_of_the_directory_for_replaced_data_is_not_followed(disk: Disk) -> None:
    old, _ = disk.reset()
    (disk.path / "elsewhere").mkdir()
    (disk.path / KEPT_DIRECTORY).symlink_to("elsewhere")
    assert "is not a directory" in disk.run(lambda host: host.run(actions.SWAP_REPLACEMENT, disk.swap)).error
    assert content(disk.path).keys() == {*old, "elsewhere"}


def test_replaced_data_is_in_no_later_backup_of_the_disk_or_its_parent(disk: Disk) -> None:
    _, new = disk.reset()
    fill(disk.path / "large")
    disk.run(lambda host: host.do(actions.SWAP_REPLACEMENT, disk.swap))
    names = str(disk.path), str(disk.path.parent)

    async def back_up(host: PathHost) -> None:
        assert all(survey.size_bytes < 100_000 for survey in (await host.sources.surveys(names)).values())
        async with host.sources.frozen(host.copy_options(*names), BackupSetOrder(grants={})) as frozen:
            for copy in (frozen.made[names[0]].target, frozen.made[names[1]].target / "db"):
                assert (content(copy), sorted(os.listdir(copy))) == (new, ["base", LOST_AND_FOUND, "rows"])

    disk.run(back_up)
