"""Moves of tasks to idle nodes, with the leader's loops in virtual time."""

from collections.abc import AsyncIterator
from operator import methodcaller
from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm, service_spec
from support.user import User

from pyswarm.common.docker.labels import EXPOSE_LABEL, PROJECT_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import GlobalService, Mount, NodeAvailability, Service, ServiceMode, Task, UpdateConfig
from pyswarm.common.types.rebalance import TaskMove
from pyswarm.common.types.task import ContainerTraits
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.tasks.rebalance.moves import planned_moves, start_move, would_help

SERVER = {PROJECT_LABEL: "shop", EXPOSE_LABEL: "80"}


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    """Two nodes, of which the second takes no tasks yet."""
    made = Swarm()
    await made.start(2)
    await made.agents.set_availability("node-h2", NodeAvailability.PAUSE)
    yield made
    await made.stop()


async def crowd(swarm: Swarm, *, has_image_volume: bool = False, **keys: Any) -> Service:
    """Two services of one kind on the first node. Then the second node takes tasks."""
    labels, mounts = keys.pop("labels", {}), keys.pop("mounts", ())
    for name in ("other", "web"):
        spec = service_spec(name, **keys)
        container = replace(spec.task_template.container_spec, mounts=mounts)
        spec = replace(spec, labels=labels, task_template=replace(spec.task_template, container_spec=container))
        service = (await User(swarm).actions.create(spec)).service
    await swarm.clock.advance(SETTLE_S)
    for task in list(swarm.store.view.tasks.values()):
        status = replace(task.status, traits=ContainerTraits(has_image_volume=has_image_volume))
        await swarm.store.update(methodcaller("update", replace(task, status=status)))
    await swarm.agents.set_availability("node-h2", NodeAvailability.ACTIVE)
    swarm.agents.start_s = 3
    return service


async def moves_of(swarm: Swarm) -> list[TaskMove]:
    return [move async for move in planned_moves(swarm.store.view, Slices(swarm.clock))]


async def start(swarm: Swarm, service: Service, slot: int = 1) -> Task:
    return await swarm.store.update(lambda tx: start_move(tx, tx.view.services.find(service.id), slot, "node-h2"))


@pytest.mark.parametrize(
    ("keys", "moves"),
    [
        ({"replicas": 2}, 2),
        ({"labels": SERVER}, 1),
        ({"update_config": UpdateConfig(order="start-first")}, 1),
        ({}, 0),
        ({"labels": SERVER, "update_config": UpdateConfig()}, 0),
        ({"replicas": 2, "has_image_volume": True}, 0),
        ({"replicas": 2, "mounts": (Mount(type="volume", source="data", target="/d", read_only=True),)}, 0),
        ({"mode": ServiceMode(everywhere=GlobalService())}, 0),
    ],
)
async def test_data_and_single_workers_stay(swarm: Swarm, keys: dict[str, Any], moves: int) -> None:
    web = await crowd(swarm, **keys)
    assert len(await moves_of(swarm)) == moves
    assert await would_help(swarm.store.view, Slices(swarm.clock)) is bool(moves)
    if not moves:
        with pytest.raises(FailedPrecondition, match="cannot move"):
            await start(swarm, web)


async def test_a_new_leader_stops_the_old_task_once_the_new_one_runs(swarm: Swarm) -> None:
    web = await crowd(swarm, labels=SERVER)
    before, new = swarm.running(web), await start(swarm, web)
    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(2)
    assert swarm.running(web) == before
    with pytest.raises(FailedPrecondition, match="is being replaced"):
        await start(swarm, web)
    await swarm.clock.advance(2)
    assert [(task.id, task.node_id) for task in swarm.running(web)] == [(new.id, "node-h2")]
    assert (swarm.update_state(web), await moves_of(swarm)) == ("", [])


@pytest.mark.parametrize("fault", ["image", "paused", "lost", "never ready"])
async def test_a_move_that_fails_leaves_the_old_task(swarm: Swarm, fault: str) -> None:
    web = await crowd(swarm, labels=SERVER)
    before = swarm.running(web)
    if fault == "image":
        # The image decides for running tasks too.
        swarm.agents.cut.add("node-h1")
        swarm.agents.missing.add("busybox")
    elif fault == "paused":
        await swarm.agents.set_availability("node-h2", NodeAvailability.PAUSE)
    swarm.agents.start_s = 10_000
    await start(swarm, web)
    await swarm.clock.advance(1)
    if fault == "lost":
        await swarm.agents.lose("node-h2")
    await swarm.clock.advance(601 if fault == "never ready" else 10)
    assert User(swarm).wanted("web") == before


async def test_an_update_overtakes_a_move(swarm: Swarm) -> None:
    web = await crowd(swarm, replicas=2)
    await start(swarm, web)
    await User(swarm).update("web", replicas=2, image="two")
    await swarm.clock.advance(30)
    assert swarm.update_state(web) == "completed"
    assert [task.spec.container_spec.image for task in User(swarm).wanted("web")] == ["two", "two"]
