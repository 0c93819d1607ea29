"""Finds the projects that an unfinished rollback with data has left stopped, for the status. Pure.

The leader carries such a rollback through. But a step may fail, and a client of the previous release makes the
steps itself.
"""

from collections.abc import Iterator
from datetime import datetime

from pyswarm.common.command_lines import option, stack_or_compose
from pyswarm.common.text import abridged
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
        stopped = [service.spec.name for service in services if service.stopped and service.stopped.at >= began_at]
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
