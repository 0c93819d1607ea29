"""Reads a service's canaries from the API's JSON, and tells the user how to go on while they await promotion."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.parsing.typed_command import project_command, typed_stack
from pyswarm.cli.shared.messages import add_advice, advise
from pyswarm.common.causes import UpdateCause
from pyswarm.common.services.canaries import awaiting_text, promote_command, rollback_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def has_canaries(service: Service) -> bool:
    """Returns whether the service's update is not promoted yet. Its canaries may be starting, or have failed."""
    return "Canaries" in service.get("Pyswarm", {})


def awaits_promotion(service: Service) -> bool:
    """Returns whether the service's canaries have started, and its update waits for a user."""
    return update_facts(service.get("UpdateStatus") or {}).cause is UpdateCause.AWAITS_PROMOTION


def has_worse_canaries(service: Service) -> bool:
    """Returns whether the service's update is paused because its canaries have failed too many requests."""
    cause = update_facts(service.get("UpdateStatus") or {}).cause
    return has_canaries(service) and cause is UpdateCause.WORSE_CANARIES


def traffic_lines(traffic: Any) -> list[str]:
    """Returns a line with the requests of each version of a service with canaries, and a line with any note."""
    lines = []
    for counts in traffic["Versions"]:
        text = f"{counts['Requests']} {'request' if counts['Requests'] == 1 else 'requests'}"
        if counts["Requests"]:
            text += f", {counts['Errors']} with 5xx ({100 * counts['ErrorShare']:.1f} %)"
        if counts["P95Ms"] is not None:
            text += f", p95 {counts['P95Ms']} ms"
        lines.append(f"{counts['Version'].capitalize()}: {text}")
    return [*lines, traffic["Note"]] if traffic["Note"] else lines


def canary_slots(service: Service) -> list[str]:
    """Returns the numbers of the replicas that are canaries, or for a global service the IDs of their nodes."""
    return service["Pyswarm"]["Canaries"]["Slots"] if has_canaries(service) else []


def wait_text(service: Service) -> str:
    """Returns a text such as ``1 canary awaits promotion``."""
    return awaiting_text(len(canary_slots(service)))


def advise_on_canaries(service_name: str) -> None:
    """Has the running command end with the two commands that end the wait of a service.

    The deployment of a stack names the stack's commands, because the rollback of one service would leave the
    stack's other services on the rejected release.
    """
    if stack := typed_stack():
        advise(*_project_choices(stack))
    else:
        add_advice(*_choices(promote_command(service_name), rollback_command(service_name)))


def project_advice(project: str, services: Iterable[Service]) -> list[str]:
    """Returns the lines that name the project's waiting services and the two commands which end their wait, or no
    lines if no service waits.
    """
    waiting = {service["Spec"]["Name"]: wait_text(service) for service in services if awaits_promotion(service)}
    if not waiting:
        return []
    return [*(f"{name}: {text}" for name, text in sorted(waiting.items())), *_project_choices(project)]


def _project_choices(project: str) -> list[str]:
    return _choices(project_command(project, "promote"), project_command(project, "rollback"))


def _choices(promote: str, rollback: str) -> list[str]:
    return [f"To update the other replicas: {promote}", f"To go back: {rollback}"]
