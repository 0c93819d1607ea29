"""A service whose tasks keep failing comes to rest instead of trying for ever."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from support.swarm import Swarm, service_spec
from support.user import User

from pyswarm.common.causes import DecisionCause
from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    Mount,
    NodeAvailability,
    RestartPolicy,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    UpdateConfig,
)

SETTLE_S = 2.0
#: Longer than any delay and monitor period here.
CALM_S = 60.0
GENTLY = UpdateConfig(order="start-first", failure_action="continue", monitor_ns=SECOND_NS)


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.start(nodes=3)
    yield swarm
    await swarm.stop()


def tasks_of(swarm: Swarm, user: User, name: str) -> dict[str, Task]:
    return {task.id: task for task in swarm.store.view.tasks.by_service(user.service(name).id)}


@pytest.mark.parametrize(
    ("policy", "tried"),
    [(RestartPolicy(condition="none"), 1), (RestartPolicy(max_attempts=2, delay_ns=SECOND_NS), 3)],
)
async def test_a_task_that_failed_and_is_not_restarted_is_not_tried_again(
    swarm: Swarm, user: User, policy: RestartPolicy, tried: int
) -> None:
    await user.create("web", 2, update_config=GENTLY, restart_policy=policy)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 0.5
    await user.update("web", replicas=2, image="crash", update_config=GENTLY, restart_policy=policy)
    await swarm.clock.advance(CALM_S)
    tasks = tasks_of(swarm, user, "web")
    refused = [t for t in tasks.values() if t.stop_cause is DecisionCause.NOT_RESTARTED]
    assert sorted(t.slot for t in refused) == [1, 2]
    assert len(tasks) == 2 + 2 * tried
    assert user.states("web") == ["running", "running"]
    assert user.status("web")[0] == "completed"

    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(CALM_S)
    assert tasks_of(swarm, user, "web") == tasks
    # A new update tries again.
    await user.update("web", replicas=2, image="busybox:2", update_config=GENTLY, restart_policy=policy)
    await swarm.clock.advance(CALM_S)
    assert {t.spec.container_spec.image for t in user.wanted("web")} == {"busybox:2"}


async def test_a_replacement_for_a_drained_node_that_fails_waits_for_its_delay(swarm: Swarm, user: User) -> None:
    """The update is paused because its tasks fail, and the old release cannot return to the path on which they
    have run. Draining a node must not try them without a delay.
    """

    def release(image: str) -> ServiceSpec:
        spec = service_spec("web", 2, update_config=UpdateConfig(failure_action="pause", monitor_ns=SECOND_NS))
        container = ContainerSpec(image=image, mounts=(Mount(type="bind", source="/srv/web", target="/data"),))
        return replace(spec, task_template=TaskSpec(container_spec=container))

    await user.actions.create(release("busybox"))
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 0.5
    await user.actions.update("web", user.service("web").version.index, release("crash"))
    await swarm.clock.advance(SETTLE_S)
    assert user.status("web")[0] == "paused"
    (still,) = (t for t in user.wanted("web") if t.status.state is TaskState.RUNNING)
    await swarm.agents.set_availability(still.node_id, NodeAvailability.DRAIN, "start-first")
    made: set[str] = set()
    for _ in range(30):
        await swarm.clock.advance(1.0)
        made.update(t.id for t in tasks_of(swarm, user, "web").values() if t.slot == still.slot)
    assert still.id in {t.id for t in user.wanted("web")}
    # The first one starts at once and fails after half a second, and so does each further one, 5 seconds later.
    assert len(made - {still.id}) == 1 + 6
