"""What does not hold up an update: replicas without a node, expected exits, and interrupted starts."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import Swarm
from support.update_walks import UpdateWalk
from support.user import User

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import EndpointSpec, PortConfig, Resources, RestartPolicy, TaskState
from pyswarm.common.types.service import Placement, ResourceRequirements
from pyswarm.manager.resources.allocator import Allocator
from pyswarm.manager.tasks.scheduler.scheduler import DEBOUNCE_S


@pytest.mark.parametrize("seed", range(16))
async def test_a_random_update_reaches_each_replica_with_a_node_within_its_limits(seed: int) -> None:
    walk = UpdateWalk(seed)
    await walk.start()
    before = {task.slot for task in walk.running()}

    def few_are_down(walk: UpdateWalk) -> None:
        down = before - walk.displaced - {task.slot for task in walk.running()}
        assert len(down) <= (0 if walk.starts_first else walk.config.parallelism)

    await walk.run(few_are_down)
    tasks = walk.user.wanted("web")
    assert {task.spec.container_spec.image for task in tasks} == {walk.user.image("web")}
    assert [t for t in tasks if t.is_placed and t.node_id not in walk.swarm.agents.cut] == walk.running()
    state, message = walk.user.status("web")
    assert state == "completed"
    assert ("had no node" in message) == (len(walk.running()) < walk.replicas)
    await walk.swarm.stop()


async def started(image: str, **spec: Any) -> User:
    swarm = Swarm()
    await swarm.start(nodes=2)
    user = User(swarm)
    await user.create("web", image=image, **spec)
    await swarm.clock.advance(1)
    return user


@pytest.mark.parametrize("limit", ["per node", "memory", "memory of another service"])
async def test_no_waiting_replica_takes_the_room_of_a_starting_task_that_is_replaced(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    tick = Allocator.tick

    async def slow_tick(allocator: Allocator) -> None:
        await allocator.clock.sleep(4 * DEBOUNCE_S)
        await tick(allocator)

    # The room is free before the new task is pending.
    monkeypatch.setattr(Allocator, "tick", slow_tick)
    swarm, memory = Swarm(), Resources(memory_bytes=1 << 30)
    await swarm.start(2, memory)
    user = User(swarm)
    spec: dict[str, Any] = {"replicas": 2 if limit == "memory of another service" else 3}
    if limit == "per node":
        spec["placement"] = Placement(max_replicas=1)
    else:
        spec["resources"] = ResourceRequirements(reservations=memory)
    await user.create("web", image="v1", **spec)
    await swarm.clock.advance(1)
    await user.create("other", **spec)
    swarm.agents.start_s = 3
    await user.update("web", image="v2", **spec)
    await swarm.clock.advance(2)
    await user.update("web", image="v3", **spec)
    await swarm.clock.advance(30)
    assert user.states("web")[:2] == ["running"] * 2
    assert user.status("web")[0] == "completed"
    await swarm.stop()


async def test_a_version_that_fits_nowhere_stops_no_task() -> None:
    user = await started("v1", replicas=3, placement=Placement(max_replicas=1))
    running = set(user.swarm.agents.containers)
    nowhere = Placement(max_replicas=1, constraints=("node.labels.gpu==yes",))
    await user.update("web", image="v2", replicas=3, placement=nowhere)
    await user.swarm.clock.advance(30)
    assert len(running) == 2
    assert set(user.swarm.agents.containers) == running
    assert user.status("web")[0] == "updating"
    await user.swarm.stop()


async def test_a_version_that_fits_nowhere_does_not_count_as_stranded() -> None:
    user = await started("v1", replicas=2)
    await user.update("web", image="v2", replicas=2, placement=Placement(constraints=("node.labels.gpu==yes",)))
    await user.swarm.clock.advance(30)
    assert [task.is_stranded for task in user.wanted("web") if task.lacks_node] == [False]
    await user.swarm.stop()


@pytest.mark.parametrize(
    ("old_image", "condition", "has_port", "state"),
    [
        ("once", "on-failure", False, "completed"),
        ("once", "none", False, "completed"),
        ("once", "on-failure", True, "paused"),
        ("server", "on-failure", False, "paused"),
    ],
)
async def test_an_exit_with_0_completes_only_the_update_of_a_service_that_is_meant_to_end(
    old_image: str, condition: str, has_port: bool, state: str
) -> None:
    ports = (PortConfig(target_port=80, published_port=80, publish_mode="host"),) if has_port else ()
    spec: dict[str, Any] = {"restart_policy": RestartPolicy(condition=condition), "replicas": 2}
    spec["endpoint_spec"] = EndpointSpec(ports=ports)
    user = await started(old_image, **spec)
    await user.update("web", image="once", force_update=1, **spec)
    await user.swarm.clock.advance(10)
    assert user.status("web")[0] == state
    await user.swarm.stop()


async def test_a_start_that_the_engine_cuts_short_is_tried_again_and_pauses_nothing() -> None:
    user = await started("v1")
    user.swarm.agents.start_s = 3
    await user.update("web", image="v2")
    await user.swarm.clock.advance(1)
    (task,) = user.wanted("web")
    status = replace(task.status.with_message("interrupted", TaskCause.INTERRUPTED), state=TaskState.FAILED)
    await user.swarm.store.update(lambda tx: tx.update(replace(task, status=status)))
    await user.swarm.clock.advance(20)
    assert user.status("web") == ("completed", "update completed")
    assert [(task.status.state, task.restarts) for task in user.wanted("web")] == [(TaskState.RUNNING, 0)]
    await user.swarm.stop()


@pytest.mark.parametrize("condition", ["none", "on-failure"])
@pytest.mark.parametrize(
    ("images", "state"),
    [(["once", "crash"], "completed"), (["crash"], "completed"), (["server", "crash"], "paused")],
)
async def test_the_corrected_release_of_a_failed_migration_completes(
    images: list[str], state: str, condition: str
) -> None:
    policy = RestartPolicy(condition=condition)
    user = await started(images[0], restart_policy=policy)
    for image in (*images[1:], "once"):
        await user.swarm.clock.advance(90)
        await user.update("web", image=image, restart_policy=policy)
    await user.swarm.clock.advance(90)
    assert user.status("web")[0] == state
    await user.swarm.stop()


@pytest.mark.parametrize(
    ("condition", "after_s", "state"),
    [("none", 400, "completed"), ("on-failure", 320, "completed"), ("on-failure", 400, "paused")],
)
async def test_the_correction_of_a_first_version_that_failed_late_completes_unless_that_has_recovered(
    condition: str, after_s: float, state: str
) -> None:
    policy = RestartPolicy(condition=condition)
    user = await started("v1", restart_policy=policy)
    await user.swarm.clock.advance(300)
    await user.swarm.agents.fail(user.wanted("web")[0].id)
    await user.swarm.clock.advance(after_s - 300)
    await user.update("web", image="once", restart_policy=policy)
    await user.swarm.clock.advance(20)
    assert user.status("web")[0] == state
    await user.swarm.stop()
