"""Which deployments of a project stay, and what they hold on to. Pure."""

from collections.abc import Iterator, Sequence
from itertools import takewhile

from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.manager.consensus.state import View

KEPT_DEPLOYMENTS = 5


def history_of(view: View, project: str) -> list[Deployment]:
    """The project's deployments, the oldest first."""
    found = (each for each in view.deployments.named(project) if each.spec.name == project)
    return sorted(found, key=lambda each: each.number)


def histories(view: View) -> Iterator[list[Deployment]]:
    """The history of each project that has one."""
    for project in sorted({each.spec.name for each in view.deployments.values()}):
        yield history_of(view, project)


def last_healthy(history: Sequence[Deployment]) -> Deployment | None:
    """The last healthy deployment before the present one."""
    return next((each for each in reversed(history[:-1]) if each.state is DeploymentState.HEALTHY), None)


def is_half_done(deployment: Deployment) -> bool:
    """Whether its client has not made all changes."""
    return deployment.state in (DeploymentState.APPLYING, DeploymentState.INCOMPLETE)


def awaits_client(deployment: Deployment) -> bool:
    """Whether its client is not done. That of a rollback still has to remove the services that were added since,
    and a user who has interrupted it will repeat the command."""
    is_rolling_back = deployment.state is DeploymentState.STARTING and bool(deployment.note.rollback_to)
    return deployment.state is DeploymentState.APPLYING or (is_rolling_back and bool(deployment.token))


def attempts(history: Sequence[Deployment]) -> list[Deployment]:
    """The last deployments, as far as they are rollbacks to one number that have not succeeded."""

    def is_attempt(each: Deployment) -> bool:
        has_ended = each.state in (DeploymentState.STARTING, DeploymentState.HEALTHY) and not awaits_client(each)
        return not has_ended and each.note.rollback_to == history[-1].note.rollback_to > 0

    return list(takewhile(is_attempt, reversed(history)))[::-1]


def rollback_target(history: Sequence[Deployment]) -> Deployment | None:
    """Where a rollback without a number leads. One that has not succeeded is repeated: the last healthy deployment
    may be the very one that it was to undo."""
    if attempts(history):
        for each in history:
            if each.number == history[-1].note.rollback_to and each.state is DeploymentState.HEALTHY:
                return each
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
    """The deployments that stay with their images, however old they are and however low space is."""
    numbers = {each.number for each in (last_healthy(history), *history[-1:]) if each is not None}
    if history and history[-1].state is not DeploymentState.HEALTHY:
        numbers.add(history[-1].note.rollback_to)
    numbers.add(awaiting_data(history))
    return [each for each in history if each.number in numbers]


def expired(history: Sequence[Deployment]) -> list[Deployment]:
    """The deployments that the history no longer keeps."""
    kept = {each.number for each in protected(history)}
    return [each for each in history[:-KEPT_DEPLOYMENTS] if each.number not in kept]


def held_backups(view: View) -> frozenset[str]:
    """The ids of the backups that were taken on leaving a deployment that is still in its history."""
    return frozenset(backup_id for each in view.deployments.values() for backup_id in each.backups)


def recorded_specs(view: View) -> Iterator[ServiceSpec]:
    """The services of all deployments."""
    return (spec for each in view.deployments.values() for spec in each.spec.services)


def protected_specs(view: View) -> Iterator[ServiceSpec]:
    """The services of the protected deployments."""
    return (spec for history in histories(view) for each in protected(history) for spec in each.spec.services)
