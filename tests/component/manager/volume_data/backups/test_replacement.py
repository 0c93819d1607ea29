"""The replacement of a volume's data on a real leader, with nodes whose jobs only answer."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from functools import partial

import msgspec
import pytest
from msgspec.structs import replace
from support.job_hosts import JobCluster, running
from support.managers import eventually

from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import NodeState, NodeStatus, Task, TaskState, TaskStatus, Volume, VolumeSpec
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.common.types.replacement import FormerData
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import VolumeClaim, VolumeSettings
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.backups.restoring import replacement
from pyswarm.manager.volume_data.backups.restoring.replacement_plan import ReplacementPlan
from pyswarm.manager.volume_data.kinds import KINDS
from pyswarm.manager.volume_data.operations import steps

YESTERDAY, TODAY = datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 1, 2, tzinfo=UTC)
BACKUP = Backup(id="b", snapshot=Snapshot(id="a" * 64), repository=Repository(volume_id="u"), started_at=YESTERDAY)
CANCELLABLE = ("replacement.prepare", "backup.restore", "replacement.check")
ACTIONS = (*CANCELLABLE, "replacement.swap", "replica.drop")


class World:
    """h1 has the volume ``data``, and h2 its standby. The job ``held`` waits until ``released`` is set."""

    def __init__(self, swarm: JobCluster) -> None:
        self.swarm, self.store = swarm, swarm.store
        own, other = (host.node_id for host in swarm.hosts)
        self.before = Volume(
            id=volume_id(own, "data"),
            spec=VolumeSpec(name="data"),
            node_id=own,
            uid="u",
            settings=VolumeSettings(size_bytes=2**30, standby=1, backup_every_s=3600),
            has_data=True,
            replication=Replication(epoch=3, standby_node_id=other, copied_at=TODAY),
        )
        self.done: list[str] = []
        self.held, self.released = "", asyncio.Event()
        self.results: dict[str, list[object]] = {
            "replacement.check": [7],
            "replacement.swap": [FormerData.INTACT],
            "replica.release": ["data-standby"],
        }
        for host in swarm.hosts:
            for action in (*ACTIONS, "replacement.discard", "replica.release"):
                host.on_job(action, partial(self._answer, action))

    async def _answer(self, action: str, _job: Job[bytes]) -> bytes:
        self.done.append(action)
        if action == self.held:
            await self.released.wait()
        if isinstance(result := self.results.get(action, [None]).pop(0), Exception):
            raise result
        return msgspec.msgpack.encode(result)

    async def begin(self, held: str = "") -> Operation:
        self.held, node = held, self.store.view.nodes.find(self.before.node_id)
        planned = ReplacementPlan(self.volume, BACKUP, node, self.volume.spec.name)
        op = await self.store.update(lambda tx: replacement.begin(tx, planned))
        await eventually(lambda: not held or held in self.done, f"{held} runs")
        return self.store.view.operations.find(op.id)

    @property
    def volume(self) -> Volume:
        return self.store.view.volumes.find(self.before.id)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    async with running(2, KINDS) as swarm:
        made = World(swarm)
        await swarm.store.update(lambda tx: tx.create(made.before))
        yield made


@pytest.mark.parametrize("action", ACTIONS)
async def test_the_next_leader_completes_it(world: World, action: str) -> None:
    op = await world.begin(action)
    assert (world.before.id in op.stops) == (action in ("replacement.check", "replacement.swap"))
    world.swarm.lead()
    world.released.set()
    op, volume = await world.swarm.ended(op), world.volume
    assert (op.state, tuple(world.done)) == (OperationState.COMPLETED, ACTIONS)
    assert (volume.uid, volume.settings, volume.replication) == ("u", world.before.settings, Replication(epoch=4))
    assert volume.is_superseded(TODAY, "later")
    assert not volume.is_superseded(YESTERDAY, BACKUP.id)
    (kept,) = world.store.view.volumes.named(op.result.removeprefix("h1/"))
    assert kept.settings == VolumeSettings(size_bytes=2**30)


@pytest.mark.parametrize("action", CANCELLABLE)
async def test_a_cancelled_one_changes_nothing(world: World, action: str) -> None:
    before, op = world.volume, await world.begin(action)
    await world.store.update(lambda tx: tx.update(steps.cancelled(op)))
    assert (await world.swarm.ended(op)).state is OperationState.CANCELLED
    assert list(world.store.view.volumes.values()) == [before]
    assert (world.done[-1] == "replacement.discard") == (action != "replacement.prepare")


async def test_a_swap_cannot_be_cancelled_and_is_asked_for_again(world: World) -> None:
    world.results["replacement.swap"].insert(0, FailedPrecondition("no answer"))
    op = await world.begin("replacement.swap")
    with pytest.raises(FailedPrecondition, match="can no longer be cancelled"):
        steps.cancelled(op)
    world.released.set()
    assert (await world.swarm.ended(op)).state is OperationState.COMPLETED


async def test_the_standby_is_deleted_only_while_the_host_with_the_replaced_data_answers(world: World) -> None:
    op = await world.begin("replica.drop")
    step = KINDS[op.spec.kind].next_step(world.store.view, op)
    assert isinstance(step, steps.Run)
    assert [order.witness for order in step.orders] == [world.before.node_id]

    host, down = world.store.view.nodes.find(world.before.node_id), NodeStatus(state=NodeState.DOWN)
    await world.store.update(lambda tx: tx.update(replace(host, status=down)))
    step = KINDS[op.spec.kind].next_step(world.store.view, op)
    assert isinstance(step, steps.Run)
    assert not step.orders


@pytest.mark.parametrize("former", [FormerData.MISSING, FormerData.DAMAGED])
async def test_a_standby_that_is_the_last_copy_of_the_old_data_is_kept(world: World, former: FormerData) -> None:
    await world.store.update(lambda tx: tx.update(replace(world.volume, is_missing=True)))
    world.results["replacement.swap"] = [former]
    op = await world.swarm.ended(await world.begin())
    assert "replica.drop" not in world.done
    assert op.warnings == ("the standby of the replaced data is kept as h2/data-standby",)
    assert (bool(op.result), world.volume.is_missing) == (former is FormerData.DAMAGED, False)


async def test_the_former_node_of_a_volume_that_is_replaced_elsewhere_has_an_outdated_copy(world: World) -> None:
    other = world.store.view.nodes.find(world.before.replication.standby_node_id)
    op = await world.store.update(
        lambda tx: replacement.begin(tx, ReplacementPlan(world.volume, BACKUP, other, "data"))
    )
    assert (await world.swarm.ended(op)).state is OperationState.COMPLETED
    moved = world.store.view.volumes.find(volume_id(other.id, "data"))
    assert [(copy.node_id, copy.epoch) for copy in moved.outdated] == [(world.before.node_id, 3)]


@pytest.mark.parametrize("slot", [1, 0], ids=["replicated", "global"])
async def test_the_swap_clears_the_error_of_a_task_that_waited_for_the_data(world: World, slot: int) -> None:
    status = TaskStatus(state=TaskState.PENDING, err="its volume is missing")
    node_id = "" if slot else world.before.node_id
    task = Task(id="t", service_id="s", slot=slot, node_id=node_id, desired_state=TaskState.RUNNING, status=status)
    claim = VolumeClaim(service_id="s", service_name="db", slot=slot)
    await world.store.update(lambda tx: tx.create(task))
    await world.store.update(lambda tx: tx.update(replace(world.volume, claims=(claim,))))
    await world.begin("replica.drop")
    assert world.store.view.tasks.find(task.id).status.err == ""
