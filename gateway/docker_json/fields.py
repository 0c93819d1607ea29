"""Reads the JSON body of a request into a typed object, as Docker Engine does with Go's ``encoding/json``. Pure.

``decode_json`` parses the text, and ``read`` or ``convert`` interprets the result. The rules:

- Keys match fields in any letter case.
- Of a repeated key the last value counts, but objects are merged, and so are the items of lists.
- A null field is absent. A null in a list or a map is an empty string, a zero or an empty object.
- An integer has neither a fraction nor an exponent. Bytes are a text in base64, or a list of numbers.
- Whatever is not valid Unicode becomes the replacement character.
- ``docker_fields.py`` lists Docker's fields that are refused, and the values that the engine converts.
- Other unknown keys are ignored with a warning. Among pyswarm's own fields they are refused unless they are empty,
  and so is a null in a list or a map.
"""

import base64
import json
import math
import re
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache
from itertools import count
from typing import Any, Generic, NamedTuple, NoReturn, TypeVar, cast

import msgspec
from msgspec import inspect

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.gateway.docker_json import docker_fields
from pyswarm.gateway.docker_json.docker_fields import Conversion, in_lower_case, is_empty

T = TypeVar("T")
#: The deepest nesting that is accepted. No request of Docker's API is nested deeper than a dozen levels.
MAX_DEPTH = 64
#: The most values that a body may have. Ordinary specs have far fewer.
MAX_VALUES = 200_000
#: The most warnings about one body.
MAX_WARNINGS = 20
_TOO_DEEP = "invalid JSON: it is nested too deeply"
_TOO_LARGE = f"invalid JSON: it has more than {MAX_VALUES} values"
_SPACE = " \t\r\n"
_REPLACEMENT = "\ufffd"
_SURROGATE = re.compile("[\ud800-\udfff]")
_ESCAPED_SURROGATE = re.compile(r"\\u[dD][89a-fA-F]")
#: Matches an escaped backslash, an escaped surrogate pair, or in its group an escaped surrogate without a partner.
_ESCAPE = re.compile(r"\\\\|\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|(\\u)d[89a-f][0-9a-f]{2}", re.IGNORECASE)


def not_supported(what: str) -> InvalidArgument:
    """Returns the error for a feature that Docker has and this version of pyswarm does not."""
    return InvalidArgument(f"{what} is not supported by this version of pyswarm")


# --- the text


class _Repeating(dict[str, Any]):
    """A JSON object in which a key may be repeated. As a dict, it has the last value of each key."""

    def __init__(self, members: Sequence[tuple[str, Any]]) -> None:
        super().__init__(members)
        self.members = members


def _members(value: dict[str, Any]) -> Iterable[tuple[str, Any]]:
    """Returns all keys and values of a JSON object in their order, including the repeated keys."""
    return value.members if isinstance(value, _Repeating) else value.items()


def decode_json(body: bytes) -> Any:
    """Parses a request's JSON body for ``read`` or ``convert``; an empty body counts as an empty object. Raises
    InvalidArgument for JSON that is malformed, too deeply nested or too large.
    """
    text = _as_unicode(body).strip(_SPACE)
    if not text:
        return {}
    objects = count(1)

    def to_object(members: list[tuple[str, Any]]) -> dict[str, Any]:
        if next(objects) > MAX_VALUES:
            raise InvalidArgument(_TOO_LARGE)
        value = dict(members)
        return value if len(value) == len(members) else _Repeating(members)

    # Unlike msgspec, the standard library shows repeated keys.
    decoder = json.JSONDecoder(object_pairs_hook=to_object, parse_float=_finite, parse_constant=_finite)
    try:
        value, end = decoder.raw_decode(text)
    except RecursionError as exc:
        raise InvalidArgument(_TOO_DEEP) from exc
    except json.JSONDecodeError as exc:
        raise InvalidArgument(f"invalid JSON: {exc}") from exc
    except ValueError as exc:
        raise InvalidArgument("invalid JSON: a number is out of range") from exc
    # The engine stops reading at a closing bracket too many.
    if text[end:].lstrip(_SPACE)[:1] not in ("", "}", "]"):
        raise InvalidArgument("invalid JSON: unexpected content after JSON")
    _check_shape(value)
    return value


def _as_unicode(body: bytes) -> str:
    """Decodes JSON text from UTF-8. Replaces each invalid byte, and each escaped half of a surrogate pair that
    lacks its other half, with the replacement character.
    """
    try:
        text = body.decode()
    except UnicodeDecodeError:
        text = _SURROGATE.sub(_REPLACEMENT, body.decode(errors="surrogateescape"))
    if _ESCAPED_SURROGATE.search(text):
        return _ESCAPE.sub(lambda found: _REPLACEMENT if found[1] == "\\u" else found[0], text)
    return text


def _finite(text: str) -> float:
    """Parses a number. Raises ValueError for infinity and NaN, which JSON does not have."""
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(text)
    return number


def _check_shape(value: Any) -> None:
    """Raises InvalidArgument if decoded JSON is nested too deeply or has too many values. Such JSON would overflow
    this module's recursive functions, or keep them busy for seconds.
    """
    level, total = [value], 0
    for _ in range(MAX_DEPTH + 1):
        inner: list[Any] = []
        for outer in level:
            if isinstance(outer, _Repeating):
                inner += [item for _, item in outer.members]
            elif isinstance(outer, dict):
                inner += outer.values()
            elif isinstance(outer, list):
                inner += outer
        total += len(inner)
        if total > MAX_VALUES:
            raise InvalidArgument(_TOO_LARGE)
        if not inner:
            return
        level = inner
    raise InvalidArgument(_TOO_DEEP)


# --- the fields


class UnknownKeys(Enum):
    """What becomes of the keys that the type of a body does not have."""

    #: For Docker's requests that the swarm carries out.
    IGNORED = auto()
    #: For requests that are passed on, and of which the type has only a part.
    KEPT = auto()
    #: For pyswarm's own requests and fields.
    REFUSED = auto()


@dataclass(frozen=True)
class Body(Generic[T]):
    """The body of a request, as Docker Engine understands it."""

    value: T
    #: The body in plain JSON, in which each field occurs once and is spelled as in the type. It tells a null or
    #: empty field from an absent field.
    json: Any
    #: What the user should know about ignored keys and values.
    warnings: list[str]

    def has(self, *path: str) -> bool:
        """Returns whether the body has the field that these keys lead to, even if its value is null."""
        value = self.json
        for key in path:
            if value is None or key not in value:
                return False
            value = value[key]
        return True


def read(raw: Any, target: type[T], what: str, unknown: UnknownKeys = UnknownKeys.IGNORED) -> Body[T]:
    """Reads the JSON of one of Docker's requests as an instance of ``target``. Raises InvalidArgument for a value
    that is invalid or not supported.

    ``what`` names the request in error messages and in ``docker_fields.py``, such as ``service spec``.
    """
    reading = _Reading(what)
    plain = _reader_of(cast(Hashable, target), what, unknown)({} if raw is None else raw, reading)
    try:
        value = msgspec.convert(plain, target)
    except msgspec.ValidationError as exc:
        raise InvalidArgument(f"invalid {what}: {exc}") from exc
    for parent, name in reading.nulls:
        parent.setdefault(name, None)
    return Body(value, plain, list(reading.warnings))


def convert(raw: Any, target: type[T], what: str) -> T:
    """Reads the JSON of one of pyswarm's own requests as an instance of ``target``. Raises InvalidArgument for an
    invalid value, or for an unknown field that is not empty. ``what`` names the request in error messages.
    """
    return read(raw, target, what, UnknownKeys.REFUSED).value


@dataclass
class _Reading:
    """What is noted while one body is read."""

    what: str
    #: The warnings are the keys, so that each occurs once.
    warnings: dict[str, None] = field(default_factory=dict)
    #: The null fields and their objects. They are left out at first, because msgspec would refuse them.
    nulls: list[tuple[dict[str, Any], str]] = field(default_factory=list)

    def warn(self, text: str) -> None:
        if len(self.warnings) < MAX_WARNINGS:
            self.warnings[text] = None

    def refuse(self, path: str, problem: str) -> NoReturn:
        raise InvalidArgument(f"invalid {self.what}: {_shown(path) or 'it'} {problem}")


#: A function that returns a JSON value other than null in the form that msgspec converts. It leaves most values of
#: a wrong type for msgspec to refuse.
_Reader = Callable[[Any, _Reading], Any]


class _Place(NamedTuple):
    """A place in the type of a body."""

    #: The keys that lead to the place, with dots between them.
    path: str
    #: The last of these keys, or the name of the request.
    key: str
    unknown: UnknownKeys

    def below(self, key: str) -> "_Place":
        """Returns the place of the member ``key``."""
        unknown = UnknownKeys.REFUSED if key in docker_fields.OWN_KEYS else self.unknown
        return _Place(f"{self.path}.{key}" if self.path else key, key, unknown)


@cache
def _reader_of(target: Any, what: str, unknown: UnknownKeys) -> _Reader:
    """Returns the reader of a whole body. It is built once, so that no request has to inspect types."""
    return _reader(inspect.type_info(target), _Place("", what, unknown))


def _reader(info: inspect.Type, place: _Place) -> _Reader:
    """Builds the reader of the values that have the type ``info``."""
    info = _without_none(info)
    if isinstance(info, inspect.StructType):
        return _StructReader(info, place).read
    if isinstance(info, inspect.VarTupleType | inspect.ListType):
        return _list_reader(info.item_type, place)
    if isinstance(info, inspect.DictType):
        return _map_reader(info.value_type, place)
    if isinstance(info, inspect.BytesType):
        return _read_bytes

    def read_plain(value: Any, reading: _Reading) -> Any:
        if type(value) is int and not -(2**63) <= value < 2**63:
            reading.refuse(place.path, "is out of range")
        return value

    return read_plain


def _without_none(info: inspect.Type) -> inspect.Type:
    if isinstance(info, inspect.UnionType):
        return next(option for option in info.types if not isinstance(option, inspect.NoneType))
    return info


def _item_reader(info: inspect.Type, place: _Place) -> _Reader:
    """Builds the reader of the items of a list or a map, which also takes null."""
    read_item = _reader(info, place)
    zeros: dict[type, Any] = {
        inspect.StrType: "",
        inspect.IntType: 0,
        inspect.StructType: {},
        inspect.VarTupleType: [],
    }
    zero = None if place.unknown is UnknownKeys.REFUSED else zeros.get(type(info))

    def read_or_zero(value: Any, reading: _Reading) -> Any:
        if value is not None:
            return read_item(value, reading)
        return None if zero is None else read_item(zero, reading)

    return read_or_zero


def _list_reader(item_type: inspect.Type, place: _Place) -> _Reader:
    read_item, has_texts = _item_reader(item_type, place), isinstance(item_type, inspect.StrType)

    def read_list(value: Any, reading: _Reading) -> Any:
        if not isinstance(value, list) or (has_texts and None not in value):
            return value
        return [read_item(item, reading) for item in value]

    return read_list


def _map_reader(item_type: inspect.Type, place: _Place) -> _Reader:
    read_item = _item_reader(item_type, place)

    def read_map(value: Any, reading: _Reading) -> Any:
        if not isinstance(value, dict):
            return value
        return {key: read_item(item, reading) for key, item in value.items()}

    return read_map


def _read_bytes(value: Any, _reading: _Reading) -> Any:
    """Returns bytes in base64 without line breaks, such as the command ``base64`` inserts."""
    if isinstance(value, str):
        return value.replace("\n", "").replace("\r", "")
    if isinstance(value, list) and all(item is None or (type(item) is int and 0 <= item < 256) for item in value):
        return base64.b64encode(bytes(item or 0 for item in value)).decode()
    return value


class _Field(NamedTuple):
    """A field of a JSON object."""

    name: str
    #: None for a field that pyswarm does not use.
    read: _Reader | None
    #: For a field that pyswarm does not use: returns whether a value is accepted nevertheless.
    is_harmless: Callable[[Any], bool] = is_empty
    #: Whether null discards what an earlier occurrence of the key has set.
    is_reset_by_null: bool = True


class _StructReader:
    """Reads the JSON objects at one place of a body."""

    def __init__(self, info: inspect.StructType, place: _Place) -> None:
        self._place = place
        self._conversions: dict[str, Conversion] = {}
        fields = []
        for declared in info.fields:
            name = declared.encode_name
            reader = _reader(declared.type, place.below(name))
            fields.append(_Field(name, reader, is_reset_by_null=_is_reset_by_null(name, declared.type)))
            if conversion := docker_fields.CONVERSIONS.get(f"{place.key}.{name}"):
                self._conversions[name] = conversion
        for listed in (*docker_fields.UNSUPPORTED, *docker_fields.UNUSED):
            parent, _, name = listed.rpartition(".")
            if parent == place.key:
                is_harmless = docker_fields.UNSUPPORTED.get(listed, lambda _value: True)
                fields.append(_Field(name, None, is_harmless, name not in docker_fields.HELD_BY_VALUE))
        #: The fields by their folded names, and by their own names as a shortcut.
        self._fields = {key: found for found in fields for key in (found.name, _folded(found.name))}

    def read(self, value: Any, reading: _Reading) -> dict[str, Any]:
        """Returns an object with each of its fields once, and without null fields."""
        if not isinstance(value, dict):
            reading.refuse(self._place.path, "must be an object")
        plain: dict[str, Any] = {}
        for key, items in self._by_field(value).items():
            found = self._fields.get(key)
            item = items[0] if len(items) == 1 else _merged(items, found is None or found.is_reset_by_null)
            if found is None:
                self._read_unknown(key, item, plain, reading)
            elif found.read is None:
                if item is not None and not found.is_harmless(item):
                    raise not_supported(_shown(self._place.below(key).path))
            elif item is None:
                reading.nulls.append((plain, key))
            else:
                plain[key] = found.read(item, reading)
        for name, conversion in self._conversions.items():
            item = self._converted(name, plain.get(name), conversion, reading)
            if item is not None:
                plain[name] = item
        return plain

    def _by_field(self, value: dict[str, Any]) -> dict[str, list[Any]]:
        """Returns the values that an object has for each field, and for each unknown key in its first spelling."""
        items: dict[str, list[Any]] = {}
        spellings: dict[str, str] = {}
        for key, item in _members(value):
            found = self._fields.get(key) or self._fields.get(_folded(key))
            name = spellings.setdefault(_folded(key), key) if found is None else found.name
            items.setdefault(name, []).append(item)
        return items

    def _read_unknown(self, key: str, item: Any, plain: dict[str, Any], reading: _Reading) -> None:
        """Keeps, refuses or ignores a member that is no field."""
        if self._place.unknown is UnknownKeys.KEPT:
            plain[key] = item
        elif self._place.unknown is UnknownKeys.REFUSED or _folded(key) == _folded(docker_fields.EXTRAS):
            if not is_empty(item):
                raise not_supported(_shown(self._place.below(key).path))
        elif len(reading.warnings) < MAX_WARNINGS:
            reading.warn(f"{_shown(self._place.below(key).path)} is ignored: Docker's API has no such field")

    def _converted(self, name: str, item: Any, conversion: Conversion, reading: _Reading) -> Any:
        """Returns the value that the engine makes of a field's value, which is None for an absent field."""
        if item is None or (type(item) is type(conversion.default) and not item):
            return conversion.default
        if isinstance(item, str):
            item = in_lower_case(item) if conversion.any_case else item
            if item and conversion.words and item not in conversion.words:
                path, taken = _shown(self._place.below(name).path), conversion.words[0]
                reading.warn(f'{path} "{excerpt(item)}" is unknown, so it is {taken}, as in Docker')
                return taken
        if type(item) is int and 0 < conversion.bits < item < 2**32:
            path, bits = _shown(self._place.below(name).path), item & conversion.bits
            reading.warn(f"{path} {item} is 0{item:o} in octal, of which only 0{bits:o} has an effect")
            return bits
        return item


def _folded(key: str) -> str:
    """Returns a key in the form in which Go compares it with the names of fields. Beside the letters of ASCII,
    only the Kelvin sign and the long s can match, and ``lower`` already handles the Kelvin sign.
    """
    return key.lower().replace("\u017f", "s")


def _is_reset_by_null(name: str, info: inspect.Type) -> bool:
    """Returns whether a field of this name and type is a pointer, a slice or a map in Docker's types."""
    if isinstance(info, inspect.StructType):
        return name not in docker_fields.HELD_BY_VALUE
    kinds = (inspect.UnionType, inspect.VarTupleType, inspect.ListType, inspect.DictType, inspect.BytesType)
    return isinstance(info, kinds)


def _merged(values: list[Any], is_reset_by_null: bool) -> Any:
    """Returns the one JSON value that has the effect of reading all ``values`` into the same field."""
    given: list[Any] = []
    for value in values:
        if value is not None:
            given.append(value)
        elif is_reset_by_null:
            given.clear()
    if not given:
        return None
    if all(isinstance(value, dict) for value in given):
        return _Repeating([member for value in given for member in _members(value)])
    if not all(isinstance(value, list) for value in given):
        return given[-1]
    # Go reads the items of a list into those of the earlier lists, unless an empty list has discarded them.
    by_index: dict[int, list[Any]] = {}
    for items in given:
        if not items:
            by_index.clear()
        for index, item in enumerate(items):
            by_index.setdefault(index, []).append(item)
    return [_merged(by_index[index], is_reset_by_null=False) for index in range(len(given[-1]))]


def _shown(path: str) -> str:
    """Returns a field's path for a message, without the prefix ``TaskTemplate.`` and shortened if it is long."""
    return excerpt(path.removeprefix("TaskTemplate."))
