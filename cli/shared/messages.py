"""Collects and prints what a command has to tell its user: warnings, notices, and its last lines.

- A command prints each warning and each notice once. Only ``warn_last`` repeats a warning, which is for one that
  had to precede a question.
- A command ends with what needs attention (``warn_last``), what has happened (``conclude``), and the next command
  (``advise``), even if it fails or is interrupted. In that order, no number of warnings hides the outcome. Only
  the line of a raised error follows.
- Outside a command, and in other threads, everything is printed at once.
"""

import signal
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TextIO

import click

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

    def end_by_signal(self, number: int, _frame: FrameType | None) -> None:
        """Prints the warnings that were held back, and lets the signal end the process."""
        try:
            self.print_once(self.warnings)
        finally:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)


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
        context.find_root().call_on_close(context.meta[__name__].print_last_lines)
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


def will_warn_of(*words: str) -> bool:
    """Returns whether one of the warnings for the last lines has all these words."""
    with _messages() as messages:
        return any(set(words) <= set(warning.split()) for warning in messages.warnings)


@contextmanager
def warnings_last() -> Iterator[None]:
    """Keeps all warnings of the block for the last lines, where the progress of many services cannot hide them.
    The block must not ask the user anything.
    """
    is_main_thread = threading.current_thread() is threading.main_thread()
    # The time limit of a script ends the command with SIGTERM, and its log must still have the warnings.
    handles_signal = is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    with _messages() as messages:
        held_before, messages.holds_warnings = messages.holds_warnings, True
        if handles_signal:
            signal.signal(signal.SIGTERM, messages.end_by_signal)
        try:
            yield
        finally:
            messages.holds_warnings = held_before
            if handles_signal:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)


def conclude(*lines: str, is_failure: bool = False) -> None:
    """Sets the lines that say what has happened, in place of any earlier ones. A failure goes to stderr."""
    with _messages() as messages:
        messages.outcome = [(line, sys.stderr if is_failure else sys.stdout) for line in lines]


def advise(*lines: str) -> None:
    """Sets the advice that names the next command, in place of any earlier advice."""
    with _messages() as messages:
        messages.advice = [escaped(line) for line in lines]
