"""Converts a client's JSON to a typed object, and refuses unknown fields whose values would otherwise be silently
ignored.

- A field that the target type does not have is accepted while its value is empty (null, false, zero, "", {} or [],
  however nested), because Docker's clients send every field they know.
- With ``harmless``, a caller replaces that test for single fields: it can accept other values, or refuse even
  empty values other than null.
- Field names match regardless of case, as in Go's decoder.
"""

from collections.abc import Callable, Hashable, Mapping
from functools import cache
from typing import Any, TypeVar, cast

import msgspec
from msgspec import inspect

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

T = TypeVar("T")
#: The deepest nesting that is accepted. No request of Docker's API is nested deeper than a dozen levels.
MAX_DEPTH = 64
#: The most values that a body may have. Ordinary specs have far fewer.
MAX_VALUES = 200_000
_TOO_DEEP = "invalid JSON: it is nested too deeply"
#: Maps a field's path to a test of whether a value other than null has no effect, and so may be ignored.
Harmless = Mapping[str, Callable[[Any], bool]]


def not_supported(what: str) -> InvalidArgument:
    """Returns the error for a feature that Docker has and this version of pyswarm does not."""
    return InvalidArgument(f"{what} is not supported by this version of pyswarm")


def is_empty(value: Any) -> bool:
    """Returns whether a JSON value is null, false, zero or an empty string, or an object or array of only such
    values.
    """
    if isinstance(value, dict):
        return all(is_empty(item) for item in value.values())
    if isinstance(value, list):
        return all(is_empty(item) for item in value)
    return value is None or value is False or value == 0 or value == ""


def decode_json(body: bytes) -> Any:
    """Decodes a request's JSON body; an empty body counts as an empty object. Raises InvalidArgument for JSON that
    is malformed, too deeply nested or too large.
    """
    if not body.strip():
        return {}
    try:
        value = msgspec.json.decode(body)
    except RecursionError as exc:
        raise InvalidArgument(_TOO_DEEP) from exc
    except UNREADABLE_DATA as exc:
        raise InvalidArgument(f"invalid JSON: {exc}") from exc
    check_shape(value)
    return value


def check_shape(value: Any) -> None:
    """Raises InvalidArgument if decoded JSON is nested too deeply or has too many values. Such JSON would overflow
    this module's recursive functions, or keep them busy for seconds.
    """
    level, values = [value], 0
    for _ in range(MAX_DEPTH):
        values += sum(len(outer) for outer in level if isinstance(outer, dict | list))
        if values > MAX_VALUES:
            raise InvalidArgument(f"invalid JSON: it has more than {MAX_VALUES} values")
        level = _nested_in(level)
        if not level:
            return
    raise InvalidArgument(_TOO_DEEP)


def _nested_in(values: list[Any]) -> list[Any]:
    """Returns the JSON objects and arrays that are direct members of any of ``values``."""
    nested: list[Any] = []
    for value in values:
        if isinstance(value, dict | list):
            members = value.values() if isinstance(value, dict) else value
            nested += [member for member in members if isinstance(member, dict | list)]
    return nested


def convert(value: Any, target: type[T], what: str, harmless: Harmless | None = None) -> T:
    """Builds an instance of ``target`` from decoded JSON. Raises InvalidArgument for an invalid value, or for an
    unknown field that is not empty.

    ``harmless`` maps the paths of unknown fields to tests of whether a value may be ignored, which replace the
    test for emptiness. ``what`` names the object in error messages, such as ``service spec``.
    """
    cleaned = _clean(value, _type_info(cast(Hashable, target)), "", harmless or {}, what)
    try:
        return msgspec.convert({} if cleaned is None else cleaned, target)
    except msgspec.ValidationError as exc:
        raise InvalidArgument(f"invalid {what}: {exc}") from exc


@cache
def _type_info(target: Any) -> inspect.Type:
    return inspect.type_info(target)


def _clean(value: Any, info: inspect.Type, path: str, harmless: Harmless, what: str) -> Any:
    """Returns a JSON value prepared for conversion to the type ``info``: with the type's own spelling of field
    names, and without null or unknown fields. Raises InvalidArgument for an unknown field that would have an
    effect, for an integer field beyond the signed 64-bit range, and for another value where a struct belongs.
    """
    if value is None:
        return None
    if isinstance(info, inspect.UnionType):
        info = next((t for t in info.types if not isinstance(t, inspect.NoneType)), info)
    if isinstance(info, inspect.VarTupleType | inspect.ListType) and isinstance(value, list):
        return [_clean(item, info.item_type, path, harmless, what) for item in value]
    if not isinstance(info, inspect.StructType):
        if isinstance(value, int) and not -(2**63) <= value < 2**63:
            raise InvalidArgument(f"invalid {what}: {shown(path)} is out of range")
        return value
    if not isinstance(value, dict):
        raise InvalidArgument(f"invalid {what}: {shown(path) or 'it'} must be an object")
    known = {field.encode_name.lower(): field for field in info.fields}
    cleaned = {}
    for name, item in value.items():
        field = known.get(name.lower())
        field_path = f"{path}.{name}" if path else name
        if field is None:
            _refuse(item, field_path, harmless)
        elif item is not None:
            field_path = f"{path}.{field.encode_name}" if path else field.encode_name
            cleaned[field.encode_name] = _clean(item, field.type, field_path, harmless, what)
    return cleaned


def _refuse(value: Any, path: str, harmless: Harmless) -> None:
    """Raises InvalidArgument unless the value of the unknown field at ``path`` may be ignored: it is null, passes
    the field's test in ``harmless``, or is empty if the field has no test. An object with members that fails this
    check is judged by its members instead, so the message names the innermost refused field.
    """
    if value is None or harmless.get(path, is_empty)(value):
        return
    if isinstance(value, dict) and value:
        for name, item in value.items():
            _refuse(item, f"{path}.{name}", harmless)
        return
    raise not_supported(shown(path))


def shown(path: str) -> str:
    """Returns a field's path for an error message, without the prefix ``TaskTemplate.`` and shortened if it is
    long.
    """
    return excerpt(path.removeprefix("TaskTemplate."))
