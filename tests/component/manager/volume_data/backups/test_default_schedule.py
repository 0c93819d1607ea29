"""The default schedule on a real leader, with a node whose jobs only answer."""

import asyncio
from collections.abc import AsyncIterator
from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace
from support.control_context import control_context
from support.job_hosts import JobCluster, running
from support.managers import eventually

from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.backup import BackupOrder, BackupResult, Snapshot, Survey
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.volume import Obstacle, VolumeSettings
from pyswarm.manager.control.volumes.update import VolumeUpdates
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups import defaults, records
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.scheduling.loop import BackupLoop
from pyswarm.manager.volume_data.backups.scheduling.surveys import Surveys
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.operations.preemption import preempt


@pytest.fixture
async def swarm() -> AsyncIterator[JobCluster]:
    """h1 has the volume ``data``."""
    async with running(1, KINDS) as swarm:
        node_id, claim = swarm.hosts[0].node_id, VolumeClaim(service_name="db", slot=1)
        volume = Volume(volume_id(node_id, "data"), spec=VolumeSpec(name="data"), node_id=node_id, claims=(claim,))
        await swarm.store.update(lambda tx: tx.create(replace(volume, uid="u", has_data=True)))
        yield swarm


def stored(swarm: JobCluster) -> Volume:
    (volume,) = swarm.store.view.volumes.values()
    return volume


async def begin(swarm: JobCluster, survey: Survey | None, *, is_scheduled: bool = True) -> Operation:
    volume = stored(swarm)
    max_pause_s = defaults.max_pause_s(volume)
    return await swarm.store.update(
        lambda tx: create.begin(tx, volume, max_pause_s=max_pause_s, is_scheduled=is_scheduled, survey=survey)
    )


async def endless(_job: Job[bytes]) -> bytes:
    await asyncio.Event().wait()
    return b""


async def test_a_busy_volume_is_paused_in_vain_only_once_for_each_limit(swarm: JobCluster) -> None:
    pauses = []

    async def too_short(job: Job[bytes]) -> bytes:
        pauses.append(msgspec.msgpack.decode(job.request, type=BackupOrder).max_pause_s)
        return msgspec.msgpack.encode(BackupResult(error="too short"))

    swarm.hosts[0].on_job("backup.create", too_short)
    for _ in range(2):
        assert (await swarm.ended(await begin(swarm, Survey()))).error == "h1: too short"
    assert (pauses, stored(swarm).unprotected) == ([4.75, 29.75, 0], Obstacle.BUSY)


@pytest.mark.parametrize("survey", [Survey(), None], ids=["default schedule", "one more backup"])
async def test_a_backup_that_nobody_has_asked_for_is_in_nobodys_way(
    swarm: JobCluster, survey: Survey | None
) -> None:
    swarm.hosts[0].on_job("backup.create", endless)
    first = await begin(swarm, survey)
    await preempt(swarm.store, SystemClock(), stored(swarm).id)
    assert swarm.store.view.operations.find(first.id).state is OperationState.CANCELLED

    second = await begin(swarm, survey)
    manual = await begin(swarm, None, is_scheduled=False)
    assert (await swarm.ended(second)).state is OperationState.CANCELLED
    await preempt(swarm.store, SystemClock(), stored(swarm).id)
    assert swarm.store.view.operations.find(manual.id).state is OperationState.RUNNING


async def test_a_backup_of_a_volumes_own_schedule_is_not_preempted(swarm: JobCluster) -> None:
    swarm.hosts[0].on_job("backup.create", endless)
    daily = replace(stored(swarm).settings, backup_every_s=defaults.DAY_S)
    await swarm.store.update(lambda tx: tx.update(replace(stored(swarm), settings=daily)))
    await begin(swarm, None)
    with pytest.raises(FailedPrecondition, match="the backup of h1/data is in progress"):
        await begin(swarm, None, is_scheduled=False)


async def test_no_default_backup_keeps_a_volume_mounted_while_it_leaves_drbd(swarm: JobCluster) -> None:
    swarm.hosts[0].on_job("backup.create", endless)
    synchronous = VolumeSettings(size_bytes=2**30, standby=1, is_synchronous=True)
    await swarm.store.update(lambda tx: tx.update(replace(stored(swarm), settings=synchronous)))
    backup = await begin(swarm, Survey())
    updates = VolumeUpdates(control_context(swarm.store, SystemClock(), queries=mock.Mock()), mock.Mock())
    await updates._update(stored(swarm), {"standby": "0"}, None)
    assert swarm.store.view.operations.find(backup.id).state is OperationState.CANCELLED


async def test_the_removal_of_a_volume_gives_its_default_backups_a_week(swarm: JobCluster) -> None:
    async def answer(_job: Job[bytes]) -> bytes:
        return msgspec.msgpack.encode(BackupResult(snapshot=Snapshot(id="a" * 64)))

    swarm.hosts[0].on_job("backup.create", answer)
    swarm.cluster.owner.spawn(
        BackupLoop(swarm.store, SystemClock(), Surveys(swarm.jobs, SystemClock()), "leader").run(), "backups"
    )
    await begin(swarm, Survey(fingerprint="f"))
    await eventually(lambda: records.listed(swarm.store.view), "the backup is recorded")
    await swarm.store.update(lambda tx: tx.delete(stored(swarm)))
    await eventually(lambda: records.listed(swarm.store.view)[0].expires_at, "the backup has an expiry")
