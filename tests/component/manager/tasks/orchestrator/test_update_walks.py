"""Updates that are interrupted by other updates, new leaders, lost nodes and failures, in virtual time."""

import asyncio

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.swarm import Swarm
from support.user import User

from pyswarm.common.types import (
    SECOND_NS,
    Node,
    NodeState,
    RestartPolicy,
    Task,
    TaskState,
    UpdateConfig,
    timestamp,
)

pytestmark = pytest.mark.slow

STEPS = st.sampled_from(["update", "rollback", "leader", "lose", "heal", "fail", "time", "time", "time", "short"])


class Losses:
    """Checks after each change that an update stops no running task while as many slots are empty as it may
    replace at once, including those whose tasks were lost or failed."""

    def __init__(self, swarm: Swarm, replicas: int, parallelism: int) -> None:
        self._fewest = replicas - parallelism
        self._watch = swarm.store.watch(100_000)
        self._tasks: dict[str, Task] = {task.id: task for task in swarm.store.view.tasks.values()}
        self._down: set[str] = set()

    def check(self) -> None:
        for event in self._watch.drain():
            old, new = event.old, event.new
            if isinstance(event.obj, Node):
                down = isinstance(new, Node) and new.status.state is NodeState.DOWN
                (self._down.add if down else self._down.discard)(event.obj.id)
            elif isinstance(event.obj, Task):
                self._tasks.pop(event.obj.id, None)
                if isinstance(new, Task):
                    self._tasks[new.id] = new
                    if (
                        isinstance(old, Task)
                        and self._runs(old)
                        and new.stop_reason == "update" != old.stop_reason
                    ):
                        running = {task.slot for task in self._tasks.values() if self._runs(task)}
                        if new.slot not in running:  # else the new task has taken over already
                            assert len(running) >= self._fewest, f"slot {new.slot} is emptied; only {running} run"

    def _runs(self, task: Task) -> bool:
        return task.is_wanted and task.status.state is TaskState.RUNNING and task.node_id not in self._down


@settings(max_examples=30, deadline=None)
@given(
    replicas=st.integers(1, 5),
    parallelism=st.integers(1, 3),
    start_first=st.booleans(),
    steps=st.lists(STEPS, min_size=1, max_size=14),
)
@example(
    replicas=5,
    parallelism=1,
    start_first=False,
    steps=["update", "time", "short", "short", "lose", "time", "heal"],
)
@example(replicas=3, parallelism=1, start_first=True, steps=["update", "leader", "time", "update", "lose"])
@example(replicas=5, parallelism=2, start_first=False, steps=["update", "time", "short", "fail", "time", "fail"])
def test_an_update_that_is_overtaken_keeps_its_limits(
    replicas: int, parallelism: int, start_first: bool, steps: list[str]
) -> None:
    asyncio.run(_walk(replicas, parallelism, start_first, steps))


async def _walk(replicas: int, parallelism: int, start_first: bool, steps: list[str]) -> None:
    swarm = Swarm()
    user = User(swarm)
    config = UpdateConfig(
        parallelism=parallelism, order="start-first" if start_first else "stop-first", monitor_ns=SECOND_NS
    )
    rule = {
        "replicas": replicas,
        "update_config": config,
        "rollback_config": config,
        "restart_policy": RestartPolicy(delay_ns=SECOND_NS),
    }
    await swarm.start(nodes=3)
    await user.create("web", image="v0", **rule)  # type: ignore[arg-type]
    await swarm.clock.advance(2)
    assert user.states("web") == ["running"] * replicas
    swarm.agents.start_s, swarm.agents.stop_s = 0.7, 0.4
    service_id = user.service("web").id
    counts = swarm.agents.running
    surge = parallelism if start_first else 0
    fewest = replicas if start_first else replicas - parallelism
    losses = Losses(swarm, replicas, parallelism)
    were_lost = False

    async def pass_time(seconds: float) -> None:
        for _ in range(round(seconds * 10)):
            await swarm.clock.advance(0.1)
            losses.check()
            if were_lost:
                continue
            assert fewest <= counts[service_id] <= replicas + surge
            unended = [t for t in user.wanted("web") if not t.status.state.ended]
            assert len(unended) <= replicas + parallelism

    for number, step in enumerate(steps, 1):
        if step == "update":
            await user.update("web", image=f"v{number}", **rule)
        elif step == "rollback" and user.service("web").previous_spec is not None:
            await user.roll_back("web")
        elif step == "leader":
            await swarm.depose()
            swarm.lead()
        elif step in ("lose", "heal"):
            were_lost = were_lost or step == "lose"
            await (swarm.agents.lose if step == "lose" else swarm.agents.heal)("node-h1")
        elif step == "fail" and (task := _that_ran(swarm, user.wanted("web"))) is not None:
            were_lost = True
            await swarm.agents.fail(task.id)
        await pass_time({"time": 1.3, "short": 0.2}.get(step, 0.1))
    await swarm.agents.heal("node-h1")
    for _ in range(60):
        await pass_time(1.0)
        is_over = user.status("web")[0] in ("", "completed", "rollback_completed")
        if is_over and user.states("web") == ["running"] * replicas:
            break
    assert user.status("web")[0] in ("", "completed", "rollback_completed")
    assert {t.spec.container_spec.image for t in user.wanted("web")} == {user.image("web")}
    assert user.states("web") == ["running"] * replicas
    await swarm.stop()


def _that_ran(swarm: Swarm, tasks: list[Task]) -> Task | None:
    """A task whose failure does not count as an early one."""
    long_ago = timestamp(swarm.clock.now() - 2)
    return next(
        (
            task
            for task in tasks
            if task.status.state is TaskState.RUNNING
            and task.status.running_since is not None
            and task.status.running_since < long_ago
            and task.node_id not in swarm.agents.cut
        ),
        None,
    )
