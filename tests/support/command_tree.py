"""Walks all commands of the client."""

from collections.abc import Iterator
from functools import cache

import click

from pyswarm.cli.main import root


@cache
def all_commands() -> dict[str, click.Command]:
    """Returns every command and group by its words after ``pyswarm``, such as ``volume ls``."""
    return dict(_below("", root))


def _below(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield path, command
    if isinstance(command, click.Group):
        ctx = click.Context(command)
        for name in command.list_commands(ctx):
            yield from _below(f"{path} {name}".strip(), command.get_command(ctx, name))


def options_of(path: str) -> dict[str, click.Option]:
    """Returns a command's options by their long names."""
    options = (param for param in all_commands()[path].params if isinstance(param, click.Option))
    return {max(option.opts, key=len): option for option in options}
