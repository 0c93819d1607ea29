"""When a service has a problem of its own, and what the status says of it."""

import shlex
from typing import Any

import pytest
from msgspec.structs import replace
from support.status_world import (
    DAY_S,
    NOW,
    ago,
    crashing,
    failed,
    running,
    service,
    starting,
    status_of,
    task,
    titles,
    unplaced,
    view_of,
)

from pyswarm.common.types import Domain, Endpoint, HealthConfig, PortConfig, TaskState, TaskStatus, UpdateStatus
from pyswarm.common.types.service import Canaries, GlobalService, ServiceMode
from pyswarm.common.types.status import Severity
from pyswarm.manager.monitoring.status.report import MAX_PROBLEMS
from pyswarm.manager.monitoring.status.services import failure_problem
from pyswarm.manager.tasks.orchestrator.past_failures import failures_up_to

WEB = service("web")


@pytest.mark.parametrize(
    ("err", "what", "detail", "has_log"),
    [
        ("task: non-zero exit (3)", "is in a crash loop", "", True),
        ("No such image: app: access denied", "cannot get its image", "access denied", False),
        ("task: non-zero exit (137): the container was out of memory", "runs out of memory", "", False),
        (
            'task: unhealthy container: the health check printed "busy\n"',
            "fails its health check",
            "The check printed: busy",
            True,
        ),
        ("evicted: it wrote 2 GB", "exceeds its disk limit", "", False),
        ("no such file", "cannot start", "no such file", False),
    ],
)
def test_a_failure_is_told_by_its_error(err: str, what: str, detail: str, has_log: bool) -> None:
    status = status_of(*crashing(WEB, err=err))
    (problem,) = status.problems
    assert (problem.title, problem.detail, bool(problem.task_id)) == (f"Service web {what}", detail, has_log)
    assert problem.since == ago(19)
    assert shlex.split(problem.commands[0])[-1] == "web"
    assert (status.healthy, status.summary.services.healthy) == (False, 0)


@pytest.mark.parametrize(("runs_s", "severities"), [(3, ["error"]), (5, ["warning"]), (29, ["warning"]), (31, [])])
def test_a_crash_loop_ends_only_once_a_task_has_run_for_a_while(runs_s: int, severities: list[str]) -> None:
    tasks = (failed(WEB, age_s=100), failed(WEB, age_s=90), running(WEB, age_s=runs_s, restarts=2))
    assert [each.severity.value for each in status_of(WEB, *tasks).problems] == severities


def test_a_service_that_runs_since_its_dependency_is_back_is_no_error() -> None:
    db, web = service("db"), service("web", needs="db")
    tasks = (failed(web, age_s=20), failed(web, age_s=10), running(web, age_s=1, restarts=2))
    assert not status_of(db, running(db), web, *tasks).healthy
    status = status_of(db, running(db, age_s=4), web, *tasks)
    assert (status.healthy, [*titles(status)]) == (True, ["Service web runs again after repeated failures"])


def test_one_crash_is_forgotten_when_the_next_task_runs() -> None:
    assert not status_of(WEB, failed(WEB, age_s=9), running(WEB, age_s=1, restarts=1)).problems


def test_the_failures_of_an_earlier_spec_do_not_count() -> None:
    fixed = service("web", on="h1")
    assert not status_of(fixed, failed(WEB, age_s=20), failed(WEB, age_s=10), starting(fixed, age_s=1)).problems


def test_a_task_gets_time_to_be_placed_and_to_start() -> None:
    assert not status_of(WEB, unplaced(WEB, age_s=4)).problems
    assert not status_of(WEB, starting(WEB, age_s=290)).problems
    assert not status_of(WEB, unplaced(WEB, age_s=6)).healthy
    slow = status_of(WEB, starting(WEB, age_s=310))
    assert (slow.healthy, [*titles(slow)]) == (False, ["Service web is slow to start"])


def test_a_replacement_that_does_not_start_is_an_error_unless_the_old_task_still_serves() -> None:
    stuck = task(WEB, TaskStatus(state=TaskState.STARTING), age_s=310)
    ended = TaskStatus(state=TaskState.SHUTDOWN, running_since=ago(3600))
    assert not status_of(WEB, task(WEB, ended, desired_state=TaskState.SHUTDOWN, age_s=3600), stuck).healthy
    assert status_of(WEB, running(WEB), stuck).healthy


@pytest.mark.parametrize(
    ("start_period_s", "starting_for_s", "is_healthy"),
    [(0, 10, True), (0, 310, False), (900, 1190, True), (900, 1210, False)],
)
def test_a_replacement_is_no_error_while_it_gets_on_or_is_in_its_start_period(
    start_period_s: int, starting_for_s: int, is_healthy: bool
) -> None:
    template = WEB.spec.task_template
    check = HealthConfig(start_period_ns=start_period_s * 10**9)
    template = replace(template, container_spec=replace(template.container_spec, healthcheck=check))
    web = replace(WEB, spec=replace(WEB.spec, task_template=template))
    ended = TaskStatus(state=TaskState.SHUTDOWN, running_since=ago(3600))
    new = starting(web, age_s=1800, for_s=starting_for_s)

    assert status_of(web, task(web, ended, desired_state=TaskState.SHUTDOWN), new).healthy is is_healthy


def test_a_site_that_has_no_task_after_the_time_for_a_start_is_an_error() -> None:
    site = replace(WEB, endpoint=Endpoint(domains=(Domain("shop.test"),)))
    assert status_of(site, starting(site, age_s=290)).healthy
    assert not status_of(site, starting(site, age_s=310)).healthy


def test_a_service_that_waits_for_its_image_without_a_running_task_is_not_healthy() -> None:
    preparing = TaskStatus(state=TaskState.PREPARING, message="preparing; the image waits to come from the swarm")
    assert not status_of(WEB, task(WEB, preparing, age_s=59)).problems
    first = status_of(WEB, task(WEB, preparing, age_s=61))
    assert (first.healthy, [*titles(first)]) == (
        False,
        ["Service web has no running task, and waits for its image"],
    )
    assert first.problems[0].detail == "the image waits to come from the swarm"

    assert not status_of(WEB, running(WEB), task(WEB, preparing, age_s=290)).problems
    ended = TaskStatus(state=TaskState.SHUTDOWN, running_since=ago(3600))
    earlier = task(WEB, ended, desired_state=TaskState.SHUTDOWN)
    assert status_of(WEB, earlier, task(WEB, preparing, age_s=29)).healthy
    assert not status_of(WEB, earlier, task(WEB, preparing, age_s=31)).healthy


def test_a_global_service_without_a_node_is_told_its_constraint() -> None:
    picky = service("web", on="h9")
    (problem,) = status_of(
        replace(picky, spec=replace(picky.spec, mode=ServiceMode(everywhere=GlobalService())))
    ).problems
    assert problem.commands == ("pyswarm service update --constraint-rm node.hostname==h9 web",)


def test_a_paused_update_stays_an_error_while_the_old_tasks_run() -> None:
    paused = service("web", previous_spec=WEB.spec, update_status=UpdateStatus(state="paused", started_at=ago(9)))
    (problem,) = status_of(paused, running(WEB)).problems
    assert problem.severity is Severity.ERROR
    assert "pyswarm service rollback web" in problem.commands


def test_a_paused_update_has_the_failure_of_its_new_task() -> None:
    update = UpdateStatus(state="paused", started_at=ago(9))
    paused = service("web", on="h1", previous_spec=WEB.spec, update_status=update)
    (problem,) = status_of(
        paused, running(WEB), failed(paused, age_s=8, err="No such image: app: denied")
    ).problems
    assert problem.title == "Service web has a paused update: a new task cannot get its image"
    assert (problem.detail, problem.commands[-1]) == ("denied", "pyswarm service rollback web")


@pytest.mark.parametrize(("canary_slot", "is_advised"), [("1", True), ("2", False)])
def test_a_rollback_is_a_remedy_only_for_a_canarys_crashes(canary_slot: str, is_advised: bool) -> None:
    update, canaries = UpdateStatus(state="updating", started_at=ago(9)), Canaries(slots=(canary_slot,))
    web = service("web", previous_spec=WEB.spec, update_status=update, canaries=canaries)
    (problem,) = status_of(web, *crashing(web)).problems
    assert any("rollback" in command for command in problem.commands) is is_advised


def test_a_rollback_is_no_remedy_for_a_paused_rollback() -> None:
    update = UpdateStatus(state="rollback_paused", started_at=ago(9))
    (problem,) = status_of(service("web", previous_spec=WEB.spec, update_status=update), running(WEB)).problems
    assert problem.commands == ("pyswarm service update --force web",)


def test_only_an_automatic_rollback_is_a_warning_and_only_for_a_day() -> None:
    done = UpdateStatus(state="rollback_completed", started_at=ago(60))
    tasks = (running(WEB), failed(service("web", on="h1"), age_s=70, err="No such image: app"))
    status = status_of(replace(WEB, update_status=done), *tasks)
    assert status.healthy
    assert [*titles(status)] == ["Service web was rolled back: the new version cannot get its image"]
    assert not status_of(replace(WEB, update_status=done, previous_spec=WEB.spec), *tasks).problems
    assert not status_of(replace(WEB, update_status=replace(done, started_at=ago(DAY_S + 1))), *tasks).problems


@pytest.mark.parametrize("new", [{"image_key": "new"}, {"ports": (PortConfig(target_port=80),)}])
def test_a_rollback_has_its_cause_if_only_the_build_or_a_port_was_new(new: dict[str, Any]) -> None:
    built = replace(WEB.spec, pyswarm=replace(WEB.spec.pyswarm, image_key="old"))
    web = replace(WEB, spec=built, update_status=UpdateStatus(state="rollback_completed", started_at=ago(60)))
    old = replace(failed(web, age_s=65, err="No such image: app"), image_key="old")
    serving = replace(running(web), image_key="old")
    assert [*titles(status_of(web, serving, old))] == ["Service web was rolled back"]
    status = status_of(web, serving, replace(old, **new))
    assert [*titles(status)] == ["Service web was rolled back: the new version cannot get its image"]


@pytest.mark.parametrize("state", ["rollback_started", "rollback_paused", "rollback_completed"])
@pytest.mark.parametrize(("cause", "obstacle"), [("", ""), (": no task came up for 1m0s; pending", "pending; ")])
def test_the_error_in_a_rollbacks_note_is_a_detail_and_no_cause(state: str, cause: str, obstacle: str) -> None:
    note = 'stays with tok@1: with tok@2, task x failed: the health check printed "hunter2"'
    update = UpdateStatus(state=state, started_at=ago(60), message=f"rollback{cause}; {note}")
    (problem,) = status_of(replace(WEB, update_status=update), running(WEB)).problems
    assert "hunter2" not in problem.cause
    assert problem.detail == obstacle + note


@pytest.mark.parametrize(("severity", "since_s"), [(Severity.ERROR, 5000), (Severity.WARNING, 19)])
def test_an_error_keeps_its_start_but_does_not_take_that_of_a_warning(severity: Severity, since_s: int) -> None:
    (problem,) = status_of(*crashing(WEB), first_seen={("service/web", severity): ago(5000)}).problems
    assert problem.since == ago(since_s)


def test_warnings_are_the_first_to_be_omitted() -> None:
    slow = task(WEB, TaskStatus(state=TaskState.PREPARING))
    broken = (each for number in range(MAX_PROBLEMS + 2) for each in crashing(service(f"s{number}")))
    status = status_of(WEB, running(WEB, age_s=4000), slow, *broken)
    assert (len(status.problems), status.omitted) == (MAX_PROBLEMS, 3)
    assert {each.severity for each in status.problems} == {Severity.ERROR}


def test_a_crash_loop_is_explained_while_a_task_runs_and_the_failed_tasks_are_deleted() -> None:
    first = failed(WEB, age_s=20)
    second = replace(failed(WEB, age_s=10, on="h2"), past_failures=failures_up_to(first))
    newest = running(WEB, age_s=1, restarts=2, past_failures=failures_up_to(second))
    (problem,) = status_of(WEB, first, second, newest).problems
    assert "exit code 3 on h2" in problem.cause
    assert status_of(WEB, newest).problems == (problem,)
    assert failure_problem(view_of(WEB, newest), WEB, {1}, NOW) == problem
    assert failure_problem(view_of(WEB, newest), WEB, {2}, NOW) is None


def test_a_rollback_keeps_the_exit_code_of_a_deleted_task() -> None:
    web = replace(WEB, update_status=UpdateStatus(state="rollback_completed", started_at=ago(50)))
    restored = running(web, age_s=49, past_failures=failures_up_to(failed(web, age_s=60)))
    assert "exit code 3" in status_of(web, restored).problems[0].cause


@pytest.mark.parametrize("err", ["does not listen on port 80", 'not healthy yet: the health check printed "busy"'])
def test_an_overdue_start_is_an_error_only_if_nothing_serves(err: str) -> None:
    new = task(WEB, TaskStatus(state=TaskState.STARTING, err=err, timestamp=ago(70)), age_s=70)
    (alone,), (beside,) = status_of(WEB, new).problems, status_of(WEB, running(WEB), new).problems
    assert (alone.severity, beside.severity) == (Severity.ERROR, Severity.WARNING)
    assert "busy" not in alone.cause


def test_the_cause_of_a_missed_deadline_quotes_no_output() -> None:
    message = 'update paused: no task came up for 10m0s; web.1: the health check printed "busy"'
    web = replace(WEB, update_status=UpdateStatus(state="paused", started_at=ago(700), message=message))
    (problem,) = status_of(web, running(web)).problems
    assert ("busy" in problem.cause, "busy" in problem.detail) == (False, True)


@pytest.mark.parametrize(("lifetime_s", "cause"), [(5, "does not listen"), (90, "exit code 3")])
def test_an_early_crash_does_not_hide_that_the_next_task_does_not_listen(lifetime_s: int, cause: str) -> None:
    crashed = replace(failed(WEB, age_s=75), created_at=ago(75 + lifetime_s))
    silent = TaskStatus(state=TaskState.STARTING, err="does not listen on port 80", timestamp=ago(70))
    (problem,) = status_of(WEB, crashed, task(WEB, silent, age_s=70, restarts=1)).problems
    assert cause in problem.cause
