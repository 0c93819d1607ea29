"""Keeps warnings for a command's last lines, where the progress of many services cannot hide them."""

import sys
from collections.abc import Iterable

import click

from pyswarm.cli.shared.output import warn


def warn_last(warnings: Iterable[str]) -> None:
    """Prints warnings when the running command ends, even if it fails. Use it for what a command has left out or
    has stopped waiting for. Outside a command, the warnings are printed at once.
    """
    context = click.get_current_context(silent=True)
    if context is None:
        warn(None, list(warnings))
        return
    if __name__ not in context.meta:
        context.meta[__name__] = []
        context.call_on_close(lambda: _print(context.meta.pop(__name__)))
    context.meta[__name__].extend(warnings)


def _print(warnings: list[str]) -> None:
    if warnings:
        # In a log of both streams, buffered output would otherwise follow the warnings.
        sys.stdout.flush()
        warn(None, list(dict.fromkeys(warnings)))
