"""The next step and the status of a task."""

import itertools
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.transitions import (
    Situation,
    StepKind,
    entered,
    failed,
    finished,
    next_step,
    observed,
    stopped,
)
from pyswarm.common.types import TaskState, TaskStatus

NOW = datetime(2026, 1, 1, tzinfo=UTC)
S = TaskState
ENDED = [state for state in S if state.ended]
OBSERVABLE = [state for state in S if state is not S.REMOVE]


def situation(state: S, desired: S = S.RUNNING, **more: bool) -> Situation:
    return Situation(state=state, desired=desired, **{"allowed": True, **more})


def container(**state: object) -> ContainerInfo:
    return ContainerInfo(id="c" * 64, name="web.1.x", task_id="x", **state)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("state", "kind", "to"),
    [
        (S.ASSIGNED, StepKind.MARK, S.ACCEPTED),
        (S.ACCEPTED, StepKind.MARK, S.PREPARING),
        (S.PREPARING, StepKind.PREPARE, None),
        (S.READY, StepKind.MARK, S.STARTING),
        (S.STARTING, StepKind.START, None),
        (S.RUNNING, StepKind.WAIT, None),
        (S.COMPLETE, StepKind.WAIT, None),
        (S.FAILED, StepKind.WAIT, None),
    ],
)
def test_each_state_of_a_wanted_task_leads_to_one_next_step(state: S, kind: StepKind, to: S | None) -> None:
    step = next_step(situation(state))
    assert step.kind is kind
    assert to is None or step.state is to


def test_a_task_held_ready_is_prepared_but_not_started() -> None:
    assert next_step(situation(S.PREPARING, S.READY)).kind is StepKind.PREPARE
    assert next_step(situation(S.READY, S.READY)).kind is StepKind.WAIT


@pytest.mark.parametrize("state", [S.ASSIGNED, S.ACCEPTED, S.PREPARING, S.READY])
def test_an_unstarted_task_is_shut_down_without_the_engine(state: S) -> None:
    step = next_step(situation(state, S.SHUTDOWN))
    assert (step.kind, step.state) == (StepKind.MARK, S.SHUTDOWN)


@pytest.mark.parametrize("state", [S.STARTING, S.RUNNING])
@pytest.mark.parametrize(("desired", "dropped"), [(S.SHUTDOWN, False), (S.REMOVE, False), (S.RUNNING, True)])
def test_a_started_task_is_stopped(state: S, desired: S, dropped: bool) -> None:
    assert next_step(situation(state, desired, dropped=dropped)).kind is StepKind.STOP


@pytest.mark.parametrize("state", ENDED)
def test_the_container_of_an_ended_task_is_kept_until_the_task_is_removed(state: S) -> None:
    assert next_step(situation(state, S.SHUTDOWN)).kind is StepKind.WAIT
    assert next_step(situation(state, S.REMOVE)).kind is StepKind.REMOVE
    assert next_step(situation(state, S.REMOVE, removed=True)).kind is StepKind.WAIT
    assert next_step(situation(state, S.RUNNING, dropped=True)).kind is StepKind.REMOVE
    assert next_step(situation(state, S.RUNNING, dropped=True, removed=True)).kind is StepKind.FORGET


@given(st.sampled_from(S), st.sampled_from(S), st.booleans(), st.booleans())
def test_a_task_waits_until_the_leader_has_sent_its_assignments(
    state: S, desired: S, dropped: bool, removed: bool
) -> None:
    blind = situation(state, desired, allowed=False, dropped=dropped, removed=removed)
    assert next_step(blind).kind is StepKind.WAIT


def test_exit_codes_become_states() -> None:
    running = TaskStatus(state=S.RUNNING)
    done = finished(running, container(started=True), NOW)
    assert (done.state, done.err) == (S.COMPLETE, "")
    broken = finished(running, container(started=True, exit_code=3), NOW)
    assert (broken.state, broken.err) == (S.FAILED, "task: non-zero exit (3)")
    assert broken.container_status is not None
    assert broken.container_status.exit_code == 3
    starved = finished(running, container(started=True, exit_code=137, oom_killed=True), NOW)
    assert starved.err == "task: non-zero exit (137): the container was out of memory"
    assert "memory" in starved.message


def test_a_job_task_that_ended_keeps_its_container_and_is_not_started_again() -> None:
    assert next_step(situation(S.READY, S.COMPLETE)).state is S.STARTING
    assert next_step(situation(S.RUNNING, S.COMPLETE)).kind is StepKind.WAIT
    assert next_step(situation(S.COMPLETE, S.COMPLETE)).kind is StepKind.WAIT
    assert next_step(situation(S.FAILED, S.COMPLETE)).kind is StepKind.WAIT


def test_a_starting_task_becomes_running_once_its_container_is_healthy() -> None:
    starting = TaskStatus(state=S.STARTING)
    up = {"running": True, "started": True}
    assert not starting.has_process
    for health in ("starting", "unhealthy"):
        seen = observed(starting, container(**up, health=health, pid=7), "n", NOW)
        assert (seen.state, seen.has_process) == (S.STARTING, True)
    assert observed(starting, container(**up, health="healthy"), "n", NOW).state is S.RUNNING
    assert next_step(situation(S.STARTING, started=True)).kind is StepKind.WAIT
    running = TaskStatus(state=S.RUNNING)
    # As after a restart of the engine, which starts its health checks again.
    assert observed(running, container(**up, health="starting"), "n", NOW) is running


@pytest.mark.parametrize(
    ("state", "more", "kind"),
    [
        (S.STARTING, {}, StepKind.STOP),
        (S.RUNNING, {}, StepKind.DEFER),
        (S.RUNNING, {"overdue": True}, StepKind.STOP),
        (S.STARTING, {"allowed": False}, StepKind.WAIT),
        (S.RUNNING, {"allowed": False, "overdue": True}, StepKind.WAIT),
    ],
)
def test_an_unhealthy_task_is_stopped_once_it_gets_no_new_connections(
    state: S, more: dict[str, bool], kind: StepKind
) -> None:
    assert next_step(situation(state, started=True, is_out_of_service=True, **more)).kind is kind


def test_an_unhealthy_task_is_stopped_at_once_if_the_managers_say_so() -> None:
    assert next_step(situation(S.RUNNING, S.SHUTDOWN, started=True, is_out_of_service=True)).kind is StepKind.STOP


def test_an_unhealthy_task_stays_unhealthy_and_then_counts_as_failed() -> None:
    up = {"running": True, "started": True}
    sick = observed(TaskStatus(state=S.RUNNING), container(**up, health="unhealthy"), "n", NOW)
    assert (sick.state, sick.is_out_of_service) == (S.RUNNING, True)
    for health in ("unhealthy", "healthy"):
        assert observed(sick, container(**up, health=health), "n", NOW) is sick
    ended = observed(sick, container(started=True), "n", NOW)
    assert (ended.state, ended.err) == (S.FAILED, "dockerexec: unhealthy container")


def test_an_unhealthy_container_counts_as_failed_with_any_exit_code() -> None:
    running = TaskStatus(state=S.RUNNING)
    killed = finished(running, container(started=True, exit_code=137, health="unhealthy"), NOW)
    assert killed.state is S.FAILED
    assert killed.err == "task: non-zero exit (137): dockerexec: unhealthy container"
    polite = finished(running, container(started=True, health="unhealthy"), NOW)
    assert (polite.state, polite.err) == (S.FAILED, "dockerexec: unhealthy container")


def test_the_error_of_an_unhealthy_container_quotes_its_check_on_one_short_line() -> None:
    running = TaskStatus(state=S.RUNNING)
    printed = "\x1b[31mno\tdatabase " + "x" * 5000
    sick = finished(running, container(started=True, health="unhealthy", complaint=printed), NOW)
    start = 'dockerexec: unhealthy container: the health check printed "\\u001b[31mno database xxx'
    assert sick.err.startswith(start)
    assert len(sick.err) < 300
    crashed = finished(running, container(started=True, exit_code=3, complaint="starts"), NOW)
    assert crashed.err == "task: non-zero exit (3)", "it did not end for its health"


def test_a_failure_before_the_start_is_a_rejection() -> None:
    for state in S:
        status = failed(TaskStatus(state=state), "why", NOW)
        if state.ended:
            assert status.state is state
        else:
            assert status.state is (S.FAILED if state.rank >= S.STARTING.rank else S.REJECTED)
            assert status.err == "why"


def test_the_state_of_a_task_follows_its_container() -> None:
    starting, running = TaskStatus(state=S.STARTING), TaskStatus(state=S.RUNNING)
    assert observed(starting, container(running=True, started=True), "n", NOW).state is S.RUNNING
    assert observed(starting, container(), "n", NOW) is starting
    assert observed(running, container(running=True, started=True), "n", NOW) is running
    assert observed(running, container(started=True, exit_code=1), "n", NOW).state is S.FAILED
    assert observed(running, None, "web.1.x", NOW).err == "No such container: web.1.x"
    ready = TaskStatus(state=S.READY)
    assert observed(ready, None, "n", NOW) is ready


_CONTAINERS = st.one_of(
    st.none(),
    st.builds(
        lambda running, started, code: container(running=running, started=started or running, exit_code=code),
        st.booleans(),
        st.booleans(),
        st.integers(0, 255),
    ),
)


@given(st.sampled_from(OBSERVABLE), _CONTAINERS, st.sampled_from(OBSERVABLE))
def test_the_state_of_a_task_never_goes_back(state: S, found: ContainerInfo | None, target: S) -> None:
    status = TaskStatus(state=state)
    for after in (
        observed(status, found, "n", NOW),
        failed(status, "why", NOW),
        stopped(status, found, NOW),
        entered(status, target, NOW),
    ):
        assert after.state.rank >= state.rank
        assert not state.ended or after.state.rank >= state.rank


@given(
    st.sampled_from([state for state in S if not state.ended]),
    st.sampled_from([S.READY, S.RUNNING, S.SHUTDOWN, S.REMOVE]),
    st.booleans(),
)
def test_every_task_reaches_a_state_in_which_nothing_is_left_to_do(state: S, desired: S, dropped: bool) -> None:
    """With an engine that always succeeds, the steps end in a state in which there is nothing to do."""
    status, removed = TaskStatus(state=state), False
    for _ in itertools.repeat(None, 10):
        step = next_step(situation(status.state, desired, dropped=dropped, removed=removed))
        match step.kind:
            case StepKind.WAIT | StepKind.FORGET:
                assert (step.kind is StepKind.FORGET) == dropped
                return
            case StepKind.MARK:
                status = entered(status, step.state, NOW)
            case StepKind.PREPARE:
                status = entered(status, S.READY, NOW)
            case StepKind.START:
                status = entered(status, S.RUNNING, NOW)
            case StepKind.STOP:
                status = stopped(status, None, NOW)
            case StepKind.REMOVE:
                removed = True
    pytest.fail("no rest after ten steps")
