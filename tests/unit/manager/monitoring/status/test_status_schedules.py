"""What the status says about scheduled jobs."""

import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.status_world import ago, failed, running, service, status_of, task, titles

from pyswarm.common.docker.labels import SCHEDULE_LABEL
from pyswarm.common.types import JobStatus, Service, TaskState, TaskStatus, Version
from pyswarm.common.types.service import ReplicatedJob, ScheduleStatus, ServiceMode
from pyswarm.manager.tasks.orchestrator.actions import not_restarted


def in_second_run(schedule: str, overdue_s: float) -> Service:
    job = service("dump")
    spec = replace(job.spec, labels={SCHEDULE_LABEL: schedule}, mode=ServiceMode(replicated_job=ReplicatedJob()))
    status = JobStatus(Version(index=2), ago(600), ScheduleStatus(ago(overdue_s), is_running=True))
    return replace(job, spec=spec, job_status=status)


def test_a_failed_run_is_reported_until_the_next_one_completes() -> None:
    job = in_second_run("@hourly", -60)
    first = replace(failed(job, age_s=900), job_iteration=1, **stopped_for(not_restarted("")))
    (problem,) = status_of(job, first, running(job, age_s=600, job_iteration=2)).problems
    assert (problem.severity.value, problem.task_id) == ("error", first.id)
    done = task(job, TaskStatus(state=TaskState.COMPLETE), age_s=600, job_iteration=2)
    assert not status_of(job, first, done).problems


def test_a_failed_attempt_of_a_run_that_completed_is_forgotten() -> None:
    job = in_second_run("@hourly", -60)
    attempt = replace(failed(job, age_s=900), job_iteration=1)
    done = task(job, TaskStatus(state=TaskState.COMPLETE), age_s=800, job_iteration=1)
    assert not status_of(job, attempt, done, running(job, age_s=600, job_iteration=2)).problems


@pytest.mark.parametrize(
    ("schedule", "overdue_s", "is_reported"),
    [("@daily", 0, False), ("0 23 * * *", 3600, True), ("* * * * *", 0, False), ("* * * * *", 60, True)],
)
def test_a_run_that_holds_up_the_next_is_a_warning(schedule: str, overdue_s: int, is_reported: bool) -> None:
    job = in_second_run(schedule, overdue_s)
    status = status_of(job, running(job, job_iteration=2))
    assert status.healthy
    assert [*titles(status)] == ["Job dump is still running when its next run is due"] * is_reported
