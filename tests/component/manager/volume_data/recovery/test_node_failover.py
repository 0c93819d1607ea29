"""The failover of a node on a real leader, with nodes whose jobs only answer."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.job_hosts import JobCluster, running
from support.managers import eventually

from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.errors import FailedPrecondition, UpdateOutOfSequence
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    NodeDescription,
    NodeState,
    NodeStatus,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Volume,
    VolumeClaim,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.container import ContainerSpec, Mount
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import OutdatedCopy, VolumeSettings
from pyswarm.manager.consensus.state import Transaction, entry
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.stopped import stopped_volumes, why_held
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.recovery import node_failover
from pyswarm.manager.volume_data.recovery.host_loss import LossPlanner
from pyswarm.manager.volume_data.standby.loop import StandbyLoop

YESTERDAY, TODAY = datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 1, 2, tzinfo=UTC)
RESTORE, PROMOTE, SET_ASIDE = "backup.restore", "replica.promote", "replica.set-aside-by-name"
RESULTS = {RESTORE: None, PROMOTE: 1, SET_ASIDE: "wal-unsent", "backup.discard": None, "replica.list": []}
MOUNTS = {"db": ("data", "wal"), "files": ("uploads",), "web": ()}


class World:
    """h1 runs the services of ``MOUNTS``. ``data`` has a standby on h2, and the other volumes a backup there. The
    job ``held`` waits until ``released`` is set, and ``failing`` fails once."""

    def __init__(self, swarm: JobCluster) -> None:
        self.swarm, self.store = swarm, swarm.store
        self.h1, self.h2 = (host.node_id for host in swarm.hosts)
        self.done: list[str] = []
        self.held, self.failing, self.released = "", "", asyncio.Event()
        for host in swarm.hosts:
            for action in RESULTS:
                host.on_job(action, partial(self._answer, action))

    async def _answer(self, action: str, _job: Job[bytes]) -> bytes:
        self.done.append(action)
        if action == self.held:
            await self.released.wait()
        if action == self.failing:
            self.failing = ""
            raise FailedPrecondition("the disk is full")
        return msgspec.msgpack.encode(RESULTS[action])

    def fill(self, tx: Transaction) -> None:
        for service, names in MOUNTS.items():
            mounts = tuple(Mount(type="volume", source=name, target=f"/{name}") for name in names)
            spec = TaskSpec(container_spec=ContainerSpec(mounts=mounts))
            tx.create(Service(id=service, spec=ServiceSpec(name=service, task_template=spec)))
            task = Task(id=service, service_id=service, slot=1, spec=spec, desired_state=TaskState.RUNNING)
            tx.create(replace(task, node_id=self.h1, status=TaskStatus(state=TaskState.RUNNING)))
            for name in names:
                self._add_volume(tx, name, VolumeClaim(service_id=service, service_name=service, slot=1))

    def _add_volume(self, tx: Transaction, name: str, claim: VolumeClaim) -> None:
        volume = Volume(id=volume_id(self.h1, name), spec=VolumeSpec(name=name), node_id=self.h1, uid=name)
        volume = replace(volume, claims=(claim,), has_data=True)
        if name == "data":
            standby = Replication(standby_node_id=self.h2, copied_at=TODAY)
            tx.create(replace(volume, settings=VolumeSettings(size_bytes=2**30, standby=1), replication=standby))
        else:
            tx.create(volume)
            tx.create(self.backup(name, name, YESTERDAY))

    def backup(self, backup_id: str, uid: str, at: datetime) -> Backup:
        repository = Repository(node_id=self.h2, volume_id=uid)
        return Backup(id=backup_id, snapshot=Snapshot(id="a" * 64), repository=repository, started_at=at)

    async def set_h1(self, state: NodeState) -> None:
        def build(tx: Transaction) -> None:
            node = tx.view.nodes.find(self.h1)
            description = NodeDescription(hostname="h1")
            tx.update(replace(node, status=NodeStatus(state=state), description=description))

        await self.store.update(build)

    def plan(self) -> HostLossPlan:
        return LossPlanner(self.store.view, TODAY).plan(self.h1)

    async def begin(self, token: str = "", held: str = "") -> Operation:
        self.held, plan = held, self.plan()
        op = await self.store.update(lambda tx: node_failover.begin(tx, plan, token))
        await eventually(lambda: not held or held in self.done, f"{held} runs")
        return op

    def on_h2(self) -> set[str]:
        return {v.uid for v in self.store.view.volumes.values() if v.node_id == self.h2 and v.has_data}

    def volume(self, uid: str) -> Volume:
        return next(volume for volume in self.store.view.volumes.values() if volume.uid == uid)

    def orphaned(self) -> set[str]:
        return {task.id for task in self.store.view.tasks.values() if task.status.state is TaskState.ORPHANED}


@pytest.fixture
async def world() -> AsyncIterator[World]:
    async with running(2, KINDS) as swarm:
        made = World(swarm)

        def without_managers(tx: Transaction) -> None:
            for node in tx.view.nodes.managers():
                tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN)))

        await swarm.store.update(without_managers)
        await swarm.store.update(made.fill)
        await made.set_h1(NodeState.DOWN)
        yield made


@pytest.mark.parametrize("action", [RESTORE, PROMOTE])
async def test_the_next_leader_completes_it_and_a_second_command_joins_it(world: World, action: str) -> None:
    op = await world.begin(node_failover.token_of(world.plan()), held=action)
    world.swarm.lead()
    assert (await world.begin("of an earlier plan", held=action)).id == op.id
    world.released.set()
    assert (await world.swarm.ended(op)).state is OperationState.COMPLETED
    assert sorted(world.done) == [RESTORE, RESTORE, PROMOTE]
    assert world.on_h2() == {"data", "wal", "uploads"}
    assert {volume.replication.epoch for volume in world.store.view.volumes.values()} == {1}
    assert world.orphaned() == set(MOUNTS)
    assert world.h1 in world.store.view.nodes

    assert (await world.swarm.ended(await world.begin())).state is OperationState.COMPLETED
    assert len(world.done) == 3


async def test_a_group_without_a_copy_stays_whole_and_does_not_hold_up_the_others(world: World) -> None:
    await world.store.update(lambda tx: tx.delete(tx.view.backups.find("wal")))
    op = await world.swarm.ended(await world.begin())
    assert (op.state, op.error) == (OperationState.FAILED, "db cannot continue")
    assert (world.on_h2(), world.orphaned()) == ({"uploads"}, {"files", "web"})


async def test_a_repetition_does_what_has_failed(world: World) -> None:
    world.failing = PROMOTE
    op = await world.swarm.ended(await world.begin())
    assert (op.state, op.error) == (OperationState.FAILED, "volume data, wal: h2: the disk is full")
    assert world.on_h2() == {"wal", "uploads"}
    assert (await world.swarm.ended(await world.begin())).state is OperationState.COMPLETED
    assert (world.on_h2(), world.done.count(RESTORE)) == ({"data", "wal", "uploads"}, 2)


async def test_a_confirmation_does_not_apply_to_another_plan(world: World) -> None:
    token = node_failover.token_of(world.plan())
    await world.store.update(lambda tx: tx.create(world.backup("other", "wal", TODAY)))
    with pytest.raises(UpdateOutOfSequence, match="the plan for h1 has changed"):
        await world.begin(token)


async def test_a_node_that_is_up_is_refused(world: World) -> None:
    await world.set_h1(NodeState.READY)
    with pytest.raises(FailedPrecondition, match="--availability drain --move-data h1"):
        await world.begin()


async def test_a_node_that_returns_in_time_keeps_its_volumes(world: World) -> None:
    op = await world.begin(held=RESTORE)
    await world.set_h1(NodeState.READY)
    op = await world.swarm.ended(op)
    assert op.state is OperationState.FAILED
    assert "volume uploads: h1 is back, and keeps it" in op.error
    assert (world.on_h2(), world.orphaned()) == (set(), {"web"})


async def test_a_node_that_returns_later_sets_restored_volumes_aside(world: World) -> None:
    await world.swarm.ended(await world.begin())
    task = replace(world.store.view.tasks.find("db"), slot=2)
    await world.set_h1(NodeState.READY)
    assert "until its outdated copy is set aside" in why_held(stopped_volumes(world.store.view), task, world.h1)

    await world.store.update(lambda tx: tx.delete(world.volume("data")))
    queries = world.swarm.cluster.managers[0].queries
    loop = StandbyLoop(world.store, SystemClock(), world.swarm.jobs, queries, CollectorRegistry())
    world.swarm.cluster.owner.spawn(loop.run(), "standby")
    await eventually(lambda: not stopped_volumes(world.store.view), "the copies are set aside")
    assert (world.done.count(SET_ASIDE), world.volume("wal").replication.unsent) == (2, "h1/wal-unsent")


def test_the_encoding_of_an_outdated_copy_has_not_changed() -> None:
    golden = Path(__file__).parents[4] / "golden" / "state" / "outdated_copy_v4.hex"
    copy = OutdatedCopy(node_id="n", epoch=2, seen_at=datetime(2026, 1, 1, tzinfo=UTC))
    volume = Volume(id="v", outdated=(copy,))
    assert entry.decode_object("volume", msgspec.Raw(bytes.fromhex(golden.read_text()))) == volume
