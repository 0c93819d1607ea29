"""Reads the history of a project, and decides which deployments the history keeps. Pure.

The newest deployment of a project is the *present* one. The history keeps the last ``KEPT_DEPLOYMENTS``
deployments, and the *protected* ones however old they are:

- the present deployment,
- the last healthy deployment before the present one,
- the target of a rollback that is not healthy yet, and
- the target of a rollback of only the code, as a rollback of the data may follow.

A deployment in the history holds on to the backups that were taken when the next deployment began. The images of
protected deployments stay on the hosts even when disk space is low.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile

from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.manager.consensus.state import View

KEPT_DEPLOYMENTS = 5


def history_of(view: View, project: str) -> list[Deployment]:
    """Returns the project's deployments, the oldest first."""
    found = (deployment for deployment in view.deployments.named(project) if deployment.spec.name == project)
    return sorted(found, key=lambda deployment: deployment.number)


def histories(view: View) -> Iterator[list[Deployment]]:
    """Yields the history of each project that has one."""
    for project in sorted({deployment.spec.name for deployment in view.deployments.values()}):
        yield history_of(view, project)


def last_healthy(history: Sequence[Deployment]) -> Deployment | None:
    """Returns the last healthy deployment before the present one, or None if there is none."""
    return next((earlier for earlier in reversed(history[:-1]) if earlier.state is DeploymentState.HEALTHY), None)


def is_half_done(deployment: Deployment) -> bool:
    """Returns whether the deployment's client has not made all its changes: the client is still at work, was
    interrupted, or has met an error.
    """
    return deployment.state in (DeploymentState.APPLYING, DeploymentState.INCOMPLETE)


def awaits_client(deployment: Deployment) -> bool:
    """Returns whether the deployment's client still has work to do, so that the leader must not judge the
    deployment.

    That is so while the client applies changes, and for a rollback until the client reports the end. The client of
    a rollback still has to remove the services that were added since the target, and a user who has interrupted
    the rollback will repeat the command.
    """
    is_rolling_back = deployment.state is DeploymentState.STARTING and bool(deployment.note.rollback_to)
    return deployment.state is DeploymentState.APPLYING or (is_rolling_back and bool(deployment.token))


def attempts(history: Sequence[Deployment]) -> list[Deployment]:
    """Returns the unsuccessful rollbacks at the end of the history that have the same target as the present
    deployment, the oldest first.

    The list is empty if the present deployment is no rollback, or has succeeded.
    """

    def is_attempt(deployment: Deployment) -> bool:
        has_ended = deployment.state in (DeploymentState.STARTING, DeploymentState.HEALTHY) and not awaits_client(
            deployment
        )
        return not has_ended and deployment.note.rollback_to == history[-1].note.rollback_to > 0

    return list(takewhile(is_attempt, reversed(history)))[::-1]


def rollback_target(history: Sequence[Deployment]) -> Deployment | None:
    """Returns the deployment to which a rollback without a number leads, or None if there is none.

    That is the last healthy deployment before the present one. But an unsuccessful rollback to a healthy
    deployment is repeated, because the last healthy deployment may be the very one that the rollback was to undo.
    """
    if attempts(history):
        for deployment in history:
            if deployment.number == history[-1].note.rollback_to and deployment.state is DeploymentState.HEALTHY:
                return deployment
    return last_healthy(history)


def awaiting_data(history: Sequence[Deployment]) -> int:
    """Returns the number of the deployment whose code the project has returned to without its data; 0 if the
    present deployment is no such rollback. That is where a rollback with data and without a number leads: the last
    healthy deployment may be the very one that the user has just undone."""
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
    """Returns the deployments that are kept with their images, however old they are and however low disk space
    is.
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
    """Returns the deployments that are to be deleted: those that are neither among the last ``KEPT_DEPLOYMENTS``
    nor protected.
    """
    kept = {deployment.number for deployment in protected(history)}
    return [deployment for deployment in history[:-KEPT_DEPLOYMENTS] if deployment.number not in kept]


def held_backups(view: View) -> frozenset[str]:
    """Returns the ids of the backups that the deployments of all projects hold on to. A deployment's backups were
    taken when the next deployment began.
    """
    return frozenset(backup_id for deployment in view.deployments.values() for backup_id in deployment.backups)


def recorded_specs(view: View) -> Iterator[ServiceSpec]:
    """Yields the service specs of all recorded deployments of all projects."""
    return (spec for deployment in view.deployments.values() for spec in deployment.spec.services)


def protected_specs(view: View) -> Iterator[ServiceSpec]:
    """Yields the service specs of the protected deployments of all projects, whose images must stay on the
    hosts.
    """
    for history in histories(view):
        for deployment in protected(history):
            yield from deployment.spec.services
