"""When managers are told about a task: at once if others wait for it, and of passing states only if they last."""

import asyncio

import msgspec
import pytest
from support.virtual_clock import VirtualClock

from pyswarm.agent.tasks.reports import (
    BATCH_WINDOW_S,
    PASSING_WINDOW_S,
    URGENT_WINDOW_S,
    StatusReports,
    TaskReport,
)
from pyswarm.common.security.tls import MAX_REQUEST_BYTES
from pyswarm.common.types import TaskState, TaskStatus


def report(state: TaskState) -> TaskReport:
    return TaskReport(TaskStatus(state=state))


@pytest.mark.parametrize(
    ("state", "window_s"),
    [
        (TaskState.PREPARING, PASSING_WINDOW_S),
        (TaskState.READY, BATCH_WINDOW_S),
        (TaskState.RUNNING, URGENT_WINDOW_S),
        (TaskState.FAILED, URGENT_WINDOW_S),
    ],
)
async def test_a_status_report_is_delayed_as_long_as_its_state_allows(state: TaskState, window_s: float) -> None:
    clock, reports = VirtualClock(), StatusReports()
    due = asyncio.create_task(reports.due(clock))
    await clock.advance(10)
    reports.put("t", report(state))
    await clock.advance(window_s * 0.9)
    assert not due.done()
    await clock.advance(window_s * 0.2)
    assert due.done()


async def test_an_urgent_report_is_sent_together_with_those_that_wait() -> None:
    clock, reports = VirtualClock(), StatusReports()
    due = asyncio.create_task(reports.due(clock))
    reports.put("a", report(TaskState.PREPARING))
    reports.put("b", report(TaskState.STARTING))
    await clock.advance(PASSING_WINDOW_S / 2)
    assert not due.done()
    reports.put("b", report(TaskState.RUNNING))
    await clock.advance(URGENT_WINDOW_S)
    assert due.done()
    assert [(task, sent.status.state) for task, sent in reports.batch()] == [
        ("a", TaskState.PREPARING),
        ("b", TaskState.RUNNING),
    ]


def test_reports_are_split_below_what_a_manager_takes() -> None:
    reports = StatusReports()
    for number in range(200):
        reports.put(f"t{number:03}", TaskReport(TaskStatus(state=TaskState.FAILED, err="x" * 50_000)))
    sent = 0
    while batch := reports.batch():
        assert 0 < sum(len(msgspec.msgpack.encode(report.status)) for _, report in batch) <= MAX_REQUEST_BYTES // 2
        sent += len(batch)
        reports.acknowledged(batch)
    assert sent == 200


def test_a_refused_report_is_kept_until_the_status_changes() -> None:
    reports = StatusReports()
    old, new = TaskReport(TaskStatus(state=TaskState.RUNNING)), TaskReport(TaskStatus(state=TaskState.FAILED))
    reports.put("t", old)
    reports.refused("t", old)
    assert reports.batch() == []
    reports.again()
    assert reports.batch() == [("t", old)]
    reports.refused("t", old)
    reports.put("t", new)
    reports.again()
    assert reports.batch() == [("t", new)]
    reports.refused("t", new)
    reports.forget("t")
    reports.again()
    assert reports.batch() == []
