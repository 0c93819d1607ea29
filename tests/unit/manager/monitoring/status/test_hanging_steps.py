"""The status and ``service why`` name a step that hangs, and a disk that is not writable."""

from msgspec.structs import replace
from support.status_world import NOW, node, running, service, status_of, task, titles

from pyswarm.common.causes import NodeCause, TaskCause
from pyswarm.common.types import Task, TaskState, TaskStatus
from pyswarm.common.types.failures import REMOVAL_PART, Failure
from pyswarm.manager.monitoring.status.own_failures import NodeFailure
from pyswarm.manager.tasks.orchestrator.why import why_slot

WEB = service("web")
HANG = "it has waited over 30 s for the engine to stop its container: no exit event"
UNWRITABLE = {"engine_error": "disk not writable: read-only", "engine_cause": NodeCause.DISK_NOT_WRITABLE}


def unkillable() -> Task:
    old = running(WEB, desired_state=TaskState.SHUTDOWN)
    return replace(old, status=old.status.with_error(HANG, TaskCause.STEP_HANGS))


def successor() -> Task:
    return task(WEB, TaskStatus(state=TaskState.READY), age_s=600, on="h2", desired_state=TaskState.READY)


def test_a_step_that_hangs_is_a_warning_while_the_service_runs() -> None:
    status = status_of(WEB, unkillable(), running(WEB, age_s=600, on="h2"))
    assert titles(status) == {"Node h1 is stuck on a task": ()}
    assert status.problems[0].detail.endswith(HANG)
    assert status.healthy


def test_a_step_that_hangs_explains_why_the_next_task_does_not_start() -> None:
    status = status_of(WEB, unkillable(), successor())
    assert titles(status) == {"Node h1 is stuck on a task": (WEB.spec.name,)}
    assert not status.healthy
    why = why_slot(WEB, [unkillable(), successor()], lambda node_id: node(node_id), NOW)
    assert why is not None
    assert (why.what, why.text) == ("stuck on h1", HANG)


def test_an_unwritable_disk_is_the_one_cause_and_docker_is_not_blamed() -> None:
    (problem,) = status_of(node("h1", **UNWRITABLE), WEB, unkillable(), running(WEB, age_s=600, on="h2")).problems
    assert (problem.title, problem.detail) == ("The disk of node h1 is not writable", UNWRITABLE["engine_error"])
    assert "docker" not in problem.remedy.lower()


def test_a_removal_that_hangs_is_a_warning_for_users_who_see_all_stacks() -> None:
    failures = [NodeFailure(node("h1"), Failure(part=REMOVAL_PART, detail="web.1: device or resource busy"))]
    status = status_of(failures=failures)
    assert (status.healthy, titles(status)) == (True, {"Node h1 cannot remove an ended task": ()})
    assert status.problems[0].detail == "web.1: device or resource busy"
    assert not status_of(failures=failures, is_limited=True).problems
