"""Defines the *shapes* that several keys of a Compose file share. A shape validates one YAML value and converts it
to plain data (``syntax/shapes.py``).

Their results are what Compose prints as JSON: sizes and durations are text. In the file, a number or boolean may
be written in quotes.
"""

import math
import re
import struct
from collections.abc import Mapping
from copy import deepcopy
from typing import Any

from pyswarm.cli.composefile.syntax.scalars import as_text, cast_boolean
from pyswarm.cli.composefile.syntax.shapes import (
    STRING,
    ConvertedShape,
    Field,
    Fields,
    FormatVersion,
    Items,
    MappingOf,
    Scalar,
    Shape,
)
from pyswarm.cli.composefile.syntax.shared import hosts_from_list, not_negative
from pyswarm.cli.composefile.syntax.value import ComposeError, Value
from pyswarm.cli.shared.units import go_duration, parse_duration, parse_size
from pyswarm.common.text import excerpt
from pyswarm.common.values.durations import in_go_units

_INTEGER = re.compile(r"[-+]?[0-9]{1,19}")


class Struct(Fields):
    """Validates and converts a mapping with known keys in a Compose file. Extension keys (``x-...``) are accepted
    and dropped. With ``any_other``, so are all unknown keys.

    The mapping must have the ``required`` keys. ``defaults`` stand in for keys that are missing, or were dropped
    because their value is empty.
    """

    def __init__(
        self,
        fields: Mapping[str, Field | Shape],
        *,
        required: tuple[str, ...] = (),
        defaults: Mapping[str, Any] | None = None,
        any_other: bool = False,
    ) -> None:
        super().__init__(fields, extra=0, any_other=any_other)
        self._required = required
        self._defaults = defaults or {}

    def read(self, value: Value, path: str, version: FormatVersion) -> dict[str, Any]:
        found = super().read(value, path, version)
        for key in self._required:
            if value.get(key) is None:
                raise ComposeError(value, path, f"must have the key {key}")
        found |= {key: deepcopy(default) for key, default in self._defaults.items() if key not in found}
        return {key: found[key] for key in self.keys if key in found}


def kept(shape: Shape) -> Field:
    """Returns a schema entry for a key that is read with ``shape``, and that stays in the result even if its value
    is empty, zero or false, because that differs from a missing key.
    """
    return Field(shape, keep=True)


def _integer(given: float | str) -> int:
    if not _INTEGER.fullmatch(str(int(given)) if isinstance(given, float) and given.is_integer() else str(given)):
        raise ValueError(f'must be a whole number, not "{excerpt(str(given))}"')
    return int(given)


def _number(given: float | str) -> float:
    """Converts a value to a number with the precision of a 32-bit float, and with as few digits as identify that
    float, as Compose does. Raises ValueError.
    """
    try:
        bits = struct.pack("f", float(given))
    except (ValueError, OverflowError):
        bits = struct.pack("f", math.nan)
    (exact,) = struct.unpack("f", bits)
    if not math.isfinite(exact):
        raise ValueError(f'must be a number, not "{excerpt(str(given))}"')
    rounded = (float(f"{exact:.{digits}g}") for digits in range(1, 10))
    number = next(
        (candidate for candidate in rounded if abs(candidate) < 3.4e38 and struct.pack("f", candidate) == bits),
        exact,
    )
    return int(number) if number.is_integer() else number


def _bytes(given: int | str) -> str:
    """Converts a size such as ``1g`` to its number of bytes as text. Zero becomes an empty text."""
    size = int(given) if _INTEGER.fullmatch(str(given)) else parse_size(str(given))
    return str(size) if size else ""


def _duration(text: str) -> str:
    """Converts a duration to the text that Go prints for it, such as ``1m30s``. As in Compose, it may also have
    days and weeks. Raises ValueError.
    """
    return go_duration(parse_duration(in_go_units(text)))


def _file_mode(given: int | str) -> str:
    """Converts a file mode to octal text such as ``0440``. Raises ValueError."""
    if isinstance(given, str) and not re.fullmatch(r"[0-7]{1,12}", given):
        raise ValueError(f'must be an octal number such as 0440, not "{excerpt(given)}"')
    return f"0{not_negative(int(given, 8) if isinstance(given, str) else given):o}"


def _hosts(given: list[str]) -> list[str]:
    """Converts ``extra_hosts`` to a sorted list of ``NAME=ADDRESS``, with one item for each address."""
    entries = (entry.partition(":") for entry in hosts_from_list(given))
    return sorted(f"{name}={ip.strip('[]')}" for name, _, ips in entries for ip in ips.split(","))


def _texts(without: str | None) -> Shape:
    """Returns a validator (``Shape``) for a mapping of scalars, which converts the values to text and sorts the
    mapping by key. A key without a value gets ``without``.
    """

    def convert(given: Any) -> str | None:
        return without if given is None else as_text(given)

    values = MappingOf(Scalar("string", "number", "boolean", "empty", convert=convert))
    return ConvertedShape(values, lambda found: dict(sorted(found.items())))


BOOLEAN = Scalar("boolean", "string", convert=lambda given: cast_boolean(as_text(given)))
INTEGER = Scalar("number", "string", convert=_integer)
COUNT = ConvertedShape(INTEGER, not_negative)
NUMBER = Scalar("number", "string", convert=_number)
TEXT = Scalar("string", "number", "boolean", convert=as_text)
BYTES = Scalar("integer", "string", convert=_bytes)
DURATION = Scalar("string", convert=_duration)
#: A duration for the keys for which Compose treats zero like a missing value.
NONZERO_DURATION = ConvertedShape(DURATION, lambda text: "" if text == "0s" else text)
FILE_MODE = Scalar("integer", "string", convert=_file_mode)
LIST = Items(STRING)
HOSTS = ConvertedShape(LIST, _hosts)
LABELS = _texts("")
VARIABLES = _texts(None)
