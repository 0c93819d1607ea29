"""Finds the projects that an unfinished rollback with data has left stopped, for the status. Pure.

The leader carries such a rollback through. But a step may fail, and a client of the previous release makes the
steps itself.
"""

from collections.abc import Iterator
from datetime import datetime

from pyswarm.common.command_lines import option, stack_or_compose
from pyswarm.common.text import abridged
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.history import attempts, histories, is_half_done, is_of_project
from pyswarm.manager.tasks.deployments.observed import is_locked
from pyswarm.manager.volume_data.projects import data, restore, rollback


def unfinished_rollbacks(view: View, now: datetime) -> Iterator[Problem]:
    """Yields an error for each project whose services a rollback has stopped, and nothing is going to start."""
    for history in histories(view):
        present, project = history[-1], history[-1].spec.name
        if not (present.note.with_data and is_half_done(present)) or is_locked(view, project, now):
            continue
        if rollback.under_way(view, project) or restore.running_for(view, project):
            continue
        began_at, number = attempts(history)[0].created_at, present.note.rollback_to
        services = (service for service in data.services_of(view, project) if not service.spec.mode.is_job)
        ended_at = _last_work_at(view, present)
        stopped = [s.spec.name for s in services if s.stopped and began_at <= s.stopped.at <= ended_at]
        if not stopped:
            continue
        arguments, is_stack = (option("--data"), str(number)), not is_of_project(history)
        yield Problem(
            severity=Severity.ERROR,
            kind="swarm",
            subject_id="rollback",
            aspect=project,
            name=project,
            title=f"The rollback of {project} has left its services stopped",
            cause=f"The rollback to deployment {number} has stopped {abridged(stopped)} to restore the data, and "
            "has failed or was interrupted. 'pyswarm operation ls' shows any error.",
            remedy="Repeat the rollback. A deployment would run its code on the data that was restored.",
            commands=(stack_or_compose(project, "rollback", *arguments, is_stack=is_stack),),
        )


def _last_work_at(view: View, present: Deployment) -> datetime:
    """Returns the latest known time at which the rollback was at work. A later stop of a service is a user's.

    Operations are deleted after a day, so the history and the volumes' last replacements count too.
    """
    project = present.spec.name
    restores = (op for op in view.operations.values() if (op.spec.kind, op.spec.name) == (restore.KIND, project))
    swaps = filter(None, (volume.replacement for volume in data.volumes_of(view, project)))
    return max([present.updated_at, *(op.updated_at for op in restores), *(swap.at for swap in swaps)])
