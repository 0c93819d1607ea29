"""A service waits only briefly for more than its dependencies ask, in virtual time."""

import pytest
from msgspec.structs import replace
from support.swarm import Swarm
from support.user import User

from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    ContainerStatus,
    Dependency,
    HealthConfig,
    HostOptions,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    timestamp,
)
from pyswarm.common.types.service import ReplicatedMode
from pyswarm.manager.tasks.orchestrator.features.dependencies import describe_unmet, waits_for

STARTING = TaskStatus(state=TaskState.STARTING, container_status=ContainerStatus(pid=7))
CRASHED = TaskStatus(state=TaskState.FAILED, container_status=ContainerStatus(exit_code=1))
RUNNING = TaskStatus(state=TaskState.RUNNING)
PENDING = TaskStatus(state=TaskState.PENDING)


def task(slot: int, status: TaskStatus, created_s: float = 0.0) -> Task:
    return Task(
        id=f"{slot}.{created_s}",
        slot=slot,
        node_id="" if status is PENDING else "n",
        status=status,
        desired_state=TaskState.SHUTDOWN if status.state.ended else TaskState.RUNNING,
        created_at=timestamp(created_s),
        updated_at=timestamp(created_s),
    )


def is_met(condition: str, tasks: list[Task], after_s: float, check: HealthConfig | None = None) -> bool:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=len({task.slot for task in tasks})))
    template = TaskSpec(container_spec=ContainerSpec(healthcheck=check))
    db = Service(id="db", spec=ServiceSpec(name="db", mode=mode, task_template=template))
    return not describe_unmet(Dependency(service="db", condition=condition), db, tasks, timestamp(after_s))


@pytest.mark.parametrize(
    ("condition", "statuses", "is_met_later"),
    [
        ("started", [STARTING], True),
        ("started", [RUNNING, PENDING], True),
        ("started", [PENDING], False),
        ("healthy", [RUNNING, PENDING], True),
        ("healthy", [RUNNING, STARTING], False),
        ("healthy", [STARTING], False),
    ],
)
def test_only_what_the_condition_asks_is_awaited_for_long(
    condition: str, statuses: list[TaskStatus], is_met_later: bool
) -> None:
    tasks = [task(slot, status) for slot, status in enumerate(statuses, 1)]
    assert not is_met(condition, tasks, 29)
    assert is_met(condition, tasks, 30) is is_met_later


def test_the_wait_ends_before_the_dependency_is_found_unhealthy() -> None:
    check = HealthConfig(interval_ns=5 * SECOND_NS, retries=4)
    assert not is_met("started", [task(1, STARTING)], 9, check)
    assert is_met("started", [task(1, STARTING)], 10, check)


def test_a_crash_begins_the_wait_unless_the_service_was_stopped_since() -> None:
    for successor in (PENDING, STARTING):
        assert not is_met("started", [task(1, CRASHED), task(1, successor, 5)], 29)
        assert is_met("started", [task(1, CRASHED), task(1, successor, 5)], 30)
    assert is_met("started", [task(1, CRASHED, created_s) for created_s in (0, 5, 10)], 11)
    assert is_met("started", [replace(task(1, CRASHED, 10), restarts=2)], 11)
    stopped = task(1, TaskStatus(state=TaskState.SHUTDOWN), 1)
    assert not is_met("started", [task(1, CRASHED), stopped, task(1, PENDING, 2)], 99)


async def test_a_service_starts_although_its_started_dependency_never_runs(swarm: Swarm, user: User) -> None:
    swarm.agents.start_s = 1000.0
    await user.create("db", 1)
    await user.create("web", 1, pyswarm=ServiceExtras(depends_on=(Dependency(service="db", condition="started"),)))
    await swarm.clock.advance(5)
    (db,) = user.wanted("db")
    await swarm.store.update(lambda tx: tx.update(replace(db, status=STARTING)), reason="test")
    await swarm.clock.advance(29)
    assert user.service("web").dependencies_met is None
    await swarm.clock.advance(2)
    assert user.service("web").dependencies_met is not None


@pytest.mark.parametrize(("condition", "is_held"), [("started", False), ("healthy", True)])
def test_a_sidecar_is_held_for_its_owner_only_if_it_asks_for_health(condition: str, is_held: bool) -> None:
    db = Service(id="db", spec=ServiceSpec(name="db", mode=ServiceMode(replicated=ReplicatedMode(replicas=1))))
    extras = ServiceExtras(depends_on=(Dependency(service="db", condition=condition),))
    spec = ServiceSpec(
        name="web", task_template=TaskSpec(pyswarm=HostOptions(network_service="db")), pyswarm=extras
    )
    text = waits_for(Service(id="web", spec=spec), lambda _: (db, [task(1, STARTING)]), timestamp(1))
    assert bool(text) is is_held
