"""Completes services by the names that a project's files give them."""

from collections.abc import Iterable, Iterator
from copy import copy
from typing import TYPE_CHECKING

import click

from pyswarm.cli.parsing.completion import ObjectNameType, kind_of

if TYPE_CHECKING:
    from pyswarm.cli.api.client import Client

#: The commands that take any service of the files. The others need a deployed service.
_FROM_FILES = ("build", "config", "diff", "pull", "run", "up")


def with_service_keys(params: Iterable[click.Parameter]) -> Iterator[click.Parameter]:
    """Yields a command's parameters. Those that take services complete them without the project's prefix."""
    for param in map(copy, params):
        if kind_of(param) == "SERVICE":
            param.type = ObjectNameType(_service_keys)
        yield param


def _service_keys(client: "Client") -> list[str]:
    """Returns the services that the command being completed takes. Raises CliError."""
    # Imported here, as only shells need it.
    from pyswarm.cli.commands.compose.project import current_project
    from pyswarm.cli.commands.compose.targets import targets

    ctx = click.get_current_context()
    if ctx.parent is not None and "-" in ctx.parent.params.get("files", ()):
        return []  # Reading the file would take the user's keystrokes.
    if ctx.command.name in _FROM_FILES:
        return list(current_project().all_services)
    deployed = targets(client, ())
    return [deployed.key_of(service) for service in deployed.services]
