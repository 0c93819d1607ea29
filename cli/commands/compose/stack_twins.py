"""Makes the commands of ``pyswarm stack`` that ``pyswarm compose`` declares. They need no files, and take the
stack's name as their first argument.
"""

import re
from functools import partial
from typing import cast

import click

from pyswarm.cli.api.stack_objects import check_stack_name_not_empty
from pyswarm.cli.commands.compose.habits.completion import with_service_keys
from pyswarm.cli.commands.compose.project import ComposeOption
from pyswarm.cli.parsing.base import Command, Function, LazyCommand, command
from pyswarm.cli.parsing.typed_command import STACK_KEY

_GROUP = "pyswarm stack"
_EXAMPLE_START = re.compile(r"^pyswarm compose (?:-p \S+ )?\S+")


def twin_of(entry: LazyCommand) -> click.Command:
    """Returns a command that does for the stack in its first argument what ``entry`` does for a project."""
    original = cast("Command", entry.load())
    left_out = [param for param in original.params if isinstance(param, ComposeOption)]
    params = [
        click.Argument(["stack"], metavar="STACK", callback=_note_stack, expose_value=False),
        *with_service_keys(param for param in original.params if param not in left_out),
    ]
    declare = command(
        original.name or "",
        _example(original, {name for flag in left_out for name in flag.opts}),
        params=params,
        help=(original.help or "").replace("project", "stack"),
        context_settings=original.context_settings,
    )
    return declare(partial(cast("Function", original.callback), **{flag.name or "": False for flag in left_out}))


def _example(original: Command, left_out: set[str]) -> str:
    """Returns the command's example for the stack ``app``, without the lines that have a flag of ``left_out``."""
    lines = []
    for line in original.example.splitlines():
        words = _EXAMPLE_START.sub("", line).split()
        if left_out.isdisjoint(words):
            lines.append(" ".join([_GROUP, original.name or "", *original.with_operand(words, "app")]))
    return "\n".join(dict.fromkeys(lines))


def _note_stack(ctx: click.Context, _param: click.Parameter, stack: str) -> None:
    check_stack_name_not_empty(stack)
    ctx.meta[STACK_KEY] = stack
