"""How updates go on, when they pause, and which tasks they replace, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.swarm import SETTLE_S, Swarm, service_spec
from support.user import User

from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    EndpointSpec,
    GlobalService,
    Mount,
    Platform,
    PortConfig,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    TaskState,
    Ulimit,
    UpdateConfig,
)
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.orchestrator import loop as orchestrator_loop
from pyswarm.manager.tasks.orchestrator.actions import Plan
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds


async def test_a_rolling_update_replaces_one_task_at_a_time(swarm: Swarm) -> None:
    swarm.agents.stop_s, swarm.agents.start_s = 1, 1
    web = await swarm.create("web", 3)
    await swarm.clock.advance(5)
    assert len(swarm.running(web)) == 3
    await swarm.update(web, replicas=3, image="busybox:2")
    least = 3
    for _ in range(60):
        await swarm.clock.advance(0.2)
        least = min(least, len(swarm.agents.containers))
        assert len(swarm.agents.containers) <= 3
    assert least == 2
    assert {t.spec.container_spec.image for t in swarm.running(web)} == {"busybox:2"}
    assert swarm.update_state(web) == "completed"
    assert [t.reason for t in swarm.running(web)] == ["update"] * 3
    assert {t.stop_reason for t in swarm.tasks(web) if t.desired_state is TaskState.SHUTDOWN} == {"update"}


async def test_update_order_parallelism_and_delay(swarm: Swarm) -> None:
    swarm.agents.stop_s, swarm.agents.start_s = 1, 1
    config = UpdateConfig(parallelism=2, delay_ns=3 * SECOND_NS, order="start-first", monitor_ns=SECOND_NS)
    web = await swarm.create("web", 4, update_config=config)
    await swarm.clock.advance(5)
    await swarm.update(web, replicas=4, image="busybox:2", update_config=config)
    fewest, times = 4, {}
    for tick in range(150):
        await swarm.clock.advance(0.1)
        fewest = min(fewest, len(swarm.running(web)))
        new = sum(1 for t in swarm.running(web) if t.spec.container_spec.image == "busybox:2")
        times.setdefault(new, tick / 10)
    assert fewest == 4, "start-first never runs fewer"
    assert swarm.agents.most_running[web.id] == 6
    assert times[4] - times[2] >= 3
    assert swarm.update_state(web) == "completed"


async def test_an_update_that_fails_is_paused(swarm: Swarm) -> None:
    web = await swarm.create("web", 4)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=4, image="crash")
    await swarm.clock.advance(30)
    assert swarm.update_state(web) == "paused"
    status = swarm.store.view.services.find(web.id).update_status
    assert status is not None
    assert "update paused due to failure or early termination of task" in status.message
    assert len(swarm.running(web)) == 3
    await swarm.update(web, replicas=4, image="busybox:3")
    await swarm.clock.advance(60)
    assert swarm.update_state(web) == "completed"
    assert {t.spec.container_spec.image for t in swarm.running(web)} == {"busybox:3"}
    assert len(swarm.running(web)) == 4


async def test_a_failed_start_first_update_keeps_the_old_tasks(swarm: Swarm) -> None:
    config = UpdateConfig(order="start-first")
    web = await swarm.create("web", 2, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=2, image="missing", update_config=config)
    await swarm.clock.advance(30)
    assert swarm.update_state(web) == "paused"
    assert len(swarm.running(web)) == 2


async def test_an_update_that_tolerates_failures_goes_on(swarm: Swarm) -> None:
    config = UpdateConfig(failure_action="continue")
    web = await swarm.create("web", 3, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=3, image="crash", update_config=config)
    await swarm.clock.advance(60)
    assert all(
        t.spec.container_spec.image == "crash"
        for t in swarm.tasks(web)
        if t.desired_state is not TaskState.SHUTDOWN
    )
    assert swarm.update_state(web) == "completed", "every slot was tried"


@pytest.mark.parametrize("config", [UpdateConfig(failure_action="continue"), UpdateConfig(max_failure_ratio=1.0)])
async def test_an_update_that_tolerates_failures_ends_once_every_slot_was_tried(
    swarm: Swarm, user: User, config: UpdateConfig
) -> None:
    await user.create("web", 3, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await user.update("web", replicas=3, image="crash", update_config=config)
    await swarm.clock.advance(60)
    assert user.status("web") == ("completed", "update completed; 3 tasks fail")
    assert {t.slot for t in user.wanted("web") if t.spec.container_spec.image == "crash"} == {1, 2, 3}
    await user.update("web", replicas=3, image="busybox", update_config=config)
    await swarm.clock.advance(60)
    assert user.status("web") == ("completed", "update completed")


async def test_explicit_defaults_replace_no_task(swarm: Swarm, user: User) -> None:
    plain = service_spec("web", 2)
    await user.actions.create(plain)
    await swarm.clock.advance(SETTLE_S)
    first = [task.id for task in user.wanted("web")]
    for delay_s, same in ((5, True), (6, False)):
        policy = RestartPolicy(delay_ns=delay_s * SECOND_NS, max_attempts=0, window_ns=0)
        template = replace(plain.task_template, restart_policy=policy)
        await user.actions.update("web", user.service("web").version.index, replace(plain, task_template=template))
        await swarm.clock.advance(60)
        assert user.service("web").spec.task_template.restart_policy == policy
        assert ([task.id for task in user.wanted("web")] == first) is same


async def test_lists_in_another_order_replace_no_task(swarm: Swarm, user: User) -> None:
    mounts = tuple(Mount(type="tmpfs", target=target) for target in ("/c", "/a", "/b"))
    ulimits = (Ulimit(name="nofile", soft=1, hard=2), Ulimit(name="core", soft=1, hard=2))

    def spec(mounts: tuple[Mount, ...], ulimits: tuple[Ulimit, ...], env: tuple[str, ...] = ()) -> ServiceSpec:
        container = ContainerSpec(image="busybox", mounts=mounts, ulimits=ulimits, env=env)
        plain = service_spec("web", 2)
        return replace(plain, task_template=replace(plain.task_template, container_spec=container))

    async def update(changed: ServiceSpec) -> list[str]:
        await user.actions.update("web", user.service("web").version.index, changed)
        await swarm.clock.advance(60)
        return [task.id for task in user.wanted("web")]

    await user.actions.create(spec(mounts, ulimits))
    await swarm.clock.advance(SETTLE_S)
    first = [task.id for task in user.wanted("web")]
    relabelled = replace(spec(mounts[::-1], ulimits[::-1]), labels={"x": "y"})
    assert await update(relabelled) == first
    assert user.service("web").spec.labels == {"x": "y"}
    second = await update(spec(mounts, ulimits, env=("A=1",)))
    assert not set(second) & set(first)
    assert await update(replace(spec(mounts[::-1], ulimits[::-1], env=("A=1",)), labels={"x": "z"})) == second
    assert not set(await update(spec(mounts[:2], ulimits, env=("A=1",)))) & set(second)


async def test_a_paused_update_is_resumed_by_the_same_spec_but_not_by_scaling(swarm: Swarm, user: User) -> None:
    def old() -> set[int]:
        return {task.slot for task in user.wanted("web") if task.spec.container_spec.image == "busybox"}

    async def change(spec: ServiceSpec) -> None:
        await user.actions.update("web", user.service("web").version.index, spec)
        # No multiple of the restart delay: an update stops no task while it waits for a restarted one.
        await swarm.clock.advance(30.7)
        assert user.status("web")[0] == "paused"

    await user.create("web", 4)
    await swarm.clock.advance(SETTLE_S)
    await change(service_spec("web", 4, "crash"))
    assert old() == {2, 3, 4}
    for replicas, labels in ((5, {}), (6, {"a": "b"}), (6, {})):
        await change(replace(service_spec("web", replicas, "crash"), labels=labels))
        assert old() == {2, 3, 4}
    await change(user.service("web").spec)
    assert old() == {3, 4}
    await change(service_spec("web", 6, "crash", update_config=UpdateConfig(monitor_ns=SECOND_NS)))
    assert old() == {4}
    await change(service_spec("web", 6, "crash", force_update=1))
    await user.roll_back("web")
    await swarm.clock.advance(60)
    assert user.status("web") == ("rollback_completed", "rollback completed")
    assert old() == {1, 2, 3, 4, 5, 6}


@pytest.mark.parametrize(("delay_s", "replaced"), [(0, 2), (4, 1)])
async def test_a_delay_is_long_enough_to_notice_a_command_that_exits(
    swarm: Swarm, user: User, delay_s: int, replaced: int
) -> None:
    config = UpdateConfig(delay_ns=delay_s * SECOND_NS)
    await user.create("web", 2, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await user.update("web", replicas=2, image="briefly", update_config=config)
    swarm.agents.lifetimes["briefly"] = 0.2
    await swarm.clock.advance(30)
    assert user.status("web")[0] == "paused"
    left = [t for t in user.wanted("web") if t.spec.container_spec.image == "busybox"]
    assert len(left) == 2 - replaced


async def test_an_update_without_progress_ends_and_names_the_obstacle(swarm: Swarm, user: User) -> None:
    for action in ("pause", "continue", "rollback"):
        name = f"web-{action}"
        config = UpdateConfig(failure_action=action)
        extras = ServiceExtras(progress_deadline_ns=60 * SECOND_NS)
        await user.create(name, 2, update_config=config, pyswarm=extras)
        await swarm.clock.advance(SETTLE_S)
        huge = ResourceRequirements(reservations=Resources(memory_bytes=2**50))
        await user.update(name, replicas=2, image="busybox", update_config=config, pyswarm=extras, resources=huge)
        await swarm.clock.advance(59)
        assert user.status(name)[0] == "updating"
        await swarm.clock.advance(2)
        state, message = user.status(name)
        obstacle = f"{name}.1: no suitable node (insufficient resources on 4 nodes)"
        if action == "rollback":
            # No task was stopped, so there is none to replace.
            assert (state, user.states(name)) == ("rollback_completed", ["running"] * 2)
            assert message == f"rollback completed: no task came up for 1m0s; {obstacle}"
        else:
            assert (state, message) == ("paused", f"update paused: no task came up for 1m0s; {obstacle}")


async def test_a_container_that_does_not_stop_delays_an_update_only_if_necessary(swarm: Swarm, user: User) -> None:
    port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),))
    data = Mount(type="volume", source="data", target="/data")
    for name, more, mounts in (("web", {}, ()), ("port", {"endpoint_spec": port}, ()), ("data", {}, (data,))):
        spec = service_spec(name, 4, **more)
        template = replace(spec.task_template, container_spec=ContainerSpec(image="busybox", mounts=mounts))
        spec = replace(spec, task_template=template)
        await user.actions.create(spec)
        await swarm.clock.advance(SETTLE_S)
        hung = user.wanted(name)[0].id
        swarm.agents.hung.add(hung)
        forced = replace(spec, task_template=replace(template, force_update=1))
        await user.actions.update(name, user.service(name).version.index, forced)
        await swarm.clock.advance(69)
        assert user.status(name)[0] == "updating"
        assert len([t for t in user.wanted(name) if t.status.state is TaskState.RUNNING]) == 3
        await swarm.clock.advance(600)
        said = {
            "web": ("completed", "update completed"),
            "port": ("paused", f"held for the end of task {hung}, which it replaces"),
            "data": ("paused", f"held for the end of task {hung}, which it replaces"),
        }[name]
        state, message = user.status(name)
        assert (state, message.rpartition(": ")[2]) == said


async def test_a_lost_engine_does_not_hold_up_the_update_of_a_global_service(swarm: Swarm, user: User) -> None:
    config = UpdateConfig(failure_action="rollback")
    everywhere = ServiceMode(everywhere=GlobalService())
    await user.create("web", mode=everywhere, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 5.0
    await user.update("web", mode=everywhere, image="busybox:2", update_config=config)
    await swarm.clock.advance(2)
    (begun,) = (t for t in user.wanted("web") if t.spec.container_spec.image == "busybox:2")
    assert begun.status.state is not TaskState.RUNNING
    await swarm.agents.lose_engine(begun.node_id)
    await swarm.clock.advance(120)
    assert user.status("web") == ("completed", "update completed")


async def test_a_global_service_has_a_task_on_a_node_only_while_that_can_run_its_image(swarm: Swarm) -> None:
    web = await swarm.create("web", mode=ServiceMode(everywhere=GlobalService()))
    await swarm.clock.advance(SETTLE_S)
    node_id, mark = swarm.running(web)[0].node_id, PlatformNeeds.of_service(web.spec).image_mark

    async def has_task_with(*marks: str) -> bool:
        def change(tx: Transaction) -> None:
            node = tx.view.nodes.find(node_id)
            description = replace(node.description, platform=Platform(architecture="aarch64"))
            tx.update(replace(node, description=description, foreign_images=dict.fromkeys(marks, tx.now)))

        await swarm.store.update(change)
        await swarm.clock.advance(SETTLE_S)
        return any(task.is_wanted and task.node_id == node_id for task in swarm.tasks(web))

    assert not await has_task_with(mark)
    assert not await has_task_with(mark, "another")
    assert await has_task_with()


async def test_a_service_removed_during_an_update_leaves_nothing(swarm: Swarm, user: User) -> None:
    await user.create("web", 3)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.stop_s = 2.0
    await user.update("web", replicas=3, image="busybox:2")
    await swarm.clock.advance(1)
    await user.actions.remove("web")
    await swarm.clock.advance(10)
    assert not list(swarm.store.view.tasks.values())


@pytest.fixture
def whole(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The services that were planned as a whole or for an update, each time."""
    planned: list[str] = []

    def counted(service: Service, *args: Any, **named: Any) -> Plan:
        planned.append(service.id)
        return plan_service(service, *args, **named)

    monkeypatch.setattr(orchestrator_loop, "plan_service", counted)
    return planned


@pytest.mark.parametrize(("order", "plans"), [("stop-first", 3), ("start-first", 1)])
async def test_an_update_plans_the_service_only_when_a_task_runs_or_makes_room(
    swarm: Swarm, whole: list[str], order: str, plans: int
) -> None:
    swarm.agents.stop_s, swarm.agents.start_s = 0.5, 0.4
    config = UpdateConfig(order=order)
    web = await swarm.create("web", 20, update_config=config)
    await swarm.clock.advance(5)
    whole.clear()
    await swarm.update(web, replicas=20, image="busybox:2", update_config=config)
    await swarm.clock.advance(60)
    assert swarm.update_state(web) == "completed"
    assert len(whole) <= plans * 20 + 5, "its beginning and its end take a few more"


async def test_outdated_times_cause_no_planning_after_an_update(swarm: Swarm, whole: list[str]) -> None:
    config = UpdateConfig(parallelism=2, delay_ns=SECOND_NS)
    web = await swarm.create("web", 20, update_config=config)
    await swarm.clock.advance(SETTLE_S)
    await swarm.update(web, replicas=20, image="busybox:2", update_config=config)
    await swarm.clock.advance(60)
    assert swarm.update_state(web) == "completed"
    whole.clear()
    for _ in range(70):
        await swarm.clock.advance(10)
    assert whole == []
