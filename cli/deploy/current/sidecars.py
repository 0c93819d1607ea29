"""Sidecars among deployed services, and their owners. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def owners(services: Mapping[str, Service]) -> set[str]:
    """The names of the services that have a sidecar other than a job."""
    return {_owner_of(each) for each in services.values() if not is_job(mode_of(each["Spec"]))} - {""}


def why_blocked(service: Service, services: Mapping[str, Service], starting: Collection[str] = ()) -> str:
    """Why a sidecar cannot start before the user acts; empty if it can. ``starting`` are about to be started."""
    owner = _owner_of(service)
    if not owner or owner in starting or (owner in services and not is_stopped(services[owner])):
        return ""
    state = "is stopped" if owner in services else "was removed"
    command = quoted_command(typed_compose(), "start" if owner in services else "up")
    return f"{owner}, whose network it uses, {state}: run {command}"


def _owner_of(service: Service) -> str:
    return service["Spec"]["TaskTemplate"].get("Pyswarm", {}).get("NetworkService", "")
