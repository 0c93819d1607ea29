"""The jobs that give a plain volume a size, on a real engine and with rsync."""

import itertools
import mmap
import os
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from support.dockerd import Dockerd
from support.sized_volumes import volume_store
from support.worker_bench import NOBODY

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes.conversion import Conversions
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.conversion import VolumeConversion
from pyswarm.common.types.operation import JobOrder
from pyswarm.common.volumes.settings import MIB

pytestmark = pytest.mark.integration_docker


class Host:
    """A node with the plain volume ``data``."""

    def __init__(self, engine: DockerEngine, volumes: HostVolumes, plain: Path) -> None:
        self.volumes, self.plain = volumes, plain
        self.jobs = Jobs(SystemClock(), lambda: NOBODY)
        self._sequence = itertools.count()
        Conversions(engine, volumes, self.jobs)

    async def do(self, *steps: str) -> str:
        """Does the steps, and returns the first error."""
        body = msgspec.msgpack.encode(VolumeConversion(name="data", size_bytes=256 * MIB))
        for step in steps:
            order = JobOrder(key="op", sequence=next(self._sequence), action=f"conversion.{step}", body=body)
            while not (status := await self.jobs.run(order)).ended:
                pass
            if status.error:
                return status.error
        return ""


@pytest.fixture
async def host(engine: DockerEngine, tmp_path: Path) -> AsyncIterator[Host]:
    async with volume_store(tmp_path) as store:
        plain = await engine.create_volume("data", {}, {"tier": "db"})
        made = Host(engine, HostVolumes(engine, store), Path(plain.mountpoint))
        yield made
        await made.jobs.stop()
        await made.volumes.remove("data", force=True)


async def test_files_stay_as_they_are_although_each_step_is_repeated(host: Host) -> None:
    file = host.plain / "file"
    file.write_text("kept")
    os.setxattr(file, "user.note", b"x")
    os.link(file, host.plain / "link")
    os.chown(host.plain, 70, 70)

    assert await host.do("prepare", "prepare", "copy", "copy") == ""
    assert (await host.volumes.all())[0].usage is None
    assert await host.do("switch", "switch", "abort") == ""

    (volume,) = await host.volumes.all()
    assert (volume.options, volume.labels["tier"]) == ({"size": "256M", "fs": "btrfs"}, "db")
    file = Path(volume.mountpoint, "file")
    assert (file.read_text(), os.getxattr(file, "user.note"), file.stat().st_nlink) == ("kept", b"x", 2)
    assert file.parent.stat().st_uid == 70
    assert not (host.plain / "file").exists()


async def test_the_copy_is_on_the_disk_before_the_switch_begins(host: Host) -> None:
    content = os.urandom(64)
    (host.plain / "file").write_bytes(content)
    assert await host.do("prepare", "copy") == ""
    with host.volumes.store.paths("data").image.open("r+b") as file, mmap.mmap(file.fileno(), 0) as image:
        assert image.find(content) >= 0


@pytest.mark.long
async def test_a_size_below_what_is_used_leaves_the_plain_volume(host: Host) -> None:
    assert await host.do("prepare") == ""
    (host.plain / "large").write_bytes(b"x" * (260 * MIB))
    for step in ("copy", "prepare"):
        assert (
            await host.do(step) == "volume data holds 260MiB, which does not fit into 256MiB: choose a larger size"
        )
    assert await host.do("abort") == ""
    assert (host.volumes.store.names(), (host.plain / "large").stat().st_size) == ([], 260 * MIB)


async def test_a_users_own_container_is_not_removed(host: Host, dockerd: Dockerd) -> None:
    dockerd.docker("create", "--name", "mine", "-v", "data:/data", "busybox:latest", "true")
    assert await host.do("prepare") == "container mine uses volume data: remove it first"
    dockerd.docker("rm", "mine")
