"""Defines *shapes*, the building blocks of a file's schema. A shape checks the value at one place of a file, and
converts it in the same step.

The result is plain Python. For a stack file, no defaults are filled in, short forms are expanded, and units become
numbers (durations in nanoseconds, sizes in bytes). Empty values ("", 0, false, an empty list) are left out, as
docker does, except where they have a meaning.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from pyswarm.cli.composefile.syntax.scalars import cast_boolean, resolve
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member

_NAME = re.compile(r"[a-zA-Z0-9._-]+")


class FormatVersion(NamedTuple):
    """The version of a stack file's format, such as 3.8. As with docker, a key that came with a later version is
    refused.
    """

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


class Shape(Protocol):
    """A part of a schema, which checks one value of a file and converts it to plain data. ``kinds`` are the kinds
    of values that it accepts, as error messages name them.
    """

    @property
    def kinds(self) -> tuple[str, ...]: ...

    def read(self, value: Value, path: str, version: FormatVersion) -> Any:
        """Checks a parsed YAML value and returns it as plain data. ``path`` is its dotted key, for errors, and
        ``version`` is the version of the file's format. Raises ComposeError.
        """


def kind_of(data: Any) -> str:
    """Returns the name that messages use for the type of a value's data: empty, boolean, integer, number, string,
    list or mapping.
    """
    if data is None:
        return "empty"
    if isinstance(data, bool):
        return "boolean"
    if isinstance(data, int) or (isinstance(data, float) and data.is_integer()):
        return "integer"
    return {float: "number", str: "string", list: "list", dict: "mapping"}[type(data)]


def _with_article(kind: str) -> str:
    if kind == "empty":
        return kind
    return f"an {kind}" if kind == "integer" else f"a {kind}"


def _wrong_kind(value: Value, path: str, kinds: tuple[str, ...]) -> ComposeError:
    """Returns the error for a YAML value that has none of the expected types (``kinds``), such as "must be a
    string or a list, not a mapping".
    """
    wanted = [_with_article(kind) for kind in kinds]
    text = " or ".join(filter(None, (", ".join(wanted[:-1]), wanted[-1])))
    found = kind_of(value.data)
    hint = "; put it in quotes" if "string" in kinds and found in ("boolean", "integer", "number") else ""
    return ComposeError(value, path, f"must be {text}, not {_with_article(found)}{hint}")


class Scalar:
    """Validates a single YAML value, whose type must be one of ``kinds``, such as "string" or "integer".
    ``convert`` transforms the value, and may refuse it with a ValueError.
    """

    def __init__(self, *kinds: str, convert: Callable[[Any], Any] | None = None) -> None:
        self.kinds = kinds
        self._convert = convert

    def read(self, value: Value, path: str, version: FormatVersion) -> Any:
        data = value.data
        if isinstance(data, str) and value.substituted and "string" not in self.kinds:
            data = self._cast(value, path)
        kind = kind_of(data)
        if kind not in self.kinds and not (kind == "integer" and "number" in self.kinds):
            raise _wrong_kind(value._replace(data=data), path, self.kinds)
        if kind == "integer" and "integer" in self.kinds:
            data = int(data)
        return data if self._convert is None else converted(self._convert, data, value, path)

    def _cast(self, value: Value, path: str) -> Any:
        """Converts text that comes from a variable to a boolean or a number, for a key that accepts no text."""
        if "boolean" in self.kinds:
            return converted(cast_boolean, value.data, value, path)
        return resolve(value.data)


def converted(convert: Callable[[Any], Any], data: Any, value: Value, path: str) -> Any:
    """Returns ``convert(data)``. A ValueError is raised again as a ComposeError, with the position of
    ``value``.
    """
    try:
        return convert(data)
    except ValueError as exc:
        raise ComposeError(value, path, str(exc)) from exc


STRING = Scalar("string")
BOOLEAN = Scalar("boolean")
INTEGER = Scalar("integer")
NUMBER = Scalar("number")


class Items:
    """Validates and converts a YAML list, by reading each item with the validator ``item``. ``unique`` refuses
    duplicates. With ``flat``, each item is converted to a list, and these lists are concatenated.
    """

    kinds = ("list",)

    def __init__(self, item: Shape, *, unique: bool = False, flat: bool = False) -> None:
        self._item = item
        self._unique = unique
        self._flat = flat

    def read(self, value: Value, path: str, version: FormatVersion) -> list[Any]:
        if not isinstance(value.data, list):
            raise _wrong_kind(value, path, self.kinds)
        found: list[Any] = []
        seen: set[Any] = set()
        for number, item in enumerate(value.data):
            here = member(path, number)
            result = self._item.read(item, here, version)
            if self._unique:
                if result in seen:
                    raise ComposeError(item, here, "this is given twice")
                seen.add(result)
            if self._flat:
                found += result
            else:
                found.append(result)
        return found


class Field(NamedTuple):
    """One key in the schema of a YAML mapping. ``shape`` validates and converts its value.

    ``since`` is the minor version of file format 3 that introduced the key. ``keep`` keeps an empty value in the
    result, because it differs from a missing key.
    """

    shape: Shape
    since: int = 0
    keep: bool = False


class Fields:
    """Validates and converts a YAML mapping with known keys, which are read in the order of ``fields``.

    ``extra`` is the minor version of file format 3 from which on users may add keys ``x-...``. With ``any_other``,
    no unknown key is refused. The result keeps the keys ``x-...``, and lacks all other unknown keys.
    """

    kinds = ("mapping",)

    def __init__(
        self, fields: Mapping[str, Field | Shape], *, extra: int | None = None, any_other: bool = False
    ) -> None:
        self._fields = {name: f if isinstance(f, Field) else Field(f) for name, f in fields.items()}
        self._extra = extra
        self._any_other = any_other

    @property
    def keys(self) -> tuple[str, ...]:
        """The known keys in order."""
        return tuple(self._fields)

    def read(self, value: Value, path: str, version: FormatVersion) -> dict[str, Any]:
        if not isinstance(value.data, dict):
            raise _wrong_kind(value, path, self.kinds)
        for key, item in value.items():
            self._check_known(key, item, path, version)
        found: dict[str, Any] = {}
        for key, field in self._fields.items():
            member_value = value.data.get(key)
            if member_value is None:
                continue
            result = field.shape.read(member_value, member(path, key), version)
            if field.keep or result not in (None, False, 0, "", [], {}):
                found[key] = result
        for key, item in sorted(value.items()):
            if key.startswith("x-") and key not in self._fields:
                found[key] = plain(item)
        return found

    def _check_known(self, key: str, item: Value, path: str, version: FormatVersion) -> None:
        """Raises ComposeError for a key that is unknown, or newer than the file's version."""
        field = self._fields.get(key)
        if field is not None:
            if field.since > version.minor:
                raise ComposeError(
                    item, member(path, key), f"this needs version 3.{field.since}, and the file says {version}"
                )
            return
        if self._any_other or (key.startswith("x-") and self._extra is not None and version.minor >= self._extra):
            return
        raise ComposeError(item, member(path, key), "unknown key" + _suggestion(key, self._fields))


def _suggestion(key: str, known: Mapping[str, Any]) -> str:
    from difflib import get_close_matches

    close = get_close_matches(key, known, 1)
    return f"; did you mean {close[0]}?" if close else ""


class MappingOf:
    """Validates and converts a YAML mapping whose keys the user chooses, by reading each value with the validator
    ``item``. With ``named``, a key may only have letters, digits, ``.``, ``_`` and ``-``.
    """

    kinds = ("mapping",)

    def __init__(self, item: Shape, *, named: bool = False) -> None:
        self._item = item
        self._named = named

    def read(self, value: Value, path: str, version: FormatVersion) -> dict[str, Any]:
        if not isinstance(value.data, dict):
            raise _wrong_kind(value, path, self.kinds)
        for key, item in value.items():
            if not (_NAME.fullmatch(key) if self._named else key):
                raise ComposeError(
                    item, member(path, key), "a name may have the characters a-z A-Z 0-9 . _ - only"
                )
        return {key: self._item.read(item, member(path, key), version) for key, item in value.items()}


class Either:
    """Validates and converts a YAML value with the first of several validators (``shapes``) that accepts its type,
    such as a string or a list. If no validator accepts text, text that comes from a variable goes to the first
    validator, which may convert it to a number or a boolean.
    """

    def __init__(self, *shapes: Shape) -> None:
        self._shapes = shapes

    @property
    def kinds(self) -> tuple[str, ...]:
        """The YAML types, such as "string" or "list", that any of the alternatives accepts."""
        return tuple(kind for shape in self._shapes for kind in shape.kinds)

    def read(self, value: Value, path: str, version: FormatVersion) -> Any:
        kind = kind_of(value.data)
        for shape in self._shapes:
            if kind in shape.kinds or (kind == "integer" and "number" in shape.kinds):
                return shape.read(value, path, version)
        # The text comes from a variable, and may still be convertible.
        if value.substituted and isinstance(value.data, str):
            return self._shapes[0].read(value, path, version)
        raise _wrong_kind(value, path, self.kinds)


class ConvertedShape:
    """Reads a YAML value with the validator ``shape``, and passes the result to ``convert``, which may refuse it
    with a ValueError.
    """

    def __init__(self, shape: Shape, convert: Callable[[Any], Any]) -> None:
        self._shape = shape
        self._convert = convert

    @property
    def kinds(self) -> tuple[str, ...]:
        """The YAML types, such as "string" or "list", that the wrapped validator accepts."""
        return self._shape.kinds

    def read(self, value: Value, path: str, version: FormatVersion) -> Any:
        return converted(self._convert, self._shape.read(value, path, version), value, path)


def plain(value: Value) -> Any:
    """Returns a ``Value`` as plain dicts, lists and scalars, without files and lines."""
    if isinstance(value.data, dict):
        return {key: plain(item) for key, item in value.items()}
    if isinstance(value.data, list):
        return [plain(item) for item in value.data]
    return value.data
