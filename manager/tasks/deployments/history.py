"""Which deployments of a project stay, and what they hold on to. Pure."""

from collections.abc import Iterator, Sequence

from pyswarm.common.types import ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.manager.store.state import View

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


def rollback_target(history: Sequence[Deployment]) -> Deployment | None:
    """Where a rollback without a number leads. One that has not succeeded is repeated: the last healthy deployment
    may be the very one that it was to undo."""
    if history and history[-1].state not in (DeploymentState.STARTING, DeploymentState.HEALTHY):
        for each in history:
            if each.number == history[-1].note.rollback_to and each.state is DeploymentState.HEALTHY:
                return each
    return last_healthy(history)


def protected(history: Sequence[Deployment]) -> list[Deployment]:
    """The deployments that stay with their images, however old they are and however low space is."""
    numbers = {each.number for each in (last_healthy(history), *history[-1:]) if each is not None}
    if history and history[-1].state is not DeploymentState.HEALTHY:
        numbers.add(history[-1].note.rollback_to)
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
