"""Tasks get their volumes with a size, or an error: on a real engine and real file systems."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from itertools import groupby
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from support.bad_objects import failing_objects, plant_bug
from support.dockerd import Dockerd
from support.sized_volumes import sized_spec, volume_store

from pyswarm.agent.engine import DockerEngine, EngineError
from pyswarm.agent.volumes.local import loop
from pyswarm.agent.volumes.local.claimed import ClaimedVolumes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.monitor import VolumeMonitor
from pyswarm.agent.volumes.local.store import VolumeDamaged, VolumeStore
from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.common.docker.ownership import KEEPER_LABEL
from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Task, VolumePrune
from pyswarm.common.types.volume import TaskVolume
from pyswarm.common.volumes.settings import MIB

pytestmark = pytest.mark.integration_docker

SIZE = 256 * MIB
NEW, EXISTING = (TaskVolume(name="data", size_bytes=SIZE, has_data=has_data) for has_data in (False, True))


@pytest.fixture
async def volumes(engine: DockerEngine, tmp_path: Path) -> AsyncIterator[HostVolumes]:
    async with volume_store(tmp_path) as store:
        made = HostVolumes(engine, store)
        yield made
        await made.remove("data", force=True)


def _task(*known: TaskVolume) -> Task:
    return Task(id="t", spec=sized_spec("db", size="256M").task_template, volumes=known)


async def _options(engine: DockerEngine, volumes: HostVolumes, *known: TaskVolume) -> dict[str, str]:
    """The options that the engine gets for a task's mount."""
    async with TaskVolumes(engine, volumes).provided(_task(*known)) as task:
        return local_options(task.spec.container_spec.mounts[0])


async def test_a_lost_volume_is_never_replaced_by_an_empty_one(engine: DockerEngine, volumes: HostVolumes) -> None:
    await engine.create_volume("data", await _options(engine, volumes, NEW), {})
    paths = volumes.store.paths("data")
    await loop.unmount(paths.image, paths.mount_point)
    shutil.rmtree(paths.directory)
    # The engine remembers the volume, or else the managers do.
    with pytest.raises(VolumeDamaged, match="volumes/data is missing"):
        await _options(engine, volumes, NEW)
    (shown,) = await volumes.all()
    assert shown.usage is not None
    assert "volumes/data is missing" in shown.usage.problem
    await engine.remove_volume("data", force=False)
    with pytest.raises(VolumeDamaged, match="volumes/data is missing"):
        await _options(engine, volumes, EXISTING)
    assert not volumes.store.names()


async def test_a_volume_is_found_by_its_name_until_it_is_pruned(
    engine: DockerEngine, volumes: HostVolumes
) -> None:
    await volumes.store.create("data", SIZE)
    assert await _options(engine, volumes) == volumes.bind_options("data")
    assert (
        await volumes.prune(VolumePrune(keep=("data",))) == await volumes.prune(VolumePrune(anonymous=True)) == []
    )
    assert [(gone.name, gone.size_bytes) for gone in await volumes.prune(VolumePrune())] == [("data", SIZE)]
    assert not volumes.store.names()


async def test_plain_volumes_stay_plain(engine: DockerEngine, volumes: HostVolumes) -> None:
    assert await _options(engine, volumes) == {"size": "256M"}
    await engine.create_volume("data", {}, {})
    with pytest.raises(FailedPrecondition, match=r"without a size: .*volume update .*/data --size 256M"):
        await _options(engine, volumes, NEW)
    assert not volumes.store.names()


async def test_a_plain_volume_that_somebody_else_has_made_is_refused(
    engine: DockerEngine, volumes: HostVolumes, dockerd: Dockerd
) -> None:
    labelled = TaskVolume(name="data", has_data=True, is_labelled=True)
    await engine.create_volume("data", {}, {})
    assert await _options(engine, volumes, labelled) == {}
    await engine.remove_volume("data", force=False)
    dockerd.docker("volume", "create", "data")
    with pytest.raises(VolumeDamaged, match="another one was made in its place"):
        await _options(engine, volumes, labelled)


async def test_a_volume_that_the_keeper_has_made_is_refused_while_it_is_empty(
    engine: DockerEngine, volumes: HostVolumes
) -> None:
    moved_in = TaskVolume(name="data", has_data=True)
    made = await engine.create_volume("data", {}, {KEEPER_LABEL: ""}, as_given=True)
    with pytest.raises(VolumeDamaged, match="another one was made in its place"):
        await _options(engine, volumes, moved_in)
    os.mkdir(Path(made.mountpoint, "tables"))
    assert await _options(engine, volumes, moved_in) == {}


async def test_the_keeper_leaves_no_empty_volume_in_place_of_a_pruned_volume(
    engine: DockerEngine, volumes: HostVolumes, dockerd: Dockerd, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept, pruned = (dockerd.docker("volume", "create") for _ in range(2))
    create = engine.keeper._create

    async def create_after_prune(name: str, volume_names: list[str]) -> object:
        monkeypatch.setattr(engine.keeper, "_create", create)
        dockerd.docker("volume", "rm", pruned)
        return await create(name, volume_names)

    monkeypatch.setattr(engine.keeper, "_create", create_after_prune)
    claimed = ClaimedVolumes(engine, volumes)
    claimed.set([kept, pruned])
    await claimed.check(engine.keeper)
    left = await engine.volumes(pruned)
    keepers = dockerd.docker("ps", "-q", f"--filter=volume={kept}").split()
    await engine.keeper.keep([])
    dockerd.docker("volume", "rm", "--force", kept, pruned)
    assert (left, len(keepers)) == ([], 1)


async def test_the_keeper_lets_go_of_a_plain_volume_once_its_namesake_with_a_size_is_usable(
    engine: DockerEngine, volumes: HostVolumes, dockerd: Dockerd
) -> None:
    await _options(engine, volumes, NEW)
    await engine.remove_volume("data", force=True)
    dockerd.docker("volume", "create", "data")
    claimed = ClaimedVolumes(engine, volumes)
    claimed.set(["data"])
    await volumes.store.mark("data", is_complete=False)
    await claimed.check(engine.keeper)
    assert dockerd.docker("ps", "-q", "--filter=volume=data")
    await volumes.store.mark("data", is_complete=True)
    await claimed.check(engine.keeper)
    dockerd.docker("volume", "rm", "data")


async def test_a_successor_is_made_with_its_epoch(engine: DockerEngine, volumes: HostVolumes) -> None:
    await _options(engine, volumes, TaskVolume(name="data", size_bytes=SIZE, uid="u", epoch=1))
    (shown,) = await volumes.all()
    assert shown.labels["com.pyswarm.epoch"] == "u/1/data"


async def test_a_rejected_task_leaves_no_volume(engine: DockerEngine, volumes: HostVolumes) -> None:
    with pytest.raises(EngineError):
        async with TaskVolumes(engine, volumes).provided(_task(NEW)):
            raise EngineError("refused")
    assert not volumes.store.names()


async def test_snapshots_are_dropped_after_a_warning_and_before_they_fill_the_volume(volumes: HostVolumes) -> None:
    paths = await volumes.store.create("data", SIZE)
    monitor = VolumeMonitor(volumes, SystemClock(), CollectorRegistry(), lambda: None)
    await volumes.snapshots.take("data", "old")
    seen: list[tuple[tuple[str, ...], list[str]]] = []
    with (paths.live / "file").open("wb") as file:
        while volumes.snapshots.names("data"):
            os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), 2 * MIB)
            await monitor.check()
            assert monitor.space is not None
            seen.append((monitor.space.nearly_full, volumes.snapshots.names("data")))
    assert [state for state, _ in groupby(seen)] == [((), ["old"]), (("data",), ["old"]), (("data",), [])]
    assert [family.samples[0].value > 0.9 * SIZE for family in monitor.collect()] == [True] * 3


#: Creates, grows and removes a volume, and is killed before the given step.
_KILLED = """
import asyncio, os, sys
from pathlib import Path
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.runtime.clock import SystemClock

left = int(sys.argv[2])
def count(event, _):
    global left
    if event in ("subprocess.Popen", "os.rename", "shutil.rmtree"):
        left -= 1
        if not left:
            os.kill(os.getpid(), 9)

async def main():
    store = VolumeStore(Path(sys.argv[1]), SystemClock(), 0)
    sys.addaudithook(count)
    paths = await store.create("data", 2**28)
    (paths.live / "file").write_text("kept")
    print("created", flush=True)
    await store.grow("data", 2**29)
    print("grown", flush=True)
    await store.remove("data")
asyncio.run(main())
"""


@pytest.mark.long
async def test_a_daemon_that_is_killed_at_any_step_leaves_a_whole_volume_or_none(tmp_path: Path) -> None:
    for step in range(1, 50):
        async with volume_store(tmp_path) as store:
            argv = (sys.executable, "-c", _KILLED, str(tmp_path), str(step))
            process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE)
            done = (await process.communicate())[0].split()
            await store.recovered()
            assert not list(store.directory.glob("tmp/*"))
            assert store.has("data") or len(done) != 1
            if store.has("data"):
                await _check_whole(store, has_file=bool(done))
        if process.returncode != -signal.SIGKILL:
            break
    assert (process.returncode, step > 10) == (0, True)


async def _check_whole(store: VolumeStore, *, has_file: bool) -> None:
    paths = await store.mount("data")
    assert shutil.disk_usage(paths.live).total == paths.image.stat().st_size == store.get("data").size_bytes
    assert not has_file or (paths.live / "file").read_text() == "kept"


@pytest.mark.usefixtures("failures")
async def test_a_volume_that_cannot_be_measured_hides_no_other(
    volumes: HostVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await volumes.store.create("data", SIZE)
    volumes.store.paths("bad").directory.mkdir()
    plant_bug(monkeypatch, VolumeStore, "get", "'bad'")
    monitor = VolumeMonitor(volumes, SystemClock(), CollectorRegistry(), lambda: None)
    await monitor.check()
    monkeypatch.undo()
    volumes.store.paths("bad").directory.rmdir()
    assert monitor.space is not None
    assert (list(monitor.space.sizes), failing_objects()) == (["data"], {("volume", "bad")})
