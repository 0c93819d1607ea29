"""The jobs that swap a volume's data, on a real engine, interrupted after each of their changes."""

import itertools
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
import pytest
from support.sized_volumes import volume_store
from support.worker_bench import NOBODY

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes import replacement
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local import marks
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system import durable
from pyswarm.common.types.operation import JobOrder, NodeJobStatus
from pyswarm.common.types.replacement import FormerData, Swap
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.long]

NAMES = ("data", "incoming", "kept")


class Host:
    """A node whose job ends before or after a chosen rename, as if its daemon were killed."""

    def __init__(self, engine: DockerEngine, volumes: HostVolumes, size_bytes: int) -> None:
        self.volumes, self._size_bytes = volumes, size_bytes
        self.jobs = Jobs(SystemClock(), lambda: NOBODY)
        self.swap = Swap(name="data", incoming="incoming", kept="kept", is_sized=bool(size_bytes), uid="u")
        self.moments_left = -1
        self._sequence = itertools.count()
        replacement.Replacements(engine, volumes).register(self.jobs)

    def interruptible(self, change: Callable[[Path, Path], None]) -> Callable[[Path, Path], None]:
        def moment() -> None:
            self.moments_left -= 1
            if self.moments_left == -1:
                raise Unavailable("killed")

        def changed(first: Path, second: Path) -> None:
            moment()
            change(first, second)
            moment()

        return changed

    async def make(self, name: str, text: str) -> None:
        directory = await self.volumes.create(name, VolumeSettings(size_bytes=self._size_bytes), {})
        (directory / "row").write_text(text)
        if self._size_bytes:
            await self.volumes.store.set_complete(name)

    async def do(self, step: str) -> NodeJobStatus:
        body = msgspec.msgpack.encode(self.swap)
        order = JobOrder(key="op", sequence=next(self._sequence), action=f"replacement.{step}", body=body)
        while not (status := await self.jobs.run(order)).ended:
            pass
        return status

    async def rows(self) -> dict[str, str]:
        names = [volume.name for volume in await self.volumes.all() if volume.name in NAMES]
        return {name: (await self.volumes.directory(name) / "row").read_text() for name in names}

    async def clear(self) -> None:
        for name in NAMES:
            await self.volumes.remove(name, force=True)


@pytest.fixture(params=[0, 256 * MIB], ids=["plain", "sized"])
async def host(
    engine: DockerEngine, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Host]:
    async with volume_store(tmp_path) as store:
        made = Host(engine, HostVolumes(engine, store), request.param)
        for change in (marks.rename_data, durable.exchange_durably):
            monkeypatch.setattr(replacement, change.__name__, made.interruptible(change))
        yield made
        await made.jobs.stop()
        await made.clear()


@pytest.mark.parametrize("is_missing", [False, True], ids=["present", "missing"])
@pytest.mark.parametrize("following", ["swap", "discard"])
async def test_no_interruption_loses_the_old_data_or_leaves_an_empty_volume(
    host: Host, following: str, is_missing: bool
) -> None:
    before = {} if is_missing else {"data": "old"}
    after = {"data": "new"} if is_missing else {"data": "new", "kept": "old"}
    moments = 2 if is_missing else 4
    for moment in range(moments):
        for name, text in {**before, "incoming": "new"}.items():
            await host.make(name, text)
        inode = msgspec.msgpack.decode((await host.do("check")).result)
        host.swap, host.moments_left = msgspec.structs.replace(host.swap, inode=inode), moment
        assert (await host.do("swap")).error == "killed"
        for _ in range(2):
            status = await host.do(following)
            assert status.error == ""
        assert await host.rows() == (after if following == "swap" or moment == moments - 1 else before)
        if following == "swap":
            former = msgspec.msgpack.decode(status.result, type=FormerData)
            assert former is (FormerData.MISSING if is_missing else FormerData.INTACT)
        await host.clear()


async def test_data_that_is_to_be_brought_back_is_never_discarded(host: Host) -> None:
    await host.make("data", "new")
    await host.make("kept", "old")
    host.swap = msgspec.structs.replace(host.swap, incoming="kept")
    assert (await host.do("prepare")).error == ""
    inode = msgspec.msgpack.decode((await host.do("check")).result)
    host.swap = msgspec.structs.replace(host.swap, inode=inode)
    await host.do("discard")
    assert await host.rows() == {"data": "new", "kept": "old"}
    for _ in range(2):
        assert (await host.do("swap")).error == ""
    assert await host.rows() == {"data": "old", "kept": "new"}
