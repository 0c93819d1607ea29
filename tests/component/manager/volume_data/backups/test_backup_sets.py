"""The operation that makes a backup set, on a real leader, with a node whose jobs only answer."""

from collections.abc import AsyncIterator

import msgspec
import pytest
from msgspec.structs import replace
from support.job_hosts import JobCluster, running

from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.types import Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.backup import BackupResult, BackupSetOrder, BackupSetResult, Snapshot, Survey
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.volume import Obstacle
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups import records, sets
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.kinds import KINDS

NAMES = ("data", "files", "wal")
MADE, TOO_SHORT = BackupResult(snapshot=Snapshot(id="a" * 64)), BackupResult(error="too short")


@pytest.fixture
async def swarm() -> AsyncIterator[JobCluster]:
    async with running(1, KINDS) as swarm:
        node_id = swarm.hosts[0].node_id
        for name in NAMES:
            spec, claims = VolumeSpec(name=name), (VolumeClaim(service_name="db", slot=1),)
            volume = Volume(volume_id(node_id, name), uid=name, spec=spec, node_id=node_id, claims=claims)
            await swarm.store.update(lambda tx, volume=volume: tx.create(volume))
        yield swarm


async def begin(swarm: JobCluster, *answers: BackupSetResult) -> tuple[Operation, list[BackupSetOrder]]:
    """Volumes that have a backup are unchanged. Returns the orders that the node will have got."""
    orders: list[BackupSetOrder] = []

    async def answer(job: Job[bytes]) -> bytes:
        orders.append(msgspec.msgpack.decode(job.request, type=BackupSetOrder))
        return msgspec.msgpack.encode(answers[len(orders) - 1])

    swarm.hosts[0].on_job("backup.create-set", answer)
    view = swarm.store.view
    latest = {backup.spec.name: backup for backup in records.listed(view)}
    members = [sets.SetMember(v, Survey(fingerprint="f"), True, latest.get(v.uid)) for v in view.volumes.values()]
    return await swarm.store.update(lambda tx: create.begin_set(tx, members, 5)), orders


async def test_a_member_that_fails_holds_up_no_other_and_joins_their_backups_later(swarm: JobCluster) -> None:
    op, _ = await begin(swarm, BackupSetResult(made={"data": MADE, "wal": MADE}, errors={"files": "no room"}))
    ended = await swarm.ended(op)
    assert (ended.error, ended.spec.volumes) == (
        "h1/files: no room",
        (volume_id(swarm.hosts[0].node_id, "files"),),
    )
    assert [sorted(each.backup_set) for each in records.listed(swarm.store.view)] == [["data", "wal"]] * 2

    op, orders = await begin(swarm, BackupSetResult(made={"files": MADE}, unchanged=("data", "wal")))
    assert records.uids_of([op]) == set(NAMES)
    assert not (await swarm.ended(op)).error
    backups = records.listed(swarm.store.view)
    assert orders[0].fingerprints == {"data": "f", "wal": "f"}
    assert (len(backups), {each.fresh_at for each in backups}) == (3, {op.created_at})
    assert sets.is_one_set(backups)


async def test_the_pause_grows_once_and_then_the_set_does_without_the_busy_member(swarm: JobCluster) -> None:
    busy = BackupSetResult(made={"files": TOO_SHORT})
    op, orders = await begin(swarm, busy, busy, BackupSetResult(made={"data": MADE, "wal": MADE}))
    assert (await swarm.ended(op)).error == "h1/files: too short"
    assert [(len(order.grants), order.max_pause_s) for order in orders] == [(3, 4.75), (3, 29.75), (2, 29.75)]
    view = swarm.store.view
    assert [each.uid for each in view.volumes.values() if each.unprotected is Obstacle.BUSY] == ["files"]
    assert sets.is_one_set(records.listed(view))


async def test_the_longer_pause_spares_the_other_tasks(swarm: JobCluster) -> None:
    files = swarm.store.view.volumes.find(volume_id(swarm.hosts[0].node_id, "files"))
    await swarm.store.update(
        lambda tx: tx.update(replace(files, claims=(VolumeClaim(service_name="web", slot=1),)))
    )
    op, orders = await begin(
        swarm, BackupSetResult(made={"files": TOO_SHORT}), BackupSetResult(made={"files": MADE})
    )
    assert not (await swarm.ended(op)).error
    assert [(len(order.grants), order.max_pause_s) for order in orders] == [(3, 4.75), (1, 29.75)]
