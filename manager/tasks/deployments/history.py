"""Reads the history of a Compose project's deployments (runs of ``compose up``, and rollbacks), and decides which
deployments the history keeps. Pure.

The newest deployment of a project is the *present* one. The history keeps the last ``KEPT_DEPLOYMENTS``
deployments, and the *protected* ones however old they are:

- the present deployment,
- the last healthy deployment before the present one,
- the target of the present deployment, if that is a rollback which is not healthy yet, and
- the deployment whose volume data a further rollback may restore, if the present deployment is a rollback that has
  left the data as it is (``awaiting_data``).

Observed deployments (``observed.py``) have no backup, and so never push out the newest deployment that has one.

A deployment in the history keeps the volume backups that were taken when the next deployment began. The leader's
cleanup of replaced images spares the images of protected deployments even when disk space is low.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.manager.consensus.state import View

KEPT_DEPLOYMENTS = 5


def history_of(view: View, project: str) -> list[Deployment]:
    """Returns the recorded deployments of a Compose project, the oldest first."""
    found = (deployment for deployment in view.deployments.named(project) if deployment.spec.name == project)
    return sorted(found, key=lambda deployment: deployment.number)


def histories(view: View) -> Iterator[list[Deployment]]:
    """Yields, for each Compose project that has recorded deployments, the list of these deployments, the oldest
    first.
    """
    for project in sorted({deployment.spec.name for deployment in view.deployments.values()}):
        yield history_of(view, project)


def is_of_project(history: Sequence[Deployment]) -> bool:
    """Returns whether ``compose up`` has made the services that a history has recorded last. Otherwise it is the
    history of a stack.
    """
    recorded = (deployment.spec.services for deployment in reversed(history) if deployment.spec.services)
    return any(PROJECT_LABEL in spec.labels for spec in next(recorded, ()))


def last_healthy(history: Sequence[Deployment]) -> Deployment | None:
    """Returns the last healthy deployment before the newest one in a Compose project's history, or None if there
    is none.
    """
    return next((earlier for earlier in reversed(history[:-1]) if earlier.state is DeploymentState.HEALTHY), None)


def is_settling(deployment: Deployment) -> bool:
    """Returns whether the leader still collects the changes of an observed deployment."""
    return deployment.is_observed and deployment.state is DeploymentState.APPLYING


def is_half_done(deployment: Deployment) -> bool:
    """Returns whether the ``compose`` command that began the deployment has not made all its changes: the command
    is still at work, was interrupted, or has met an error.
    """
    is_unfinished = deployment.state in (DeploymentState.APPLYING, DeploymentState.INCOMPLETE)
    return is_unfinished and not deployment.is_observed


def awaits_client(deployment: Deployment) -> bool:
    """Returns whether the ``compose`` command that began the deployment still has work to do, so that the leader
    must not mark the deployment as healthy or failed.

    That is so while the changes are applied, and for a rollback without data until the command reports the end.
    Such a rollback still has to remove the services that were added since the deployment to which it returns, and
    a user who has interrupted the rollback will repeat the command.
    """
    note = deployment.note
    is_rolling_back = deployment.state is DeploymentState.STARTING and note.rollback_to > 0 and not note.with_data
    return deployment.state is DeploymentState.APPLYING or (is_rolling_back and bool(deployment.token))


def attempts(history: Sequence[Deployment]) -> list[Deployment]:
    """Returns the failed or unfinished rollbacks at the end of a Compose project's history that lead to the same
    deployment as its newest entry does, the oldest first.

    The list is empty if the newest entry is no rollback, is healthy, or is starting and its command has finished.
    But a rollback with data counts as long as no command has seen it succeed, so that a user who repeats an
    interrupted command does not restore the data a second time.
    """

    def is_attempt(deployment: Deployment) -> bool:
        is_applied = deployment.state in (DeploymentState.STARTING, DeploymentState.HEALTHY)
        is_unseen = deployment.note.with_data and bool(deployment.token)
        has_ended = is_applied and not awaits_client(deployment) and not is_unseen
        return not has_ended and deployment.note.rollback_to == history[-1].note.rollback_to > 0

    return list(takewhile(is_attempt, reversed(history)))[::-1]


def rollback_target(history: Sequence[Deployment]) -> Deployment | None:
    """Returns the deployment of a Compose project to which ``compose rollback`` leads if the user gives no
    deployment number, or None if there is none.

    That is the last healthy deployment before the newest one. But an unsuccessful rollback to a healthy deployment
    is repeated, because the last healthy deployment may be the very one that the rollback was to undo.
    """
    if attempts(history):
        for deployment in history:
            if deployment.number == history[-1].note.rollback_to and deployment.state is DeploymentState.HEALTHY:
                return deployment
    return last_healthy(history)


def awaiting_data(history: Sequence[Deployment]) -> int:
    """Returns the number of the deployment to which a Compose project was just rolled back, if the volumes' data
    may still have to follow; otherwise 0.

    That is so if the newest entry of ``history`` is a rollback without data, or a rollback with data that has
    failed or is unfinished. If the target was itself a rollback without data and has no backups, its own target
    counts. ``compose rollback --data`` without a number leads to the result, because the last healthy deployment
    may be the very one that the user has just undone.
    """
    if not history or (history[-1].note.with_data and not attempts(history)):
        return 0
    number = history[-1].note.rollback_to
    # A target that was itself a rollback of the code, and has no backup, stands for its own target.
    for earlier in reversed(history[:-1]):
        if (
            earlier.number == number
            and earlier.note.rollback_to
            and not (earlier.backups or earlier.note.with_data)
        ):
            number = earlier.note.rollback_to
    return number


def protected(history: Sequence[Deployment]) -> list[Deployment]:
    """Returns the deployments of a Compose project that are kept with their images, however old they are and
    however low disk space is.

    Besides the newest deployment, these are the deployments that a rollback may still need, either to return to a
    healthy state or to finish its work.
    """
    if not history:
        return []
    present = history[-1]
    numbers = {present.number, awaiting_data(history)}
    if (healthy := last_healthy(history)) is not None:
        numbers.add(healthy.number)
    if present.state is not DeploymentState.HEALTHY:
        numbers.add(present.note.rollback_to)
    return [deployment for deployment in history if deployment.number in numbers]


def expired(history: Sequence[Deployment]) -> list[Deployment]:
    """Returns the deployments to delete from a Compose project's history: those before the last
    ``KEPT_DEPLOYMENTS``, except the ones that a rollback may still need (``protected``), such as the last healthy
    deployment.
    """
    kept = {deployment.number for deployment in protected(history)}
    backed_up = max((deployment.number for deployment in history if deployment.backups), default=0)
    if sum(later.number > backed_up and not later.is_observed for later in history) < KEPT_DEPLOYMENTS:
        kept.add(backed_up)
    return [deployment for deployment in history[:-KEPT_DEPLOYMENTS] if deployment.number not in kept]


def held_backups(view: View) -> frozenset[str]:
    """Returns the ids of the volume backups that the recorded deployments of all Compose projects keep for a
    rollback of the data. A deployment's backups were taken when the next deployment began.
    """
    return frozenset(backup_id for deployment in view.deployments.values() for backup_id in deployment.backups)


def recorded_specs(view: View) -> Iterator[ServiceSpec]:
    """Yields the service specs of all recorded deployments of all projects."""
    return (spec for deployment in view.deployments.values() for spec in deployment.spec.services)


def protected_specs(view: View) -> Iterator[ServiceSpec]:
    """Yields the service specs of those deployments of all Compose projects whose images must stay on the hosts:
    each project's newest deployment, and the ones to which a rollback is likely to lead (``protected``).
    """
    for history in histories(view):
        for deployment in protected(history):
            yield from deployment.spec.services
