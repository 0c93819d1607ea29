"""Renders the Go templates of ``--format``, with some of the functions that Docker adds to them, such as ``json``
and ``join``.
"""

import json
import sys
from collections.abc import Callable, Iterator
from typing import Any

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.gotemplate import StepBudget, TemplateError, execute, parse_once
from pyswarm.common.gotemplate.parse import Pipeline
from pyswarm.common.gotemplate.printf import text_of
from pyswarm.common.text import escaped

_ESCAPES = (("\\t", "\t"), ("\\n", "\n"), ("\\r", "\r"))

#: Go's nil slice and nil map, which are empty, and ``null`` in JSON.
_NIL_LIST: list[Any] = []
_NIL_MAP: dict[str, Any] = {}
#: The zero values of Docker's commonly used fields that the API's JSON leaves out. They are listed by the key of
#: the enclosing object or list, or by the kind of object for a field at the top.
_ZERO_VALUES: dict[str, dict[str, Any]] = {
    "task": {"Slot": 0, "NodeID": "", "NetworksAttachments": _NIL_LIST},
    "ManagerStatus": {"Leader": False},
    "Status": {"Message": "", "Err": ""},
    "UpdateStatus": {"State": "", "Message": ""},
    "Endpoint": {"Ports": _NIL_LIST, "VirtualIPs": _NIL_LIST},
    "EndpointSpec": {"Ports": _NIL_LIST},
    "PortStatus": {"Ports": _NIL_LIST},
    "Ports": {"Name": "", "PublishedPort": 0},
    "TaskTemplate": {"Networks": _NIL_LIST},
    "Placement": {"Constraints": _NIL_LIST, "Preferences": _NIL_LIST, "MaxReplicas": 0},
    "Limits": {"NanoCPUs": 0, "MemoryBytes": 0, "Pids": 0},
    "Reservations": {"NanoCPUs": 0, "MemoryBytes": 0},
    "ContainerSpec": {
        "Labels": _NIL_MAP,
        **dict.fromkeys(("Command", "Args", "Env", "Mounts", "Secrets", "Configs", "Hosts"), _NIL_LIST),
        **dict.fromkeys(("Hostname", "Dir", "User", "StopSignal"), ""),
        **dict.fromkeys(("TTY", "ReadOnly"), False),
    },
    "Mounts": {"Source": "", "ReadOnly": False},
}


class FormatError(CliError):
    """A ``--format`` template cannot be parsed, or fails while it is rendered, for example because it asks for a
    field of a string. A key that a mapping lacks does not raise this error.
    """


class _Escaped(str):
    """A string whose control characters are escaped, and which remembers the original. The template function
    ``json`` uses the original, as JSON has its own escapes.
    """

    original: str


def _escape(text: str) -> str:
    shown = _Escaped(escaped(text))
    shown.original = text
    return text if shown == text else shown


def _original(text: str) -> str:
    return text.original if isinstance(text, _Escaped) else text


def _with_texts(value: Any, convert: Callable[[str], str]) -> Any:
    """Returns a copy of a JSON value in which ``convert`` was applied to every string, including the keys."""
    if isinstance(value, dict):
        return {convert(key): _with_texts(item, convert) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_texts(item, convert) for item in value]
    return convert(value) if isinstance(value, str) else value


class _Fields(dict[str, Any]):
    """A JSON object in which an omitted field has its zero value, but only when it is asked for by name."""

    key: str

    def __missing__(self, name: str) -> Any:
        return _ZERO_VALUES[self.key][name]


def _with_zero_values(value: Any, key: str) -> Any:
    """Returns a copy of a JSON value in which a template finds the zero values of omitted fields, as it does in
    the structs of Docker's client. ``key`` is the value's key, or the kind of a whole object, such as ``task``.
    """
    if isinstance(value, list):
        return [_with_zero_values(item, key) for item in value]
    if not isinstance(value, dict):
        return value
    fields = _Fields({name: _with_zero_values(item, name) for name, item in value.items()})
    fields.key = key
    return fields


def to_json(value: Any) -> str:
    """Returns the value as JSON without spaces, as Go writes it."""
    if value is _NIL_LIST or value is _NIL_MAP:
        return "null"
    return json.dumps(_with_texts(value, _original), separators=(",", ":"), ensure_ascii=False)


def _checked(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a template function so that wrong arguments raise TemplateError."""

    def call(*values: Any) -> Any:
        try:
            return function(*values)
        except (TypeError, AttributeError, ValueError) as exc:
            raise TemplateError("wrong arguments") from exc

    return call


#: The API's JSON leaves out empty values, so ``join`` and ``len`` also accept a missing one.
_FUNCTIONS = {
    "json": _checked(to_json),
    "upper": _checked(lambda value: str(value).upper()),
    "lower": _checked(lambda value: str(value).lower()),
    "title": _checked(lambda value: str(value).title()),
    "join": _checked(lambda values, separator: separator.join(text_of(value) for value in values or [])),
    "split": _checked(lambda text, separator: text.split(separator)),
    "len": _checked(lambda value: len(value or "")),
}


class Template:
    """The parsed Go template of a ``--format`` option. The constructor raises FormatError for an invalid
    template.
    """

    def __init__(self, text: str) -> None:
        for written, meant in _ESCAPES:
            text = text.replace(written, meant)
        try:
            self._blocks = parse_once(text, _FUNCTIONS)
        except TemplateError as exc:
            raise FormatError(f"template parsing error: {exc}") from exc

    def render(self, data: Any) -> str:
        """Returns the template's output for ``data``, a mapping of fields. Raises FormatError."""
        try:
            return execute(
                self._blocks, data, _FUNCTIONS, sys.maxsize, budget=StepBudget(sys.maxsize), missing_allowed=True
            ).text
        except TemplateError as exc:
            raise FormatError(f"template: {exc}") from exc

    def render_object(self, data: Any, kind: str) -> str:
        """Returns the template's output for an object of the API, such as a ``task``. Its omitted fields have
        their zero values.
        """
        return self.render(_with_zero_values(data, kind))

    def render_row(self, data: Any) -> str:
        """Returns the template's output for one row of a list. Control characters in the data are escaped first,
        so that only the template itself can start a line or a column.
        """
        return self.render(_with_texts(data, _escape))

    def fields(self) -> list[str]:
        """Returns the names of the fields, such as ``Name`` in ``{{.Name}}``, that the template uses in its
        printing actions outside any ``if``, ``with`` or ``range``, in order.
        """
        return [name for block in self._blocks if block.kind == "print" for name in _fields(block.pipeline)]


def _fields(pipeline: Pipeline) -> Iterator[str]:
    for command in pipeline.commands:
        for operand in command:
            if operand.kind == "pipeline":
                yield from _fields(operand.value)
            yield from operand.fields
