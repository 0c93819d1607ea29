"""The command ``pyswarm compose version``, which prints this client's version."""

import click

from pyswarm.cli.commands.compose.group import VERSION_LINE
from pyswarm.cli.parsing.base import command
from pyswarm.cli.shared.output import emit
from pyswarm.common.version import VERSION


@command("version", "pyswarm compose version --short")
@click.option("-f", "--format", "form", type=click.Choice(["pretty", "json"]), help="Format the output [pretty]")
@click.option("--short", is_flag=True, help="Show only the version number")
def version(form: str | None, short: bool) -> None:
    """Show the version of this client. 'pyswarm version' also shows the daemon's."""
    if short:
        emit(VERSION)
    elif form == "json":
        emit(f'{{"version":"v{VERSION}"}}')
    else:
        emit(VERSION_LINE)
