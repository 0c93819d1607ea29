"""Defines ``Value``, a value of a stack or Compose file that knows its position, and the errors that report such a
position.
"""

from typing import Any, NamedTuple

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.text import MAX_EXCERPT_CHARS


class Value(NamedTuple):
    """A parsed YAML value, with the file and line where it is written.

    - ``data`` is None, a bool, a number, text, a list of ``Value``, or a dict from text to ``Value``.
    - ``line`` is the line of the value's key or list item.
    - ``substituted`` says that variables were replaced in the text, so it may also stand for a number or a
      boolean.
    - ``tag`` is a tag that YAML itself does not define, such as Compose's ``!reset``, or the tag of a date, or
      ``listed`` for a value that was written as the list item ``name=value``.
    """

    data: Any
    file: str
    line: int
    substituted: bool = False
    tag: str = ""

    def items(self) -> list[tuple[str, "Value"]]:
        """Returns the keys and values of a mapping, and an empty list for any other value."""
        return list(self.data.items()) if isinstance(self.data, dict) else []

    def get(self, *keys: str) -> "Value | None":
        """Returns the value under the nested ``keys``, or None if there is no such value."""
        found: Value | None = self
        for key in keys:
            if found is None or not isinstance(found.data, dict):
                return None
            found = found.data.get(key)
        return found


class ComposeError(CliError):
    """An error at a position in a stack or Compose file, shown as ``file:line: key: message``."""

    def __init__(self, where: Value, key: str, message: str) -> None:
        if isinstance(where.data, str):
            message = with_short_quotes(message, where.data)
        super().__init__(f"{where.file}:{where.line}: " + (f"{key}: {message}" if key else message))


class InvalidValue(Exception):
    """An error about a value of a stack or Compose file, raised by code that has only plain data without line
    numbers. ``keys`` lead to the value. The caller finds its file and line, and reports a ``ComposeError``.
    """

    def __init__(self, message: str, *keys: str) -> None:
        super().__init__(message)
        self.keys = keys


def member(path: str, key: str | int) -> str:
    """Returns the dotted path of a member, ``path.key``, for messages. A long path is truncated, because every
    value below a long key would otherwise copy that key.
    """
    return (f"{path}.{key}" if path else str(key))[: 2 * MAX_EXCERPT_CHARS]


def position_of(files: list[Value], *keys: str) -> Value:
    """Returns the value under ``keys`` in the last file that has it, for an error's position. If no file has it,
    returns the value under as many of the ``keys`` as exist, or else the first file.
    """
    for count in range(len(keys), 0, -1):
        for file in reversed(files):
            found: Value | None = file.get(*keys[:count])
            if found is not None:
                return found
    return files[0]
