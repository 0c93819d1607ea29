"""Relates deployed sidecars to their owners. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.parsing.typed_command import typed_compose, typed_stack
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def owners(services: Mapping[str, Service]) -> set[str]:
    """Returns the names of the services whose network namespace another service uses. A use by a job does not
    count.
    """
    return {owner_of(service) for service in services.values() if not is_job(mode_of(service["Spec"]))} - {""}


def why_blocked(service: Service, services: Mapping[str, Service], starting: Collection[str] = ()) -> str:
    """Returns why a service cannot start because the service whose network namespace it uses is stopped or
    removed, with the command that helps. Returns an empty text if there is no such obstacle. The services in
    ``starting`` are about to be started, and do not block.
    """
    owner = owner_of(service)
    if not owner or owner in starting or (owner in services and not is_stopped(services[owner])):
        return ""
    state = "is stopped" if owner in services else "was removed"
    command = quoted_command(typed_compose(), "start" if owner in services else "up")
    if typed_stack() and owner in services:
        command = quoted_command("pyswarm stack start", typed_stack())
    return f"{owner}, whose network it uses, {state}: run {command}"


def owner_of(service: Service) -> str:
    """Returns the name of the service whose network namespace this service uses; empty if there is none."""
    return service["Spec"]["TaskTemplate"].get("Pyswarm", {}).get("NetworkService", "")
