"""Computes the status of a scheduled job when it is created, updated, started, or due. Pure.

A run is one iteration of the job. The change that begins a run also stores the time of the next run, so a later
leader never begins the same run again.
"""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.services.schedules import read_schedule
from pyswarm.common.types import JobStatus, Service, ServiceSpec, Version
from pyswarm.common.types.service import ScheduleStatus


def next_run_of(spec: ServiceSpec, now: datetime) -> datetime | None:
    """Returns the first time after ``now`` at which the job is scheduled, or None if it has no schedule."""
    schedule = read_schedule(spec.labels)
    return schedule.next_after(now) if schedule is not None else None


def first_status(spec: ServiceSpec, now: datetime) -> JobStatus:
    """Returns the status of a new job: it waits for its first scheduled time, or runs at once without a
    schedule.
    """
    next_run = next_run_of(spec, now)
    return JobStatus(last_execution=now) if next_run is None else JobStatus(schedule=ScheduleStatus(next_run))


def next_iteration(status: JobStatus, now: datetime, schedule: ScheduleStatus | None = None) -> JobStatus:
    """Returns a job service's status for its next run: the run's number (``job_iteration``) is one higher, ``now``
    is the time of the last execution, and ``schedule`` is the new state of its schedule.
    """
    return JobStatus(Version(index=status.job_iteration.index + 1), now, schedule)


def updated_status(service: Service, spec: ServiceSpec, now: datetime, *, is_forced: bool) -> JobStatus | None:
    """Returns a job's status after an update to ``spec``, or None if neither the old nor the new spec has a
    schedule.

    Only a forced update begins a run, even if it removes the schedule. A job that gets its first schedule finishes
    its current run.
    """
    status, next_run = service.job_status or JobStatus(), next_run_of(spec, now)
    present = status.schedule
    if next_run is None and (present is None or present.next_run is None):
        return None
    is_stopped = service.stopped is not None
    if present is not None and not is_stopped and read_schedule(spec.labels) == read_schedule(service.spec.labels):
        next_run = present.next_run
    if is_forced:
        # This run makes up for one that is overdue.
        next_run = next_run_of(spec, now) if next_run is not None and next_run <= now else next_run
        return next_iteration(status, now, ScheduleStatus(next_run, is_running=True))
    is_running = not is_stopped and (present is None or present.is_running)
    return replace(status, schedule=ScheduleStatus(next_run, is_running))


def resumed(service: Service, now: datetime) -> Service:
    """Returns a stopped scheduled job with its next run set to the first scheduled time after ``now``.

    Call it when the job is started again. Runs that the stop interrupted or skipped are not made up. Any other
    service is returned unchanged.
    """
    if service.job_status is None or service.schedule is None or service.stopped is None:
        return service
    schedule = ScheduleStatus(next_run_of(service.spec, now))
    return replace(service, job_status=replace(service.job_status, schedule=schedule))


def not_started(service: Service, present: Service | None, now: datetime) -> Service:
    """Returns a newly created or updated service, changed so that the new spec does not start a stopped service or
    run a job.

    ``present`` is the service before the update, or None if it is new. A stopped service stays stopped, and a job
    runs only once it is due or updated again. An unfinished run ends, unless the job had a schedule and still has
    one.
    """
    if present is not None and present.stopped is not None:
        service = replace(service, stopped=present.stopped)
    next_run = next_run_of(service.spec, now)
    if service.job_status is None or (next_run is not None and (present is None or present.schedule is not None)):
        return service
    former = present.job_status if present is not None and present.job_status is not None else JobStatus()
    return replace(service, job_status=next_iteration(former, former.last_execution, ScheduleStatus(next_run)))
