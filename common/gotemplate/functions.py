"""Implements the functions that Go predefines in templates, except ``call``, and Docker Swarm's ``join``. Pure."""

import operator
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import quote_plus

from pyswarm.common.gotemplate.lex import TemplateError
from pyswarm.common.gotemplate.printf import bytes_of, sprint, sprintf, text_of, type_name


def is_true(value: Any) -> bool:
    """Returns whether a template's ``if`` takes the value for true. Only nil, false, 0 and empty strings, maps and
    lists are false.
    """
    return value is not None and value is not False and value != 0 and value not in ("", {}, [])


def _kind(value: Any) -> str:
    if isinstance(value, bool):
        return "bool"
    found = "string" if isinstance(value, str) else {int: "int", float: "float"}.get(type(value))
    if found is None:
        raise TemplateError("invalid type for comparison")
    return found


def _equal(first: Any, *others: Any) -> bool:
    if not others:
        raise TemplateError("missing argument for comparison")
    return any(_is_equal(first, other) for other in others)


def _is_equal(first: Any, other: Any) -> bool:
    if first is None or other is None:
        return bool(first is other)
    if _kind(first) != _kind(other):
        raise TemplateError("incompatible types for comparison")
    return bool(first == other)


def _order(first: Any, other: Any) -> int:
    """Compares two numbers or two strings as Go does, and returns -1, 0 or 1 as the first is less than, equal to
    or greater than the other. Raises TemplateError for other or mixed types.
    """
    kind = _kind(first)
    if kind != _kind(other):
        raise TemplateError("incompatible types for comparison")
    if kind == "bool":
        raise TemplateError("invalid type for comparison")
    if isinstance(first, str):
        first, other = bytes_of(first), bytes_of(other)
    return int(first > other) - int(first < other)


def _compared(by: Callable[[int, int], bool], first: Any, other: Any) -> bool:
    return by(_order(first, other), 0)


def _differs(first: Any, other: Any) -> bool:
    return not _is_equal(first, other)


def _not(value: Any) -> bool:
    return not is_true(value)


def _length(value: Any) -> int:
    if isinstance(value, str):
        return len(bytes_of(value))
    if isinstance(value, Mapping | list):
        return len(value)
    raise TemplateError(f"len of type {type_name(value)}")


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping) and isinstance(key, str):
            # As in Go, a missing key gives an empty value.
            value = value.get(key, "")
        elif isinstance(value, list) and isinstance(key, int) and not isinstance(key, bool):
            if not 0 <= key < len(value):
                raise TemplateError("index out of range")
            value = value[key]
        elif isinstance(value, str) and isinstance(key, int) and not isinstance(key, bool):
            content = bytes_of(value)
            if not 0 <= key < len(content):
                raise TemplateError("index out of range")
            value = content[key]
        else:
            raise TemplateError(f"cannot index type {type_name(value)} with type {type_name(key)}")
    return value


def _slice(value: Any, *bounds: Any) -> str:
    if not isinstance(value, str):
        raise TemplateError(f"cannot slice type {type_name(value)}")
    if len(bounds) > 2:
        raise TemplateError("cannot 3-index slice a string")
    content = bytes_of(value)
    first = bounds[0] if bounds else 0
    last = bounds[1] if len(bounds) > 1 else len(content)
    if not (type(first) is type(last) is int and 0 <= first <= last <= len(content)):
        raise TemplateError("index out of range")
    return content[first:last].decode(errors="replace")


def _join(separator: str, *parts: Any) -> str:
    if not all(isinstance(part, str) for part in (separator, *parts)):
        raise TemplateError("join takes text only")
    return separator.join(parts)


def _printf(form: Any, *values: Any) -> str:
    if not isinstance(form, str):
        raise TemplateError("printf needs a format")
    return sprintf(form, values)


def _html(*values: Any) -> str:
    escapes = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "'": "&#39;", '"': "&#34;"}
    return "".join(escapes.get(character, character) for character in sprint(values))


def _js(*values: Any) -> str:
    escapes = {
        "\\": "\\\\", "'": "\\'", '"': '\\"', "<": "\\u003C", ">": "\\u003E", "&": "\\u0026", "=": "\\u003D",
    }  # fmt: skip
    return "".join(
        escapes.get(character, character if character >= " " else f"\\u{ord(character):04X}")
        for character in sprint(values)
    )


#: ``and`` and ``or`` evaluate only as many arguments as they need, so ``execute`` handles them itself.
SHORT_CIRCUITS: Final = ("and", "or")
FUNCTIONS: dict[str, Callable[..., Any]] = {
    "and": lambda *values: values[-1],
    "or": lambda *values: values[-1],
    "eq": _equal,
    "ge": partial(_compared, operator.ge),
    "gt": partial(_compared, operator.gt),
    "html": _html,
    "index": _index,
    "join": _join,
    "js": _js,
    "le": partial(_compared, operator.le),
    "len": _length,
    "lt": partial(_compared, operator.lt),
    "ne": _differs,
    "not": _not,
    "print": lambda *values: sprint(values),
    "printf": _printf,
    "println": lambda *values: " ".join(text_of(value) for value in values) + "\n",
    "slice": _slice,
    "urlquery": lambda *values: quote_plus(bytes_of(sprint(values)), safe="-_.~"),
}
