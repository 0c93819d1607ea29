"""Keeps an error's message short, however long the input is that the message quotes. Pure."""

import re

from pyswarm.common.command_lines import QUOTED_COMMAND
from pyswarm.common.text import MAX_EXCERPT_CHARS

#: A longer value is cut. The limit leaves room for an excerpt with its quotes and some escapes.
_MAX_VALUE_CHARS = 300
#: A longer clause has input whose bounds cannot be told, such as several words without quotes around them.
_MAX_CLAUSE_CHARS = 2000
_MAX_MESSAGE_CHARS = 10_000
_VALUE = r"""(?<!\w)(?:"[^"]*"|'[^']*')(?!\w)|[^\s"']+"""


def with_short_quotes(message: str, given: str = "") -> str:
    """Returns the message without the middle of each long word or quotation. The reason that follows a quotation
    is kept, and so is a command that the message suggests. ``given`` is the input, if the caller knows it, and is
    shortened even where it has no quotes around it.
    """
    if len(message) <= _MAX_VALUE_CHARS:
        return message
    if len(given) > _MAX_VALUE_CHARS:
        message = message.replace(given, _cut(given, MAX_EXCERPT_CHARS))
    # Cut first as well, so that a huge message does not take long.
    message = _cut(message, _MAX_MESSAGE_CHARS)
    message = re.sub(f"{QUOTED_COMMAND.pattern}|(?P<value>{_VALUE})", _shortened, message)
    # A message may list many failures, none of which must be hidden.
    return "; ".join(
        clause if len(clause) <= _MAX_CLAUSE_CHARS else _cut(clause, 2 * MAX_EXCERPT_CHARS)
        for clause in message.split("; ")
    )


def _shortened(found: re.Match[str]) -> str:
    return _cut(found[0], MAX_EXCERPT_CHARS) if len(found["value"] or "") > _MAX_VALUE_CHARS else found[0]


def _cut(text: str, max_chars: int) -> str:
    """Returns the first and the last characters of a text that is longer than ``max_chars``."""
    half = max_chars // 2
    return text if len(text) <= max_chars else f"{text[:half]}...{text[-half:]}"
