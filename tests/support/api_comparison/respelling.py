"""Writes a request's body in one of the many ways that Docker Engine reads, as programs do. Pure.

Programs differ in the letter case of keys and of some words, send null or zero for what they do not set, add keys
of their own, and repeat keys.
"""

import base64
import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from support.api_comparison.objects import Json

#: The keys that lead to a value, without the positions in lists.
KeyPath = tuple[str, ...]
#: The empty value of each field that an object may have, by the object's path.
EmptyValues = dict[KeyPath, Json]

#: The fields whose keys the user chooses.
_MAPS = {"Labels", "Options", "DriverOpts", "Sysctls", "AuxiliaryAddresses"}
#: The ends of the paths of the words that the engine takes in any letter case.
_WORDS = {
    ("Mounts", "Type"),
    ("BindOptions", "Propagation"),
    ("Ports", "Protocol"),
    ("Ports", "PublishMode"),
    ("Role",),
    ("Availability",),
}
_BYTES = {("Data",), ("Seccomp", "Profile")}
#: Keys that programs send, and that the engine has nowhere in these requests.
_FOREIGN_KEYS = ("version", "Id", "$$hashKey", "registryId", "Reservation", "ExposedPorts", "AcceptancePolicy", "")
_FOREIGN_VALUES = (7, 1.5, 10**30, True, "object:7", None, [{"Port": 80}], {"MemoryBytes": 1, "Name": ["x"]})
_CASES: tuple[Callable[[str], str], ...] = (
    str.lower,
    str.upper,
    str.swapcase,
    str.title,
    lambda text: text[:1].lower() + text[1:],
)


def empty_values(bodies: Iterable[Json]) -> EmptyValues:
    """Returns the empty value of every field that any of these bodies has. That of an object is null."""
    found: EmptyValues = defaultdict(dict)

    def collect(value: Any, path: KeyPath) -> None:
        if isinstance(value, list):
            for item in value:
                collect(item, path)
        elif isinstance(value, dict) and not _MAPS.intersection(path):
            for key, item in value.items():
                is_object = item is None or (isinstance(item, dict) and key not in _MAPS)
                found[path][key] = None if is_object else type(item)()
                collect(item, (*path, key))

    for body in bodies:
        collect(body, ())
    return found


def in_any_case(random: Random, word: str) -> str:
    """Returns the word in another letter case, if it has letters."""
    return random.choice([case(word) for case in _CASES if case(word) != word] or [word])


def respelled(random: Random, body: Json, empty: EmptyValues, has_every_habit: bool) -> str:
    """Returns the JSON of ``body`` in a random spelling. ``has_every_habit`` respells all its words and bytes, and
    much of the rest.
    """
    return _Speller(random, empty, has_every_habit).text(body, ()) + random.choice(("", "", "\n", "\r\n"))


class _Speller:
    """Spells like one program, which may have only some of the habits."""

    def __init__(self, random: Random, empty: EmptyValues, has_every_habit: bool) -> None:
        self._random = random
        self._empty = empty
        rates = (0.6,) if has_every_habit else (0.0, 0.0, 0.1, 0.6)
        self._rates: dict[str, float] = defaultdict(lambda: random.choice(rates))
        if has_every_habit:
            self._rates |= {"words": 1.0, "bytes": 1.0}
        self._comma = random.choice((",", ", ", ",\n\t"))

    def _does(self, habit: str) -> bool:
        return self._random.random() < self._rates[habit]

    def text(self, value: Any, path: KeyPath) -> str:
        if isinstance(value, list):
            return f"[{self._comma.join(self.text(item, path) for item in value)}]"
        if isinstance(value, dict):
            return self._braced(self._members(value, path))
        if isinstance(value, str) and path[-2:] in _WORDS and self._does("words"):
            return json.dumps(in_any_case(self._random, value))
        if isinstance(value, str) and path[-2:] in _BYTES and self._does("bytes"):
            data = base64.b64decode(value)
            return json.dumps(self._random.choice((list(data), f"{value[:8]}\r\n{value[8:]}\n")))
        if path[-1] == "MaxFailureRatio" and value is not None and self._does("numbers"):
            return f"{value:E}"
        return json.dumps(value)

    def _braced(self, members: list[str]) -> str:
        return f"{{{self._comma.join(members)}}}"

    def _members(self, value: Json, path: KeyPath) -> list[str]:
        return self._map(value) if _MAPS.intersection(path) else self._object(value, path)

    def _map(self, value: Json) -> list[str]:
        """Returns the members of an object whose keys the user chooses. Null stands for an empty text there."""
        return [
            f"{json.dumps(key)}:{json.dumps(None if item == '' and self._does('nulls') else item)}"
            for key, item in value.items()
        ]

    def _object(self, value: Json, path: KeyPath) -> list[str]:
        """Returns the members of an object with fields."""
        fields = dict(value)
        if fields.get("Type") == "bind" and self._does("defaults"):
            del fields["Type"]
        for key, empty in self._empty.get(path, {}).items():
            if key not in fields and self._does("unset"):
                fields[key] = None if self._does("nulls") else empty
        members = []
        for key, item in self._random.sample(list(fields.items()), len(fields)):
            members += [f"{self._key(key)}:{text}" for text in self._repeated(item, (*path, key))]
        if self._does("foreign keys"):
            key, item = self._random.choice(_FOREIGN_KEYS), self._random.choice(_FOREIGN_VALUES)
            members.insert(self._random.randint(0, len(members)), f"{json.dumps(key)}:{json.dumps(item)}")
        return members

    def _repeated(self, value: Any, path: KeyPath) -> list[str]:
        """Returns the JSON of each occurrence of a key. The engine merges objects, and keeps the last text."""
        if isinstance(value, dict) and self._does("repeated keys"):
            members = self._members(value, path)
            cut = self._random.randint(0, len(members))
            return [self._braced(members[:cut]), self._braced(members[cut:])]
        if isinstance(value, str) and self._does("repeated keys"):
            return ['""', self.text(value, path)]
        return [self.text(value, path)]

    def _key(self, key: str) -> str:
        if self._does("keys"):
            key = in_any_case(self._random, key)
        if self._does("folded letters"):
            key = key.replace("s", "\N{LATIN SMALL LETTER LONG S}").replace("k", "\N{KELVIN SIGN}")
        return json.dumps(key, ensure_ascii=self._does("escapes"))
