"""Splits a command line such as ``command: httpd -f`` into words. Docker's stack commands and Compose differ."""

from enum import Enum, auto
from typing import NamedTuple

_BLANKS = " \t\r\n"
_OPERATORS = ";&|<>"
_CONTROLS = {"t": "\t", "n": "\n"}
#: What messages call a quoted part, by the character that ends it.
_QUOTES = {"'": "a quote", '"': "a quote", "`": "a backtick", ")": "a $("}


class _State(Enum):
    BETWEEN = auto()
    WORD = auto()
    COMMENT = auto()
    DOUBLE = auto()
    SINGLE = auto()


def split(line: str) -> list[str]:
    """Splits a command line into words as Docker's stack commands do. Raises ValueError.

    Quotes of both kinds keep words together. A backslash escapes the next character, except in single quotes. A
    word that begins with ``#`` starts a comment.
    """
    words: list[str] = []
    word: list[str] = []
    state = _State.BETWEEN
    characters = iter(line)
    for character in characters:
        if state is _State.COMMENT:
            if character == "\n":
                state = _State.BETWEEN
        elif state is _State.SINGLE or state is _State.DOUBLE:
            if character == ("'" if state is _State.SINGLE else '"'):
                state = _State.WORD
            elif character == "\\" and state is _State.DOUBLE:
                word.append(_escaped(next(characters, "")))
            else:
                word.append(character)
        elif character in _BLANKS:
            if state is _State.WORD:
                words.append("".join(word))
                word.clear()
            state = _State.BETWEEN
        elif character == "#" and state is _State.BETWEEN:
            state = _State.COMMENT
        elif character in "'\"":
            state = _State.SINGLE if character == "'" else _State.DOUBLE
        else:
            state = _State.WORD
            word.append(_escaped(next(characters, "")) if character == "\\" else character)
    if state in (_State.SINGLE, _State.DOUBLE):
        raise ValueError("a quote is not closed")
    if state is _State.WORD:
        words.append("".join(word))
    return words


class SplitCommand(NamedTuple):
    """A command line split into ``words`` as Compose does. ``ignored`` is the end of the line, which Compose
    drops. That end begins at the first shell operator that is neither quoted nor escaped, or at the number of a
    redirection such as ``2>&1``.
    """

    words: list[str]
    ignored: str


def split_as_compose(line: str) -> SplitCommand:
    """Splits a command line into words as Docker Compose does. Raises ValueError.

    There are no comments. Backticks and ``$(...)`` keep words together and stay in them. The command ends at the
    first ``;``, ``&``, ``|``, ``<`` or ``>`` that is neither quoted nor escaped.
    """
    words: list[str] = []
    word: list[str] = []
    start: int | None = None  # of the current word
    closing = ""  # the character that ends the current quoted part
    end = len(line)
    characters = enumerate(line)
    for index, character in characters:
        if not closing and character in _BLANKS:
            if start is not None:
                words.append("".join(word))
            word, start = [], None
            continue
        if not closing and character in _OPERATORS:
            end = index
            if character == ">" and start is not None and word and word[0] in "0123456789":  # as in 2>&1
                end, start = start, None
            break
        start = index if start is None else start
        if character == "\\" and closing != "'":
            escaped = _escaped(next(characters, (0, ""))[1])
            word.append(_CONTROLS.get(escaped, escaped))
        else:
            closing = _consume_character(character, closing, word)
    if closing:
        raise ValueError(f"{_QUOTES[closing]} is not closed")
    if start is not None:
        words.append("".join(word))
    return SplitCommand(words, line[end:].strip())


def _consume_character(character: str, closing: str, word: list[str]) -> str:
    """Processes one unescaped character of a command line: appends it to ``word``, unless it is a quote that opens
    or closes a quoted part.

    ``closing`` is the character that would end the current quoted part, or empty outside such a part. Returns its
    new value. Raises ValueError for a parenthesis that only a shell would understand.
    """
    if character in "'\"" and closing in ("", character):
        return "" if closing else character
    if character == "(" and not closing and word[-1:] == ["$"]:
        closing = ")"
    elif character == closing:
        closing = ""
    elif (character in "()" and not closing) or (character == "(" and closing == ")"):
        raise ValueError(f'"{character}" must be quoted; only a shell knows it, as in: sh -c "..."')
    elif character == "`" and not closing:
        closing = character
    word.append(character)
    return closing


def _escaped(character: str) -> str:
    """Returns ``character``, which follows a backslash, unchanged. Raises ValueError if it is empty, which means
    that the line ends with the backslash.
    """
    if not character:
        raise ValueError("nothing follows the backslash at the end")
    return character
