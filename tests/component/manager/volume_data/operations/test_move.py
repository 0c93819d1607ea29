"""Moves and drains with the leader's real loops in virtual time. The nodes' jobs are scripted."""

from collections.abc import AsyncIterator, Sequence
from typing import Any

import pytest
from msgspec.structs import replace
from support.control_calls import CONTEXT
from support.moving_hosts import JOB_S, MIB, Hosts
from support.swarm import service_spec

from pyswarm.common.causes import Stage
from pyswarm.common.errors import AlreadyExists, FailedPrecondition
from pyswarm.common.types import NodeAvailability, NodeStatus, ServiceExtras, TaskState
from pyswarm.common.types.operation import JobOrder, NodeJobStatus, OperationState
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.volume_data.operations import move
from pyswarm.manager.volume_data.operations.jobs import UNREACHABLE_S, JobRunner
from pyswarm.manager.volume_data.operations.steps import Order
from pyswarm.proto.v1 import control_pb2 as pb


@pytest.fixture
async def hosts() -> AsyncIterator[Hosts]:
    swarm = Hosts()
    await swarm.start(1)
    await swarm.service("db", "data", "wal")
    yield swarm
    await swarm.stop()


async def test_a_slots_volumes_move_together_and_the_source_goes_last(hosts: Hosts) -> None:
    await hosts.add("h2")
    ended = await hosts.ended(await hosts.move())
    assert (ended.state, ended.result, ended.warnings) == (OperationState.COMPLETED, "h2/data", ())
    assert hosts.jobs == [
        *[("measure", "h1", "h1"), ("images", "h2", "h1"), ("prepare", "h2", "h1")],
        *[("send", "h1", "h1"), ("receive", "h2", "h1")] * 2,
        *[("send last", "h1", ""), ("receive", "h2", "")] * 2,
        *[("install", "h2", "")] * 2,
        *[("remove", "h1", "h2"), ("discard", "h2", "h2")],
    ]
    assert hosts.volumes() == ["h2/data", "h2/wal"]
    assert all(volume.uid and volume.has_data for volume in hosts.store.view.volumes.values())


@pytest.mark.parametrize(
    "step",
    [Stage.PREPARING_TARGET, Stage.COPYING, Stage.FINISHING, Stage.SWITCHING_TO_COPY, Stage.REMOVING_SOURCE],
)
async def test_the_next_leader_completes_it(hosts: Hosts, step: Stage) -> None:
    await hosts.add("h2")
    op = await hosts.move()
    await hosts.reach(op, step)
    await hosts.depose()
    hosts.lead()
    assert ((await hosts.ended(op)).state, hosts.place()) == (OperationState.COMPLETED, "h2")
    assert {place for action, _, place in hosts.jobs if action in ("send last", "install")} == {""}


@pytest.mark.parametrize("failing", [("prepare", "h2"), ("send", "h1"), ("send last", "h1"), ("install", "h2")])
async def test_after_a_failure_the_task_runs_on_the_source(hosts: Hosts, failing: tuple[str, str]) -> None:
    await hosts.add("h2")
    hosts.failing.add(failing)
    ended = await hosts.ended(await hosts.move())
    assert (ended.state, ended.error) == (OperationState.FAILED, f"{failing[1]}: no room")
    assert (hosts.place(), hosts.volumes()) == ("h1", ["h1/data", "h1/wal"])
    actions = [action for action, _, _ in hosts.jobs]
    assert "discard" in actions
    assert "remove" not in actions


async def test_no_task_stops_before_the_target_has_its_image(hosts: Hosts) -> None:
    await hosts.add("h2")
    before = hosts.store.view.tasks.by_service("db")
    hosts.failing.add(("images", "h2"))
    assert (await hosts.ended(await hosts.move())).state is OperationState.FAILED
    assert hosts.store.view.tasks.by_service("db") == before


async def test_a_source_that_cannot_be_removed_is_a_warning(hosts: Hosts) -> None:
    await hosts.add("h2")
    hosts.failing.add(("remove", "h1"))
    ended = await hosts.ended(await hosts.move())
    assert (ended.state, hosts.place()) == (OperationState.COMPLETED, "h2")
    assert "pyswarm volume rm h1/data h1/wal" in ended.warnings[0]


class PolledHosts(Hosts):
    """Hosts that get their jobs through the real job runner. Those in ``silent`` do not answer, although the store
    has them as ready.
    """

    def __init__(self) -> None:
        super().__init__()
        self.silent: set[str] = set()

    async def run(self, key: str, sequence: int, orders: Sequence[Order], **options: Any) -> list[bytes]:
        broker: Any = self
        without_streams = [order._replace(peer="") for order in orders]
        return await JobRunner(self.store, broker, self.clock, "").run(key, sequence, without_streams, **options)

    async def ask(self, node_id: str, _query: object, order: JobOrder) -> NodeJobStatus:
        if node_id.removeprefix("node-") in self.silent:
            raise NodeUnreachable("the node does not answer")
        results = await super().run(order.key, order.sequence, [Order(node_id, order.action, order.body)])
        return NodeJobStatus(ended=True, result=results[0])


@pytest.mark.parametrize("has_election", [False, True])
@pytest.mark.parametrize("target_returns", [False, True])
async def test_the_source_stays_while_the_target_does_not_answer(has_election: bool, target_returns: bool) -> None:
    hosts = PolledHosts()
    await hosts.start(1)
    try:
        await hosts.service("db", "data")
        await hosts.add("h2")
        op = await hosts.move()
        await hosts.reach(op, Stage.STARTING_ON_TARGET)
        hosts.silent = {"h1"}
        await hosts.reach(op, Stage.REMOVING_SOURCE)
        await hosts.clock.advance(2 * JOB_S)
        hosts.silent = {"h1", "h2"}
        await hosts.clock.advance(2 * JOB_S)
        if has_election:
            await hosts.depose()
            hosts.lead()
        hosts.silent = {"h2"}
        await hosts.clock.advance(10 if target_returns else UNREACHABLE_S + 10)
        assert ("remove", "h1", "h2") not in hosts.jobs
        hosts.silent = set()
        ended = await hosts.ended(op)
        assert (ended.state, ("remove", "h1", "h2") in hosts.jobs) == (OperationState.COMPLETED, target_returns)
        kept = (
            "the old copy may remain (h2: the node does not answer); if h2 is up, "
            "remove it with 'pyswarm volume rm h1/data'"
        )
        assert ended.warnings == (() if target_returns else (kept,))
    finally:
        await hosts.stop()


@pytest.mark.parametrize("is_lost", [False, True])
async def test_without_a_task_on_the_copy_it_is_checked_before_the_source_goes(
    hosts: Hosts, is_lost: bool
) -> None:
    await hosts.add("h2")
    await hosts.store.update(
        lambda tx: tx.update(replace(tx.view.services.find("db"), spec=service_spec("db", 0)))
    )
    hosts.failing.update([("measure", "h2")] if is_lost else [])
    ended = await hosts.ended(await hosts.move())
    assert ended.state is (OperationState.FAILED if is_lost else OperationState.COMPLETED)
    assert ("h1/data was kept" in ended.error, ("remove", "h1", "") in hosts.jobs) == (is_lost, not is_lost)


async def test_it_can_be_cancelled_until_the_copy_is_verified(hosts: Hosts) -> None:
    await hosts.add("h2")
    op = await hosts.move()
    await hosts.reach(op, Stage.FINISHING)
    await hosts.clock.advance(JOB_S)
    waiting = [
        task.status.err for task in hosts.store.view.tasks.values() if task.status.state is TaskState.PENDING
    ]
    assert waiting == ["waiting for the move of volume data"]
    await hosts.control.cancel(pb.OperationRequest(ref=op.id), CONTEXT)
    assert ((await hosts.ended(op)).state, hosts.place()) == (OperationState.CANCELLED, "h1")
    op = await hosts.move()
    await hosts.reach(op, Stage.SWITCHING_TO_COPY)
    with pytest.raises(FailedPrecondition, match="can no longer be cancelled"):
        await hosts.control.cancel(pb.OperationRequest(ref=op.id), CONTEXT)


async def test_a_target_that_is_drained_meanwhile_stops_no_task(hosts: Hosts) -> None:
    await hosts.add("h2")
    op = await hosts.move()
    await hosts.reach(op, Stage.COPYING)
    await hosts.agents.set_availability("node-h2", NodeAvailability.DRAIN)
    assert "h2 takes no new tasks" in (await hosts.ended(op)).error
    assert len(hosts.store.view.tasks.by_service("db")) == 1


async def test_what_cannot_work_is_refused_before_anything_is_copied(hosts: Hosts) -> None:
    await hosts.add()
    await hosts.agents.add_node("new")
    await hosts.store.update(lambda tx: tx.update(replace(tx.view.nodes.find("node-new"), status=NodeStatus())))
    for target, refusal in (("h1", "is on h1 already"), ("new", "new has not connected")):
        with pytest.raises(FailedPrecondition, match=refusal):
            await hosts.move(target)
    await hosts.add("h2")
    await hosts.agents.set_availability("node-new", NodeAvailability.PAUSE)
    await hosts.service("other", "wal")
    with pytest.raises(AlreadyExists, match="h2 has a volume wal already"):
        await hosts.move()
    await hosts.service("cache", "data", replicas=3, pyswarm=ServiceExtras(volume_placement="free"))
    with pytest.raises(FailedPrecondition, match="cache uses volume data, and cannot move with it"):
        await hosts.move()
    assert not hosts.jobs


async def test_a_drain_moves_each_slot_and_passes_over_a_full_node(hosts: Hosts) -> None:
    await hosts.service("queue", "jobs")
    await hosts.add()
    with pytest.raises(FailedPrecondition, match="no node can take volume data"):
        await hosts.begin_drain("h1")
    await hosts.add("h2", "h3")
    hosts.failing.add(("prepare", "h2"))
    op = await hosts.begin_drain("h1")
    await hosts.clock.advance(1)
    assert (await hosts.status_of(op)).operation.step == "move of h1/data,wal to h2: checking the source"
    assert (await hosts.ended(op)).state is OperationState.COMPLETED
    assert (hosts.place(), hosts.place("queue")) == ("h3", "h3")
    assert hosts.store.view.nodes.find("h1").spec.availability is NodeAvailability.DRAIN


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_drain_that_ends_early_leaves_the_task_running(hosts: Hosts, is_cancelled: bool) -> None:
    await hosts.add("h2")
    op = await hosts.begin_drain("h1")
    await hosts.clock.advance(5)
    if is_cancelled:
        await hosts.control.cancel(pb.OperationRequest(ref=op.id), CONTEXT)
    else:
        hosts.failing.add(("send last", "h1"))
    assert (await hosts.ended(op)).state is (OperationState.CANCELLED if is_cancelled else OperationState.FAILED)
    assert (hosts.place(), hosts.store.view.nodes.find("h1").spec.availability) == ("h1", NodeAvailability.ACTIVE)


@pytest.mark.parametrize(
    ("rounds_mib", "goes_on"),
    [
        ([10], False),
        ([1000], True),
        ([1000, 400], True),
        ([1000, 600], False),
        ([2**n for n in range(16, 10, -1)], False),
    ],
)
def test_rounds_go_on_while_they_are_large_and_shrink(rounds_mib: list[int], goes_on: bool) -> None:
    assert move.needs_another_round([mib * MIB for mib in rounds_mib]) is goes_on
