"""Defines the *shapes* that several keys of a stack file share. A shape validates one YAML value and converts it
to plain data (``shapes.py``).
"""

from collections.abc import Callable
from typing import Any

from pyswarm.cli.composefile.syntax import words
from pyswarm.cli.composefile.syntax.scalars import as_text
from pyswarm.cli.composefile.syntax.shapes import STRING, ConvertedShape, Either, Items, MappingOf, Scalar, Shape
from pyswarm.cli.shared.units import parse_cpus, parse_duration, parse_size

NOTHING = Scalar("empty")
STRINGS = Items(STRING, unique=True)


def or_nothing(shape: Shape) -> Shape:
    """Returns a validator that accepts what the validator ``shape`` accepts, and also YAML's null, which it reads
    as an empty mapping.
    """
    return Either(shape, ConvertedShape(NOTHING, lambda _nothing: {}))


def pairs(separator: str, without: str | None) -> Shape:
    """Returns a validator (``Shape``) for names with values, written as a mapping or as a list of strings such as
    ``name=value``, which are split at ``separator``. Its result is a sorted dict, in which a name without a value
    gets ``without``.
    """

    def from_mapping(given: dict[str, Any]) -> dict[str, str | None]:
        return {key: without if value is None else as_text(value) for key, value in sorted(given.items())}

    def from_list(given: list[str]) -> dict[str, str | None]:
        parts = (text.partition(separator) for text in given)
        # If a name is repeated, its last value counts.
        found = {key: value if has_value else without for key, has_value, value in parts}
        return {key: found[key] for key in sorted(found)}

    return Either(
        ConvertedShape(MappingOf(Scalar("string", "number", "empty")), from_mapping),
        ConvertedShape(STRINGS, from_list),
    )


def _hosts_from_mapping(given: dict[str, Any]) -> list[str]:
    return [_host(key, as_text(value)) for key, value in sorted(given.items()) if value is not None]


def hosts_from_list(given: list[str]) -> list[str]:
    """Returns the entries of ``extra_hosts`` as ``HOST:IP``. Each is given as ``HOST:IP`` or ``HOST=IP``. Raises
    ValueError.
    """
    found = []
    for text in given:
        separator = "=" if "=" in text else ":"
        name, has_ip, ip = text.partition(separator)
        if not has_ip:
            raise ValueError(f"bad format for add-host: {text!r}: it must be HOST:IP")
        found.append(_host(name, ip))
    return found


def _host(name: str, ip: str) -> str:
    return f"{name}:{ip[1:-1] if ip.startswith('[') and ip.endswith(']') else ip}"


def one_or_more(single: Callable[[str], Any]) -> Shape:
    """Returns a validator (``Shape``) that accepts a list of strings, or a single string, which ``single``
    converts to a list.
    """
    return Either(ConvertedShape(STRING, single), Items(STRING))


def _checked(check: Callable[[str], Any]) -> Callable[[str], str]:
    """Returns a function that calls ``check`` on a text, and then returns the text unchanged."""

    def keep(text: str) -> str:
        check(text)
        return text

    return keep


def having(key: str) -> Callable[[dict[str, Any]], dict[str, Any]]:
    """Returns a function that passes a mapping through, and raises ValueError if it lacks ``key``."""

    def check(given: dict[str, Any]) -> dict[str, Any]:
        if key not in given:
            raise ValueError(f"must have a {key}")
        return given

    return check


def one_of(*allowed: str) -> Shape:
    """Returns a validator (``Shape``) that accepts only one of these words, or an empty string, which counts as
    not set.
    """

    def check(text: str) -> str:
        if text and text not in allowed:
            raise ValueError(f"{text!r} is none of {', '.join(allowed)}")
        return text

    return Scalar("string", convert=check)


def not_negative(value: Any) -> Any:
    """Returns the number, or raises ValueError if it is negative."""
    if value < 0:
        raise ValueError("must not be negative")
    return value


def ratio(value: float) -> float:
    """Returns the number, or raises ValueError unless it is from 0 to 1."""
    if not 0 <= value <= 1:
        raise ValueError("must be a number from 0 to 1")
    return value


LABELS = pairs("=", "")
ENVIRONMENT = pairs("=", None)
HOSTS = Either(
    ConvertedShape(MappingOf(Scalar("string", "number", "empty")), _hosts_from_mapping),
    ConvertedShape(STRINGS, hosts_from_list),
)
OPTIONS = ConvertedShape(
    MappingOf(Scalar("string", "number")), lambda given: {key: as_text(given[key]) for key in sorted(given)}
)
STRING_LIST = Either(ConvertedShape(STRING, lambda text: [text]), STRINGS)
COMMAND = one_or_more(words.split)
DURATION = Scalar("string", convert=lambda text: not_negative(parse_duration(text)))
SIZE = Scalar("string", convert=parse_size)
CPUS = Scalar("string", convert=_checked(parse_cpus))
COUNT = Scalar("integer", convert=not_negative)
