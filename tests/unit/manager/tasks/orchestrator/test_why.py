"""Why a slot has no running task, explained from its own history."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest
from support.causes import stopped_for

from pyswarm.common.causes import TaskCause
from pyswarm.common.types import (
    Node,
    NodeAvailability,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Placement,
    RestartPolicy,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskDiagnosis,
    TaskEvent,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.plan_rollback import started
from pyswarm.manager.tasks.orchestrator.why import last_failures, why_service, why_slot

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
H1 = Node(id="n1", description=NodeDescription(hostname="h1"), status=NodeStatus(state=NodeState.READY))


def service(mode: dict[str, Any] | None = None, **spec: Any) -> Service:
    template = TaskSpec(restart_policy=RestartPolicy(delay_ns=8 * 10**9), **spec)
    return Service(
        id="s",
        spec=ServiceSpec(name="web", task_template=template, mode=msgspec.convert(mode or {}, ServiceMode)),
    )


def task(state: str, err: str = "", *, ago_s: float = 100, message: str = "", **fields: Any) -> Task:
    at = NOW - timedelta(seconds=ago_s)
    ended = TaskState(state).ended
    status = TaskStatus(state=TaskState(state), err=err, message=message, timestamp=at)
    own = {"desired_state": TaskState.SHUTDOWN, **stopped_for(act.ENDED)} if ended else {}
    known = {"service_id": "s", "service_name": "web", "slot": 1, "node_id": "n1", "created_at": at}
    return Task(**{"id": f"t{ago_s}", "status": status, **known, **own, **fields})


def ask(*tasks: Task, of: Service | None = None) -> TaskDiagnosis | None:
    return why_slot(of or service(), tasks, {"n1": H1}.get, NOW)


def said(*tasks: Task, of: Service | None = None) -> str:
    found = ask(*tasks, of=of)
    assert found is not None
    assert found.name == "web.1"
    return found.text


BAD = "Invalid signal: SIGFOO"
RESTART: dict[str, Any] = {"reason": act.RESTART}
GAVE_UP = act.not_restarted("restarted twice already")


def test_why_names_a_paused_container_and_the_command_that_unpauses_it() -> None:
    paused = task("running")
    paused = msgspec.structs.replace(paused, status=paused.status.with_message("frozen", TaskCause.PAUSED))
    found = ask(paused)
    assert found is not None
    assert found.what == "paused on h1"
    assert found.text.endswith(f"'docker unpause {paused.container_name}'")


def test_why_names_the_next_attempt_and_earlier_failures() -> None:
    first, second = task("rejected", BAD, ago_s=30), task("rejected", BAD, ago_s=20, **RESTART)
    held = task("ready", ago_s=5, desired_state=TaskState.READY, **RESTART)
    found = ask(first, second, held)
    assert found is not None
    assert (found.what, found.text) == ("", f"rejected 2 times: {BAD}")
    assert found.due == NOW + timedelta(seconds=3)
    assert said(second, held) == f"rejected: {BAD}"
    third = task("rejected", BAD, ago_s=10, **RESTART)
    assert said(second, third, held) == f"rejected at least 2 times: {BAD}"
    assert said(task("failed", "task: non-zero exit (3)"), held) == "failed: non-zero exit (3)"


def test_a_task_that_was_rejected_while_held_is_replaced_after_its_delay() -> None:
    own: dict[str, Any] = {"desired_state": TaskState.READY, **stopped_for(""), **RESTART}
    found = ask(task("rejected", BAD, ago_s=20), task("rejected", BAD, ago_s=6, **own))
    assert found is not None
    assert (found.what, found.text, found.due) == ("", f"rejected 2 times: {BAD}", NOW + timedelta(seconds=2))
    found = ask(task("rejected", BAD, ago_s=9, **own))
    assert found is not None
    assert found.due == datetime(1970, 1, 1, tzinfo=UTC)


def test_only_consecutive_ends_of_the_same_kind_are_counted() -> None:
    told = task("failed", "killed", ago_s=40, **stopped_for("scaled down"))
    failed = task("failed", "x", ago_s=30)
    rejected = task("rejected", "y\nmore", ago_s=20)
    assert last_failures([told, failed, rejected, task("new")]) == "rejected: y"
    assert last_failures([told, failed, task("new")]) == "failed: x"
    assert last_failures([told, task("new")]) == ""


def test_why_says_when_no_restarts_are_left() -> None:
    tasks = [task("failed", "task: non-zero exit (3)", ago_s=ago, **RESTART) for ago in (30, 20)]
    last = task("failed", "task: non-zero exit (3)", ago_s=10, **stopped_for(GAVE_UP), **RESTART)
    end = "non-zero exit (3); not restarted: restarted twice already"
    assert said(task("failed", "x", ago_s=40), *tasks, last).endswith(f"failed 4 times: {end}")
    former = task("running", ago_s=90)
    assert said(former, last).endswith(f"{end}; the previous task keeps running")
    done = task("complete", message="finished", **stopped_for(act.not_restarted("it completed")))
    assert said(done) == "complete: finished; not restarted: it completed"


@pytest.mark.parametrize("mode", [{"ReplicatedJob": {}}, {"GlobalJob": {}}])
def test_why_says_that_a_failed_job_task_is_not_restarted(mode: dict[str, Any]) -> None:
    job = service(mode)
    failed = task("failed", "boom", **stopped_for(act.not_restarted("the restart condition is none")))
    assert said(failed, of=job) == "failed: boom; not restarted: the restart condition is none"
    assert ask(failed, task("complete", ago_s=1), of=job) is None


def test_why_shows_how_far_a_new_task_is() -> None:
    coming = task("preparing", message="pulling busybox", ago_s=7)
    found = ask(coming)
    assert found is not None
    assert (found.what, found.text) == ("preparing on h1", "pulling busybox")
    assert found.since == NOW - timedelta(seconds=7)
    assert said(task("rejected", BAD), coming) == f"pulling busybox; before it: rejected: {BAD}"
    waiting = TaskEvent(event="held", why="task x, which stops")
    held = task("ready", desired_state=TaskState.READY, history=(waiting,), ago_s=60)
    found = ask(held)
    assert found is not None
    assert (found.what, found.text) == ("held", "task x, which stops")


@pytest.mark.parametrize(
    "newest",
    [
        task("running"),
        task("running", desired_state=TaskState.SHUTDOWN, stop_reason="node drained"),
        task("shutdown", stop_reason="node drained"),
        task("failed", desired_state=TaskState.REMOVE),
    ],
)
def test_why_says_nothing_of_slots_that_need_no_task(newest: Task) -> None:
    assert ask(newest) is None


def test_why_shows_the_error_of_a_task_that_just_ended() -> None:
    assert said(task("failed", "boom", desired_state=TaskState.RUNNING, stop_reason="")) == "failed: boom"


def test_why_shows_what_holds_up_the_whole_service() -> None:
    paused = msgspec.structs.replace(service(), update_status=UpdateStatus(state="paused", message="due to x"))
    assert why_service(paused, [H1]) == "its update is paused: due to x"
    held = msgspec.structs.replace(service(), update_status=started(NOW, "waiting for db, which does not exist"))
    assert why_service(held, [H1]) == "its update is waiting for db, which does not exist"
    assert why_service(service(), []) == ""
    everywhere = service({"Global": {}}, placement=Placement(constraints=("node.labels.a==b",)))
    fits = msgspec.structs.replace(H1, id="n2", spec=NodeSpec(labels={"a": "b"}))
    down = msgspec.structs.replace(fits, id="n3", status=NodeStatus(state=NodeState.DOWN))
    drained = msgspec.structs.replace(
        fits, id="n4", spec=NodeSpec(labels={"a": "b"}, availability=NodeAvailability.DRAIN)
    )
    assert why_service(everywhere, [H1, fits]) == ""
    assert why_service(everywhere, [H1, H1, down, drained]) == (
        "no node takes a task of it: of 4, 2 outside its constraints, 1 not ready, 1 drained or paused"
    )
