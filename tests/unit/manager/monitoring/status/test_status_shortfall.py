"""The verdict follows from the tasks that are ready, whatever the cause, and each excuse ends."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.status_world import (
    NOW,
    ago,
    crashing,
    failed,
    node,
    running,
    service,
    starting,
    status_of,
    task,
    titles,
    unplaced,
    view_of,
)

from pyswarm.common.causes import DecisionCause, TaskCause
from pyswarm.common.types import (
    Endpoint,
    NodeAvailability,
    NodeSpec,
    PortConfig,
    Service,
    Task,
    TaskEvent,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.common.types.failures import Failure
from pyswarm.common.types.service import (
    SECOND_NS,
    Dependency,
    ReplicatedJob,
    ReplicatedMode,
    ServiceExtras,
    ServiceMode,
    ServiceStop,
)
from pyswarm.common.types.status import NodeCount, TaskCount
from pyswarm.manager.monitoring.status.own_failures import NodeFailure
from pyswarm.manager.monitoring.status.services import examine
from pyswarm.manager.tasks.orchestrator import actions

WEB = service("web", updated_at=ago(3600))
UNREADY_STATES = [state for state in TaskState if state.rank < TaskState.RUNNING.rank]


def scaled(replicas: int) -> Service:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
    return replace(WEB, spec=replace(WEB.spec, mode=mode))


def old(stopped_s: float, state: TaskState = TaskState.SHUTDOWN, **fields: Any) -> Task:
    """Returns a task that has run, and was told to stop ``stopped_s`` ago."""
    status = TaskStatus(state=state, running_since=ago(3600), ended_at=ago(stopped_s) if state.ended else None)
    history = (TaskEvent(at=ago(stopped_s), event="stopped"),)
    stopped = task(WEB, status, desired_state=TaskState.SHUTDOWN, history=history, **fields)
    return replace(stopped, updated_at=ago(stopped_s))


def stuck(age_s: float, state: TaskState = TaskState.ACCEPTED, **fields: Any) -> Task:
    return task(WEB, TaskStatus(state=state), age_s=age_s, **fields)


def exited(of: Service, ended_s: float, **fields: Any) -> Task:
    status = TaskStatus(state=TaskState.COMPLETE, running_since=ago(ended_s + 2), ended_at=ago(ended_s))
    return task(of, status, age_s=ended_s + 2, desired_state=TaskState.SHUTDOWN, **fields)


@pytest.mark.parametrize("state", UNREADY_STATES)
def test_a_service_without_a_ready_task_is_an_error_after_30_s_in_any_state(state: TaskState) -> None:
    early, late = (status_of(WEB, old(age_s), stuck(age_s, state)) for age_s in (29, 31))
    assert (early.problems, early.conditions) == ((), {"starting": ("web",)})
    assert (late.healthy, late.summary.services.healthy, late.conditions) == (False, 0, {})
    assert late.problems[0].since == ago(31)


def test_an_outage_begins_with_the_loss_of_the_host_and_not_with_the_start_of_its_task() -> None:
    (problem,) = status_of(node("h1", is_down=True), WEB, running(WEB)).problems
    health = examine(view_of(node("h1", is_down=True), WEB, running(WEB)), WEB, NOW)
    assert [trouble.since for trouble in health.troubles] == [problem.since] == [ago(60)]


def test_an_update_does_not_date_a_lack_of_nodes_anew() -> None:
    (problem,) = status_of(WEB, replace(unplaced(WEB, age_s=10), needed_since=ago(500))).problems
    assert problem.since == ago(500)


@pytest.mark.parametrize("stopped_s", [5, 28])
def test_the_return_of_a_host_does_not_date_an_outage_anew(stopped_s: int) -> None:
    returned = replace(node("h1"), status=replace(node("h1").status, since=ago(1)))
    held = stuck(stopped_s, TaskState.READY, desired_state=TaskState.READY, needed_since=ago(100))
    status = status_of(returned, WEB, old(stopped_s, TaskState.RUNNING), held)
    assert (status.healthy, [problem.since for problem in status.problems]) == (False, [ago(100)])


def test_the_removal_of_a_lost_node_neither_dates_an_outage_anew_nor_excuses_it() -> None:
    released = replace(unplaced(WEB, age_s=100), history=(TaskEvent(at=ago(5), event="released"),))
    # Scaling gives the service's later tasks another number, although they have the same version.
    released = replace(released, spec_version=1)
    status = status_of(WEB, old(5, TaskState.ORPHANED, on="removed"), released)
    assert (status.healthy, [problem.since for problem in status.problems]) == (False, [ago(100)])


def test_a_version_that_was_rolled_back_is_not_blamed_for_the_crash_of_an_earlier_version() -> None:
    bad, slow = (replace(WEB.spec.task_template, force_update=number) for number in (1, 2))
    web = replace(WEB, update_status=UpdateStatus(state="rollback_completed", started_at=ago(100)))
    given_up = replace(stuck(200, TaskState.SHUTDOWN, desired_state=TaskState.SHUTDOWN), spec=slow)
    status = status_of(web, running(WEB), replace(failed(WEB, age_s=900), spec=bad), given_up)
    assert [*titles(status)] == ["Service web was rolled back"]


def test_a_paused_update_is_a_problem_since_its_failure() -> None:
    web = replace(WEB, update_status=UpdateStatus(state="paused", started_at=ago(900)))
    (problem,) = status_of(web, failed(WEB, age_s=101), running(WEB, age_s=90)).problems
    assert problem.since == ago(100)


def test_tasks_that_replace_each_other_do_not_restart_the_time() -> None:
    ended = TaskStatus(state=TaskState.SHUTDOWN, ended_at=ago(5))
    between = task(WEB, ended, age_s=40, desired_state=TaskState.SHUTDOWN)
    assert not status_of(WEB, old(40), between, stuck(5)).healthy
    assert status_of(WEB, old(3000), stuck(5)).healthy, "the service was stopped in between"


def test_the_replacement_of_a_task_that_never_ran_does_not_excuse_an_outage() -> None:
    ended = TaskStatus(state=TaskState.SHUTDOWN, ended_at=ago(5))
    replaced = replace(old(5), id="replaced", status=ended, created_at=ago(100))
    status = status_of(WEB, old(100), replaced, stuck(5, TaskState.PENDING))
    assert (status.healthy, [problem.since for problem in status.problems]) == (False, [ago(100)])


def test_a_task_that_is_replaced_during_a_slow_start_may_take_its_stop_grace_period() -> None:
    stopping = replace(old(5), status=starting(WEB, age_s=100).status, created_at=ago(100))
    assert status_of(WEB, stopping, stuck(5, TaskState.READY, desired_state=TaskState.READY)).healthy


@pytest.mark.parametrize("is_started", [False, True])
@pytest.mark.parametrize(("placed_s", "is_healthy"), [(90, True), (3, False)])
def test_an_outage_without_a_node_is_an_error_until_the_task_is_ready(
    placed_s: float, is_healthy: bool, is_started: bool
) -> None:
    new = starting(WEB, age_s=100, for_s=1) if is_started else stuck(100, TaskState.ASSIGNED)
    history = (TaskEvent(at=ago(placed_s), event="placed"), TaskEvent(at=ago(2), event="released"))
    assert status_of(WEB, old(100), replace(new, history=history)).healthy is is_healthy


def placed(task: Task, placed_s: float) -> Task:
    return replace(task, history=(TaskEvent(at=ago(placed_s), event="placed"), *task.history))


@pytest.mark.parametrize("placed_s", [100, 80])
def test_an_update_that_cuts_a_slow_start_short_causes_no_error(placed_s: float) -> None:
    ended = replace(starting(WEB, age_s=100).status, state=TaskState.SHUTDOWN, ended_at=ago(3))
    slow = placed(replace(old(5), id="replaced", status=ended, created_at=ago(100)), placed_s)
    assert status_of(WEB, old(100), slow, placed(stuck(5, TaskState.PREPARING), 5)).healthy


@pytest.mark.parametrize("is_stopping", [False, True])
def test_an_outage_without_a_node_stays_an_error_if_the_task_that_waited_is_replaced(is_stopping: bool) -> None:
    ended = starting(WEB, age_s=6).status if is_stopping else TaskStatus(state=TaskState.SHUTDOWN, ended_at=ago(5))
    waited = placed(replace(old(5), id="replaced", status=ended, created_at=ago(300)), 6)
    assert not status_of(WEB, old(300), waited, placed(starting(WEB, age_s=5), 5)).healthy


def test_the_task_of_a_start_first_update_does_not_date_an_outage() -> None:
    returned = replace(node("h1"), status=replace(node("h1").status, since=ago(1)))
    pulling = stuck(200, TaskState.PREPARING, reason=actions.UPDATE)
    assert status_of(returned, WEB, old(8, TaskState.RUNNING), pulling).healthy


def test_updates_do_not_renew_the_time_for_a_first_image() -> None:
    ended = TaskStatus(state=TaskState.SHUTDOWN, ended_at=ago(5))
    earlier = [task(WEB, ended, age_s=age_s, desired_state=TaskState.SHUTDOWN) for age_s in (59, 61)]
    assert [status_of(WEB, first, stuck(5)).healthy for first in earlier] == [True, False]


@pytest.mark.parametrize(("ran_s", "is_healthy"), [(300, True), (330, False)])
def test_a_job_that_does_not_end_excuses_a_waiting_service_for_five_minutes(ran_s: int, is_healthy: bool) -> None:
    job, web = service("migrate"), service("web")
    job = replace(job, spec=replace(job.spec, mode=ServiceMode(replicated_job=ReplicatedJob())))
    extras = ServiceExtras(depends_on=(Dependency(service="migrate", condition="completed"),))
    web = replace(web, spec=replace(web.spec, pyswarm=extras))
    held = {"desired_state": TaskState.READY, "waiting_for": "waiting for migrate"}
    waiting = task(web, TaskStatus(state=TaskState.READY), age_s=ran_s, **held)
    status = status_of(job, running(job, age_s=ran_s), web, waiting)
    assert [*titles(status)] == ([] if is_healthy else ["Service web waits for another service"])


def test_a_starting_replica_does_not_excuse_another_replica() -> None:
    status = status_of(scaled(2), replace(starting(WEB, age_s=100), slot=2), stuck(200))
    assert [*titles(status)] == ["Service web has no running task"]


def test_an_unknown_cause_comes_with_the_state_its_age_and_the_nodes_last_error() -> None:
    objects = (WEB, old(200), stuck(200))
    failures = [NodeFailure(node("h1"), Failure(error="database is locked", is_lasting=False))]
    (problem,) = status_of(*objects, failures=failures).problems
    assert problem.title == "Service web has no running task"
    assert (
        "The cause is not known. Task web.1 has been in the state accepted for 3 minutes, on h1." in problem.cause
    )
    assert problem.detail == "the last error of h1: database is locked"
    assert "locked" not in repr(status_of(*objects, failures=failures, is_limited=True))


def test_a_service_that_gets_no_task_at_all_is_an_error() -> None:
    assert status_of(replace(WEB, updated_at=ago(29))).healthy
    assert [*titles(status_of(replace(WEB, updated_at=ago(31))))] == ["Service web has no running task"]


@pytest.mark.parametrize(
    ("lacking_s", "gained_s", "is_healthy"), [(119, 900, True), (121, 900, False), (200, 60, True)]
)
def test_a_lacking_replica_is_an_error_after_two_minutes_without_progress(
    lacking_s: int, gained_s: int, is_healthy: bool
) -> None:
    status = status_of(scaled(2), replace(running(WEB, age_s=gained_s), slot=2), stuck(lacking_s))
    assert [*titles(status)] == ([] if is_healthy else ["Service web lacks replicas"])


@pytest.mark.parametrize(("stopped_s", "is_healthy"), [(100, True), (140, False)])
def test_an_old_task_may_take_its_stop_grace_period_and_no_longer(stopped_s: int, is_healthy: bool) -> None:
    stopping = old(stopped_s, TaskState.RUNNING, stop_grace_ns=120 * SECOND_NS)
    status = status_of(
        WEB, stopping, stuck(200, TaskState.READY, desired_state=TaskState.READY, replaces=stopping.id)
    )
    title = "Service web has no running task, and its old task does not stop"
    assert [*titles(status)] == ([] if is_healthy else [title])


def test_an_operation_is_no_excuse() -> None:
    status = TaskStatus(state=TaskState.PENDING).with_error("its volume is being moved", TaskCause.HELD)
    (problem,) = status_of(WEB, old(40), task(WEB, status, age_s=40, on="")).problems
    assert problem.title == "Service web has no running task, and waits for its data"


def test_a_wait_for_another_service_is_excused_only_while_that_service_is() -> None:
    db, web = service("db"), service("web", needs="db")
    held = {"desired_state": TaskState.READY, "waiting_for": "waiting for db"}
    waiting = task(web, TaskStatus(state=TaskState.READY), age_s=200, **held)
    slow = status_of(db, starting(db, age_s=200), web, waiting)
    assert (slow.problems, slow.conditions) == ((), {"starting": ("db", "web")})
    assert titles(status_of(*crashing(db), web, waiting)) == {"Service db is in a crash loop": ("web",)}
    assert [*titles(status_of(db, running(db), web, waiting))] == ["Service web waits for another service"]
    updating = replace(db, update_status=UpdateStatus(state="updating"))
    assert [status_of(updating, running(db, age_s=s), web, waiting).healthy for s in (500, 700)] == [True, False]


def test_a_service_has_finished_only_if_no_client_expects_it() -> None:
    done = replace(exited(WEB, 40), stop_cause=DecisionCause.NOT_RESTARTED)
    template = replace(done.spec, restart_policy=replace(done.spec.restart_policy, condition="none"))
    once, done = replace(WEB, spec=replace(WEB.spec, task_template=template)), replace(done, spec=template)
    status = status_of(once, done)
    assert (status.problems, status.conditions) == ((), {"finished": ("web",)})
    assert status.summary.tasks == TaskCount(0, 0)
    server = replace(once, endpoint=Endpoint(ports=(PortConfig(target_port=80),)))
    assert [*titles(status_of(server, done))] == ["Service web has exited"]


@pytest.mark.parametrize(("ended_s", "conditions"), [(39, ["awaiting restart"]), (60, ["starting"]), (71, [])])
def test_a_restart_delay_after_an_exit_with_0_is_no_problem(ended_s: int, conditions: list[str]) -> None:
    template = WEB.spec.task_template
    template = replace(template, restart_policy=replace(template.restart_policy, delay_ns=40 * SECOND_NS))
    web = replace(WEB, spec=replace(WEB.spec, task_template=template))
    held = task(web, TaskStatus(state=TaskState.READY), age_s=ended_s, reason=actions.RESTART, restarts=1)
    status = status_of(web, exited(web, ended_s, **stopped_for(actions.ENDED)), held)
    assert ([*status.conditions], len(status.problems)) == (conditions, 0 if conditions else 1)


def test_what_is_absent_on_purpose_is_named_and_not_counted() -> None:
    off = replace(node("h3", is_down=True), spec=NodeSpec(availability=NodeAvailability.DRAIN))
    status = status_of(off, replace(WEB, stopped=ServiceStop(ago(100))), old(100))
    assert (status.problems, status.conditions) == ((), {"stopped": ("web",), "drained and off": ("h3",)})
    assert (status.summary.nodes, status.summary.tasks) == (NodeCount(2, 2), TaskCount(0, 0))
