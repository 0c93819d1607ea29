"""The minute after a secret got a new version, and the order in which services get it. In virtual time."""

import pytest
from msgspec.structs import replace
from support.secret_owner import Owner, secret_owner
from support.swarm import SETTLE_S, Swarm

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import (
    SECOND_NS,
    Dependency,
    GlobalService,
    ReplicatedJob,
    ServiceExtras,
    ServiceMode,
    TaskState,
    TaskStatus,
    UpdateConfig,
    timestamp,
)
from pyswarm.manager.resources.fileversions.present import history_of
from pyswarm.manager.tasks.orchestrator.version_watch import WATCH_S

ONE_BY_ONE = UpdateConfig(parallelism=1, delay_ns=4 * SECOND_NS, monitor_ns=5 * SECOND_NS)


@pytest.fixture
async def owner(swarm: Swarm) -> Owner:
    return await secret_owner(swarm)


async def rotated(owner: Owner, **spec: object) -> None:
    """Starts ``web`` and gives it version 2. Its update is complete, and its tasks have run for 10 s."""
    await owner.start("web", **spec)
    await owner.swarm.clock.advance(SETTLE_S)
    await owner.change(b"two")
    await owner.swarm.clock.advance(10)
    assert owner.status("web")[0] == "completed", "the watch does not slow the update"


async def crash(owner: Owner, name: str, position: int = 0) -> str:
    """Lets a task fail, and waits for what follows."""
    task = owner.wanted(name)[position]
    await owner.swarm.agents.fail(task.id)
    await owner.swarm.clock.advance(20)
    return task.id


async def report(owner: Owner, status: TaskStatus) -> None:
    """Stores the failure of the first task of ``web`` with the message and the node's time in ``status``."""
    task, now = owner.wanted("web")[0], timestamp(owner.swarm.clock.now())
    failed = replace(status, state=TaskState.FAILED, running_since=task.status.running_since, ended_at=now)
    owner.swarm.agents.stop(task.id)
    await owner.swarm.store.update(lambda tx: tx.update(replace(task, status=failed)))


def reasons(owner: Owner) -> dict[str, str]:
    """Why services went back from the newest version."""
    return {one.service: one.why for one in history_of(owner.swarm.store.view, "secret", "tok").versions[-1].left}


def after(*names: str, condition: str = "started") -> ServiceExtras:
    return ServiceExtras(depends_on=tuple(Dependency(service=name, condition=condition) for name in names))


@pytest.mark.parametrize("spec", [{}, {"mode": ServiceMode(everywhere=GlobalService())}], ids=["2", "global"])
async def test_a_crash_after_the_update_rolls_the_version_back(owner: Owner, spec: dict[str, object]) -> None:
    await rotated(owner, **spec)
    await owner.swarm.clock.advance(WATCH_S - 12)
    task_id = await crash(owner, "web")
    assert (set(owner.versions("web")), set(owner.states("web"))) == ({1}, {"running"})
    assert reasons(owner) == {"web": f"task {task_id} failed: it failed"}


async def test_a_crash_after_the_monitor_period_stops_an_update_that_is_still_running(owner: Owner) -> None:
    await owner.start("web", 6, update_config=ONE_BY_ONE)
    await owner.swarm.clock.advance(SETTLE_S)
    await owner.change(b"two")
    await owner.swarm.clock.advance(10)
    assert owner.status("web")[0] == "updating"
    await crash(owner, "web", owner.versions("web").index(2))
    assert owner.versions("web") == [1] * 6


async def test_crashes_after_the_first_minute_roll_nothing_back(owner: Owner) -> None:
    await rotated(owner, replicas=1)
    await owner.swarm.clock.advance(WATCH_S)
    await crash(owner, "web")
    await crash(owner, "web")
    assert (owner.versions("web"), owner.status("web")[0]) == ([2], "completed")


async def test_a_task_that_the_engine_stopped_rolls_nothing_back(owner: Owner) -> None:
    await rotated(owner)
    await report(owner, TaskStatus().with_message("interrupted: the engine stopped it", TaskCause.INTERRUPTED))
    await owner.swarm.clock.advance(20)
    assert (owner.versions("web"), owner.states("web")) == ([2, 2], ["running"] * 2)


async def test_a_new_leader_judges_a_crash_that_was_reported_late(swarm: Swarm, owner: Owner) -> None:
    await rotated(owner)
    await swarm.depose()
    crashed_at = timestamp(swarm.clock.now())
    await swarm.clock.advance(2 * WATCH_S)
    await report(owner, TaskStatus(timestamp=crashed_at))
    swarm.lead()
    await swarm.clock.advance(20)
    assert owner.versions("web") == [1, 1]


async def test_scaling_and_sending_the_same_spec_do_not_end_the_watch(owner: Owner) -> None:
    await rotated(owner)
    for replicas in (2, 3):
        await owner.send(owner.spec("web", replicas))
        await owner.swarm.clock.advance(SETTLE_S)
    task_id = await crash(owner, "web")
    assert (owner.versions("web"), reasons(owner)) == ([1] * 3, {"web": f"task {task_id} failed: it failed"})


async def test_a_further_version_goes_back_to_the_one_whose_update_was_completed(owner: Owner) -> None:
    await rotated(owner)
    await owner.change(b"three")
    await owner.swarm.clock.advance(10)
    await crash(owner, "web")
    assert owner.versions("web") == [2, 2]


async def test_late_crashes_count_against_the_failure_ratio(owner: Owner) -> None:
    await rotated(owner, replicas=4, update_config=UpdateConfig(parallelism=0, max_failure_ratio=0.3))
    untouched = owner.wanted("web")[1]
    await crash(owner, "web")
    assert owner.versions("web") == [2] * 4
    await crash(owner, "web", owner.wanted("web").index(untouched))
    await owner.swarm.clock.advance(20)
    assert owner.versions("web") == [1] * 4


async def test_removing_the_old_version_leaves_the_service_with_the_new_one(owner: Owner) -> None:
    await rotated(owner)
    await owner.files.remove("secret", "tok@1")
    await crash(owner, "web")
    assert (owner.versions("web"), owner.states("web")) == ([2, 2], ["running"] * 2)
    assert owner.status("web") == ("rollback_paused", "rollback paused: secret tok is gone")


async def start_shop(owner: Owner) -> None:
    """``web`` depends on ``db`` through a job. It is created first, so that it is not updated last by chance."""
    await owner.start("web", pyswarm=after("migrate", condition="completed"))
    job = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
    await owner.start("migrate", image="once", mode=job, update_config=None, pyswarm=after("db"))
    await owner.start("db", update_config=ONE_BY_ONE)
    await owner.start("other")
    await owner.swarm.clock.advance(10)
    assert owner.states("web") == ["running"] * 2


@pytest.mark.parametrize("deployed", [False, True])
async def test_services_get_a_version_in_the_order_of_their_dependencies(
    swarm: Swarm, owner: Owner, deployed: bool
) -> None:
    await start_shop(owner)
    await owner.change(b"two", "shop" if deployed else "")
    for name in ("web", "other", "db") if deployed else ():
        await owner.send(owner.service(name).spec)
        await swarm.clock.advance(1)
    await swarm.clock.advance(2)
    assert (owner.versions("web"), owner.versions("other")) == ([1, 1], [2, 2])
    assert owner.status("web") == ("updating", "update in progress: waiting for db to be updated")
    await swarm.depose()
    swarm.lead()
    await swarm.clock.advance(20)
    assert (owner.versions("web"), owner.status("web")[0]) == ([2, 2], "completed")
    db_completed = owner.service("db").update_status.completed_at
    assert all(task.created_at >= db_completed for task in owner.wanted("web"))


async def test_a_version_that_a_dependency_rejects_replaces_no_task_of_the_service(owner: Owner) -> None:
    await start_shop(owner)
    before = owner.wanted("web")
    owner.swarm.agents.bad_files.add(await owner.change(b"bad"))
    await owner.swarm.clock.advance(30)
    assert (owner.wanted("web"), owner.status("web")[0]) == (before, "rollback_completed")
    assert reasons(owner)["web"] == "its dependency db went back"


async def test_a_service_waits_for_a_dependency_whose_update_is_paused(owner: Owner) -> None:
    await start_shop(owner)
    await owner.send(owner.spec("db", image="missing"))
    await owner.swarm.clock.advance(30)
    await owner.change(b"two")
    await owner.swarm.clock.advance(30)
    assert (owner.status("db")[0], owner.versions("web")) == ("paused", [1, 1])
    assert owner.status("web") == ("updating", "update in progress: waiting for db, whose update is paused")
    await owner.send(owner.spec("db"))
    await owner.swarm.clock.advance(60)
    assert [owner.versions(name) for name in ("db", "web")] == [[2, 2], [2, 2]]


async def test_a_service_goes_back_with_a_dependency_that_crashes_late(owner: Owner) -> None:
    await start_shop(owner)
    await owner.change(b"two")
    await owner.swarm.clock.advance(30)
    assert owner.status("web")[0] == "completed"
    await crash(owner, "db")
    assert [owner.versions(name) for name in ("db", "web", "other")] == [[1, 1], [1, 1], [2, 2]]


async def test_an_update_with_other_changes_does_not_wait_for_a_dependency_that_went_back(owner: Owner) -> None:
    await start_shop(owner)
    owner.swarm.agents.bad_files.add(await owner.change(b"bad"))
    await owner.swarm.clock.advance(30)
    owner.swarm.agents.bad_files.clear()
    await owner.update("web", image="busybox:2")
    await owner.swarm.clock.advance(20)
    assert (owner.image("web"), owner.status("web")[0]) == ("busybox:2", "completed")
