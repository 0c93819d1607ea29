"""Spells the running command as the user has typed it, so that a suggestion acts on the same swarm and project."""

import shlex
from typing import Any

import click
from click.core import ParameterSource

#: The answers to a question of ``up``. A suggestion adds one of them itself.
_LEFT_OUT = ("keep_data", "start_empty")


def typed_command() -> str:
    """Returns the running command with all its options."""
    return shlex.join(_words_of(click.get_current_context()))


def typed_up() -> str:
    """Returns ``up`` without options of its own, after the typed options of ``pyswarm`` and ``compose``."""
    return shlex.join([*_words_of(click.get_current_context().parent), "up"])


def _words_of(context: click.Context | None) -> list[str]:
    """Returns the words of a command, from ``pyswarm`` to its last option."""
    if context is None:
        return []
    words = [*_words_of(context.parent), (context.info_name or "") if context.parent else "pyswarm"]
    for param in context.command.params:
        name = param.name or ""
        is_typed = name in context.params and context.get_parameter_source(name) is ParameterSource.COMMANDLINE
        if is_typed and name not in _LEFT_OUT:
            words += _words_of_parameter(param, context.params[name])
    return words


def _words_of_parameter(param: click.Parameter, value: Any) -> list[str]:
    if not isinstance(param, click.Option):
        return list(value)
    if param.is_flag:
        return param.opts[:1] if value else param.secondary_opts[:1]
    words = []
    for given in value if param.multiple else [value]:
        words += [param.opts[0], "=".join(map(str, given)) if isinstance(given, tuple) else str(given)]
    return words
