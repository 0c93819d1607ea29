"""Collects and prints what a command has to tell its user: warnings, notices, and its last lines.

- A command prints each warning and each notice once. Only ``warn_last`` repeats a warning, which is for one that
  had to precede a question.
- A command ends with what needs attention (``warn_last``), what has happened (``conclude``), and the next command
  (``advise``), even if it fails or is interrupted. In that order, no number of warnings hides the outcome. Only
  the line of a raised error follows.
- Outside a command, and in other threads, everything is printed at once.
"""

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TextIO

import click

from pyswarm.cli.shared.signals import add_signal_cleanup, remove_signal_cleanup
from pyswarm.common.text import escaped


class _Messages:
    """The messages of one command."""

    def __init__(self) -> None:
        self.holds_warnings = False
        self.outcome: list[tuple[str, TextIO]] = []
        self.warnings: list[str] = []
        self.advice: list[str] = []
        self.printed: set[str] = set()

    def print_once(self, texts: Iterable[str]) -> None:
        """Prints those of the texts to stderr that the command has not printed yet."""
        for text in texts:
            if text not in self.printed:
                self.printed.add(text)
                print(escaped(text, keep="\n\t"), file=sys.stderr, flush=True)

    def print_last_lines(self) -> None:
        """Prints the warnings, the outcome and the advice."""
        count = len(set(self.warnings) - self.printed)
        self.print_once(self.warnings)
        for line, stream in self.outcome:
            print(escaped(line), file=stream, flush=True)
        if self.outcome and count > 1:
            self.print_once([f"See the {count} warnings above."])
        self.print_once(self.advice)

    @contextmanager
    def printed_afterwards(self) -> Iterator[None]:
        """Prints the last lines after the block. If a script's time limit (SIGTERM) or a lost SSH connection
        (SIGHUP) ends the process before that, its log still gets the warnings.
        """
        add_signal_cleanup(self._print_warnings)
        try:
            yield
        finally:
            remove_signal_cleanup(self._print_warnings)
            self.print_last_lines()

    def _print_warnings(self) -> None:
        self.print_once(self.warnings)


@contextmanager
def _messages() -> Iterator[_Messages]:
    """Yields the messages of the running command. Without a command, they are printed after the block."""
    context = click.get_current_context(silent=True)
    if context is None:
        messages = _Messages()
        yield messages
        messages.print_last_lines()
        return
    if __name__ not in context.meta:
        context.meta[__name__] = _Messages()
        context.find_root().with_resource(context.meta[__name__].printed_afterwards())
    yield context.meta[__name__]


def inform(notices: Iterable[str]) -> None:
    """Prints notices, which need no action, to stderr."""
    with _messages() as messages:
        messages.print_once(map(escaped, notices))


def add_warnings(warnings: Iterable[str], *, is_last: bool = False) -> None:
    """Prints warnings to stderr: at once, or in the last lines with ``is_last`` or inside ``warnings_last``."""
    lines = [f"WARNING: {warning}" for warning in warnings]
    with _messages() as messages:
        if is_last:
            messages.printed.difference_update(lines)
        if is_last or messages.holds_warnings:
            messages.warnings += lines
        else:
            messages.print_once(lines)


def warn_last(warnings: Iterable[str]) -> None:
    """Keeps warnings for the last lines. Use it for what a command has left out or has stopped waiting for."""
    add_warnings(warnings, is_last=True)


def will_warn_of(*names: str) -> bool:
    """Returns whether one of the warnings for the last lines has all these names, such as that of a service."""
    with _messages() as messages:
        return any(_names_all(warning, names) for warning in messages.warnings)


def withdraw_warnings(*names: str) -> None:
    """Drops the warnings for the last lines that have all these names, because later events have outdated them."""
    with _messages() as messages:
        messages.warnings = [line for line in messages.warnings if not _names_all(line, names)]


def _names_all(warning: str, names: Iterable[str]) -> bool:
    # The managers' warnings are plain texts, as in Docker's API, so only the names in them tell what they concern.
    return set(names) <= set(warning.split())


@contextmanager
def warnings_last() -> Iterator[None]:
    """Keeps all warnings of the block for the last lines, where the progress of many services cannot hide them.
    The block must not ask the user anything.
    """
    with _messages() as messages:
        held_before, messages.holds_warnings = messages.holds_warnings, True
        try:
            yield
        finally:
            messages.holds_warnings = held_before


def conclude(*lines: str, is_failure: bool = False) -> None:
    """Sets the lines that say what has happened, in place of any earlier ones. A failure goes to stderr."""
    with _messages() as messages:
        messages.outcome = [(line, sys.stderr if is_failure else sys.stdout) for line in lines]


def advise(*lines: str) -> None:
    """Sets the advice that names the next command, in place of any earlier advice."""
    with _messages() as messages:
        messages.advice = [escaped(line) for line in lines]


def add_advice(*lines: str) -> None:
    """Adds to the advice, for a command that has a next command for each of several objects."""
    with _messages() as messages:
        messages.advice += [escaped(line) for line in lines]
