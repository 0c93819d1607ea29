"""Reconstructs the running command line, so that a command which a message suggests acts on the same swarm and
project.
"""

import os
from typing import Any

import click
from click.core import ParameterSource

from pyswarm.common.command_lines import Option, command_line, option, stack_or_compose

#: The options that answer a question of ``compose up``. They are left out because a suggestion adds one of them
#: itself.
_LEFT_OUT = ("keep_data", "start_empty")
#: The key in the context's ``meta`` under which a command of ``pyswarm stack`` notes the name of its stack.
STACK_KEY = "pyswarm.stack"


def typed_command() -> str:
    """Returns the running command line as text, with the options and arguments that the user has typed, except
    ``--keep-data`` and ``--start-empty`` (``_LEFT_OUT``), and flags that were given as ``--flag=false``.
    """
    return command_line("pyswarm", *_arguments_of(click.get_current_context()))


def typed_compose() -> str:
    """Returns the text ``pyswarm compose`` with the options that the user has typed for ``pyswarm`` and for
    ``compose``. It has no options if the running command is not a Compose command.
    """
    context = click.get_current_context(silent=True)
    if context is None or context.parent is None or context.parent.command.name != "compose":
        return "pyswarm compose"
    return command_line("pyswarm", *_arguments_of(context.parent))


def typed_up() -> str:
    """Returns the command line ``pyswarm compose up``, with the options that the user has typed for ``pyswarm``
    and ``compose``, and none for ``up``.
    """
    return command_line(typed_compose(), "up")


def typed_stack() -> str:
    """Returns the name of the stack for which a command of ``pyswarm stack`` runs, or "" for any other command."""
    context = click.get_current_context(silent=True)
    return "" if context is None else str(context.meta.get(STACK_KEY, ""))


def project_noun() -> str:
    """Returns what the running command calls its group of services: ``stack`` or ``project``."""
    return "stack" if typed_stack() else "project"


def typed_group() -> str:
    """Returns the group of the running command: ``stack`` or ``compose``."""
    return "stack" if typed_stack() else "compose"


def typed_listing() -> str:
    """Returns the advice for a name that belongs to no stack or project."""
    return "'pyswarm stack ls' lists the stacks" if typed_stack() else "'pyswarm compose ls' lists the projects"


def project_command(project: str, verb: str, *arguments: str | Option) -> str:
    """Returns a command line that both ``pyswarm stack`` and ``pyswarm compose`` have, such as that of
    ``rollback``, for the one of them that is running.
    """
    return stack_or_compose(project, verb, *arguments, is_stack=bool(typed_stack()))


def typed_path(path: str) -> str:
    """Returns an absolute path as ``./...`` if it is below the working directory, and otherwise unchanged. A path
    as written in the Compose files would not do, as it is relative to the project's directory, which may be
    another one.
    """
    try:
        directory = os.path.join(os.getcwd(), "")
    except FileNotFoundError:
        return path
    return f"./{path.removeprefix(directory)}" if path.startswith(directory) else path


def _arguments_of(context: click.Context) -> list[str | Option]:
    """Returns the subcommand names, options and arguments that the user has typed for a click command and its
    parent groups, from the first word after ``pyswarm``. ``--keep-data``, ``--start-empty`` and flags that were
    given as ``--flag=false`` are left out.
    """
    arguments: list[str | Option] = []
    if context.parent is not None:
        arguments = [*_arguments_of(context.parent), context.info_name or ""]
    for param in context.command.params:
        name = param.name or ""
        is_typed = name in context.params and context.get_parameter_source(name) is ParameterSource.COMMANDLINE
        if is_typed and name not in _LEFT_OUT:
            value = context.params[name]
            arguments += _options_of(param, value) if isinstance(param, click.Option) else value
    return arguments


def _options_of(param: click.Option, value: Any) -> list[Option]:
    """Returns the command-line options that would give ``param`` this parsed value."""
    if param.is_flag:
        names = param.opts if value else param.secondary_opts
        return [option(names[0])] if names else []
    options = []
    for given in value if param.multiple else [value]:
        text = "=".join(map(str, given)) if isinstance(given, tuple) else str(given)
        options.append(option(param.opts[0], text))
    return options
