"""What a host remembers of the volumes that tasks have mounted."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.agent_node import Node
from support.agents import a_task, until
from support.fake_engine import FakeEngine
from support.pki import Pki
from support.virtual_clock import VirtualClock
from support.worker_bench import NODE, bench

from pyswarm.agent.engine import EngineUnavailable, MountUser
from pyswarm.agent.volumes.local.task_use import TaskUseRecord
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.types import TaskState
from pyswarm.common.types.container import Mount

TASK = a_task(NODE, mounts=(Mount(type="volume", source="uploads", target="/data"),))
CONTAINER = MountUser(container_id="t", container_name="web.1.t", source="uploads", is_task=True)


@pytest.fixture
async def engine() -> FakeEngine:
    engine = FakeEngine()
    for name in ("uploads", "photos"):
        await engine.create_volume(name, {}, {})
    return engine


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "task-volumes"


@asynccontextmanager
async def running(record: TaskUseRecord) -> AsyncIterator[VirtualClock]:
    clock = VirtualClock()
    loop = TaskGroupOwner("agent").keep(partial(record.run, clock), "task-use")
    try:
        yield clock
        assert not loop.done()
    finally:
        loop.cancel()
        await asyncio.wait([loop])


def saved(path: Path) -> set[str] | None:
    return set(msgspec.msgpack.decode(path.read_bytes())) if path.exists() else None


async def test_the_volume_of_a_task_is_remembered_without_its_container(
    engine: FakeEngine, tmp_path: Path
) -> None:
    async with bench(tmp_path, engine, assigned=[TASK]) as node:
        await node.reaches(TASK, TaskState.RUNNING)
        await node.worker.complete([])
        await node.reaches(TASK, None)
        assert await node.task_use.names() == {"uploads"}


async def test_the_tasks_of_an_agent_that_kept_no_record_count(
    engine: FakeEngine, tmp_path: Path, path: Path
) -> None:
    async with bench(tmp_path, engine, assigned=[TASK]) as node:
        await node.reaches(TASK, TaskState.RUNNING)
    assert not path.exists()
    async with bench(tmp_path, engine) as node:
        assert await node.task_use.names() == {"uploads"}


async def test_only_the_containers_of_tasks_count(engine: FakeEngine, path: Path) -> None:
    engine.bound = [CONTAINER, replace(CONTAINER, source="photos", is_task=False)]
    assert await TaskUseRecord(engine, path).names() == {"uploads"}


async def test_an_agent_remembers_a_volume_across_restarts_until_it_is_removed(
    engine: FakeEngine, tmp_path: Path, path: Path
) -> None:
    node = Node(Pki(), tmp_path)
    node.engine, engine.bound = engine, [CONTAINER]
    async with node.running():
        await until(lambda: saved(path) == {"uploads"}, "the record is saved")
    engine.bound = []
    async with node.running() as agent:
        await until(lambda: engine.count("events") == 2, "the agent follows the engine's events")
        assert await agent.task_use.names() == {"uploads"}
        await engine.remove_volume("uploads", force=False)
        await until(lambda: saved(path) == set(), "the volume is forgotten")


async def test_a_new_volume_of_the_same_name_is_told_by_its_labels(engine: FakeEngine, path: Path) -> None:
    record = TaskUseRecord(engine, path)
    record.add(TASK)
    assert await record.names() == {"uploads"}
    engine.stored["uploads"] = replace(engine.stored["uploads"], created_at="2026-05-01T12:00:00Z")
    assert await record.names() == {"uploads"}
    engine.stored["uploads"] = replace(engine.stored["uploads"], labels={"com.docker.compose.project": "other"})
    assert await record.names() == set()


async def test_after_a_damaged_file_all_volumes_count_but_no_later_volume(engine: FakeEngine, path: Path) -> None:
    path.write_bytes(b"\xc1")
    record = TaskUseRecord(engine, path)
    assert await record.names() == {"uploads", "photos"}
    await engine.create_volume("later", {}, {})
    assert await record.names() == {"uploads", "photos"}


async def test_a_record_that_cannot_be_written_holds_and_is_saved_later(
    engine: FakeEngine, tmp_path: Path, failures: FailureRecord
) -> None:
    path = tmp_path / "missing/task-volumes"
    record = TaskUseRecord(engine, path)
    async with running(record):
        record.add(TASK)
        await until(failures.failing, "the write fails")
        assert await record.names() == {"uploads"}
        path.parent.mkdir()
        await until(lambda: saved(path) == {"uploads"}, "the record is saved")


async def test_an_outage_of_the_engine_loses_no_volume(engine: FakeEngine, path: Path) -> None:
    record = TaskUseRecord(engine, path)
    record.add(TASK)
    engine.up = False
    with pytest.raises(EngineUnavailable):
        await record.names()
    engine.up = True
    assert await record.names() == {"uploads"}


async def test_a_volume_that_the_engine_does_not_list_for_a_while_stays_in_the_record(
    engine: FakeEngine, tmp_path: Path, path: Path
) -> None:
    path.write_bytes(msgspec.msgpack.encode({"uploads": {}, "photos": {}}))
    unlisted = engine.stored.pop("uploads")
    node = Node(Pki(), tmp_path)
    node.engine = engine
    async with node.running() as agent:
        await until(lambda: engine.count("events") == 1, "the agent follows the engine's events")
        await engine.remove_volume("photos", force=False)
        await until(lambda: "photos" not in (saved(path) or ()), "the removed volume is forgotten")
        assert saved(path) == {"uploads"}
        engine.stored["uploads"] = unlisted
        assert await agent.task_use.names() == {"uploads"}


async def test_a_volume_that_is_created_again_at_once_stays_in_the_record(engine: FakeEngine, path: Path) -> None:
    record = TaskUseRecord(engine, path)
    record.add(TASK)
    await record.names()
    record.volume_removed("uploads")
    assert await record.names() == {"uploads"}
    del engine.stored["uploads"]
    assert await record.names() == {"uploads"}


async def test_beyond_the_limit_the_volume_that_has_been_unlisted_longest_is_forgotten(
    engine: FakeEngine, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.agent.volumes.local.task_use.MAX_UNLISTED", 1)
    await engine.create_volume("logs", {}, {})
    path.write_bytes(msgspec.msgpack.encode({"logs": {}, "photos": {}, "uploads": {}}))
    record = TaskUseRecord(engine, path)
    del engine.stored["uploads"]
    assert await record.names() == {"logs", "photos", "uploads"}
    del engine.stored["photos"]
    assert await record.names() == {"logs", "photos"}
