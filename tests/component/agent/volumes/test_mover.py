"""The jobs of a move on its target may be repeated after a killed daemon, and never touch another volume."""

import shutil
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.fake_engine import FakeEngine

from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.moves.mover import Mover, staging_name
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import VolumeInfo, VolumePrune
from pyswarm.common.types.move import MovedVolume
from pyswarm.common.types.operation import JobOrder

DATA = MovedVolume(name="data", labels={"tier": "db"})


class Target(FakeEngine):
    """An engine whose volumes are directories, with the jobs of its host."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self._root, self._sequence = root, 0
        no_identity: Any = None
        self.jobs = Jobs(SystemClock(), no_identity)
        self.host_volumes = HostVolumes(self, VolumeStore(root / "sized", SystemClock(), floor_bytes=0))
        Mover(self, self.host_volumes, SystemClock()).register(self.jobs)

    def directory(self, name: str) -> Path:
        return self._root / name / "_data"

    async def create_volume(self, name: str, options: Mapping[str, str], labels: Mapping[str, str]) -> VolumeInfo:
        if name not in self.stored:
            self.directory(name).mkdir(parents=True)
            mountpoint = str(self.directory(name))
            self.stored[name] = VolumeInfo(name=name, driver="local", labels=dict(labels), mountpoint=mountpoint)
        return self.stored[name]

    async def remove_volume(self, name: str, *, force: bool) -> None:
        if self.stored.pop(name, None) is not None:
            shutil.rmtree(self._root / name)

    async def do(self, action: str, body: object) -> str:
        """Runs a job, and returns its error."""
        self._sequence += 1
        order = JobOrder(key="op", sequence=self._sequence, action=action, body=msgspec.msgpack.encode(body))
        while not (status := await self.jobs.run(order)).ended:
            pass
        return status.error


@pytest.fixture
async def target(tmp_path: Path) -> AsyncIterator[Target]:
    host = Target(tmp_path)
    assert not await host.do("move.prepare", [DATA])
    (host.directory(staging_name("data")) / "rows").write_text("moved")
    yield host
    await host.jobs.stop()


async def test_installing_twice_keeps_the_data(target: Target) -> None:
    for action, body in [("move.install", DATA)] * 2 + [("move.discard", [DATA])] * 2:
        assert not await target.do(action, body)
    assert (target.directory("data") / "rows").read_text() == "moved"
    assert [(volume.name, volume.labels["tier"]) for volume in target.stored.values()] == [("data", "db")]


async def test_a_volume_that_took_the_name_meanwhile_stays(target: Target) -> None:
    await target.create_volume("data", {}, {})
    assert "a volume data exists already" in await target.do("move.install", DATA)
    assert not await target.do("move.discard", [DATA])
    assert list(target.stored) == ["data"]
    assert not list(target.directory("data").iterdir())


async def test_a_prune_leaves_the_copy_of_a_running_move(target: Target) -> None:
    await target.create_volume("other", {}, {})
    assert [volume.name for volume in await target.host_volumes.prune(VolumePrune())] == ["other"]
    assert list(target.stored) == [staging_name("data")]


async def test_a_copy_that_was_pruned_does_not_become_an_empty_volume(target: Target) -> None:
    await target.remove_volume(staging_name("data"), force=True)
    assert await target.do("move.install", DATA) == "the copy of volume data was removed"
    assert not target.stored


async def test_a_disk_without_room_is_refused_before_the_copy(target: Target) -> None:
    huge = MovedVolume(name="data", used_bytes=2**50)
    assert (await target.do("move.prepare", [huge])).startswith("there is no room for the copy: it needs 1PiB")
