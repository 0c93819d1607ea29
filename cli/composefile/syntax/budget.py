"""Limits the size of a stack's files after expansion.

A few lines can stand for gigabytes: through YAML aliases, variables, port ranges, environment files, and
definitions that are copied into each service. Each step that expands something counts its output against one
shared limit.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from pyswarm.cli.composefile.syntax import ports, words
from pyswarm.cli.composefile.syntax.matching import matching
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member, position_of

MAX_VALUES = 200_000
MAX_CHARS = 16_000_000
#: How many values a port counts as. In long form it is a mapping with four members.
VALUES_OF_A_PORT = 5

#: For the pattern of each text that becomes a list, the function that returns how many values it becomes.
_SHORT_FORMS: dict[str, Callable[[str], int]] = {
    "services.*.ports.*": lambda text: len(ports.from_short(text)) * VALUES_OF_A_PORT,
    "services.*.command": lambda text: len(words.split(text)),
    "services.*.entrypoint": lambda text: len(words.split(text)),
}


class SizeBudget:
    """Counts the values and characters of all files of a stack or project as they are expanded, and raises an
    error once they exceed the limits.
    """

    def __init__(self) -> None:
        self._values = 0
        self._chars = 0

    def spend(self, where: Value, path: str, *, values: int = 0, chars: int = 0) -> None:
        """Adds to the counts of YAML values and characters that the files have expanded to. Raises ComposeError,
        with the position of ``where``, if a total exceeds its limit.
        """
        self._values += values
        self._chars += chars
        if self._values > MAX_VALUES or self._chars > MAX_CHARS:
            limit = f"{MAX_VALUES} values" if self._values > MAX_VALUES else f"{MAX_CHARS} characters"
            expanded = "aliases, variables, port ranges and environment files expanded"
            raise ComposeError(where, path, f"the stack exceeds the limit of {limit}, with {expanded}")

    def spend_on_copy(self, value: Value, where: Value, path: str) -> None:
        """Counts ``value`` and all its members once more against the limits on the files' expanded size, because
        the file makes another use of it at ``where``, for example with ``extends``. Raises ComposeError if that
        exceeds a limit.
        """
        self.spend(where, path, values=1, chars=len(value.data) if isinstance(value.data, str) else 0)
        for key, item in value.items():
            self.spend(where, path, chars=len(key))
            self.spend_on_copy(item, where, path)
        if isinstance(value.data, list):
            for item in value.data:
                self.spend_on_copy(item, where, path)

    def spend_on_short_forms(self, file: Value) -> None:
        """Counts the values into which the file's port ranges and command lines will be expanded. Raises
        ComposeError if that exceeds a limit.
        """
        for pattern, count in _SHORT_FORMS.items():
            for path, value in matching(file, pattern):
                if isinstance(value.data, str):
                    with suppress(ValueError):  # the schema reports it
                        self.spend(value, path, values=count(value.data))

    def spend_on_references(self, config: Config, files: list[Value]) -> None:
        """Counts what is copied from the top level into each service: all settings of the volumes that it uses,
        and the names of its networks, secrets and configs. Raises ComposeError if that exceeds a limit.
        """
        for name, service in config["services"].items():
            for kind in ("volumes", "networks", "secrets", "configs"):
                where, path = position_of(files, "services", name, kind), member(member("services", name), kind)
                for used in service.get(kind) or ():
                    definition = config.get(kind, {}).get(used if kind == "networks" else used.get("source"), {})
                    self._spend_on(definition if kind == "volumes" else definition.get("name"), where, path)

    def _spend_on(self, data: Any, where: Value, path: str) -> None:
        """Counts the keys and strings of ``data``, which is a string or nested mappings, against the limits on the
        files' expanded size.
        """
        if isinstance(data, dict):
            for key, item in data.items():
                self.spend(where, path, values=1, chars=len(key))
                self._spend_on(item, where, path)
        elif isinstance(data, str):
            self.spend(where, path, chars=len(data))
