"""Completes services by the names that a project's files give them."""

from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from pyswarm.cli.api.client import Client

#: The commands that take any service of the files. The others need a deployed service.
_FROM_FILES = ("build", "config", "diff", "pull", "run", "up")


def service_keys(client: "Client") -> list[str]:
    """Returns the services that the ``compose`` command being completed takes. Raises CliError."""
    # Imported here, as only shells need it.
    from pyswarm.cli.commands.compose.project import current_project
    from pyswarm.cli.commands.compose.targets import targets

    ctx = click.get_current_context()
    if ctx.parent is not None and "-" in ctx.parent.params["files"]:
        return []  # Reading the file would take the user's keystrokes.
    if ctx.command.name in _FROM_FILES:
        return list(current_project().all_services)
    deployed = targets(client, ())
    return [deployed.key_of(service) for service in deployed.services]
