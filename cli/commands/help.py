"""The command ``pyswarm help``, which shows the help of any command."""

import click

from pyswarm.cli.parsing.base import LazyGroup, command
from pyswarm.cli.shared.errors import UsageError


@command("help", "pyswarm help service create")
@click.argument("words", metavar="[COMMAND...]", nargs=-1)
def show_help(words: tuple[str, ...]) -> None:
    """Show help for a command."""
    shown = click.get_current_context().find_root()
    for word in words:
        group = shown.command
        found = group.get_command(shown, word) if isinstance(group, click.Group) else None
        if found is None:
            text = f"'{' '.join(words)}' is not a command of pyswarm"
            suggestion = group.suggestion(shown, word) if isinstance(group, LazyGroup) else ""
            raise UsageError(f"{text}.{suggestion}" if suggestion else text)
        shown = click.Context(found, info_name=word, parent=shown)
    click.echo(shown.get_help())
