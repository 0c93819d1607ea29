"""Executes the parsed blocks of a Go template. Pure."""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, NamedTuple

from pyswarm.common.gotemplate.budget import CHARS_PER_STEP, StepBudget
from pyswarm.common.gotemplate.functions import FUNCTIONS, SHORT_CIRCUITS, is_true
from pyswarm.common.gotemplate.lex import TemplateError
from pyswarm.common.gotemplate.parse import Operand, Pipeline, TemplateBlock
from pyswarm.common.gotemplate.printf import text_of, type_name

MAX_CHARS = 1_000_000
#: The most variables at one time. Each use of a variable searches through all of them.
MAX_VARIABLES = 100


class UnknownField(TemplateError):
    """A template names a field that its value does not have."""


class GoStruct:
    """A template value that behaves like a struct in Go: asking for a field that it does not have is an error.
    ``path`` is where it lies in the data, such as ``.Node``.
    """

    __slots__ = ("fields", "path")

    def __init__(self, fields: Mapping[str, Any], path: str = "") -> None:
        self.fields = fields
        self.path = path

    def __str__(self) -> str:
        return "{" + " ".join(text_of(value) for value in self.fields.values()) + "}"


class RenderResult(NamedTuple):
    """The result of executing a template: the text, and the paths of the fields that were read, such as
    ``.Node.ID``.
    """

    text: str
    read: frozenset[str]


def execute(
    blocks: tuple[TemplateBlock, ...],
    data: Any,
    functions: Mapping[str, Callable[..., Any]] = MappingProxyType({}),
    max_chars: int = MAX_CHARS,
    *,
    budget: StepBudget | None = None,
    missing_allowed: bool = False,
) -> RenderResult:
    """Executes a parsed template with ``data``, and returns its text and the fields that it has read. Raises
    TemplateError.

    ``functions`` are available in addition to Go's. Reading a key that a map does not have, as in
    ``.Labels.name``, is an error, unless ``missing_allowed`` is set: then it has no value. The function ``index``
    gives "" for such a key in either case.
    """
    run = _Run(data, {**FUNCTIONS, **functions}, max_chars, budget or StepBudget(), missing_allowed)
    run.all(blocks, data)
    return RenderResult("".join(run.written), frozenset(run.read))


class _Break(Exception):
    """Raised at ``{{break}}`` to end a template's ``range`` loop."""


class _Continue(Exception):
    """Raised at ``{{continue}}`` to end one round of a template's ``range`` loop."""


class _Run:
    """One execution of a template, with its variables, its output so far, and the fields that it has read."""

    def __init__(
        self,
        data: Any,
        functions: Mapping[str, Callable[..., Any]],
        max_chars: int,
        budget: StepBudget,
        missing_allowed: bool,
    ) -> None:
        self._functions = functions
        self._max_chars = max_chars
        self._spend = budget.spend
        self._missing_allowed = missing_allowed
        self.written: list[str] = []
        self.read: set[str] = set()
        self._variables: list[tuple[str, Any]] = [("$", data)]
        self._chars = 0

    def all(self, blocks: tuple[TemplateBlock, ...], dot: Any) -> None:
        """Executes the blocks in order, with ``dot`` as the value of ``.``. The variables that they declare are
        dropped afterwards.
        """
        known = len(self._variables)
        try:
            for block in blocks:
                self._block(block, dot)
        finally:
            del self._variables[known:]

    def _block(self, block: TemplateBlock, dot: Any) -> None:
        self._spend(1)
        match block.kind:
            case "text":
                self._write(block.text)
            case "break":
                raise _Break
            case "continue":
                raise _Continue
            case "print":
                value = self._pipeline(block.pipeline, dot)
                if not block.pipeline.names:
                    self._write("<no value>" if value is None else self._shown(value))
            case _:
                known = len(self._variables)
                self._branch(block, dot)
                del self._variables[known:]

    def _write(self, text: str) -> None:
        self._chars += len(text)
        if self._chars > self._max_chars:
            raise TemplateError(f"it makes more than {self._max_chars} characters")
        self._spend(len(text) // CHARS_PER_STEP)
        self.written.append(text)

    def _branch(self, block: TemplateBlock, dot: Any) -> None:
        value = self._pipeline(block.pipeline, dot)
        if block.kind == "range":
            self._range(block, value, dot)
        elif is_true(value):
            self.all(block.body, value if block.kind == "with" else dot)
        else:
            self.all(block.other, dot)

    def _range(self, block: TemplateBlock, value: Any, dot: Any) -> None:
        if not isinstance(value, Mapping | list | None):
            raise TemplateError(f"range can't iterate over type {type_name(value)}")
        if not value:
            self.all(block.other, dot)
            return
        # All rounds are paid for at once, as the keys are sorted even if the first round breaks.
        self._spend(len(value))
        for key in sorted(value) if isinstance(value, Mapping) else range(len(value)):
            given = (value[key],) if len(block.pipeline.names) < 2 else (key, value[key])
            for name, item in zip(block.pipeline.names, given, strict=False):
                self._set(name, item)
            try:
                self.all(block.body, value[key])
            except _Continue:
                continue
            except _Break:
                break

    def _set(self, name: str, value: Any) -> None:
        """Assigns a value to the innermost template variable of this name."""
        for position in range(len(self._variables) - 1, -1, -1):
            if self._variables[position][0] == name:
                self._variables[position] = (name, value)
                return

    def _pipeline(self, pipeline: Pipeline, dot: Any) -> Any:
        piped: tuple[Any, ...] = ()
        for command in pipeline.commands:
            piped = (self._command(command, piped, dot),)
        for name in pipeline.names:
            if pipeline.declares:
                if len(self._variables) > MAX_VARIABLES:
                    raise TemplateError(f"there are more than {MAX_VARIABLES} variables")
                self._variables.append((name, piped[0]))
            else:
                self._set(name, piped[0])
        return piped[0]

    def _command(self, command: tuple[Operand, ...], piped: tuple[Any, ...], dot: Any) -> Any:
        first, *rest = command
        if first.kind == "constant" and first.value is None:
            raise TemplateError("nil is not a command")
        if first.kind != "function":
            if rest or piped:
                raise TemplateError("can't give argument to non-function")
            return self._operand(first, dot)
        self._spend(1)
        if first.value in SHORT_CIRCUITS:
            return self._short_circuit(first.value, rest, piped, dot)
        values = [self._operand(operand, dot) for operand in rest]
        values += piped
        return self._call(first.value, values)

    def _call(self, name: str, values: list[Any]) -> Any:
        """Calls a template function and returns its result. The size of the arguments is first counted against the
        template's limit of work, so that no single call can take long.
        """
        charged = values[1:] if _only_looks_up(name, values) else values
        for value in charged:
            self._read_whole(value)
        if name == "join" and values and isinstance(values[0], str):
            self._spend(len(values[0]) * len(values) // CHARS_PER_STEP)
        try:
            result = self._functions[name](*values)
        except TypeError as exc:
            raise TemplateError(f"wrong number of args for {name}: got {len(values)}") from exc
        except TemplateError as exc:
            raise TemplateError(f"error calling {name}: {exc}") from exc
        if isinstance(result, str):
            self._spend(len(result) // CHARS_PER_STEP)
        return result

    def _short_circuit(self, name: str, rest: list[Operand], piped: tuple[Any, ...], dot: Any) -> Any:
        """Evaluates ``and`` or ``or``, and stops at the first argument that decides the result."""
        if not rest and not piped:
            raise TemplateError(f"wrong number of args for {name}: want at least 1 got 0")
        value: Any = None
        for operand in rest:
            value = self._operand(operand, dot)
            if is_true(value) == (name == "or"):
                return value
        return piped[0] if piped else value

    def _operand(self, operand: Operand, dot: Any) -> Any:
        self._spend(1)
        match operand.kind:
            case "constant":
                return operand.value
            case "function":
                return self._command((operand,), (), dot)
            case "pipeline":
                value = self._pipeline(operand.value, dot)
            case "variable":
                value = next(value for name, value in reversed(self._variables) if name == operand.value)
            case _:
                value = dot
        for name in operand.fields:
            value = self._field(value, name)
        return value

    def _field(self, value: Any, name: str) -> Any:
        if isinstance(value, GoStruct):
            if name not in value.fields:
                raise UnknownField(f"can't evaluate field {name} in {value.path or 'the template'}")
            found = value.fields[name]
            if not isinstance(found, GoStruct):
                self.read.add(f"{value.path}.{name}")
            return found
        if isinstance(value, Mapping):
            try:
                return value[name]
            except KeyError:
                if self._missing_allowed:
                    return None
                raise TemplateError(f'map has no entry for key "{name}"') from None
        raise UnknownField(f"can't evaluate field {name} in type {type_name(value)}")

    def _shown(self, value: Any) -> str:
        self._read_whole(value)
        return text_of(value)

    def _read_whole(self, value: Any) -> None:
        """Counts the size of a value against the template's limit of work, and adds the paths of all struct fields
        in the value to ``read``, the set of fields on which the output depends.
        """
        if isinstance(value, str):
            self._spend(len(value) // CHARS_PER_STEP)
        elif isinstance(value, GoStruct):
            self._spend(len(value.fields))
            for name in value.fields:
                self._read_whole(self._field(value, name))
        elif isinstance(value, dict):
            self._spend(len(value))
            for key, item in value.items():
                self._read_whole(key)
                self._read_whole(item)


def _only_looks_up(function: str, values: list[Any]) -> bool:
    """Returns whether a call of a template function only looks into the map that is its first argument, as
    ``index``, ``len`` and ``not`` do. The map's size then need not count against the template's limit of work.
    """
    return (
        function in ("index", "len", "not")
        and bool(values)
        and isinstance(values[0], dict)
        and all(isinstance(key, str) for key in values[1:])
    )
