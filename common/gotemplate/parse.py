"""Parses a template into blocks and their pipelines. Pure."""

import ast
import re
from collections.abc import Container
from functools import lru_cache
from typing import Any, NamedTuple

from pyswarm.common.gotemplate.functions import FUNCTIONS
from pyswarm.common.gotemplate.lex import TemplateError, Token, pieces

MAX_DEPTH = 50
#: The longest text whose parsed form is cached. Longer ones would fill the memory.
MAX_KEPT_CHARS = 8192
_ESCAPED = re.compile(r'"(?:[^"\\]|\\(?:[abfnrtv\\"]|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-7]{3}))*"')


class Operand(NamedTuple):
    """One operand of a template's command. ``kind`` is constant, dot, variable, function or pipeline. ``fields``
    are looked up in its value, one after the other.
    """

    kind: str
    value: Any
    fields: tuple[str, ...] = ()


class Pipeline(NamedTuple):
    """A template's pipeline: commands, each of which gets the result of the command before. The last result is
    assigned to the variables ``names``, which are new if ``declares`` is set.
    """

    commands: tuple[tuple[Operand, ...], ...]
    names: tuple[str, ...] = ()
    declares: bool = False


class TemplateBlock(NamedTuple):
    """A node of a parsed template: literal text, or an action. ``kind`` is text, print, if, with, range, break or
    continue.
    """

    kind: str
    text: str = ""
    pipeline: Pipeline = Pipeline(())
    body: tuple["TemplateBlock", ...] = ()
    #: The blocks after ``else``.
    other: tuple["TemplateBlock", ...] = ()


def parse(text: str) -> tuple[TemplateBlock, ...]:
    """Parses a Go template into blocks, with a cache for short texts. Raises TemplateError."""
    return _parse_cached(text) if len(text) <= MAX_KEPT_CHARS else parse_once(text)


@lru_cache(maxsize=512)
def _parse_cached(text: str) -> tuple[TemplateBlock, ...]:
    return parse_once(text)


def parse_once(text: str, functions: Container[str] = ()) -> tuple[TemplateBlock, ...]:
    """Parses a Go template into blocks, without caching the result. ``functions`` has the names of the functions
    that are allowed in addition to Go's. Raises TemplateError.
    """
    return _TemplateParser(text, functions).whole()


class _TemplateParser:
    def __init__(self, text: str, functions: Container[str]) -> None:
        self._pieces = pieces(text)
        self._functions = functions
        self._scopes: list[set[str]] = [{"$"}]
        self._loops = 0

    def whole(self) -> tuple[TemplateBlock, ...]:
        blocks, end = self._blocks()
        if end:
            raise TemplateError(f"unexpected {{{{{end[0].text}}}}}")
        return blocks

    def _blocks(self) -> tuple[tuple[TemplateBlock, ...], list[Token]]:
        """Parses blocks up to the next ``else`` or ``end``, and returns them with the tokens of that action. At
        the end of the text, the tokens are empty.
        """
        blocks: list[TemplateBlock] = []
        for piece in self._pieces:
            if isinstance(piece, str):
                if piece:
                    blocks.append(TemplateBlock("text", piece))
                continue
            keyword = piece[0].text if piece and piece[0].kind == "name" else ""
            if keyword in ("else", "end"):
                return tuple(blocks), piece
            if keyword in ("if", "with", "range"):
                blocks.append(self._branch(keyword, piece[1:]))
            elif keyword in ("break", "continue"):
                if not self._loops or len(piece) > 1:
                    raise TemplateError(f"{{{{{keyword}}}}} outside {{{{range}}}}")
                blocks.append(TemplateBlock(keyword))
            elif keyword in ("define", "template", "block"):
                raise TemplateError(f"{{{{{keyword}}}}} is not supported: there are no named templates")
            else:
                blocks.append(TemplateBlock("print", pipeline=self._pipeline(piece, "command")))
        return tuple(blocks), []

    def _branch(self, keyword: str, words: list[Token]) -> TemplateBlock:
        if len(self._scopes) > MAX_DEPTH:
            raise TemplateError("it is nested too deeply")
        self._scopes.append(set())
        pipeline = self._pipeline(words, keyword)
        if len(pipeline.names) > 1 and keyword != "range":
            raise TemplateError(f"too many variables in {keyword}")
        outer_loops = self._loops
        if keyword == "range":
            self._loops += 1
        body, end = self._blocks()
        self._loops = outer_loops
        other: tuple[TemplateBlock, ...] = ()
        if end and end[0].text == "else":
            rest = end[1:]
            if rest and rest[0].text in ("if", "with") and rest[0].text == keyword:
                # ``else if`` shares its ``end`` with the outer ``if``.
                other, end = (self._branch(keyword, rest[1:]),), [Token("name", "end", spaced=False)]
            elif rest:
                raise TemplateError(f"unexpected {rest[0].text} in else")
            else:
                other, end = self._blocks()
        if not end:
            raise TemplateError(f"unexpected EOF: {{{{{keyword}}}}} without {{{{end}}}}")
        if [token.text for token in end] != ["end"]:
            raise TemplateError(f"unexpected {{{{{end[0].text}}}}}")
        self._scopes.pop()
        return TemplateBlock(keyword, pipeline=pipeline, body=body, other=other)

    def _pipeline(self, words: list[Token], context: str) -> Pipeline:
        names: list[str] = []
        declares = False
        signs = [word.text for word in words[:4]]
        for position, sign in enumerate(signs):
            if sign in (":=", "=") and words[position].kind == "sign":
                declares = sign == ":="
                names = self._names(words[:position], context, declares=declares)
                words = words[position + 1 :]
                break
        commands, rest = self._commands(words, context, depth=0)
        if rest:
            raise TemplateError(f"unexpected {rest[0].text} in {context}")
        if declares:
            self._scopes[-1].update(names)
        return Pipeline(commands, tuple(names), declares)

    def _names(self, words: list[Token], context: str, *, declares: bool) -> list[str]:
        """Returns the names of the variables before an assignment's sign: ``$a`` or, in a range, ``$a, $b``.
        Raises TemplateError, for example, for other tokens, or if ``declares`` is False and a variable was not
        declared before.
        """
        names = [word.text for word in words if word.kind == "variable"]
        shape = [word.text for word in words if word.kind != "variable"]
        if not names or shape != [","] * (len(names) - 1) or (len(names) > 1 and context != "range"):
            raise TemplateError(f"unexpected := in {context}")
        for name in names:
            if not declares:
                self._check_declared(name)
        return names

    def _check_declared(self, name: str) -> None:
        if not any(name in scope for scope in self._scopes):
            raise TemplateError(f"undefined variable {name}")

    def _commands(
        self, words: list[Token], context: str, depth: int
    ) -> tuple[tuple[tuple[Operand, ...], ...], list[Token]]:
        """Parses the commands of a template's pipeline, which ``|`` separates, up to a closing parenthesis or the
        end of ``words``. Returns the operands of each command, and the remaining tokens.
        """
        if depth > MAX_DEPTH:
            raise TemplateError("it is nested too deeply")
        commands: list[tuple[Operand, ...]] = []
        command: list[Operand] = []
        while words and words[0].text != ")":
            if words[0].text == "|" and words[0].kind == "sign":
                commands.append(_complete(command, context, first=not commands))
                command, words = [], words[1:]
                if not words or words[0].text == ")":
                    raise TemplateError(f"missing value for {context}")
                continue
            if command and not words[0].spaced:
                raise TemplateError(f"unexpected {words[0].text} in operand")
            operand, words = self._operand(words, context, depth)
            command.append(operand)
        commands.append(_complete(command, context, first=not commands))
        return tuple(commands), words

    def _operand(self, words: list[Token], context: str, depth: int) -> tuple[Operand, list[Token]]:
        token, words = words[0], words[1:]
        fields: list[str] = []
        if token.kind == "field":
            operand = Operand("dot", None)
            fields.append(token.text[1:])
        elif token.kind == "variable":
            self._check_declared(token.text)
            operand = Operand("variable", token.text)
        elif token.text == "(" and token.kind == "sign":
            commands, words = self._commands(words, context, depth + 1)
            if not words:
                raise TemplateError("unclosed left paren")
            operand, words = Operand("pipeline", Pipeline(commands)), words[1:]
        else:
            operand = self._simple(token, context)
        while words and words[0].kind == "field" and not words[0].spaced:
            if operand.kind in ("constant", "function") or token.text == ".":
                raise TemplateError(f"unexpected . after term {token.text}")
            fields.append(words[0].text[1:])
            words = words[1:]
        return operand._replace(fields=tuple(fields)), words

    def _simple(self, token: Token, context: str) -> Operand:
        match token.kind:
            case "string":
                return Operand("constant", _unquoted(token.text))
            case "raw":
                return Operand("constant", token.text[1:-1])
            case "char":
                return Operand("constant", _character(token.text))
            case "number":
                return Operand("constant", _number(token.text))
            case "name" if token.text in ("true", "false"):
                return Operand("constant", token.text == "true")
            case "name" if token.text == "nil":
                return Operand("constant", None)
            case "name":
                if token.text not in FUNCTIONS and token.text not in self._functions:
                    raise TemplateError(f'function "{token.text}" not defined')
                return Operand("function", token.text)
            case "sign" if token.text == ".":
                return Operand("dot", None)
        raise TemplateError(f"unexpected {token.text} in {context}")


def _complete(command: list[Operand], context: str, *, first: bool) -> tuple[Operand, ...]:
    if not command:
        raise TemplateError(f"missing value for {context}")
    if not first and command[0].kind in ("constant", "dot") and not command[0].fields:
        raise TemplateError("non executable command in pipeline")
    return tuple(command)


def _unquoted(text: str) -> str:
    """Returns the value of a quoted Go string literal. Raises TemplateError for an escape that Go does not have,
    although Python may.
    """
    if "\\" not in text:
        return text[1:-1]
    if not _ESCAPED.fullmatch(text):
        raise TemplateError(f"invalid syntax: {text}")
    try:
        found = str(ast.literal_eval(text))
        found.encode()  # fails for a surrogate
    except (ValueError, SyntaxError) as exc:
        raise TemplateError(f"invalid syntax: {text}") from exc
    return found


def _character(text: str) -> int:
    found = _unquoted(f'"{text[1:-1]}"')
    if len(found) != 1:
        raise TemplateError(f"malformed character constant: {text}")
    return ord(found)


def _number(text: str) -> int | float:
    digits = text.replace("_", "")
    body = digits.lstrip("+-")
    try:
        if body[:1] == "0" and body.isdigit() and len(body) > 1:
            return int(digits, 8)
        if body[:2].lower() in ("0x", "0b", "0o") or body.isdigit():
            number: int | float = int(digits, 0)
        else:
            number = float(digits)
    except ValueError as exc:
        raise TemplateError(f"bad number syntax: {text}") from exc
    if isinstance(number, int) and not -(2**63) <= number < 2**63:
        raise TemplateError(f"integer overflow: {text}")
    return number
