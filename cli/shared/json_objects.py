"""The type and the functions for code that treats all keys of a JSON object alike. Pure.

Code that names a key uses the TypedDicts of ``cli/api/types/`` instead, so that mypy checks the key.
"""

from collections.abc import Iterable, Mapping
from typing import Protocol, Self, TypeVar

#: A JSON object with any keys. Every TypedDict is such an object, and mypy demands a check of a value's type
#: before the value is used.
JsonObject = Mapping[str, object]


class _Copyable(Protocol):
    """A dict or a TypedDict. The two have no common base class that has the method ``copy``."""

    def copy(self) -> Self: ...


T = TypeVar("T", bound=_Copyable)


def without_keys(fields: T, keys: Iterable[str]) -> T:
    """Returns a copy of the object without the ``keys``."""
    kept = fields.copy()
    for key in keys:
        _as_dict(kept).pop(key, None)
    return kept


def without_none(fields: T) -> T:
    """Returns a copy of the object without the keys whose values are None."""
    return without_keys(fields, [key for key, value in _as_dict(fields).items() if value is None])


def without_empty(fields: T) -> T:
    """Returns a copy of the object without the keys whose values are None, false, zero or empty."""
    return without_keys(fields, [key for key, value in _as_dict(fields).items() if not value])


def object_at(root: JsonObject, path: Iterable[str]) -> dict[str, object]:
    """Returns the object to which the keys in ``path`` lead. The objects that are missing on the way are added to
    ``root``.
    """
    found = _as_dict(root)
    for key in path:
        if not found.get(key):
            found[key] = {}
        found = _as_dict(found[key])
    return found


def _as_dict(value: object) -> dict[str, object]:
    if not isinstance(value, dict):
        raise TypeError(f"expected a JSON object, not {type(value).__name__}")
    return value
