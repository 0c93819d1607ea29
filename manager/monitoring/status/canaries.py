"""Makes a notice for each update that awaits promotion. The wait is wanted, so it is no problem. Pure."""

from pyswarm.common.services.canaries import awaiting_text, promote_command, rollback_command
from pyswarm.common.types.status import CanaryNotice
from pyswarm.manager.consensus.state import View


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
                commands=(promote_command(name), rollback_command(name)),
            )
            notices.append(notice)
    return tuple(sorted(notices, key=lambda notice: notice.service))
