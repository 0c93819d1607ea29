"""Finds the format that an object needs, and marks specs with it. Pure.

Managers of the previous release would drop the fields that they do not know, so they must not get objects that use
such fields. The rules:

- A field that is marked with ``Since(N)`` needs format N, unless it has its default value. With ``Since(N,
  when=...)``, only the values for which ``when`` returns True need format N.
- An object needs the highest format that any of its fields or nested objects needs, and at least the previous
  release's format.
- An encoded spec above the previous release's format begins with a mark and its format. A manager refuses a spec
  whose format it does not read.

See docs/design/raft.md, "Managers of two releases".
"""

from collections.abc import Callable
from functools import cache
from typing import Annotated, Any, TypeVar, get_args, get_origin, get_type_hints

import msgspec

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility import previous_release
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Object, Since

T = TypeVar("T", bound=Object)

#: The newest format that this release reads.
NEWEST_FORMAT = 11

#: Begins an encoded spec that names its format. MessagePack never uses this byte, so a reader that does not know
#: the mark fails.
_MARK = b"\xc1"


def format_of(obj: Object) -> int:
    """Returns the lowest format that has all the fields and values that the object uses. That is at least the
    previous release's format.
    """
    read = _format_finder(type(obj))
    return previous_release.FORMAT if read is None else read(obj)


@cache
def _format_finder(kind: type[msgspec.Struct]) -> Callable[[Any], int] | None:
    """Returns a function that finds the format of an object of this type, or None if the previous release reads
    all such objects.

    The returned function is called often, so it looks only at the fields that are marked with ``Since``, and at
    the nested objects that can have such fields.
    """
    marked: list[tuple[str, Since, Any]] = []
    single: list[tuple[str, Callable[[Any], int]]] = []
    several: list[tuple[str, Callable[[Any], int]]] = []
    hints = get_type_hints(kind, include_extras=True)
    for field in msgspec.structs.fields(kind):
        hint = hints[field.name]
        for since in (mark for mark in getattr(hint, "__metadata__", ()) if isinstance(mark, Since)):
            has_factory = field.default_factory is not msgspec.NODEFAULT
            marked.append((field.name, since, field.default_factory() if has_factory else field.default))
        hint = get_args(hint)[0] if get_origin(hint) is Annotated else hint
        for part in _structs_in(hint):
            read_part = _format_finder(part)
            if read_part is not None:
                (several if get_origin(hint) is tuple else single).append((field.name, read_part))
    if not marked and not single and not several:
        return None

    def read(obj: Any) -> int:
        newest = previous_release.FORMAT
        for name, since, default in marked:
            value = getattr(obj, name)
            if value != default and (since.when is None or since.when(value)):
                newest = max(newest, since.format)
        for name, read_part in single:
            part = getattr(obj, name)
            if part is not None:
                newest = max(newest, read_part(part))
        for name, read_part in several:
            for part in getattr(obj, name):
                newest = max(newest, read_part(part))
        return newest

    return read


def _structs_in(hint: Any) -> list[type[msgspec.Struct]]:
    """Returns the struct types that occur in a field's type hint, for example inside an optional type or a
    tuple.
    """
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return [hint]
    return [found for part in getattr(hint, "__args__", ()) for found in _structs_in(part)]


def encode_spec(spec: Object) -> bytes:
    """Encodes a spec, such as a service's, as MessagePack to send to a manager.

    If the spec uses fields that the previous release lacks, the result begins with a marker byte and the format
    that the spec needs. A manager of that release then refuses the whole spec instead of ignoring those fields.
    """
    number = format_of(spec)
    return (_MARK + bytes([number]) if number > previous_release.FORMAT else b"") + msgspec.msgpack.encode(spec)


def decode_spec(data: bytes, kind: type[T], newest: int) -> T:
    """Decodes the bytes from ``encode_spec`` into a spec of the type ``kind``. Raises FailedPrecondition if the
    bytes name a format above ``newest``, and msgspec.DecodeError for invalid data.
    """
    if _is_marked(data) and int.from_bytes(data[1:2]) > newest:
        raise FailedPrecondition(
            "this manager's release of pyswarm cannot do that: upgrade it", ErrorCause.RELEASE_TOO_OLD
        )
    return msgspec.msgpack.decode(spec_part(data), type=kind)


def spec_part(data: bytes) -> bytes:
    """Returns the plain MessagePack in a result of ``encode_spec``, without the marker byte and the schema version
    that may precede it.
    """
    return data[2:] if _is_marked(data) else data


def _is_marked(data: bytes) -> bool:
    """Returns whether an encoded spec begins with the marker byte which says that a format follows."""
    return data[:1] == _MARK
