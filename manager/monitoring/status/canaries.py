"""Makes a notice for each update that awaits promotion. The wait is wanted, so it is no problem. Pure."""

from pyswarm.common.command_lines import stack_or_compose
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.canaries import awaiting_text, promote_command, rollback_command
from pyswarm.common.types import Service
from pyswarm.common.types.status import CanaryNotice
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.history import history_of, is_of_project, rollback_target


def canary_notices(view: View) -> tuple[CanaryNotice, ...]:
    """Returns the notices, sorted by the names of the services."""
    notices = []
    for service in view.services.values():
        if service.awaits_promotion and service.canaries is not None and service.update_status is not None:
            name = service.spec.name
            notice = CanaryNotice(
                service=name,
                title=f"The update of {name} waits: {awaiting_text(len(service.canaries.slots))}",
                since=service.update_status.started_at or service.updated_at,
                commands=(
                    _stack_command(view, service, "promote") or promote_command(name),
                    undo_command(view, service),
                ),
            )
            notices.append(notice)
    return tuple(sorted(notices, key=lambda notice: notice.service))


def undo_command(view: View, service: Service) -> str:
    """Returns the command that undoes the service's unfinished update."""
    return _stack_command(view, service, "rollback") or rollback_command(service.spec.name)


def _stack_command(view: View, service: Service, verb: str) -> str:
    """Returns a command for the stack or project of a service with canaries, as the rollback of one service would
    leave the others on the rejected release. Returns "" if there is no deployment to return to.
    """
    stack = service.spec.labels.get(STACK_LABEL, "")
    history = history_of(view, stack) if stack and service.canaries is not None else []
    return stack_or_compose(stack, verb, is_stack=not is_of_project(history)) if rollback_target(history) else ""
