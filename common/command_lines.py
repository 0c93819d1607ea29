"""Spells the commands that messages suggest, so that a user can paste them into a shell. Pure.

    command_line("pyswarm volume update", ref, option("--size", size))
    f"delete it with {quoted_command('pyswarm volume rm', ref)}"

The rules:

- The first argument has the fixed words of the command, or is a result of ``command_line`` to continue. Callers
  must not put a value into it in any other way. It is empty if the program itself is a value.
- Every further text is one operand, whatever characters it has. An option after the fixed words is an ``option``.
- If an operand other than ``-`` begins with a dash, ``--`` is put before it, and later options move before the
  ``--``.
- Inside a sentence, a command stands in the first of ``'``, ``"`` and the backtick that the command itself does
  not contain, or else in curly quotes.
"""

import re
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import lru_cache

#: The characters that a shell interprets between double quotes.
_SPECIAL_IN_DOUBLE_QUOTES = re.compile(r'["$`\\!]')
#: Finds in a message a result of ``in_quotes`` whose program is ``pyswarm`` or ``docker``.
QUOTED_COMMAND = re.compile(r"""(['"`])(?:pyswarm|docker) .*?\1|\u201c(?:pyswarm|docker) .*?\u201d""")


@dataclass(frozen=True)
class Option:
    """An option of a suggested command, with its value or None. ``str`` spells it for a shell, for a message that
    says which option to add.
    """

    name: str
    value: str | None

    def __str__(self) -> str:
        return _option_text(self, _shell_word)


def option(name: str, value: str | None = None) -> Option:
    """Returns a command-line option for ``command_line`` or ``quoted_command``, such as ``--size 1G``. Without a
    value, it is a flag such as ``--force``.
    """
    return Option(name, value)


def command_line(start: str, *arguments: str | Option) -> str:
    """Returns a command as it is typed into a shell: the fixed words in ``start``, and then the arguments, each
    quoted if it needs that.
    """
    return _spelled(start, arguments, _shell_word)


def quoted_command(start: str, *arguments: str | Option) -> str:
    """Returns a shell command, made of the fixed words in ``start`` and the arguments, in quotes for use inside a
    message. Arguments that need quotes get double quotes where these protect them, so that the whole command can
    usually stand in single quotes.
    """
    return in_quotes(_spelled(start, arguments, _double_quoted_word))


def stack_or_compose(project: str, verb: str, *arguments: str | Option, is_stack: bool) -> str:
    """Returns a command that ``pyswarm stack`` and ``pyswarm compose`` both have, for a stack or a project."""
    if is_stack:
        return command_line("pyswarm stack", verb, project, *arguments)
    return command_line("pyswarm compose", option("-p", project), verb, *arguments)


def in_quotes(line: str) -> str:
    """Returns a command line enclosed in quotes that a reader cannot mistake for those of an argument: the first
    of ``'``, ``"`` and the backtick that the line does not contain, or else curly quotes.
    """
    for mark in ("'", '"', "`"):
        if mark not in line:
            return f"{mark}{line}{mark}"
    return f"\u201c{line}\u201d"


def _spelled(start: str, arguments: Iterable[str | Option], quote: Callable[[str], str]) -> str:
    """Returns a command line made of the words in ``start`` and the ``arguments``. The words, operands and values
    of options are quoted with ``quote``. If an operand other than ``-`` begins with a dash, ``--`` is put before
    it, and later options move before the ``--``.
    """
    words = [quote(word) for word in _words_of(start)]
    last_operands: list[str] = []
    if "--" in words:
        end_of_options = words.index("--")
        words, last_operands = words[:end_of_options], words[end_of_options + 1 :]
    for argument in arguments:
        if isinstance(argument, Option):
            words.append(_option_text(argument, quote))
        elif last_operands or (argument.startswith("-") and argument != "-"):
            last_operands.append(quote(argument))
        else:
            words.append(quote(argument))
    if last_operands:
        words += ["--", *last_operands]
    return " ".join(words)


@lru_cache(maxsize=256)
def _words_of(start: str) -> tuple[str, ...]:
    """Returns the shell words of a text. They are cached, as a status suggests one command for many services."""
    return tuple(shlex.split(start))


def _option_text(given: Option, quote: Callable[[str], str]) -> str:
    if given.value is None:
        return given.name
    if given.value == "" and given.name.startswith("--"):
        return f'{given.name}=""'
    return f"{given.name} {quote(given.value)}"


def _shell_word(text: str) -> str:
    """Returns the text as one word of a shell."""
    # "ann's" is easier to read than shlex's 'ann'"'"'s'.
    return _double_quoted_word(text) if "'" in text else shlex.quote(text)


def _double_quoted_word(text: str) -> str:
    """Returns the text as one word of a shell, in double quotes if it needs quotes and these protect it."""
    word = shlex.quote(text)
    if word == text or _SPECIAL_IN_DOUBLE_QUOTES.search(text):
        return word
    return f'"{text}"'
