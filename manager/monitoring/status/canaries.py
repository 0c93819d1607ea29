"""Makes a notice for each update that awaits promotion, with the requests of each version. The wait is wanted, so
it is no problem. Pure.
"""

from typing import Literal

from pyswarm.common.command_lines import stack_or_compose
from pyswarm.common.docker.labels import DOMAIN_ERRORS_LABEL, STACK_LABEL
from pyswarm.common.domains.labels import ignores_errors
from pyswarm.common.services.canaries import (
    awaiting_text,
    promote_after_ns,
    promote_command,
    promotion_text,
    rollback_command,
)
from pyswarm.common.services.service_versions import is_canary
from pyswarm.common.types import Service
from pyswarm.common.types.status import CanaryNotice, CanaryTraffic, VersionRequests
from pyswarm.common.types.usage import ServedRequests
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.tasks import routed_domains, serving_tasks
from pyswarm.manager.tasks.deployments.history import history_of, is_of_project, rollback_target
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison, ComparisonOf


def canary_notices(view: View, comparison_of: ComparisonOf) -> tuple[CanaryNotice, ...]:
    """Returns the notices, sorted by the names of the services."""
    notices = []
    for service in view.services.values():
        if service.awaits_promotion and service.canaries is not None and service.update_status is not None:
            name, wait = service.spec.name, awaiting_text(len(service.canaries.slots))
            if service.has_worse_canaries:
                wait += f", although {service.update_status.facts.reason}"
            elif after_ns := promote_after_ns(service.spec.labels):
                wait += f", {promotion_text(after_ns)}"
            notice = CanaryNotice(
                service=name,
                title=f"The update of {name} waits: {wait}",
                since=service.update_status.started_at or service.updated_at,
                commands=(
                    _stack_command(view, service, "promote") or promote_command(name),
                    undo_command(view, service),
                ),
                traffic=canary_traffic(view, service, comparison_of(service)),
            )
            notices.append(notice)
    return tuple(sorted(notices, key=lambda notice: notice.service))


def canary_traffic(view: View, service: Service, comparison: Comparison | None) -> CanaryTraffic:
    """Returns the figures of the two versions of a service with canaries, or says why there are none."""
    if not routed_domains(service):
        return CanaryTraffic(note="Requests are not counted, because the service has no domain")
    if comparison is None:
        return CanaryTraffic(note="The requests are not known yet")
    note = ""
    if ignores_errors(service.spec):
        note = f"Errors fail no canary, because the service has the label {DOMAIN_ERRORS_LABEL}=ignore"
    elif all(is_canary(service, task.slot_key) for task in serving_tasks(view, service)):
        note = "Errors fail no canary, because there is no stable replica to compare it with"
    versions = _figures("canary", comparison.canary), _figures("stable", comparison.stable)
    return CanaryTraffic(versions=versions, note=note)


def _figures(version: Literal["canary", "stable"], served: ServedRequests) -> VersionRequests:
    share = served.errors / max(served.total, 1)
    return VersionRequests(
        version=version, requests=served.total, errors=served.errors, error_share=share, p95_ms=served.p95_ms
    )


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
