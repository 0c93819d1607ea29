"""Reads the configuration file of ``pyswarmd``: TOML, with a key for each option. Errors in the file's content
name the line.
"""

import re
import tomllib
from pathlib import Path
from typing import Any

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import one_line

#: Clearer texts for the TOML parser's messages about the two most common mistakes.
_CLEARER_MESSAGES = {
    "Invalid value": 'this is not a value: a string must be in "quotes"',
    "Cannot overwrite a value": "this key is already in the file",
}
#: Characters that text processors put in place of quotes and blanks.
_TYPOGRAPHIC_CHARS = {
    **dict.fromkeys("\u201c\u201d\u201e\u2018\u2019", "curly quote"),
    "\u00a0": "non-breaking space",
}
_WHERE = re.compile(r" \(at (?:line (\d+), column \d+|end of document)\)$")


class ConfigFile:
    """A parsed configuration file, which can name the line of a key in an error. ``values`` holds the TOML values,
    and is empty without a file.
    """

    def __init__(self, path: Path | None = None, text: str = "") -> None:
        self._path = path
        self._lines = text.split("\n")
        try:
            self.values: dict[str, Any] = tomllib.loads(text)
        except tomllib.TOMLDecodeError as exc:
            raise self._syntax_error(str(exc)) from exc

    def _syntax_error(self, message: str) -> InvalidArgument:
        """Turns the TOML parser's message into an error that names the line."""
        where = _WHERE.search(message)
        line = int(where[1]) if where and where[1] else len(self._lines)
        message = _WHERE.sub("", message)
        if odd := next((char for char in self._lines[line - 1] if char in _TYPOGRAPHIC_CHARS), ""):
            return self._error_at(line, f"there is a {_TYPOGRAPHIC_CHARS[odd]}, where a plain one belongs")
        return self._error_at(line, _CLEARER_MESSAGES.get(message, message))

    def wrong(self, key: str, text: str) -> InvalidArgument:
        """Returns an error with the message ``text``, preceded by the file's path and the line on which ``key`` is
        set.
        """
        return self._error_at(self._line_of(key), text)

    def _error_at(self, line: int, text: str) -> InvalidArgument:
        return InvalidArgument(f"{self._path}, line {line}: {one_line(text, 400)}")

    def _line_of(self, key: str) -> int:
        """Returns the number of the line on which ``key`` is set, which the TOML parser does not report.

        Ever longer prefixes of the file are parsed. The key begins after the longest prefix that parses and lacks
        the key; a prefix that ends within a value does not parse.
        """
        before = 0
        for count in range(1, len(self._lines) + 1):
            try:
                found = tomllib.loads("\n".join(self._lines[:count]) + "\n")
            except tomllib.TOMLDecodeError:
                continue
            if key in found:
                break
            before = count
        return before + 1


def read_config(path: Path, *, must_exist: bool) -> ConfigFile:
    """Reads and parses the configuration file. A missing file counts as empty unless ``must_exist``. Raises
    InvalidArgument when the file cannot be read or is not TOML.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError as exc:
        if must_exist:
            raise InvalidArgument(f"there is no configuration file {path}") from exc
        return ConfigFile()
    except OSError as exc:
        raise InvalidArgument(f"cannot read the configuration file {path}: {exc.strerror}") from exc
    try:
        return ConfigFile(path, text_of(content))
    except UnicodeDecodeError as exc:
        line = content[: exc.start].count(b"\n") + 1
        raise InvalidArgument(f"{path}, line {line}: this is not UTF-8; save the file in that encoding") from exc
