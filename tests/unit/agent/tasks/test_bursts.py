"""Which status reports wait for each other while a host replaces many tasks, and for how long."""

import asyncio

import pytest
from support.causes import PAUSED
from support.virtual_clock import VirtualClock

from pyswarm.agent.tasks.bursts import LocalTask, are_in_burst, is_routine
from pyswarm.agent.tasks.reports import BURST_CHECK_S, BURST_WINDOW_S, StatusReports, TaskReport
from pyswarm.common.types import ContainerStatus, Task, TaskState, TaskStatus

RUNS = TaskStatus(state=TaskState.RUNNING)
STARTS = TaskStatus(state=TaskState.STARTING)
STOPPED = TaskStatus(state=TaskState.SHUTDOWN)
PREPARED = TaskStatus(state=TaskState.READY)
UNHEALTHY = TaskStatus(state=TaskState.RUNNING, is_out_of_service=True)
AWAITS_HEALTH = TaskStatus(state=TaskState.STARTING, container_status=ContainerStatus(container_id="c", pid=1))


def local(status: TaskStatus, task_id: str = "other", service: str = "web", desired: str = "running") -> LocalTask:
    return Task(id=task_id, service_id=service, desired_state=TaskState(desired)), status


@pytest.mark.parametrize(
    ("status", "desired", "expected"),
    [
        (TaskStatus(state=TaskState.PREPARING), "ready", True),
        (PREPARED, "ready", True),
        (RUNS, "running", True),
        (STOPPED, "shutdown", True),
        (STARTS, "running", False),
        (TaskStatus(state=TaskState.RUNNING, image_volumes={"/data": "v"}), "running", False),
        (STOPPED, "running", False),
        (UNHEALTHY, "running", False),
        (TaskStatus(state=TaskState.RUNNING, **PAUSED), "running", False),
        (TaskStatus(state=TaskState.FAILED), "running", False),
        (TaskStatus(state=TaskState.REJECTED), "ready", False),
    ],
)
def test_no_withdrawal_and_no_new_name_is_routine(status: TaskStatus, desired: str, expected: bool) -> None:
    assert is_routine(*local(status, desired=desired)) is expected


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        pytest.param([local(STARTS)] * 2 + [local(RUNS)] * 8, True, id="others start"),
        pytest.param([local(PREPARED), *[local(RUNS)] * 4, local(RUNS, desired="shutdown")] * 2, True, id="stop"),
        pytest.param([local(STARTS)] + [local(RUNS)] * 50, False, id="two by two"),
        pytest.param([local(STARTS)] * 9 + [local(RUNS)] * 7, False, id="few serve"),
        pytest.param([local(STARTS), local(UNHEALTHY)] * 9, False, id="all are unhealthy"),
        pytest.param([local(STARTS), local(RUNS, desired="shutdown")] * 9, False, id="all are withdrawn"),
        pytest.param([local(AWAITS_HEALTH), local(RUNS)] * 9, False, id="health checks"),
        pytest.param([local(PREPARED), local(RUNS), local(STOPPED, desired="shutdown")] * 9, False, id="no work"),
    ],
)
def test_a_report_waits_only_while_others_serve_and_more_follow(others: list[LocalTask], expected: bool) -> None:
    assert are_in_burst({"new"}, [local(RUNS, "new"), *others]) is expected


def test_a_small_service_does_not_wait_for_the_burst_of_another() -> None:
    tasks = [local(RUNS, "new"), local(RUNS, "small", service="db"), *[local(STARTS), local(RUNS)] * 9]
    assert not are_in_burst({"small"}, tasks)
    assert not are_in_burst({"new", "small"}, tasks)


@pytest.mark.parametrize("cause", ["timeout", "end of the burst", "failure", "start"])
async def test_the_wait_in_a_burst_ends(cause: str) -> None:
    has_burst = True
    clock, reports = VirtualClock(), StatusReports(lambda _task_ids: has_burst)
    reports.put("a", TaskReport(STARTS))
    reports.acknowledged(reports.batch())
    reports.put("a", TaskReport(RUNS), is_routine=True)
    due = asyncio.create_task(reports.due(clock))
    await clock.advance(BURST_WINDOW_S / 2)
    assert not due.done()
    if cause == "timeout":
        reports.put("b", TaskReport(RUNS), is_routine=True)
        await clock.advance(BURST_WINDOW_S / 2)
    elif cause == "end of the burst":
        has_burst = False
        await clock.advance(BURST_CHECK_S)
    elif cause == "failure":
        reports.put("b", TaskReport(UNHEALTHY))
    else:
        reports.put("b", TaskReport(STARTS))
        reports.put("b", TaskReport(RUNS), is_routine=True)
    await clock.advance(0.01)
    assert due.done()
