"""Reads ``.env``, ``env_file`` and ``label_file`` as Docker Compose does: with quotes, comments after values,
``export`` and variables. The stack commands take variables only from ``env_file``, and read it as ``docker run
--env-file`` does.
"""

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.interpolation import ComposeInterpolation
from pyswarm.cli.composefile.syntax.value import ComposeError, Value
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import read_file, with_line_feeds
from pyswarm.cli.shared.key_values import MAX_ENVIRONMENT_BYTES, read_environment_file, variables_in
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import excerpt

_BLANK = r"[ \t\v\f\x85\xa0]"
_SKIPPED = re.compile(r"(?:\s+|#.*)*")
_NAME = re.compile(rf"(?:export(?=[ \t\f]){_BLANK}+)?(?P<name>(?:[\w.\[\]-]|{_BLANK})*)(?P<next>.?){_BLANK}*")
_QUOTED = {mark: re.compile(rf"{mark}([^{mark}\\]*(?:\\.[^{mark}\\]*)*){mark}", re.DOTALL) for mark in "'\""}
_REST_OF_LINE = re.compile(".*")
_ESCAPE = re.compile(r"\\(0[0-9]{0,3}|.)", re.DOTALL)
_ESCAPED = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}
_OCTAL = re.compile("0[0-3][0-7]{2}")
_UNDECODED = re.compile("[\udc80-\udcff]")


class _Entry(NamedTuple):
    """One variable as an env file writes it. ``value.data`` is None for a name without a value. In a ``literal``
    value, variables are not replaced.
    """

    name: str
    value: Value
    literal: bool = False


class EnvFiles:
    """Reads env files by Compose's rules, and collects their ``variables``. A later definition replaces an earlier
    definition.

    A variable within a value is looked up in ``environment``, and then among the variables read so far. A name
    without a value takes its value from ``environment``.
    """

    def __init__(self, environment: Mapping[str, str], budget: SizeBudget) -> None:
        self.variables: dict[str, str] = {}
        self._environment = environment
        self._budget = budget
        # ChainMap writes to its first mapping only, and nothing writes here.
        self._interpolation = ComposeInterpolation(ChainMap(environment, self.variables), budget)  # type: ignore[arg-type]

    @property
    def missing(self) -> set[str]:
        """The names of the undefined variables that values in the env files have referred to without a default or
        another operator.
        """
        return self._interpolation.missing

    def read(self, path: str, *, raw: bool = False) -> None:
        """Reads an env file, and adds its variables to ``variables``. ``raw`` stands for ``format: raw``, which
        takes values as they are. Raises CliError.
        """
        text = read_environment_file(path) if raw else _text(path)
        self._budget.spend(Value(None, path, 1), "", chars=len(text))
        entries = _raw_entries(text, path, self._environment) if raw else _entries(text, path)
        for name, value, literal in entries:
            if value.data is None:
                found = self._environment.get(name)
            else:
                found = value.data if literal else self._interpolation.apply(value, name).data
            self._budget.spend(value, name, values=1, chars=len(found or ""))
            if found is not None:
                self.variables[name] = found


def _text(path: str) -> str:
    try:
        # Bytes that are not UTF-8 do no harm in comments.
        return with_line_feeds(text_of(read_file(path, MAX_ENVIRONMENT_BYTES), errors="surrogateescape"))
    except (OSError, UnicodeDecodeError) as exc:
        raise CliError(f"cannot read the environment file {path}: {getattr(exc, 'strerror', exc)}") from exc


def _raw_entries(text: str, path: str, environment: Mapping[str, str]) -> Iterator[_Entry]:
    for variable in variables_in(text, path, environment):
        name, _, value = variable.partition("=")
        yield _Entry(name, Value(value, path, 1), literal=True)


def _entries(text: str, path: str) -> Iterator[_Entry]:
    """Parses the text of an env file, and yields its variables with quotes and escapes resolved. Raises
    ComposeError.
    """
    line, counted, position = 1, 0, 0
    while (position := _match(_SKIPPED, text, position).end()) < len(text):
        line, counted = line + text.count("\n", counted, position), position
        here = Value(None, path, line)
        head = _match(_NAME, text, position)
        name, position = _name(head, here), head.end()
        if not head["next"]:
            yield _Entry(name, here)
            continue
        quote = text[position : position + 1]
        if quote not in _QUOTED:
            found = _match(_REST_OF_LINE, text, position)
            value = found[0].partition(" #")[0].rstrip()
        elif quoted := _QUOTED[quote].match(text, position):
            found, value = quoted, _ESCAPE.sub(_in_single_quotes if quote == "'" else _in_double_quotes, quoted[1])
        else:
            raise ComposeError(here, name, f"the quote {quote} that begins the value is not closed")
        if _UNDECODED.search(value):
            raise ComposeError(here, name, "the value is not encoded in UTF-8; save the file as UTF-8")
        position = found.end()
        yield _Entry(name, here._replace(data=value), literal=quote == "'")


def _match(pattern: re.Pattern[str], text: str, position: int) -> re.Match[str]:
    """Returns the match of ``pattern`` at ``position``. The pattern must also match an empty text, so that there
    is always a match.
    """
    return next(pattern.finditer(text, position))


def _name(head: re.Match[str], here: Value) -> str:
    """Returns the variable's name from ``head``, the regular expression's match of the start of a ``NAME=value``
    line. Raises ComposeError for an invalid name.
    """
    name, following = head["name"].rstrip(), head["next"]
    if following == "\0" or _UNDECODED.match(following):
        raise ComposeError(here, "", "the text is not encoded in UTF-8; save the file as UTF-8")
    if following not in ("", "=", ":"):
        raise ComposeError(
            here, name, f"unexpected character {following!r} in a variable's name; write NAME=value"
        )
    if " " in name:
        raise ComposeError(
            here, "", f'the name "{excerpt(name)}" has a space; write NAME=value, or # for a comment'
        )
    return name


def _in_single_quotes(escape: re.Match[str]) -> str:
    return "'" if escape[1] == "'" else escape[0]


def _in_double_quotes(escape: re.Match[str]) -> str:
    if _OCTAL.fullmatch(escape[1]):
        return chr(int(escape[1], 8))
    # Compose drops the zero of what is no octal number.
    return _ESCAPED.get(escape[1], "\\" + escape[1].removeprefix("0"))
