"""Replaces variables in the values of a file: ``$NAME``, ``${NAME}``, ``${NAME:-default}``, ``${NAME-default}``,
``${NAME:?message}``, ``${NAME?message}``, and ``$$`` for a dollar sign.

Compose also has ``${NAME:+text}``, ``${NAME+text}`` and variables within the braces, and keeps a ``$`` that begins
no name. Docker's stack commands refuse those.
"""

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member
from pyswarm.common.text import excerpt

MAX_NESTING = 32
_NAME = "[_a-zA-Z][_a-zA-Z0-9]*"
_STACK_VARIABLE = re.compile(
    r"\$(?:"
    r"(?P<escaped>\$)"
    rf"|(?P<named>{_NAME})(?P<tail>:?[-?])?"
    rf"|\{{(?P<braced>{_NAME})(?:(?P<operator>:?[-?])(?P<argument>[^}}]*))?\}}"
    r"|)"
)
_COMPOSE_VARIABLE = re.compile(
    rf"\$(?:(?P<escaped>\$)|(?P<named>{_NAME})|\{{(?:(?P<braced>{_NAME})(?:\}}|(?P<operator>:?[-+?])))?)"
)
#: Compose does not count the character after an opening brace.
_BRACE = re.compile(r"\{.?|\}|\n")


class Interpolation(ABC):
    """Replaces the variables in a file's values with their values in ``environment``.

    ``unset`` collects the variables that ``environment`` lacks. ``missing`` collects the unset variables that were
    used without a default or another operator.
    """

    def __init__(self, environment: Mapping[str, str], budget: SizeBudget) -> None:
        self._environment = environment
        self._budget = budget
        self.unset: set[str] = set()
        self.missing: set[str] = set()

    def apply(self, value: Value, path: str = "") -> Value:
        """Returns the value with the variables in all its texts replaced. Keys of mappings stay as they are.
        Raises ComposeError.
        """
        data = value.data
        if isinstance(data, dict):
            return value._replace(data={key: self.apply(item, member(path, key)) for key, item in data.items()})
        if isinstance(data, list):
            return value._replace(
                data=[self.apply(item, member(path, number)) for number, item in enumerate(data)]
            )
        if not isinstance(data, str) or "$" not in data:
            return value
        text = self._substituted(data, value, path)
        return value._replace(data=text, substituted=text != data)

    @abstractmethod
    def _substituted(self, text: str, value: Value, path: str) -> str:
        """Returns ``text``, which is part of ``value``, with its variables replaced."""

    def _variable(self, name: str, operator: str, argument: Callable[[], str], value: Value, path: str) -> str:
        """Returns the text that ``${name<operator>argument}`` stands for, and calls ``argument`` only if that text
        is needed. Raises ComposeError if a required variable has no value.
        """
        found = self._environment.get(name)
        if found is None:
            self.unset.add(name)
        # With a colon in the operator, an empty value counts as unset.
        if found is not None and not (operator.startswith(":") and not found):
            text = argument() if operator.endswith("+") else found
        elif operator.endswith("?"):
            reason = f"required variable {name} is missing a value: {argument()}"
            raise ComposeError(value, path, reason.removesuffix(": "))
        else:
            text = argument() if operator.endswith("-") else ""
            if not operator:
                self.missing.add(name)
        self._budget.spend(value, path, chars=len(text))
        return text


class StackInterpolation(Interpolation):
    """Replaces variables as Docker's stack commands do, which allow no nested variables and no ``+`` operator."""

    def _substituted(self, text: str, value: Value, path: str) -> str:
        return _STACK_VARIABLE.sub(lambda match: self._replaced(match, value, path), text)

    def _replaced(self, match: re.Match[str], value: Value, path: str) -> str:
        if match["escaped"]:
            return "$"
        name = match["named"] or match["braced"]
        if name is None:
            raise _invalid(value, path)
        if match["tail"]:
            raise ComposeError(
                value,
                path,
                f"${name}{match['tail']} is ambiguous: write ${{{name}}} to end the name there, "
                f"or ${{{name}{match['tail']}...}}",
            )
        operator, argument = match["operator"] or "", match["argument"] or ""
        if "${" in argument:
            raise ComposeError(value, path, f"a variable within ${{{name}{operator}...}} is not supported")
        return self._variable(name, operator, lambda: argument, value, path)


class ComposeInterpolation(Interpolation):
    """Replaces variables as Docker Compose does, which allows nested variables and ``${NAME:+text}``."""

    def _substituted(self, text: str, value: Value, path: str, depth: int = 0) -> str:
        if depth > MAX_NESTING:
            raise ComposeError(value, path, f"variables are nested too deeply: the limit is {MAX_NESTING} levels")
        parts: list[str] = []
        end = 0
        while match := _COMPOSE_VARIABLE.search(text, end):
            parts.append(text[end : match.start()])
            end = match.end()
            if match["escaped"]:
                parts.append("$")
                continue
            name, operator, argument = match["named"] or match["braced"], match["operator"] or "", ""
            if name is None:
                raise _invalid(value, path)
            if operator:
                closing = _closing_brace(text, end)
                if closing is None:
                    raise _invalid(value, path)
                argument, end = text[end:closing], closing + 1
                # Each level reads its argument again.
                self._budget.spend(value, path, chars=len(argument))
            nested = partial(self._substituted, argument, value, path, depth + 1)
            parts.append(self._variable(name, operator, nested, value, path))
        return "".join([*parts, text[end:]])


def _closing_brace(text: str, start: int) -> int | None:
    """Returns the index of the brace that ends the argument which begins at ``start``. That is the matching brace,
    or else the last closing brace of the line. None if the line has no closing brace.
    """
    depth, last = 1, None
    for brace in _BRACE.finditer(text, start):
        if brace[0] == "\n":
            break
        if brace[0].endswith("}"):
            last = brace.end() - 1
        depth += -1 if brace[0] == "}" else 1
        if depth == 0:
            break
    return last


def _invalid(value: Value, path: str) -> ComposeError:
    advice = "you may need to escape any $ with another $"
    return ComposeError(value, path, f'invalid interpolation format "{excerpt(value.data)}"; {advice}')


def with_dollars_escaped(data: Any) -> Any:
    """Returns plain data with each ``$`` in its values doubled, so that interpolation gives the original data
    again.
    """
    if isinstance(data, dict):
        return {key: with_dollars_escaped(item) for key, item in data.items()}
    if isinstance(data, list):
        return [with_dollars_escaped(item) for item in data]
    return data.replace("$", "$$") if isinstance(data, str) else data
