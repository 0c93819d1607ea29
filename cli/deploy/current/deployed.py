"""Finds the services of a deployed project by the names that its file gives them."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.parsing.typed_command import project_noun, typed_listing, typed_stack
from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def deployed_name(project: str, key: str, present: Container[str]) -> str:
    """Returns the name in the swarm of the service that the user calls ``key``. ``present`` has the names of the
    project's services. A stack's service may also be given by its full name, which ``stack services`` lists.
    """
    name = service_name(project, key)
    is_full_name = key in present or key.startswith(f"{project}_")
    return key if typed_stack() and is_full_name and name not in present else name


def deployed_services(client: Client, project: str, names: Sequence[str] = ()) -> dict[str, Service]:
    """Fetches the project's services, and returns those that ``find_services`` finds among them."""
    services = {service["Spec"]["Name"]: service for service in listed(client, "services", project)}
    return find_services(project, services, names)


def find_services(project: str, services: Mapping[str, Service], names: Sequence[str]) -> dict[str, Service]:
    """Returns those of the project's ``services`` that have these ``names``, or all if none is given, by their
    names without the project's prefix.

    Raises CliError if a named service is missing, or the project has no services.
    """
    noun = project_noun()
    if not services:
        advice = typed_listing() if typed_stack() else "start it with 'pyswarm compose up'"
        raise CliError(f"{noun} {project} has no services in the swarm: {advice}")
    everything = {name.removeprefix(f"{project}_"): services[name] for name in sorted(services)}
    for name in names:
        if deployed_name(project, name, services) not in services:
            raise CliError(f"no such service: {name}. {noun.capitalize()} {project} has {', '.join(everything)}")
    return {name: services[deployed_name(project, name, services)] for name in names} or everything
