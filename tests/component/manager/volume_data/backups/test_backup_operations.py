"""Backups, their retention and restores on a real leader, with nodes whose jobs only answer."""

from collections.abc import AsyncIterator
from functools import partial

import msgspec
import pytest
from prometheus_client import CollectorRegistry
from support.job_hosts import JobCluster, running
from support.managers import eventually

from pyswarm.agent.volumes.jobs import Handler, Job
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import ContainerSpec, Mount, Task, TaskSpec, Volume, VolumeSpec
from pyswarm.common.types.backup import BackupResult, SavedSnapshot, Snapshot
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import RestoreState, VolumeSettings
from pyswarm.manager.monitoring.events.changes import event_for_change
from pyswarm.manager.resources.volume_records import VolumeIndex, volume_id
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import schedule
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.restoring import restore
from pyswarm.manager.volume_data.backups.scheduling.loop import BackupLoop
from pyswarm.manager.volume_data.backups.scheduling.metrics import BackupMetrics
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.kinds import KINDS


class World:
    """h1 has the volume ``data``, and reports the snapshots that the test gives it."""

    def __init__(self, swarm: JobCluster) -> None:
        self.swarm, self.store, self.node_id = swarm, swarm.store, swarm.hosts[0].node_id
        self.volume_id = volume_id(self.node_id, "data")

    async def back_up(self, snapshot_id: str, *earlier: SavedSnapshot) -> Operation:
        async def answer(_job: Job[bytes]) -> bytes:
            return msgspec.msgpack.encode(BackupResult(snapshot=Snapshot(id=snapshot_id), earlier=earlier))

        self.swarm.hosts[0].on_job("backup.create", answer)
        op = await self.store.update(
            lambda tx: create.begin(tx, tx.view.volumes.find(self.volume_id), max_pause_s=0)
        )
        return await self.swarm.ended(op)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    async with running(1, KINDS) as swarm:
        made = World(swarm)
        volume = Volume(id=made.volume_id, spec=VolumeSpec(name="data"), node_id=made.node_id)
        await swarm.store.update(lambda tx: tx.create(volume))
        yield made


async def test_a_node_cannot_pass_off_an_earlier_backup_as_a_new_one(world: World) -> None:
    collectors, labels = CollectorRegistry(), {"host": "h1", "volume": "data"}
    BackupMetrics(world.store, SystemClock(), collectors)
    first = await world.back_up("a" * 64)
    assert "'pyswarm backup key'" in first.warnings[-1]
    assert collectors.get_sample_value("pyswarm_volume_backup_failed", labels) == 0

    assert "reported an earlier backup" in (await world.back_up("a" * 64)).error
    assert "cannot be decoded" in (await world.back_up("--all")).error
    (backup,) = records.listed(world.store.view)
    assert backup.id == first.result
    assert collectors.get_sample_value("pyswarm_volume_backup_failed", labels) == 1
    assert collectors.get_sample_value("pyswarm_volume_backup_age_seconds", labels)

    removed = msgspec.structs.replace(backup, is_removed=True)
    events = [event_for_change(old, new, 0) for old, new in ((None, backup), (backup, removed), (removed, None))]
    assert [event and (event.type, event.action) for event in events] == [
        ("backup", "create"),
        ("backup", "remove"),
        None,
    ]


async def test_a_snapshot_whose_result_was_lost_is_pruned(world: World) -> None:
    first, failed = await world.back_up("a" * 64), await world.back_up("no result")
    expired, recorded = SavedSnapshot("b" * 64, "an operation of last week"), SavedSnapshot("a" * 64, first.id)
    lost, foreign = SavedSnapshot("c" * 64, failed.id), SavedSnapshot("0" * 64, "unknown to a restored swarm")
    last = await world.back_up("e" * 64, expired, recorded, lost, foreign)
    (removed,) = schedule.due_prunings(world.store.view, last.updated_at)
    assert sorted(backup.snapshot.id[0] for backup in removed) == ["b", "c"]
    assert sorted(backup.snapshot.id[0] for backup in records.listed(world.store.view)) == ["a", "e"]
    assert not any(event_for_change(None, backup, 0) for backup in removed)


async def test_a_failed_restore_leaves_no_volume(world: World) -> None:
    discarded = []

    async def fail(_job: Job[bytes]) -> bytes:
        raise FailedPrecondition("no space left on device")

    async def discard(job: Job[bytes]) -> bytes:
        discarded.append(msgspec.msgpack.decode(job.request, type=str))
        return b""

    world.swarm.hosts[0].on_job("backup.restore", fail)
    world.swarm.hosts[0].on_job("backup.discard", discard)
    await world.back_up("a" * 64)
    world.swarm.cluster.owner.spawn(
        BackupLoop(world.store, SystemClock(), Surveys(world.swarm.jobs, SystemClock()), "leader").run(), "backups"
    )
    (backup,), node = records.listed(world.store.view), world.store.view.nodes.find(world.node_id)
    op = await world.store.update(
        lambda tx: restore.begin(tx, backup, VolumeSpec(name="copy"), VolumeSettings(), node)
    )
    assert (await world.swarm.ended(op)).error == "h1: no space left on device"
    assert discarded == ["copy"]
    await eventually(lambda: not world.store.view.volumes.named("copy"), "the volume is forgotten")


@pytest.mark.parametrize("reason", ["a task waits", "files are left"])
async def test_a_failed_restore_holds_its_tasks_until_the_next_one(world: World, reason: str) -> None:
    async def fail(_job: Job[bytes]) -> bytes:
        raise FailedPrecondition("input/output error")

    async def succeed(_job: Job[bytes]) -> bytes:
        return b""

    async def restore_with(handler: Handler[bytes, bytes]) -> None:
        host.on_job("backup.restore", handler)
        begin = partial(restore.begin, source=backup, spec=VolumeSpec(name="copy"), settings=VolumeSettings())
        await world.swarm.ended(await world.store.update(partial(begin, node=node)))

    def state() -> list[RestoreState]:
        return [volume.restore for volume in world.store.view.volumes.named("copy")]

    host = world.swarm.hosts[0]
    container = ContainerSpec(mounts=(Mount(type="volume", source="copy", target="/data"),))
    task = Task(id="t", service_id="s", service_name="db", slot=1, spec=TaskSpec(container_spec=container))
    if reason == "a task waits":
        await world.store.update(lambda tx: tx.create(task))
    host.on_job("backup.discard", succeed if reason == "a task waits" else fail)
    await world.back_up("a" * 64)
    world.swarm.cluster.owner.spawn(
        BackupLoop(world.store, SystemClock(), Surveys(world.swarm.jobs, SystemClock()), "leader").run(), "backups"
    )
    (backup,), node = records.listed(world.store.view), world.store.view.nodes.find(world.node_id)

    await restore_with(fail)
    await eventually(lambda: state() != [RestoreState.RUNNING], "the failure is noticed")
    index = VolumeIndex(world.store.view.volumes.values())
    assert index.nodes_for(task) == frozenset()
    assert index.reason(task, world.store.view.nodes.get).endswith("give it up with 'pyswarm volume rm h1/copy'")

    await restore_with(succeed)
    assert state() == [RestoreState.COMPLETE]
