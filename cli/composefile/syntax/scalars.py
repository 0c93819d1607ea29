"""Resolves plain YAML text as docker does: by YAML 1.2's core schema, with some spellings of numbers from YAML
1.1, such as the octal ``0755`` and ``1_000``.

``yes``, ``on`` and ``12:30`` are text, unlike with PyYAML.
"""

import math
import re
from datetime import date, time
from typing import Any

from pyswarm.common.gotemplate.printf import float_text

_NULLS = frozenset({"", "~", "null", "Null", "NULL"})
_BOOLEANS = {"true": True, "True": True, "TRUE": True, "false": False, "False": False, "FALSE": False}
_INT = re.compile(r"([-+]?)(?:0[xX]([0-9a-fA-F]+)|0[bB]([01]+)|0[oO]?([0-7]+)|(0|[1-9][0-9]*))")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_INFINITE = re.compile(r"([-+]?)\.(?:inf|Inf|INF)")
_NANS = frozenset({".nan", ".NaN", ".NAN"})
_DATE = re.compile(
    r"([0-9]{4})-([0-9]{1,2})-([0-9]{1,2})"
    r"(?:(?:[Tt](?=.*[-+Z])| +(?!.*[-+Z]))([0-9]{1,2}):([0-9]{1,2}):([0-9]{1,2})"
    r"(?:[.,](?P<fraction>[0-9]+))?(?P<zone>Z|[-+][0-9]{2}:[0-9]{2})?)?"
)
#: The tag of plain text that YAML takes for a date.
DATE_TAG = "!!timestamp"
_SWITCHES = {
    "y": True, "yes": True, "true": True, "on": True, "n": False, "no": False, "false": False, "off": False,
}  # fmt: skip


def resolve(text: str) -> Any:
    """Returns what an unquoted YAML scalar stands for: None, a bool, an int, a float, or the text itself."""
    if text in _NULLS:
        return None
    if text in _BOOLEANS:
        return _BOOLEANS[text]
    if text[0] not in "+-.0123456789":
        return text
    return _number(text)


def _number(text: str) -> Any:
    """Returns the int or float that the text spells in YAML, or the text itself if it is no number."""
    plain = text.replace("_", "")
    if match := _INT.fullmatch(plain):
        sign, *digits = match.groups()
        for base, found in zip((16, 2, 8, 10), digits, strict=True):
            # Longer numbers make no sense, and take long to parse.
            if found is not None and len(found) <= 64:
                return int(sign + found, base)
    if _FLOAT.fullmatch(plain):
        return float(plain)
    if match := _INFINITE.fullmatch(text):
        return -math.inf if match[1] == "-" else math.inf
    return math.nan if text in _NANS else text


def go_time(text: str) -> str | None:
    """Returns the text that Compose makes of an unquoted date, such as ``2024-01-31 00:00:00 +0000 UTC``. None if
    the text is no date.
    """
    if (match := _DATE.fullmatch(text)) is None:
        return None
    year, month, day, hour, minute, second = (int(number or 0) for number in match.groups()[:6])
    try:
        moment = f"{date(year, month, day)} {time(hour, minute, second)}"
    except ValueError:
        return None
    fraction = f".{(match['fraction'] or '')[:9]}".rstrip("0").rstrip(".")
    offset = (match["zone"] or "Z").replace(":", "")
    return f"{moment}{fraction} " + ("+0000 UTC" if offset[1:] in ("", "0000") else f"{offset} {offset}")


def cast_boolean(text: str) -> bool:
    """Returns the boolean that a text such as ``yes``, ``on`` or ``false`` stands for. Raises ValueError for other
    text.
    """
    value = _SWITCHES.get(text.lower())
    if value is None:
        raise ValueError(f"invalid boolean: {text}")
    return value


def as_text(value: Any) -> str:
    """Returns a scalar as text, with booleans and numbers formatted as Go does."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return float_text(value) if isinstance(value, float) else str(value)
