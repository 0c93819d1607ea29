"""Spells the running command as the user has typed it, so that a suggestion acts on the same swarm and project."""

import os
from typing import Any

import click
from click.core import ParameterSource

from pyswarm.common.command_lines import Option, command_line, option

#: The answers to a question of ``up``. A suggestion adds one of them itself.
_LEFT_OUT = ("keep_data", "start_empty")


def typed_command() -> str:
    """Returns the running command with all its options."""
    return command_line("pyswarm", *_arguments_of(click.get_current_context()))


def typed_compose() -> str:
    """Returns ``pyswarm compose`` with the options that the running command has given to these two words."""
    context = click.get_current_context(silent=True)
    if context is None or context.parent is None or context.parent.command.name != "compose":
        return "pyswarm compose"
    return command_line("pyswarm", *_arguments_of(context.parent))


def typed_up() -> str:
    """Returns ``up`` without options of its own, after the typed options of ``pyswarm`` and ``compose``."""
    return command_line(typed_compose(), "up")


def typed_path(path: str) -> str:
    """Returns an absolute path of this machine as a user would type it in the working directory. A path in the
    files, such as ``./conf``, is relative to the project's directory, which may be another one."""
    try:
        directory = os.path.join(os.getcwd(), "")
    except FileNotFoundError:
        return path
    return f"./{path.removeprefix(directory)}" if path.startswith(directory) else path


def _arguments_of(context: click.Context) -> list[str | Option]:
    """Returns the arguments of a command, from the first one after ``pyswarm`` to its last option."""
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
    if param.is_flag:
        names = param.opts if value else param.secondary_opts
        return [option(names[0])] if names else []
    options = []
    for given in value if param.multiple else [value]:
        text = "=".join(map(str, given)) if isinstance(given, tuple) else str(given)
        options.append(option(param.opts[0], text))
    return options
