"""The values of a swarm file, and the shapes that read them. Pure."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.scalars import as_text, cast_boolean
from pyswarm.cli.composefile.syntax.shapes import Field, Fields, FormatVersion, Items, MappingOf, Scalar, Shape
from pyswarm.cli.composefile.syntax.shared import or_nothing
from pyswarm.cli.composefile.syntax.value import Value
from pyswarm.cli.specs.backups import interval_text
from pyswarm.common.values.durations import go_duration, in_go_units, parse_duration
from pyswarm.common.values.sizes import parse_size

#: One object, such as a user, with the keys that it has in the file.
Entry = Config
#: The objects of a swarm or a file, by section and name. The settings are one object with an empty name.
Sections = dict[str, dict[str, Entry]]

#: The tag of a YAML value whose variables are not set. Its data says which variables these are.
UNSET_TAG = "unset"


@dataclass(frozen=True)
class Missing:
    """A reference to a variable that is not set or a file that does not exist, at the dotted ``path``."""

    where: Value
    path: str
    reason: str


class Stored:
    """Stands for a value that the swarm has and never shows, such as the content of a secret."""


STORED = Stored()


class Amount(int):
    """A number in the API's unit, whose text has the unit that people write."""


class Nanoseconds(Amount):
    def __str__(self) -> str:
        return re.sub(r"(?<=h)0m0s$|(?<=m)0s$", "", go_duration(int(self)))


class Seconds(Amount):
    def __str__(self) -> str:
        return interval_text(int(self)) if self else "0"


class Bytes(Amount):
    def __str__(self) -> str:
        for unit, power in (("T", 4), ("G", 3), ("M", 2), ("K", 1)):
            if self > 0 and self % 1024**power == 0:
                return f"{self // 1024**power}{unit}"
        return str(int(self))


class FileMode(Amount):
    def __str__(self) -> str:
        return f"0{self:o}"


class OrMissing:
    """Reads a value with ``shape``, or as ``Missing`` if its variables are not set."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self.kinds = shape.kinds

    def read(self, value: Value, path: str, version: FormatVersion) -> Any:
        if value.tag == UNSET_TAG:
            return Missing(value, path, value.data)
        return self._shape.read(value, path, version)


def scalar(*kinds: str, convert: Callable[[Any], Any] | None = None) -> Shape:
    """Returns the shape of a single value of one of the YAML types ``kinds``."""
    return OrMissing(Scalar(*kinds, convert=convert))


def text_as(convert: Callable[[str], Any]) -> Shape:
    """Returns the shape of a text that ``convert`` parses. Whole numbers and booleans need no quotes."""

    def parse(given: Any) -> Any:
        if isinstance(given, float):
            raise ValueError("a number with a fraction must be in quotes, and is valid only as a text")
        return convert(as_text(given))

    return scalar("string", "number", "boolean", convert=parse)


def choice(*words: str) -> Shape:
    """Returns the shape of a text that must be one of ``words``."""

    def check(text: str) -> str:
        if text not in words:
            raise ValueError(f"must be one of {', '.join(filter(None, words))}")
        return text

    return text_as(check)


def entry(**shapes: Shape) -> Shape:
    """Returns the shape of a mapping with these keys. Empty values are kept, as they differ from absent keys."""
    return or_nothing(Fields({key: Field(shape, keep=True) for key, shape in shapes.items()}, extra=0))


def _whole(text: str) -> int:
    if not re.fullmatch("-?[0-9]{1,19}", text):
        raise ValueError("must be a whole number")
    return int(text)


TEXT = text_as(str)
TEXTS = Items(TEXT)
TEXT_MAP = or_nothing(MappingOf(TEXT))
SWITCH = text_as(cast_boolean)
WHOLE = text_as(_whole)
DURATION = text_as(lambda text: Nanoseconds(parse_duration(in_go_units(text))))
SIZE = text_as(lambda text: Bytes(-1 if text == "-1" else parse_size(text)))
