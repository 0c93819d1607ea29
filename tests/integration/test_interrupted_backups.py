"""Real restic after a backup, a copy or a pruning was interrupted, on a node's disk and on an S3 server.

Reads change nothing in a store, so an interruption before each write covers all states that one can leave.
"""

import os
import subprocess
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from support import conda_forge
from support.env import require_binary, require_root
from support.restic_stores import PASSWORD, ResticHost
from support.s3_server import s3_server

from pyswarm.common.backupstores.damage import DamagedFile
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.s3 import S3Store

pytestmark = pytest.mark.slow

#: Runs work, and returns whether it was interrupted.
Interrupt = Callable[[Coroutine[Any, Any, object]], Awaitable[bool]]
Scenario = Callable[[ResticHost, str, Interrupt], Awaitable[bool]]
_ON_DISK = ["debian-disk", pytest.param("newest-disk", marks=pytest.mark.long)]


@pytest.fixture
def host(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ResticHost]:
    require_root()
    require_binary("restic")
    release, kind = getattr(request, "param", "debian-disk").split("-")
    if release == "newest":
        monkeypatch.setenv("PATH", str(conda_forge.program("restic").parent), prepend=os.pathsep)
    if kind == "disk":
        yield ResticHost(tmp_path, DiskStore(tmp_path / "disk", "h1", lambda: 2**30))
        return
    with s3_server(tmp_path / "s3") as server:
        yield ResticHost(tmp_path, S3Store(server.store()))


async def _assert_usable(host: ResticHost, name: str, *earlier: str) -> None:
    """Asserts that a backup and a pruning work, and that they keep the earlier backups."""
    later = await host.back_up(name)
    await host.prune(name)
    await host.assert_intact(name, *earlier, later)
    assert len(host.files(f"{name}/keys")) == 1


async def first_backup(host: ResticHost, name: str, interrupt: Interrupt) -> bool:
    was_interrupted = await interrupt(host.back_up(name))
    await _assert_usable(host, name)
    return was_interrupted


async def later_backup(host: ResticHost, name: str, interrupt: Interrupt) -> bool:
    earlier = await host.back_up(name)
    was_interrupted = await interrupt(host.back_up(name))
    await host.assert_intact(name, earlier)
    await _assert_usable(host, name, earlier)
    return was_interrupted


async def first_copy(host: ResticHost, name: str, interrupt: Interrupt) -> bool:
    source = f"{name}-source"
    original = await host.back_up(source)
    before = host.files(source)
    was_interrupted = await interrupt(host.copy(source, name, original))
    await _assert_usable(host, name, await host.copy(source, name, original))
    assert host.files(source) == before
    return was_interrupted


async def pruning(host: ResticHost, name: str, interrupt: Interrupt) -> bool:
    removed, kept = await host.back_up(name), await host.back_up(name)
    was_interrupted = await interrupt(host.prune(name, removed))
    await host.assert_intact(name, kept)
    later = await host.back_up(name)
    await host.prune(name, removed)
    await host.assert_intact(name, kept, later)
    assert len(host.files(f"{name}/snapshots")) == 2
    return was_interrupted


@pytest.mark.parametrize(("scenario", "after_writes"), [(first_backup, 1), (first_copy, 1), (pruning, 5)])
async def test_a_store_is_usable_after_a_cancellation(
    host: ResticHost, scenario: Scenario, after_writes: int
) -> None:
    assert await scenario(host, "v", partial(host.interrupt, after_writes=after_writes, cancels=True))


@pytest.mark.long
@pytest.mark.parametrize("scenario", [first_backup, later_backup, first_copy, pruning])
@pytest.mark.parametrize(
    ("host", "cancels"),
    [("debian-disk", True), ("debian-s3", False), ("newest-disk", False), ("newest-s3", True)],
    indirect=["host"],
)
async def test_a_store_is_usable_after_an_interruption_at_any_step(
    host: ResticHost, scenario: Scenario, cancels: bool
) -> None:
    for writes in count(1):
        if not await scenario(host, f"v{writes}", partial(host.interrupt, after_writes=writes, cancels=cancels)):
            break
    assert writes > 4


@pytest.mark.parametrize("host", _ON_DISK, indirect=True)
@pytest.mark.parametrize("has_config", [False, True])
async def test_stray_keys_are_removed_before_the_first_snapshot(
    host: ResticHost, has_config: bool, tmp_path: Path
) -> None:
    host.store.has_cheap_keys = False
    if has_config:
        await host.create("v")
    # restic itself tries only 20 keys.
    host.add_stray_keys("v", 25)
    snapshot_id = await host.back_up("v")
    assert len(host.files("v/keys")) == 1
    plain = ["restic", "--no-cache", "--no-lock", "-r", f"{tmp_path}/disk/volumes/v", "list", "snapshots"]
    env = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": PASSWORD}
    assert subprocess.check_output(plain, env=env, text=True).split() == [snapshot_id]  # noqa: ASYNC221


@pytest.mark.parametrize("host", _ON_DISK, indirect=True)
async def test_a_repository_with_snapshots_works_and_keeps_its_stray_keys(host: ResticHost) -> None:
    earlier = await host.back_up("v")
    host.add_stray_keys("v", 25)
    keys = host.files("v/keys")
    await host.assert_intact("second", await host.copy("v", "second", earlier))
    later = await host.back_up("v")
    await host.prune("v", earlier)
    await host.assert_intact("v", later)
    assert host.files("v/keys") == keys


@pytest.mark.parametrize("host", _ON_DISK, indirect=True)
async def test_snapshots_that_have_lost_their_config_get_no_new_one(host: ResticHost) -> None:
    await host.back_up("v")
    host.store.delete("volumes/v/config")
    before = host.files("v")
    with pytest.raises(DamagedFile, match=r"is missing: config$"):
        await host.back_up("v")
    assert host.files("v") == before
