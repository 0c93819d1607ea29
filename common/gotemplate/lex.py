"""Splits a template into literal text and the tokens of its actions. Pure."""

import re
from collections.abc import Iterator
from typing import NamedTuple


class TemplateError(Exception):
    """A template cannot be read or filled in. The message says why, often in the words of Go's own error.

    It may quote the template, but must never quote a value or a part of one, which may come from a secret.
    """


class Token(NamedTuple):
    """One token of a template's action, which is the part between ``{{`` and ``}}``. ``spaced`` says whether white
    space precedes the token.
    """

    kind: str
    text: str
    spaced: bool


_TOKEN = re.compile(
    r"(?P<space>[ \t\r\n]+)"
    r'|(?P<string>"(?:[^"\\\n]|\\.)*")'
    r"|(?P<raw>`[^`]*`)"
    r"|(?P<char>'(?:[^'\\\n]|\\.)+')"
    r"|(?P<number>[+-]?(?:0[xX][0-9a-fA-F_]+|0[bB][01_]+|0[oO][0-7_]+|(?:[0-9][0-9_]*(?:\.[0-9]*)?|\.[0-9]+)"
    r"(?:[eE][+-]?[0-9]+)?)(?!\w))"
    r"|(?P<field>\.[^\W\d]\w*)"
    r"|(?P<variable>\$\w*)"
    r"|(?P<name>[^\W\d]\w*)"
    r"|(?P<sign>:=|[.=|(),])"
)
#: The most tokens in one action. The time for parsing grows faster than their number.
MAX_WORDS = 1_000
_COMMENT = re.compile(r"\{\{(- )?/\*.*?\*/( -)?\}\}", re.DOTALL)
_BLANKS = " \t\r\n"


def pieces(text: str) -> Iterator[str | list[Token]]:
    """Yields literal text, trimmed where ``{{-`` or ``-}}`` asks for that, and the tokens of each action. Comments
    are skipped.
    """
    position, trims = 0, False
    while True:
        start = text.find("{{", position)
        literal = text[position:] if start < 0 else text[position:start]
        if trims:
            literal = literal.lstrip(_BLANKS)
        if start < 0:
            yield literal
            return
        if text.startswith("-", start + 2) and text[start + 3 : start + 4] in tuple(_BLANKS):
            literal = literal.rstrip(_BLANKS)
        yield literal
        if comment := _COMMENT.match(text, start):
            position, trims = comment.end(), bool(comment[2])
            continue
        tokens, position, trims = _action(text, start + 2)
        yield tokens


def _action(text: str, position: int) -> tuple[list[Token], int, bool]:
    """Splits the action that begins at ``position`` into tokens. Returns the tokens, the position after its
    ``}}``, and whether to trim the text that follows.
    """
    if text.startswith("-", position) and text[position + 1 : position + 2] in tuple(_BLANKS):
        position += 1
    tokens: list[Token] = []
    spaced = False
    while position < len(text):
        if text.startswith("}}", position):
            return tokens, position + 2, False
        if spaced and text.startswith("-}}", position):
            return tokens, position + 3, True
        match = _TOKEN.match(text, position)
        if match is None:
            raise TemplateError(f"unexpected {text[position]!r}")
        kind = str(match.lastgroup)
        if kind != "space":
            if len(tokens) == MAX_WORDS:
                raise TemplateError(f"there are more than {MAX_WORDS} words between {{{{ and }}}}")
            tokens.append(Token(kind, match[0], spaced))
        spaced, position = kind == "space", match.end()
    raise TemplateError("unclosed action: {{ without }}")
