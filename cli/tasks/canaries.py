"""Reads a service's canaries from the API's JSON, and tells the user how to go on while they await promotion."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.parsing.typed_command import project_command, typed_stack
from pyswarm.common.causes import UpdateCause
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.services.canaries import awaiting_text, promote_command, rollback_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def has_canaries(service: Service) -> bool:
    """Returns whether the service's update is not promoted yet. Its canaries may be starting, or have failed."""
    return "Canaries" in service.get("Pyswarm", {})


def awaits_promotion(service: Service) -> bool:
    """Returns whether the service's canaries have started, and its update waits for a user."""
    return update_facts(service.get("UpdateStatus") or {}).cause is UpdateCause.AWAITS_PROMOTION


def canary_slots(service: Service) -> list[str]:
    """Returns the numbers of the replicas that are canaries, or for a global service the IDs of their nodes."""
    return service["Pyswarm"]["Canaries"]["Slots"] if has_canaries(service) else []


def wait_text(service: Service) -> str:
    """Returns a text such as ``1 canary awaits promotion``."""
    return awaiting_text(len(canary_slots(service)))


def service_advice(name: str) -> list[str]:
    """Returns the lines that name the two commands which end the wait of a service."""
    return [f"To update the other replicas: {promote_command(name)}", f"To go back: {rollback_command(name)}"]


def project_advice(project: str, services: Iterable[Service]) -> list[str]:
    """Returns the lines that name the project's waiting services and the two commands which end their wait, or no
    lines if no service waits.
    """
    waiting = {service["Spec"]["Name"]: wait_text(service) for service in services if awaits_promotion(service)}
    if not waiting:
        return []
    promote = command_line("pyswarm compose", option("-p", project), "promote")
    if typed_stack():
        promote = " && ".join(map(promote_command, sorted(waiting)))
    return [
        *(f"{name}: {text}" for name, text in sorted(waiting.items())),
        f"To update the other replicas: {promote}",
        f"To go back: {project_command(project, 'rollback')}",
    ]
