"""Finds the services of a deployed project by the names that its file gives them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def deployed_services(client: Client, project: str, names: Sequence[str] = ()) -> dict[str, Service]:
    """Returns the project's services with these ``names``, or all if none is given, by their names without the
    project's prefix.

    Raises CliError if a named service is missing, or the project has no services.
    """
    services = {service["Spec"]["Name"]: service for service in listed(client, "services", project)}
    if not services:
        raise CliError(f"project {project} has no services in the swarm: start it with 'pyswarm compose up'")
    everything = {name.removeprefix(f"{project}_"): services[name] for name in sorted(services)}
    for name in names:
        if service_name(project, name) not in services:
            raise CliError(f"no such service: {name}. Project {project} has {', '.join(everything)}")
    return {name: services[service_name(project, name)] for name in names} or everything
