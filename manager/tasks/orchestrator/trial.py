"""Decides whether a service's current spec is still monitored for failures. Pure.

A spec is on trial from the update that introduces it until its tasks are known to run, which is when the update is
complete. An update that finds no task to replace has no status, for example at 0 replicas. Then the trial ends
once a task with this spec has run for the monitor period.

While a spec is on trial, a rollback leads to the spec before it, however often the service is scaled or updated by
force.
"""

from collections.abc import Callable, Iterable
from datetime import datetime

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Node, Service, Task
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, last_change
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.plan_rollback import PAUSED, UPDATING, config_of, monitor_s


def is_on_trial(
    service: Service, tasks: Iterable[Task], node_of: Callable[[str], Node | None], now: datetime
) -> bool:
    """Returns whether the service's current spec is still on trial, which means that it has replaced an earlier
    spec and is not yet known to work.

    That is so while its update is under way or paused or, without an update status, until a task with this spec
    has run for the monitor period. ``tasks`` are all stored tasks of the service, because a task that has ended
    may have run for long enough. A job is never on trial, nor is a service without an update status that was only
    scaled or relabelled.
    """
    if service.previous_spec is None or service.spec.mode.is_job:
        return False
    if service.canaries is not None:
        return True
    if service.update_status is not None:
        return service.update_status.state in (UPDATING, PAUSED)
    if last_change(service) <= ChangeKind.SETTINGS:
        return False
    watched_s, newest = monitor_s(config_of(service)), versions_of(service).newest
    return not any(
        _ran_for(task, watched_s, now) and is_clean(newest, task, node_of(task.node_id)) for task in tasks
    )


def _ran_for(task: Task, seconds: float, now: datetime) -> bool:
    since, until = task.status.running_since, task.status.ended_at or now
    return since is not None and (until - since).total_seconds() >= seconds
