"""Go's ``fmt``: formats values as text. Pure."""

import json
import math
import re
from collections.abc import Mapping
from typing import Any

from pyswarm.common.gotemplate.lex import TemplateError

#: The greatest width or precision of a verb. A greater one raises TemplateError.
MAX_WIDTH = 1_000
_VERB = re.compile(r"%(?P<flags>[-+# 0]*)(?P<width>[0-9]*)(?:\.(?P<precision>[0-9]*))?(?P<verb>.)", re.DOTALL)
_NUMBERS = "bcdoOqxXU"
_FLOATS = "eEfFgG"


def float_text(value: float, longest: int = 21) -> str:
    """Formats a float with the fewest digits that identify it, and with Go's spellings, such as ``+Inf`` and
    ``1e-05``. Scientific notation is used if the exponent is below -4, or at least ``longest``.
    """
    if not math.isfinite(value):
        if math.isnan(value):
            return "NaN"
        return "+Inf" if value > 0 else "-Inf"
    from decimal import Decimal  # imported here, as few templates have such numbers, and commands start faster

    exact = Decimal(repr(value)).normalize()
    exponent = exact.adjusted() if exact else 0
    if -4 <= exponent < longest:
        return f"{exact:f}"
    return f"{exact.scaleb(-exponent):f}e{exponent:+03d}"


def text_of(value: Any) -> str:
    """Formats any template value in the style of Go's ``%v``, such as ``<nil>``, ``true`` or ``map[a:1]``."""
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return float_text(value)
    if isinstance(value, Mapping):
        return "map[" + " ".join(f"{key}:{text_of(value[key])}" for key in sorted(value)) + "]"
    if isinstance(value, list):
        return "[" + " ".join(text_of(item) for item in value) + "]"
    return str(value)


def bytes_of(text: str) -> bytes:
    """Encodes a string to the bytes that Go would have. Bytes of a secret or config that are not UTF-8 are
    surrogates in ``text``, and become those bytes again.
    """
    return text.encode(errors="surrogateescape")


def sprint(values: tuple[Any, ...]) -> str:
    """Joins values as Go's ``Sprint`` does: with a blank between two of which neither is a string."""
    parts: list[str] = []
    for position, value in enumerate(values):
        if position and not isinstance(value, str) and not isinstance(values[position - 1], str):
            parts.append(" ")
        parts.append(text_of(value))
    return "".join(parts)


def sprintf(form: str, values: tuple[Any, ...]) -> str:
    """Formats values like Go's ``Sprintf``, for the common verbs and flags. Raises TemplateError for ``*`` or
    ``[`` in a verb, and for a width or precision above ``MAX_WIDTH``. A verb that is unknown or does not fit its
    value gives an error text in the result, such as ``%!d(string=a)``.
    """
    parts: list[str] = []
    left = list(values)
    end = 0
    for match in _VERB.finditer(form):
        parts.append(form[end : match.start()])
        end = match.end()
        if match["verb"] == "%":
            parts.append("%")
        elif not left:
            parts.append(f"%!{match['verb']}(MISSING)")
        else:
            parts.append(_format_verb(match, left.pop(0)))
    rest = form[end:]
    if "%" in rest:
        rest = rest.replace("%", "%!(NOVERB)")
    extra = ", ".join(f"{type_name(value)}={text_of(value)}" if value is not None else "<nil>" for value in left)
    return "".join(parts) + rest + (f"%!(EXTRA {extra})" if extra else "")


def type_name(value: Any) -> str:
    """Returns the name of the Go type that a template value stands for, for error messages. Every map is called
    ``map[string]string``, and a list or any other compound value is called ``struct``.
    """
    if value is None:
        return "nil"
    if isinstance(value, Mapping):
        return "map[string]string"
    if isinstance(value, str):
        return "string"
    return {bool: "bool", int: "int", float: "float64"}.get(type(value), "struct")


def _format_verb(match: re.Match[str], value: Any) -> str:
    """Formats one value for the verb that ``match`` has found in a format, with its flags, width and precision."""
    flags, verb = match["flags"], match["verb"]
    if verb in "*[":
        raise TemplateError("* and [ are not supported in a format")
    # The digits are counted first, as int() refuses very long texts.
    precision = match["precision"]
    if any(len(digits) > 4 or int(digits) > MAX_WIDTH for digits in (match["width"], precision) if digits):
        raise TemplateError(f"a verb is wider than {MAX_WIDTH}")
    text = _unpadded(value, verb, flags, precision)
    return _padded(text, int(match["width"] or 0), flags, is_number=isinstance(value, int | float))


def _unpadded(value: Any, verb: str, flags: str, precision: str | None) -> str:
    """Formats a value for a verb, without padding. A verb that does not fit the value gives Go's error text.

    ``precision`` has the digits after the format's dot, and is None if there is no dot.
    """
    if verb == "v":
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        return _signed(text_of(value), flags.replace("+", "")) if is_number else text_of(value)
    if isinstance(value, str) and verb in "sqxX":
        return _format_string(value, verb, None if precision is None else int(precision or 0))
    if isinstance(value, bool) and verb == "t":
        return text_of(value)
    if isinstance(value, int) and not isinstance(value, bool) and verb in _NUMBERS:
        return _format_integer(value, verb, flags, int(precision or 0))
    if isinstance(value, float) and verb in _FLOATS:
        return _signed(_format_float(value, verb, precision), flags)
    if value is None:
        return f"%!{verb}(<nil>)"
    return f"%!{verb}({type_name(value)}={text_of(value)})"


def _format_float(value: float, verb: str, precision: str | None) -> str:
    if precision is None and verb in "gG":
        return float_text(value, longest=6)
    digits = "6" if precision is None else precision or "0"
    return f"%.{digits}{verb}" % value


def _signed(text: str, flags: str) -> str:
    if text.startswith(("-", "+")):
        return text
    if "+" in flags:
        return "+" + text
    return " " + text if " " in flags else text


def _format_string(value: str, verb: str, precision: int | None) -> str:
    if precision is not None:
        value = value[:precision]
    if verb == "s":
        return value
    if verb == "q":
        return json.dumps(value, ensure_ascii=False)
    text = bytes_of(value).hex()
    return text.upper() if verb == "X" else text


def _character(value: int) -> str:
    return chr(value) if 0 <= value < 0xD800 or 0xE000 <= value < 0x110000 else "\ufffd"


def _format_integer(value: int, verb: str, flags: str, digits: int) -> str:
    match verb:
        case "c":
            return _character(value)
        case "q":
            return f"'{_character(value)}'"
        case "U":
            return f"U+{value:04X}"
        case "O":
            return ("-" if value < 0 else "") + f"0o{abs(value):o}"
    prefix = {"x": "0x", "X": "0X", "o": "0", "b": "0b"}.get(verb, "") if "#" in flags else ""
    text = ("-" if value < 0 else "") + prefix + format(abs(value), verb).zfill(digits)
    return _signed(text, flags)


def _padded(text: str, width: int, flags: str, *, is_number: bool) -> str:
    if "-" in flags:
        return text.ljust(width)
    if "0" not in flags:
        return text.rjust(width)
    return text.zfill(width) if is_number else text.rjust(width, "0")
