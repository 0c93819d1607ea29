"""A host's part in a synchronous standby, with real files, mounts and the real handler. DRBD is a fake."""

import asyncio
import os
import re
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import pytest
from support.agents import until
from support.fake_drbd import SIZE_BYTES, SynchronousHost
from support.sized_volumes import volume_store

from pyswarm.agent.volumes.drbd import volumes
from pyswarm.agent.volumes.drbd.events import Resource
from pyswarm.agent.volumes.drbd.files import CopyFiles
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.replicas import NotPrimary, remove_drbd_files
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.replacement import Replacements
from pyswarm.common.errors import InvalidArgument, VolumeInUse
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.copies import Undeletion
from pyswarm.common.types.operation import JobOrder
from pyswarm.common.types.replacement import FormerData, Swap
from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdDisk,
    FenceRequest,
    FenceVerdict,
    Role,
    Stage,
    SyncOrder,
)

pytestmark = pytest.mark.slow


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[SynchronousHost]:
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as run_dir:
        async with volume_store(tmp_path / "a store") as store:
            made = SynchronousHost(store.directory, Path(run_dir))
            yield made
            await made.agent.stop()
            made.drbd.close()
            for name in store.names():
                remove_drbd_files(store.paths(name))


@pytest.fixture
async def primary(host: SynchronousHost) -> SynchronousHost:
    """It has adopted a volume with the file ``kept``."""
    ((await host.store.create("data", SIZE_BYTES)).live / "kept").touch()
    host.order(stage=Stage.ALONE, primary_id="a")
    await host.until(lambda copy: copy.role is Role.PRIMARY and copy.is_mounted)
    host.drbd.commands.clear()
    return host


async def _become_standby(host: SynchronousHost) -> None:
    host.order(stage=Stage.PAIRED, primary_id="b", standby_id="a")
    await host.until(lambda copy: copy.connection is DrbdConnection.CONNECTING)


async def _handler(host: SynchronousHost) -> asyncio.subprocess.Process:
    """Starts the handler as drbdadm does."""
    text = (host.drbd.run_dir / "drbd-resource-pyswarm-u1.conf").read_text()
    return await asyncio.create_subprocess_shell("exec " + re.findall(r'fence-peer "(.*)";', text)[0])


async def test_a_volume_is_adopted_grows_and_goes_back_with_its_files(primary: SynchronousHost) -> None:
    assert os.listdir(await primary.volumes.mount("data", is_synchronous=True)) == ["kept"]
    primary.order(2 * SIZE_BYTES)
    await primary.until(lambda copy: copy.size_bytes == 2 * SIZE_BYTES)
    disk = os.statvfs(primary.store.paths("data").live)
    assert disk.f_blocks * disk.f_frsize == primary.store.get("data").size_bytes == 2 * SIZE_BYTES
    primary.order(stage=Stage.OFF)
    assert os.listdir(await primary.volumes.mount("data")) == ["kept"]
    assert sorted(os.listdir(primary.store.paths("data").directory)) == ["disk.img", "mnt", "volume.json"]


async def test_after_a_reboot_nothing_is_mounted_without_an_order(
    primary: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volumes, "READY_TIMEOUT_S", 0.1)
    paths = primary.store.paths("data")
    await primary.agent.stop()
    await loop.unmount(paths.image, paths.mount_point)
    primary.drbd.resource = Resource()
    await primary.agent.start()
    await primary.until(lambda copy: copy.role is Role.DOWN)
    with pytest.raises(NotPrimary):
        await primary.volumes.mount("data")
    with pytest.raises(NotPrimary):
        await VolumeStore(primary.store.directory, SystemClock()).mount("data")
    assert (primary.drbd.commands, primary.reports[0].counter, paths.live.exists()) == ([], 0, False)


async def test_a_synchronous_task_never_gets_an_ordinary_volume(
    host: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volumes, "READY_TIMEOUT_S", 0.1)
    await host.store.create("data", SIZE_BYTES)
    with pytest.raises(NotPrimary):
        await host.volumes.mount("data", is_synchronous=True)


async def test_a_standby_is_reserved_and_hidden_until_the_managers_remove_it(host: SynchronousHost) -> None:
    await _become_standby(host)
    assert host.store.paths("data").image.stat().st_blocks * 512 >= SIZE_BYTES
    assert await host.volumes.all() == []
    await host.volumes.remove("data", force=True)
    for change in (host.store.remove("data"), host.store.rename("data", "other")):
        with pytest.raises(VolumeInUse):
            await change
    host.order(0, stage=Stage.OFF, primary_id="", standby_id="")
    await host.until(lambda copy: not copy.has_image)
    host.agent.take_orders([])
    assert (host.store.names(), os.listdir(host.store.directory / "roles")) == ([], [])


async def test_another_volume_of_the_name_is_neither_overwritten_nor_removed(host: SynchronousHost) -> None:
    live = (await host.store.create("data", SIZE_BYTES)).live
    host.order(stage=Stage.PAIRED, primary_id="b", standby_id="a")
    await host.until(lambda copy: "has a volume data already" in copy.error)
    assert await host.volumes.mount("data") == live
    host.order(stage=Stage.OFF, standby_id="")
    await host.until(lambda copy: not copy.error)
    assert (live.is_dir(), host.drbd.commands) == (True, [])


async def test_no_connection_begins_without_a_grant(host: SynchronousHost) -> None:
    host.verdict = FenceVerdict.RETRY
    host.order(stage=Stage.PAIRED, primary_id="b", standby_id="a")
    await until(lambda: len(host.requests) > 1, "a second request")
    assert host.requests[0] == FenceRequest(uid="u1", is_for_connect=True, generation=1)
    assert host.drbd.commands == ["create-md", "new-minor", "attach"]


async def test_the_loser_ends_its_freeze_although_a_job_holds_the_lock(primary: SynchronousHost) -> None:
    primary.drbd.change(is_suspended=True, connection=DrbdConnection.CONNECTING)
    await primary.until(lambda copy: copy.is_suspended)
    assert primary.store.used_bytes(primary.store.get("data")) is None
    async with primary.store.lock("data"):
        await asyncio.wait_for(_until_rejoined(primary), 30)
    assert primary.drbd.commands[:4] == ["disconnect", "detach", "resume-io", "down"]
    assert await primary.volumes.all() == []


async def _until_rejoined(host: SynchronousHost) -> None:
    await _become_standby(host)
    await until(lambda: "connect-discarding" in host.drbd.commands, "the connection")


async def test_the_loser_ends_its_freeze_although_a_step_hangs(
    primary: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def frozen_resize(_minor: int, *, is_connected: bool) -> None:
        primary.drbd.change(is_suspended=True)
        await until(lambda: "resume-io" in primary.drbd.commands, "the end of the freeze")

    monkeypatch.setattr(primary.drbd, "resize", frozen_resize)
    primary.order(2 * SIZE_BYTES)
    await primary.until(lambda copy: copy.is_suspended)
    await _until_rejoined(primary)
    assert primary.drbd.commands[:3] == ["detach", "resume-io", "down"]


async def test_a_primary_whose_writes_were_given_up_keeps_them(primary: SynchronousHost) -> None:
    primary.order(primary_id="b", standby_id="a", chosen_id="b", diverged_generation=2)
    await primary.until(lambda copy: copy.metadata_generation == 2)
    assert [volume.name for volume in await primary.volumes.all()] == ["data-unsent"]
    assert os.listdir(await primary.volumes.mount("data-unsent")) == ["kept"]


async def test_the_loser_ends_its_freeze_although_it_cannot_save_its_roles(
    primary: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(CopyFiles, "save_roles", mock.AsyncMock(side_effect=OSError("Read-only file system")))
    primary.drbd.change(is_suspended=True, connection=DrbdConnection.CONNECTING)
    primary.order(primary_id="b", standby_id="a")
    await until(lambda: "down" in primary.drbd.commands, "the end of the resource")
    assert primary.drbd.commands == ["disconnect", "detach", "resume-io", "down"]


async def test_a_primary_that_freezes_after_its_node_was_removed_ends_the_freeze(primary: SynchronousHost) -> None:
    await primary.agent.fail_frozen_writes()
    primary.drbd.change(is_suspended=True)
    await until(lambda: "down" in primary.drbd.commands, "the end of the resource")
    assert primary.drbd.commands == ["detach", "resume-io", "down"]


async def test_a_volume_is_adopted_on_a_disk_at_its_floor(
    host: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.store.create("data", SIZE_BYTES)
    monkeypatch.setattr(host.store, "free_bytes", lambda: 0)
    host.order(stage=Stage.ALONE, primary_id="a")
    await host.until(lambda copy: copy.role is Role.PRIMARY or copy.error)
    assert host.reports[0].copy.error == ""


async def test_the_standby_of_a_forgotten_volume_gets_another_name(host: SynchronousHost) -> None:
    await _become_standby(host)
    host.order(0, stage=Stage.OFF, primary_id="", standby_id="", diverged_generation=2)
    await host.until(lambda copy: not copy.has_image)
    assert host.store.names() == ["data-standby"]


async def test_a_step_that_fails_is_reported_until_it_succeeds(host: SynchronousHost) -> None:
    host.drbd.failing.add("attach")
    host.order(stage=Stage.PAIRED, primary_id="b", standby_id="a")
    await host.until(lambda copy: copy.role is Role.DOWN and copy.error == "attach has failed")
    host.drbd.failing.clear()
    await host.until(lambda copy: copy.disk is DrbdDisk.INCONSISTENT and not copy.error)


@pytest.mark.parametrize(("verdict", "exit_code"), [(FenceVerdict.GRANTED, 4), (FenceVerdict.REFUSED, 1)])
async def test_the_handler_outwaits_the_managers_and_a_restart_of_the_daemon(
    primary: SynchronousHost, verdict: FenceVerdict, exit_code: int
) -> None:
    primary.verdict = None
    handler = await _handler(primary)
    await until(lambda: len(primary.requests) > 1, "a second request")
    await primary.agent.stop()
    primary.verdict = verdict
    await primary.agent.start()
    assert await asyncio.wait_for(handler.wait(), 30) == exit_code
    assert set(primary.requests) == {FenceRequest(uid="u1")}


async def test_a_waiting_handler_is_refused_before_its_resource_goes_down(primary: SynchronousHost) -> None:
    primary.verdict = None
    handler = primary.drbd.handler = await _handler(primary)
    await until(lambda: primary.requests, "the request")
    primary.order(stage=Stage.OFF)
    await primary.until(lambda copy: copy.role is Role.DOWN)
    assert handler.returncode == 1


async def test_a_promotion_fails_at_once_without_the_managers(host: SynchronousHost) -> None:
    await _become_standby(host)
    host.verdict = None
    assert await asyncio.wait_for((await _handler(host)).wait(), 30) == 1


async def test_the_socket_is_roots_and_speaks_for_no_other_volume(primary: SynchronousHost) -> None:
    directory = primary.drbd.run_dir / "pyswarm"
    assert directory.stat().st_mode & 0o777 == 0o700
    handler = await asyncio.create_subprocess_exec("sh", directory / "fence-peer", "u2")
    assert (await asyncio.wait_for(handler.wait(), 30), primary.requests) == (1, [])


@pytest.mark.parametrize(("uid", "name"), [("../u", "data"), ("", "data"), ("u1", "../data")])
async def test_an_order_with_an_invalid_name_is_refused(host: SynchronousHost, uid: str, name: str) -> None:
    with pytest.raises(InvalidArgument):
        host.agent.take_orders([SyncOrder(uid=uid, name=name)])


async def test_removal_takes_the_resource_down_unless_it_is_in_use(primary: SynchronousHost) -> None:
    with (primary.store.paths("data").live / "kept").open(), pytest.raises(VolumeInUse):
        await primary.volumes.remove("data")
    await primary.volumes.remove("data")
    assert (primary.drbd.commands, primary.store.names()) == (["secondary", "down"], [])
    (entry,) = await primary.volumes.deleted()
    await primary.volumes.undelete(Undeletion(entry_id=entry.id, name="back"))
    assert not primary.store.paths("back").drbd_record.exists()
    assert os.listdir(primary.store.paths("back").live) == ["kept"]


async def test_replaced_data_becomes_an_ordinary_volume(primary: SynchronousHost) -> None:
    primary.order(stage=Stage.PAIRED, standby_id="b")
    new = await primary.store.create("new", SIZE_BYTES)
    no_identity: Any = None
    jobs = Jobs(SystemClock(), no_identity)
    Replacements(primary.engine, primary.volumes).register(jobs)
    swap = Swap(name="data", incoming="new", kept="old", is_sized=True, inode=new.directory.stat().st_ino)
    order = JobOrder(key="op", action="replacement.swap", body=msgspec.msgpack.encode(swap))
    while not (status := await jobs.run(order)).ended:
        pass
    await jobs.stop()
    assert (status.error, status.result) == ("", msgspec.msgpack.encode(FormerData.INTACT))
    assert os.listdir(await primary.volumes.mount("old")) == ["kept"]
    assert not primary.store.paths("old").drbd_record.exists()
    primary.order(stage=Stage.ALONE)
    assert os.listdir(await primary.volumes.mount("data", is_synchronous=True)) == []


@pytest.mark.parametrize("is_frozen", [False, True])
async def test_a_primary_that_leaves_keeps_an_ordinary_volume(primary: SynchronousHost, is_frozen: bool) -> None:
    await primary.agent.stop()
    primary.drbd.change(is_suspended=is_frozen)
    await primary.agent.fail_frozen_writes()
    assert primary.drbd.commands == (["detach", "resume-io", "down"] if is_frozen else [])
    assert await primary.agent.leave() == ""
    assert (primary.drbd.resource, os.listdir(await primary.volumes.mount("data"))) == (Resource(), ["kept"])


@pytest.mark.parametrize(("disk", "kept"), [(DrbdDisk.UP_TO_DATE, ["data-standby"]), (DrbdDisk.INCONSISTENT, [])])
async def test_a_standby_that_leaves_keeps_a_usable_copy(
    host: SynchronousHost, disk: DrbdDisk, kept: list[str]
) -> None:
    await _become_standby(host)
    host.drbd.change(disk=disk)
    assert await host.agent.leave() == ""
    assert [volume.name for volume in await host.volumes.all()] == host.store.names() == kept


@pytest.mark.usefixtures("failures")
async def test_no_task_starts_on_a_copy_while_its_loop_fails(
    primary: SynchronousHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volumes, "READY_TIMEOUT_S", 0.1)
    with mock.patch.object(primary.drbd, "read", side_effect=KeyError("a bug")) as read:
        primary.order()
        await until(lambda: read.call_count >= 2, "the loop has failed and run again")
        with pytest.raises(NotPrimary):
            await primary.volumes.mount("data", is_synchronous=True)
        assert primary.drbd.commands == []
    await primary.until(lambda copy: copy.is_mounted)
    assert os.listdir(await primary.volumes.mount("data", is_synchronous=True)) == ["kept"]
