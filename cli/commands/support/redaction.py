"""Redacts credentials and other private values from the swarm's state and from logs. Pure.

- Fields in which users may keep credentials, such as variables, commands and labels, lose their values. Nodes'
  labels are kept, and so are the labels and options whose keys begin with ``com.docker.`` or ``pyswarm.``.
- An error may quote such a value, so the value is also removed from other text, except from fields that hold a
  name or an id. A value that is very short, or equals such a name, is removed only from its own field.
- The swarm's join tokens, unlock keys and recovery keys, private keys in PEM format, and the user and password in
  a URL are recognized by their form, and removed.
- The output of applications and of their health checks is removed from the status's fields ``Detail`` and ``Log``,
  and from messages that say "the health check printed".
"""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any

from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.common.services.task_texts import health_outputs

REDACTED = "<redacted>"
#: The least length of a private value that is removed from other text. Shorter values, such as ``1`` or ``true``,
#: occur in many texts by chance, and are removed only from their own fields.
MIN_VALUE_CHARS = 6

#: Fields whose every text is private.
_PRIVATE_FIELDS = frozenset(
    {"Command", "Args", "Test", "Data", "JoinTokens", "SigningCAKey", "HttpProxy", "HttpsProxy", "Profile"}
)
#: Fields with a map whose values are private, except in nodes and under keys that begin with one of
#: ``_PUBLIC_KEYS``.
_MAP_FIELDS = frozenset({"Labels", "Options", "DriverOpts"})
_PUBLIC_KEYS = ("com.docker.", "pyswarm.")
#: Fields of the status that may quote a part of an application's output or of its health check.
_OUTPUT_FIELDS = frozenset({"Detail", "Log"})
#: Fields that hold names, ids and the like, and are not searched for private values. A private value that equals
#: the text of such a field reveals nothing new, so it is not removed from other text.
_NAME_FIELDS = frozenset(
    {"ID", "Name", "Hostname", "Image", "Addr", "State", "DesiredState", "Role", "Aliases", "Target", "Source"}
    | {"event", "level", "component", "source", "timestamp"}
)
_PATTERNS = re.compile(
    r"(?:(?<=SWMTKN-1-)|(?<=SWMKEY-1-)|(?<=PYSWARM-RECOVERY-1-))[\w+/=-]+"
    r"|(?<=://)[^/\s\"]+(?=@)"  # the user and password in a URL
    r"|(?<=the health check printed ).+"  # an application's output
    # The engine's errors have these in another form than the spec, so that the values are not found.
    r"|(?<=, data: ).+(?=: )"  # a volume's mount options, without those that are flags
    r'|(?<=exec: ")(?:[^"\\]|\\.)+'  # a command, as Go quotes it
)
_PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----[\w\s+/=\\]*(?:-----END [A-Z ]*PRIVATE KEY-----)?")

#: The fields that lead to a text, such as ``("Spec", "Labels", "owner")``. Lists add nothing to it.
_Path = tuple[str, ...]


class Redactor:
    """Removes private values from API answers and logs. It learns these values from ``state``, which has the API's
    answers by name.
    """

    def __init__(self, state: JsonObject) -> None:
        private, names = set(), set()
        for path, text in _texts(state):
            private.update(health_outputs(text))
            if value := _private_part(path, text):
                private.add(value)
            elif _is_name(path):
                names.add(text)
        forms = {form for value in private - names for form in _quoted_forms(value)}
        # The longest first, as one may contain another.
        self._values = sorted((form for form in forms if len(form) >= MIN_VALUE_CHARS), key=len, reverse=True)

    def answer(self, name: str, answer: Any) -> Any:
        """Returns a copy of an API answer in which the recognized credentials and other private values are
        replaced by ``<redacted>``. ``name`` says which answer it is, such as ``services``.
        """
        return self._redacted({name: answer})[name]

    def text(self, text: str) -> str:
        """Returns a log or a program's output, redacted. A line that is a JSON object is redacted field by field,
        and written as JSON again.
        """
        lines = self._redacted([_parsed(line) for line in _PRIVATE_KEY.sub(REDACTED, text).split("\n")])
        return "\n".join(line if isinstance(line, str) else json.dumps(line) for line in lines)

    def _redacted(self, document: Any) -> Any:
        # A swarm has thousands of values, of which one document quotes few.
        public = "\n".join({text for path, text in _texts(document) if not _private_part(path, text)})
        quoted = [value for value in self._values if value in public]

        def redacted(path: _Path, text: str) -> str:
            if value := _private_part(path, text):
                return text.removesuffix(value) + REDACTED
            if not _OUTPUT_FIELDS.isdisjoint(path):
                return REDACTED if text else ""
            text = _PATTERNS.sub(REDACTED, text)
            if not _is_name(path):
                for value in quoted:
                    text = text.replace(value, REDACTED)
            return text

        return _mapped(document, redacted)


def _private_part(path: _Path, text: str) -> str:
    """Returns the part of a string in a JSON document that is private because of ``path``, the keys that lead to
    it: the whole string, the value of an environment variable, or an empty string if the path does not mark the
    string as private.
    """
    if path[:1] == ("nodes",):  # Node labels are kept, as constraints cannot be understood without them.
        return ""
    is_users_entry = len(path) > 1 and path[-2] in _MAP_FIELDS and not path[-1].startswith(_PUBLIC_KEYS)
    if is_users_entry or not _PRIVATE_FIELDS.isdisjoint(path):
        return text
    return text.partition("=")[2] if path[-1:] == ("Env",) else ""


def _is_name(path: _Path) -> bool:
    return bool(path) and path[-1] in _NAME_FIELDS


def _parsed(line: str) -> Any:
    try:
        return json.loads(line) if line.startswith("{") else line
    except (ValueError, RecursionError):
        return line


def _quoted_forms(value: str) -> Iterator[str]:
    """Yields each line of a value as it is, and as Go and Python quote it."""
    for line in map(str.strip, value.splitlines()):
        yield from (line, json.dumps(line, ensure_ascii=False)[1:-1], json.dumps(line)[1:-1], repr(line)[1:-1])


def _texts(value: object, path: _Path = ()) -> Iterator[tuple[_Path, str]]:
    """Yields every string in a JSON value, with the keys that lead to it."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from _texts(item, (*path, key))
    elif isinstance(value, list):
        for item in value:
            yield from _texts(item, path)


def _mapped(value: Any, change: Callable[[_Path, str], str], path: _Path = ()) -> Any:
    """Returns a copy of a JSON value in which each string is replaced by ``change(path, string)``."""
    if isinstance(value, dict):
        return {key: _mapped(item, change, (*path, key)) for key, item in value.items()}
    if isinstance(value, list):
        return [_mapped(item, change, path) for item in value]
    return change(path, value) if isinstance(value, str) else value
