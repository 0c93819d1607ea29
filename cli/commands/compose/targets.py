"""Selects the deployed services that a command such as ``stop`` acts on."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_if_any, project_name
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.parsing.typed_command import typed_stack
from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service

services_argument = click.argument("services", metavar="[SERVICE...]", nargs=-1)
timeout_option = click.option(
    "-t", "--timeout", type=click.IntRange(0), metavar="SECONDS", help="Time to end [stop_grace_period]"
)


class SelectedServices(NamedTuple):
    """The deployed services that a ``compose`` command acts on. ``snapshot`` has all services and tasks of their
    project at one moment.

    ``names`` are the services' names in the swarm, such as ``shop_web``. ``missing`` are the selected services
    that are not deployed, by their names in the Compose files. ``files`` is the loaded project, or None if only a
    project's name was given.
    """

    project: str
    snapshot: ProjectSnapshot
    names: list[str]
    missing: list[str]
    files: Project | None

    @property
    def services(self) -> list[Service]:
        """The API's objects of the selected services, as they were when the selection was made."""
        return [self.snapshot.services[name] for name in self.names]

    def key_of(self, service: Service) -> str:
        """Returns the name that a deployed service has in the Compose files."""
        name = service["Spec"]["Name"]
        keys = self.files.all_services if self.files is not None else ()
        found = (key for key in keys if service_name(self.project, key) == name)
        return next(found, name.removeprefix(f"{self.project}_"))


def targets(
    client: Client, keys: Sequence[str], *, orphans: bool = False, one_offs: bool = False
) -> SelectedServices:
    """Returns the deployed services that the Compose files call ``keys``. Without keys, returns the services that
    have no profile or an active one, or all of the project's services if ``orphans`` is set or the project is used
    without its files.

    The temporary services that ``compose run`` has made of the selected services are included only with
    ``one_offs``. Raises CliError, for example if a Compose command names a stack that ``compose up`` did not
    make, if a stack has no services, or if a key names no known service.
    """
    # Imported here, so that `--help` does not need the translation.
    from pyswarm.cli.deploy.current.ownership import is_foreign
    from pyswarm.common.docker.labels import ONE_OFF_LABEL

    files = project_if_any(keys)
    project = project_name() if files is None else files.name
    snapshot = take_snapshot(client, project)
    if typed_stack():
        from pyswarm.cli.deploy.current.deployed import find_services

        found = find_services(project, snapshot.services, keys)
        selected = {service["Spec"]["Name"]: key for key, service in found.items()}
    elif is_foreign(snapshot.services):
        raise CliError(f"the stack {project} was not made by 'compose up': use 'pyswarm stack' and 'service'")
    else:
        selected = {service_name(project, key): key for key in keys or (files.model["services"] if files else ())}
    run_of = {name: service["Spec"]["Labels"].get(ONE_OFF_LABEL) for name, service in snapshot.services.items()}
    missing = [key for name, key in selected.items() if name not in snapshot.services]
    if missing and files is None:
        raise CliError(f"no such service: {missing[0]}")
    everything = not keys and (orphans or files is None)
    names = []
    for name, origin in sorted(run_of.items()):
        if origin and not one_offs:
            continue
        # A job of ``compose run`` is selected with the service that it was made of.
        selected_as = service_name(project, origin) if origin else name
        if everything or selected_as in selected:
            names.append(name)
    return SelectedServices(project, snapshot, names, missing, files)
