"""Notices tasks that crash in their first minute after an update that only brought new versions of secrets or
configs, so that the service can be rolled back. Pure.

A program often notices a wrong password only at its first request, when the update is complete already. This needs
no timer and no state of its own: a crash is judged when it is reported, from the times stored with the task. So it
does not slow the update, and a new leader continues it.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Final

from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Service, Task, TaskState, timestamp
from pyswarm.manager.resources.fileversions.following import newer_versions
from pyswarm.manager.tasks.orchestrator import actions as act
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, last_change
from pyswarm.manager.tasks.orchestrator.details import ended_unasked
from pyswarm.manager.tasks.orchestrator.plan_context import PlanContext
from pyswarm.manager.tasks.orchestrator.plan_rollback import COMPLETED, UPDATING

WATCH_S: Final = 60.0


def tries_versions(service: Service) -> bool:
    """Returns whether the service's last update only brought newer versions of secrets or configs, and is under
    way or completed. Returns False for a job.
    """
    status = service.update_status
    if service.spec.mode.is_job or (status is not None and status.state not in (UPDATING, COMPLETED)):
        return False
    return bool(newer_versions(service)) and last_change(service) is ChangeKind.ROTATION


def is_watched(service: Service, tasks: Iterable[Task], now: datetime) -> bool:
    """Returns whether the service's last update only brought new versions of secrets or configs, and one of its
    new tasks is serving and still in its first minute of running.

    A crash in that minute can roll the service back. Returns False for a job, and once the update is paused or
    rolled back.
    """
    return tries_versions(service) and any(
        task.is_serving
        and _is_of_update(service, task)
        and task.status.running_since is not None
        and 0 <= (now - task.status.running_since).total_seconds() < WATCH_S
        for task in tasks
    )


def crashed(planning: PlanContext, task: Task) -> bool:
    """Returns whether the task belongs to an update that only brought new versions of secrets or configs, and
    failed by itself within its first minute of running.

    Returns False for a job's task, and once the update is paused or rolled back.
    """
    status = task.status
    if status.state is not TaskState.FAILED or status.was_interrupted or not ended_unasked(task):
        return False
    since, ended = status.running_since, status.ended_at
    if since is None or ended is None:
        return False
    if since < timestamp(planning.leading_since_s) and since <= status.timestamp < ended:
        # The report may have waited for this leader's election, so the node's own time is closer to the truth.
        ended = status.timestamp
    in_time = 0 <= (ended - since).total_seconds() < WATCH_S
    return in_time and tries_versions(planning.service) and _is_of_update(planning.service, task)


def has_new_crash(planning: PlanContext, tasks: Iterable[Task]) -> bool:
    """Returns whether a task of an update that only brought new secret or config versions has crashed in its first
    minute of running (see `crashed`), and the orchestrator has not handled that crash yet.

    Handling a crash also tells the task to stop, so only tasks that were not told to stop count.
    """
    return any(task.is_wanted and crashed(planning, task) for task in tasks)


def _is_of_update(service: Service, task: Task) -> bool:
    """Returns whether the task has the service's current spec, and was created by or during the update to that
    spec.

    A task that is started days later can crash for any reason.
    """
    status = service.update_status
    in_time = status is not None and (status.completed_at is None or task.created_at <= status.completed_at)
    return (in_time or task.reason == act.UPDATE) and without_volumes(task.spec) == versions_of(
        service
    ).newest.template
