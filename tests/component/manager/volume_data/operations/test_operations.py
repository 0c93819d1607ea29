"""The leader's loop takes operations through their steps, with real agents' jobs."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from datetime import timedelta

import msgspec
import pytest
from support.job_hosts import JobCluster, running
from support.managers import eventually

from pyswarm.agent.volumes.jobs import Job
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.types import EPOCH
from pyswarm.common.types.operation import Operation, OperationSpec, OperationState
from pyswarm.manager.consensus.state import View, entry
from pyswarm.manager.volume_data.operations import loop, steps
from pyswarm.manager.volume_data.operations.steps import Order, Run


class Ends(msgspec.Struct):
    source: str
    target: str


class Copy:
    """A kind with one step, in which one node sends to another."""

    def next_step(self, view: View, op: Operation) -> Run:
        ends = steps.data_of(op, Ends)
        orders = [Order(ends.source, "send", peer=ends.target), Order(ends.target, "receive", peer=ends.source)]
        return Run(orders, lambda _tx, results: steps.completed(op, results[1].decode()))

    def cleanup(self, view: View, op: Operation) -> Sequence[Order]:
        return [Order(steps.data_of(op, Ends).target, "remove")]


class World:
    def __init__(self, swarm: JobCluster) -> None:
        self.swarm = swarm
        self.log: list[str] = []
        self.may_end = asyncio.Event()
        self.errors: list[Exception] = []
        swarm.hosts[0].on_job("send", self._send)
        swarm.hosts[1].on_job("receive", self._receive)
        swarm.hosts[1].on_job("remove", self._remove)

    async def _send(self, job: Job[bytes]) -> bytes:
        self.log.append("send")
        try:
            async with job.stream() as stream:
                await stream.write(b"data")
                await self.may_end.wait()
        finally:
            self.log.append("sender ended")
        return b""

    async def _receive(self, job: Job[bytes]) -> bytes:
        async with job.stream() as stream:
            if self.errors:
                raise self.errors.pop()
            return b"".join([data async for data in stream])

    async def _remove(self, _job: Job[bytes]) -> bytes:
        self.log.append("remove")
        return b""

    async def begin(self, *, preempt: bool = False) -> Operation:
        spec = OperationSpec(kind="copy", name="h1/data", volumes=("v",))
        ends = Ends(*(host.node_id for host in self.swarm.hosts))
        return await self.swarm.store.update(lambda tx: steps.begin(tx, spec, ends, "copying", preempt=preempt))

    async def under_way(self, op: Operation) -> None:
        await eventually(lambda: self.swarm.loop.progress(op.id).done_bytes == 4, "progress is known")


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(loop, "RETRY_S", 0.001)
    monkeypatch.setattr("pyswarm.agent.volumes.jobs.POLL_S", 0.05)
    async with running(2, {"copy": Copy()}) as swarm:
        yield World(swarm)


async def test_the_next_leader_follows_the_same_jobs(world: World) -> None:
    op = await world.begin()
    await world.under_way(op)
    world.swarm.lead()
    await world.under_way(op)
    world.may_end.set()
    ended = await world.swarm.ended(op)
    assert (ended.state, ended.result, world.log) == (OperationState.COMPLETED, "data", ["send", "sender ended"])
    counted = world.swarm.collectors.get_sample_value
    await eventually(lambda: counted("pyswarm_operations_total", {"kind": "copy", "result": "completed"}) == 1, "")


@pytest.mark.parametrize(
    ("errors", "state", "error"),
    [
        ([Unavailable("later")] * loop.MAX_RETRIES, OperationState.COMPLETED, ""),
        ([Unavailable("later")] * (loop.MAX_RETRIES + 1), OperationState.FAILED, "later"),
        ([FailedPrecondition("no room")], OperationState.FAILED, "no room"),
    ],
)
async def test_only_errors_that_may_pass_repeat_a_step(
    world: World, errors: list[Exception], state: OperationState, error: str
) -> None:
    world.errors += errors
    world.may_end.set()
    ended = await world.swarm.ended(await world.begin())
    assert (ended.state, ended.error.partition(": ")[2]) == (state, error)
    assert ("remove" in world.log) == bool(error)


async def test_cancelling_ends_the_jobs_even_under_another_leader(world: World) -> None:
    op = await world.begin()
    await world.under_way(op)
    world.swarm.lead()
    await world.swarm.store.update(lambda tx: tx.update(steps.cancelled(tx.view.operations.find(op.id))))
    assert (await world.swarm.ended(op)).state is OperationState.CANCELLED
    assert sorted(world.log) == ["remove", "send", "sender ended"]


async def test_a_volume_has_one_operation_at_a_time(world: World) -> None:
    first = await world.begin()
    with pytest.raises(FailedPrecondition, match="the copy of h1/data is in progress"):
        await world.begin()
    await world.begin(preempt=True)
    assert (await world.swarm.ended(first)).error == "it was interrupted by the copy of h1/data"


async def test_a_job_that_no_leader_asks_about_is_cancelled(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyswarm.agent.volumes.jobs.LEASE_S", 0.5)
    await world.under_way(await world.begin())
    world.swarm.hosts[0].disconnect()
    await eventually(lambda: "sender ended" in world.log, "the job ends")


async def test_a_snapshot_names_only_the_kinds_that_have_objects(world: World) -> None:
    store = world.swarm.store
    assert "operation" not in entry.decode_snapshot(store.snapshot()()).objects
    await world.begin()
    assert len(entry.decode_snapshot(store.snapshot()()).objects["operation"]) == 1


def test_only_ended_operations_expire() -> None:
    running_one, ended = Operation(id="a"), Operation(id="b", state=OperationState.FAILED)
    assert steps.expired([running_one, ended], EPOCH + timedelta(hours=23)) == []
    assert steps.expired([running_one, ended], EPOCH + timedelta(hours=25)) == [ended]
    assert len(steps.expired([ended] * (steps.MAX_KEPT + 2), EPOCH)) == 2
