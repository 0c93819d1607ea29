"""Standbys and failovers, with the leader's real loops and real file systems."""

import asyncio
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.agents import until
from support.replica_hosts import SIZE_BYTES, ReplicaCluster, replica_cluster
from support.sized_volumes import sized_spec

from pyswarm.agent.volumes.local.task_volumes import TaskVolumes
from pyswarm.agent.volumes.replication import btrfs
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    ContainerSpec,
    Mount,
    NodeState,
    NodeStatus,
    Service,
    Task,
    TaskSpec,
    Volume,
    VolumeClaim,
    VolumePrune,
    VolumeSpec,
)
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.replication import Replica
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.epochs import epoch_label
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.volume_data.operations import failover, replicas
from pyswarm.manager.volume_data.operations.jobs import JobRunner
from pyswarm.manager.volume_data.operations.steps import Order, decoded
from pyswarm.manager.volume_data.standby import decisions, loop, rounds
from pyswarm.manager.volume_data.standby.orders import ReplicaOrders, volume_of

SETTINGS = VolumeSettings(size_bytes=SIZE_BYTES, standby=1)
SERVICE = "s" * 25
TIMEOUT_S = 30


class Swarm:
    """The hosts, with a leader that keeps standbys."""

    def __init__(self, hosts: ReplicaCluster) -> None:
        self.hosts, self.store, self.collectors = hosts, hosts.store, CollectorRegistry()
        self._manager = hosts.jobs.cluster.managers[0]
        self.jobs = JobRunner(self.store, self._manager.queries, SystemClock(), self._manager.identity.node_id)
        self._leading: asyncio.Task[None] | None = None

    async def lead(self) -> None:
        await self.resign()
        self.collectors = CollectorRegistry()
        self._leading = asyncio.create_task(
            loop.StandbyLoop(self.store, SystemClock(), self.jobs, self._manager.queries, self.collectors).run()
        )

    async def resign(self) -> None:
        if self._leading is not None:
            self._leading.cancel()
            await asyncio.wait([self._leading])

    def stored(self, volume: Volume) -> Volume:
        found = volume_of(self.store.view, volume.uid)
        assert found is not None
        return found

    async def change(self, volume: Volume, **fields: Any) -> None:
        await self.store.update(lambda tx: tx.update(replace(self.stored(volume), **fields)))

    async def write(self, volume: Volume, text: str) -> None:
        """Writes to the volume, and waits until the standby's age says that it has this."""
        position = self.hosts.ids.index(self.stored(volume).node_id)
        (self.hosts.live(position, volume.spec.name) / "orders").write_text(text)
        now = datetime.now(UTC)
        await wait(lambda: (self.stored(volume).replication.copied_at or now) > now, "a round")

    def orders(self, volume: Volume) -> str:
        position = self.hosts.ids.index(self.stored(volume).node_id)
        return (self.hosts.live(position, volume.spec.name) / "orders").read_text()

    async def set_connected(self, position: int, is_connected: bool) -> None:
        host, state = self.hosts.jobs.hosts[position], NodeState.READY if is_connected else NodeState.DOWN
        host.connect(self._manager.addr) if is_connected else host.disconnect()
        await self.store.update(
            lambda tx: tx.update(replace(tx.view.nodes.find(host.node_id), status=NodeStatus(state=state)))
        )

    async def begin(self, volume: Volume, token: str = "") -> Operation:
        return await self.store.update(lambda tx: failover.begin(tx, self.stored(volume).id, token))

    async def completed(self, op: Operation) -> None:
        await wait(lambda: self.store.view.operations.find(op.id).state.ended, "the failover")
        ended = self.store.view.operations.find(op.id)
        assert (ended.state, ended.error) == (OperationState.COMPLETED, "")


async def wait(condition: Callable[[], bool], what: str) -> None:
    await until(condition, what, TIMEOUT_S)


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Swarm]:
    monkeypatch.setattr(rounds, "INTERVAL_S", 1.0)
    monkeypatch.setattr(rounds, "RETRY_FIRST_S", 0.2)
    monkeypatch.setattr(loop, "CHECK_INTERVAL_S", 0.2)

    def without_managers(tx: Transaction) -> None:
        for node in tx.view.nodes.managers():
            tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN)))

    async with replica_cluster(tmp_path, 3) as hosts:
        await hosts.store.update(without_managers)
        made = Swarm(hosts)
        await made.lead()
        try:
            yield made
        finally:
            await made.resign()


async def test_a_host_that_was_cut_off_keeps_its_unsent_writes_and_one_of_two_failovers_happens(
    swarm: Swarm,
) -> None:
    volume, first = await swarm.hosts.create(settings=SETTINGS), swarm.hosts.volumes[0].store
    await swarm.write(volume, "sent")
    await swarm.set_connected(0, False)
    token = failover.plan(swarm.store.view, swarm.stored(volume), datetime.now(UTC)).token
    op = await swarm.begin(volume, token)
    with pytest.raises(FailedPrecondition, match="the failover of h1/data is in progress"):
        await swarm.begin(volume, token)
    await swarm.completed(op)
    (swarm.hosts.live(0) / "orders").write_text("unsent")
    assert (swarm.orders(volume), swarm.stored(volume).replication.epoch) == ("sent", 1)

    await swarm.write(volume, "later")
    with pytest.raises(FailedPrecondition, match="has moved meanwhile"):
        await swarm.begin(volume, token)
    await swarm.lead()
    await swarm.set_connected(0, True)
    await wait(lambda: swarm.stored(volume).replication.unsent == "h1/data-unsent", "the report")
    assert not await swarm.hosts.volumes[0].prune(VolumePrune())
    assert first.names() == ["data-unsent"]
    assert (swarm.hosts.live(0, "data-unsent") / "orders").read_text() == "unsent"
    assert swarm.orders(volume) == "later"


@pytest.mark.long
async def test_a_restored_swarm_notices_the_later_epoch_and_can_continue_with_it(swarm: Swarm) -> None:
    volume = await swarm.hosts.create(settings=SETTINGS)
    await swarm.write(volume, "before")
    await swarm.set_connected(0, False)
    backed_up = swarm.stored(volume)
    await swarm.completed(await swarm.begin(volume))
    await swarm.write(volume, "after")
    promoted = swarm.stored(volume)
    target = swarm.hosts.ids.index(promoted.node_id)
    task = Task(id="t", spec=sized_spec("db").task_template)
    async with TaskVolumes(swarm.hosts.jobs.hosts[target].engine, swarm.hosts.volumes[target]).provided(task):
        assert not swarm.hosts.volumes[target].store.get("data").is_unused

    def restore(tx: Transaction) -> None:
        tx.delete(swarm.stored(volume))
        tx.create(backed_up)

    await swarm.resign()
    await swarm.store.update(restore)
    await swarm.set_connected(0, True)
    await swarm.lead()
    await wait(lambda: swarm.stored(volume).replication.newer_node_id == promoted.node_id, "the report")
    await swarm.completed(await swarm.begin(volume))
    assert (swarm.orders(volume), swarm.stored(volume).node_id) == ("after", promoted.node_id)
    await wait(lambda: swarm.stored(volume).replication.unsent == "h1/data-unsent", "h1 is fenced")


@pytest.mark.long
async def test_the_volumes_of_a_slot_avoid_a_full_node_and_fail_over_together(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    full, roomy = sorted((1, 2), key=lambda position: swarm.hosts.ids[position])
    monkeypatch.setattr(swarm.hosts.volumes[full].store, "free_bytes", lambda: 0)
    mounts = tuple(Mount(type="volume", source=name, target=f"/{name}") for name in ("data", "wal"))
    spec = replace(sized_spec("db"), task_template=TaskSpec(container_spec=ContainerSpec(mounts=mounts)))
    await swarm.store.update(lambda tx: tx.create(Service(id=SERVICE, spec=spec)))
    data, wal = await swarm.hosts.create("data"), await swarm.hosts.create("wal")
    claims = (VolumeClaim(service_id=SERVICE, service_name="db", slot=1),)
    await swarm.change(wal, claims=claims)
    await swarm.change(data, claims=claims, settings=SETTINGS)
    await swarm.write(data, "rows")
    with pytest.raises(FailedPrecondition, match="volume wal is used together with data, but has no standby"):
        await swarm.begin(data)
    await swarm.change(wal, settings=SETTINGS)
    await swarm.write(wal, "log")

    await swarm.set_connected(0, False)
    op = await swarm.begin(wal)
    swarm.hosts.jobs.lead()
    await swarm.completed(op)
    assert {(v.node_id, v.claims) for v in swarm.store.view.volumes.values()} == {(swarm.hosts.ids[roomy], claims)}
    assert (swarm.orders(data), swarm.orders(wal)) == ("rows", "log")


@pytest.mark.long
async def test_a_slow_round_makes_the_standby_late_and_does_not_delay_a_failover(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume, stalled = await swarm.hosts.create(settings=SETTINGS), list[None]()
    await swarm.write(volume, "sent")

    async def stall(_snapshot: Path, _parent: Path | None, write: Any) -> None:
        stalled.append(None)
        await write(b"btrfs-stream\0")
        await asyncio.Event().wait()

    monkeypatch.setattr(btrfs, "send", stall)
    monkeypatch.setattr(decisions, "LATE_AFTER", timedelta(seconds=3))
    await wait(lambda: bool(stalled) and swarm.stored(volume).replication.is_late, "the standby is late")
    age_s = swarm.collectors.get_sample_value(
        "pyswarm_standby_age_seconds", {"volume": "data", "node_id": volume.node_id}
    )
    assert (len(stalled), age_s is not None and age_s > 3) == (1, True)
    await swarm.completed(await swarm.begin(volume))
    assert swarm.orders(volume) == "sent"


@pytest.mark.long
async def test_unwanted_copies_are_deleted_but_never_the_last_one(swarm: Swarm) -> None:
    volume, source = await swarm.hosts.create(settings=SETTINGS), swarm.hosts.volumes[0]

    def copies() -> list[str]:
        return [name for host in swarm.hosts.volumes[1:] for name in host.store.names()]

    await swarm.write(volume, "one")
    await swarm.change(volume, settings=replace(SETTINGS, standby=0))
    await wait(lambda: not copies() and not source.snapshots.names("data"), "the copy is deleted")
    await swarm.change(volume, settings=SETTINGS)
    await swarm.write(volume, "two")
    await swarm.set_connected(0, False)
    await swarm.store.update(lambda tx: tx.delete(swarm.stored(volume)))
    await wait(lambda: copies() == ["data-standby"], "the copy is an ordinary volume")
    (holder,) = (position for position in (1, 2) if swarm.hosts.volumes[position].store.names())
    assert not await swarm.hosts.volumes[holder].prune(VolumePrune())
    assert (swarm.hosts.live(holder, "data-standby") / "orders").read_text() == "two"


@pytest.mark.long
async def test_a_copy_that_a_failed_move_has_promoted_does_not_replace_the_volume(swarm: Swarm) -> None:
    volume = await swarm.hosts.create(settings=SETTINGS)
    await swarm.write(volume, "before")
    await swarm.resign()
    order = replicas.promote_order(swarm.stored(volume), swarm.stored(volume).replication.standby_node_id)
    await ReplicaOrders(swarm.jobs).run("move", [order])
    target = swarm.hosts.volumes[swarm.hosts.ids.index(order.node_id)].store
    assert target.names() == ["data"]
    await swarm.lead()
    await wait(lambda: not target.has("data"), "the promoted copy is deleted")
    await swarm.write(volume, "after")
    assert (swarm.stored(volume).node_id, swarm.stored(volume).replication.newer_node_id) == (volume.node_id, "")


@pytest.mark.long
async def test_a_volume_whose_node_is_down_reserves_no_room_for_a_standby(swarm: Swarm) -> None:
    await swarm.set_connected(0, False)
    volume = await swarm.hosts.create(settings=SETTINGS)
    await wait(lambda: swarm.stored(volume).replication.error == "the volume's node is down", "the error")
    assert [host.store.names() for host in swarm.hosts.volumes[1:]] == [[], []]
    await swarm.set_connected(0, True)
    await swarm.write(volume, "sent")


@pytest.mark.parametrize("size_bytes", [0, SIZE_BYTES])
async def test_a_host_knows_the_epoch_of_a_restored_volume_by_its_label(swarm: Swarm, size_bytes: int) -> None:
    lost = Volume(id="v", uid=new_id(), spec=VolumeSpec(name="data"))
    volumes, node_id = swarm.hosts.volumes[0], swarm.hosts.ids[0]
    await volumes.create("data", VolumeSettings(size_bytes=size_bytes), epoch_label(lost.uid, 1, "data"))
    if size_bytes:
        await volumes.store.set_complete("data")
    orders = ReplicaOrders(swarm.jobs)

    (listed,) = await orders.run("test", [Order(node_id, "replica.list")])
    (epoch,) = await orders.run("test", [replicas.promote_order(lost, node_id)])

    assert decoded(listed, list[Replica]) == [
        Replica(uid=lost.uid, name="data", epoch=1, is_live=True, is_restored=True)
    ]
    assert decoded(epoch, int) == 1
