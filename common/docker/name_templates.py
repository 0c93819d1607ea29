"""Expands the templates in a task's host name and volume names for managers, which do so in their event loop.

Most templates only print what differs from task to task. They are executed once for a service, with placeholders.
Those that pass such a value to a function are executed for each task, within a far smaller budget.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from msgspec.structs import replace

from pyswarm.common.docker.templates import TemplateValues, has_template, parse_within
from pyswarm.common.gotemplate import GoStruct, RenderResult, StepBudget, TemplateError, execute
from pyswarm.common.gotemplate.functions import FUNCTIONS
from pyswarm.common.gotemplate.parse import TemplateBlock

#: For all names of a new service together.
MAX_NAME_STEPS: Final = 2_000
#: Earlier releases stored services with more, whose tasks still have to follow their volumes.
_MAX_STORED_NAME_STEPS: Final = 10 * MAX_NAME_STEPS
#: For all names that are executed for each task. One transaction has up to 200 tasks.
MAX_TASK_STEPS: Final = 250
#: Far more than a name may have.
_MAX_CHARS: Final = 4_096

#: Random, so that no template or label contains it.
_MARK = f"\0{secrets.token_hex(6)}"
#: For each value that the spec does not determine.
_PLACEHOLDERS = {
    field: f"{_MARK}{number:02}"
    for number, field in enumerate(TemplateValues.__struct_fields__)
    if field not in ("service_name", "service_labels")
}

#: A result with placeholders, or the blocks to execute for each task, or None if the text cannot be parsed.
_Prepared = RenderResult | list[TemplateBlock] | None


@lru_cache(maxsize=1024)
def expand_names(texts: tuple[str, ...], values: TemplateValues) -> tuple[RenderResult | None, ...]:
    """The result for each text, or None if its template is invalid or exceeds a budget. The check of a spec does
    not see work in a branch that only some tasks take, so the budgets apply here too."""
    prepared = _prepare_stored(texts, _with_placeholders(values))
    budget = StepBudget(MAX_TASK_STEPS)
    return tuple(_finish(one, values, budget) for one in prepared)


def exceeded_limit(texts: tuple[str, ...], values: TemplateValues) -> int | None:
    """``MAX_NAME_STEPS`` or ``MAX_TASK_STEPS``, if the names of a new service take more."""
    of_service, of_task = StepBudget(MAX_NAME_STEPS), StepBudget(MAX_TASK_STEPS)
    shared = _with_placeholders(values)
    for text in texts:
        _finish(_prepare(text, shared, of_service), values, of_task)
    return next((budget.max_steps for budget in (of_service, of_task) if budget.is_exceeded), None)


def _with_placeholders(values: TemplateValues) -> TemplateValues:
    """An empty value stays empty, as ``if`` can tell that without a function."""
    return replace(values, **{field: text for field, text in _PLACEHOLDERS.items() if getattr(values, field)})


@lru_cache(maxsize=1024)
def _prepare_stored(texts: tuple[str, ...], shared: TemplateValues) -> tuple[_Prepared, ...]:
    budget = StepBudget(_MAX_STORED_NAME_STEPS)
    return tuple(_prepare(text, shared, budget) for text in texts)


def _prepare(text: str, shared: TemplateValues, budget: StepBudget) -> _Prepared:
    if not has_template(text):
        return RenderResult(text, frozenset())
    prepared: _Prepared = None
    with suppress(TemplateError):
        blocks = parse_within(text, budget)
        prepared = list(blocks)
        return execute(blocks, shared.record(), _GUARDED_FUNCTIONS, _MAX_CHARS, budget=budget)
    return prepared


def _finish(prepared: _Prepared, values: TemplateValues, budget: StepBudget) -> RenderResult | None:
    if isinstance(prepared, RenderResult):
        text = prepared.text
        if _MARK in text:
            for field, placeholder in _PLACEHOLDERS.items():
                text = text.replace(placeholder, getattr(values, field))
        return RenderResult(text, prepared.read)
    if prepared is not None and not budget.is_exceeded:
        with suppress(TemplateError):
            return execute(tuple(prepared), values.record(), max_chars=_MAX_CHARS, budget=budget)
    return None


def _guarded(function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*values: Any) -> Any:
        if any(isinstance(value, GoStruct) or (isinstance(value, str) and _MARK in value) for value in values):
            raise TemplateError("the result differs from task to task")
        return function(*values)

    return call


_GUARDED_FUNCTIONS = {name: _guarded(function) for name, function in FUNCTIONS.items()}
