"""An update plans only the slots that it is replacing, and decides as if it had planned all. In virtual time."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from support.auditor import Auditor
from support.fake_agents import FakeAgents
from support.swarm import Swarm
from support.user import User

from pyswarm.common.types import SECOND_NS, NodeAvailability, RestartPolicy, Service, Task, TaskState, UpdateConfig
from pyswarm.manager.tasks.orchestrator import loop
from pyswarm.manager.tasks.orchestrator.actions import Plan
from pyswarm.manager.tasks.orchestrator.features.order import plan_service
from pyswarm.manager.tasks.orchestrator.plan_context import NONE_OMITTED

pytestmark = pytest.mark.slow


async def planned_tasks_per_replica(replicas: int, config: UpdateConfig, failing: bool) -> float:
    """Updates a service, and returns how many tasks all plans were given together, divided by ``replicas``."""
    swarm, sizes = Swarm(), []

    def counted(service: Service, tasks: Sequence[Task], *args: Any, **named: Any) -> Plan:
        sizes.append(len(tasks))
        return plan_service(service, tasks, *args, **named)

    await swarm.start(nodes=3)
    web = await swarm.create("web", replicas, update_config=config)
    await swarm.clock.advance(2)
    swarm.agents.start_s, swarm.agents.stop_s = 0.7, 0.4
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "plan_service", counted)
        await swarm.update(web, replicas=replicas, image="busybox:2", update_config=config)
        await swarm.clock.advance(3)
        if failing:
            new_task = next(task for task in swarm.running(web) if task.reason == "update")
            await swarm.agents.fail(new_task.id)
        await swarm.clock.advance(3 * replicas)
    assert swarm.update_state(web) == "completed"
    await swarm.stop()
    return sum(sizes) / replicas


@pytest.mark.parametrize(
    ("config", "failing"),
    [
        (UpdateConfig(parallelism=2), False),
        (UpdateConfig(parallelism=2, order="start-first", delay_ns=SECOND_NS), False),
        (UpdateConfig(parallelism=2, max_failure_ratio=0.1), True),
    ],
    ids=["stop-first", "start-first with a delay", "a tolerated failure"],
)
async def test_a_replaced_task_costs_no_more_planning_in_a_larger_service(
    config: UpdateConfig, failing: bool
) -> None:
    few = await planned_tasks_per_replica(20, config, failing)
    many = await planned_tasks_per_replica(100, config, failing)
    assert many < 1.2 * few


async def updating(parallelism: int, replicas: int = 20) -> tuple[Swarm, Service]:
    """Returns a swarm with a service whose start-first update has begun, and whose new tasks do not start."""
    swarm = Swarm()
    config = UpdateConfig(parallelism=parallelism, order="start-first", failure_action="continue")
    await swarm.start(nodes=3)
    web = await swarm.create("web", replicas, update_config=config)
    await swarm.clock.advance(2)
    swarm.agents.start_s = 100.0
    await swarm.update(web, replicas=replicas, image="busybox:2", update_config=config)
    await swarm.clock.advance(2)
    return swarm, web


async def report_running(swarm: Swarm, service: Service, slot: int) -> None:
    """Stores that the slot's new task runs, and lets 50 ms pass."""
    task = next(task for task in swarm.tasks(service) if task.slot == slot and task.reason == "update")
    status = replace(task.status, state=TaskState.RUNNING)
    await swarm.store.update(lambda tx: tx.update(replace(task, status=status)))
    await swarm.clock.advance(0.05)


def stopped_slots(swarm: Swarm, service: Service) -> list[int]:
    return [task.slot for task in swarm.tasks(service) if not task.is_wanted]


async def test_slots_advance_together_once_half_of_the_parallelism_is_ready() -> None:
    swarm, web = await updating(parallelism=10)
    for slot in (1, 2, 3, 4):
        await report_running(swarm, web, slot)
    assert stopped_slots(swarm, web) == []
    await report_running(swarm, web, 5)
    assert stopped_slots(swarm, web) == [1, 2, 3, 4, 5]
    await swarm.stop()


async def test_a_slot_waits_for_others_only_for_a_quarter_of_a_second() -> None:
    swarm, web = await updating(parallelism=10)
    await report_running(swarm, web, 1)
    await swarm.clock.advance(0.1)
    await report_running(swarm, web, 2)
    await swarm.clock.advance(0.1)
    assert stopped_slots(swarm, web) == [1, 2]
    await swarm.stop()


@pytest.mark.parametrize(("parallelism", "replicas"), [(2, 6), (4, 6), (5, 6), (9, 20), (12, 12), (0, 20)])
async def test_no_slot_waits_in_a_small_update_or_among_the_last(parallelism: int, replicas: int) -> None:
    swarm, web = await updating(parallelism, replicas)
    await report_running(swarm, web, 1)
    assert stopped_slots(swarm, web) == [1]
    await swarm.stop()


async def test_a_failure_does_not_wait_for_other_slots() -> None:
    swarm, web = await updating(parallelism=10)
    await swarm.agents.fail(swarm.running(web)[-1].id)
    await swarm.clock.advance(0.1)
    assert stopped_slots(swarm, web) == [20]
    await swarm.stop()


EVENTS = st.sampled_from(
    ["update", "rollback", "scale", "lose", "heal", "drain", "fail newest", "fail last", "time", "time", "time"]
)
CONFIGS = st.builds(
    UpdateConfig,
    parallelism=st.sampled_from([1, 2, 3, 8]),
    order=st.sampled_from(["stop-first", "start-first"]),
    delay_ns=st.sampled_from([0, SECOND_NS]),
    monitor_ns=st.just(5 * SECOND_NS),
    max_failure_ratio=st.sampled_from([0.0, 0.1]),
    failure_action=st.sampled_from(["pause", "continue", "rollback"]),
)


@settings(max_examples=25, deadline=None)
@given(config=CONFIGS, events=st.lists(EVENTS, max_size=8))
@example(config=UpdateConfig(parallelism=2), events=["time", "time", "fail last", "time", "lose", "time"])
@example(config=UpdateConfig(max_failure_ratio=0.1), events=["fail newest", *["time"] * 5, "fail newest", "time"])
def test_a_plan_for_some_slots_has_the_steps_of_a_plan_for_all(config: UpdateConfig, events: list[str]) -> None:
    asyncio.run(_compare_plans(config, events))


class UnauditedSwarm(Swarm):
    """A swarm without the auditor, which does not expect that a drain's replacement is created again for each new
    spec.
    """

    def others(self) -> list[FakeAgents | Auditor]:
        return [self.agents]


async def _compare_plans(config: UpdateConfig, events: list[str]) -> None:
    swarm = UnauditedSwarm()
    user = User(swarm)
    compared_plans: list[Plan] = []

    def compared(service: Service, tasks: Sequence[Task], nodes: Any, *args: Any, **named: Any) -> Plan:
        plan = plan_service(service, tasks, nodes, *args, **named)
        if named["omitted"].total and plan.slot_states is not None:
            view = swarm.store.view
            all_nodes = {node.id: node for node in view.nodes.values()}
            named["omitted"] = NONE_OMITTED
            whole = plan_service(service, view.tasks.by_service(service.id), all_nodes, *args, **named)
            assert plan.steps == whole.steps
            assert whole.wake_at_s is None or (plan.wake_at_s is not None and plan.wake_at_s <= whole.wake_at_s)
            compared_plans.append(plan)
        return plan

    spec: dict[str, Any] = {"replicas": 18, "image": "v0", "update_config": config, "rollback_config": config}
    spec["restart_policy"] = RestartPolicy(delay_ns=SECOND_NS)
    await swarm.start(nodes=3)
    await user.create("web", **spec)
    await swarm.clock.advance(2)
    swarm.agents.start_s, swarm.agents.stop_s = 0.7, 0.4
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "plan_service", compared)
        for event in ("update", "time", *events):
            await _cause(event, swarm, user, spec)
            await swarm.clock.advance(1.3 if event == "time" else 0.2)
        await swarm.clock.advance(60)
    await swarm.stop()
    assert compared_plans


async def _cause(event: str, swarm: Swarm, user: User, spec: dict[str, Any]) -> None:
    """Causes one of the ``EVENTS``. ``spec`` has the service's settings, and is changed by an update."""
    running = swarm.running(user.service("web"))
    if event == "update":
        spec["image"] += "x"
        await user.update("web", **spec)
    elif event == "scale":
        spec["replicas"] = 14 if spec["replicas"] == 18 else 18
        await user.update("web", **spec)
    elif event == "rollback" and user.service("web").previous_spec is not None:
        await user.roll_back("web")
    elif event == "lose":
        await swarm.agents.lose("node-h1")
    elif event == "heal":
        await swarm.agents.heal("node-h1")
    elif event == "drain":
        await swarm.agents.set_availability("node-h2", NodeAvailability.DRAIN, "start-first")
    elif event == "fail newest" and running:
        await swarm.agents.fail(max(running, key=lambda task: task.created_at).id)
    elif event == "fail last" and running:
        await swarm.agents.fail(running[-1].id)
