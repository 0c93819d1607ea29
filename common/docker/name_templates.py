"""Expands the templates in a task's hostname and volume names cheaply enough for the managers' event loop.

Most templates only print the values that differ from task to task. They are executed once for a service, with
placeholders for those values. Templates that pass such a value to a function are executed for each task, within a
far smaller budget.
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

#: The budget of steps for all names of a new service together.
MAX_NAME_STEPS: Final = 2_000
#: The budget for a stored service. Earlier releases stored services that take more steps, and their tasks still
#: have to follow their volumes.
_MAX_STORED_NAME_STEPS: Final = 10 * MAX_NAME_STEPS
#: The budget for all names of one task that are executed for each task. One transaction has up to 200 tasks.
MAX_TASK_STEPS: Final = 250
#: The longest result, which is far longer than a name may be.
_MAX_CHARS: Final = 4_096

#: Begins each placeholder. It is random, so that no template or label contains it.
_MARK = f"\0{secrets.token_hex(6)}"
#: The placeholder for each template value that the service's spec does not determine.
_PLACEHOLDERS = {
    field: f"{_MARK}{number:02}"
    for number, field in enumerate(TemplateValues.__struct_fields__)
    if field not in ("service_name", "service_labels")
}

#: A result with placeholders, or the blocks to execute for each task, or None if the text cannot be parsed.
_Prepared = RenderResult | list[TemplateBlock] | None


@lru_cache(maxsize=1024)
def expand_names(texts: tuple[str, ...], values: TemplateValues) -> tuple[RenderResult | None, ...]:
    """Fills in the Go templates in a task's hostname and volume names. Returns for each text the expanded text
    with the fields that it has read, or None if that fails, for example because its template is invalid or takes
    too many evaluation steps.

    Steps are limited here too, because the check of a new service's spec does not see the work in a branch that
    only some tasks take.
    """
    prepared = _prepare_stored(texts, _with_placeholders(values))
    budget = StepBudget(MAX_TASK_STEPS)
    return tuple(_finish(template, values, budget) for template in prepared)


def exceeded_limit(texts: tuple[str, ...], values: TemplateValues) -> int | None:
    """Returns the limit of evaluation steps that the Go templates in a new service's hostname and volume names
    exceed: ``MAX_NAME_STEPS`` for the work that is done once for the service, or ``MAX_TASK_STEPS`` for the work
    for each task. Returns None if they exceed neither.
    """
    of_service, of_task = StepBudget(MAX_NAME_STEPS), StepBudget(MAX_TASK_STEPS)
    shared = _with_placeholders(values)
    for text in texts:
        _finish(_prepare(text, shared, of_service), values, of_task)
    return next((budget.max_steps for budget in (of_service, of_task) if budget.is_exceeded), None)


def _with_placeholders(values: TemplateValues) -> TemplateValues:
    """Returns the template values with a placeholder for each value except the service's name and labels. An empty
    value stays empty, because ``if`` can test for that without a function.
    """
    return replace(values, **{field: text for field, text in _PLACEHOLDERS.items() if getattr(values, field)})


@lru_cache(maxsize=1024)
def _prepare_stored(texts: tuple[str, ...], shared: TemplateValues) -> tuple[_Prepared, ...]:
    budget = StepBudget(_MAX_STORED_NAME_STEPS)
    return tuple(_prepare(text, shared, budget) for text in texts)


def _prepare(text: str, shared: TemplateValues, budget: StepBudget) -> _Prepared:
    """Executes a Go template once for all tasks of a service, with the values ``shared``, which have placeholders
    for what differs between tasks.

    Returns the expanded text with the placeholders in it. If the execution fails, for example because a function
    needs a task's real value, returns the parsed template, to be executed for each task. Returns None if the text
    cannot be parsed within the budget.
    """
    if not has_template(text):
        return RenderResult(text, frozenset())
    prepared: _Prepared = None
    with suppress(TemplateError):
        blocks = parse_within(text, budget)
        prepared = list(blocks)
        return execute(blocks, shared.record(), _GUARDED_FUNCTIONS, _MAX_CHARS, budget=budget)
    return prepared


def _finish(prepared: _Prepared, values: TemplateValues, budget: StepBudget) -> RenderResult | None:
    """Returns the expanded text of a Go template for the task with these ``values``, or None if that fails.

    ``prepared`` is a text whose placeholders are replaced with the task's values, or a parsed template that is
    executed with them, or None for an invalid template.
    """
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
    """Wraps a template function so that it raises TemplateError for an argument that may differ between tasks."""

    def call(*values: Any) -> Any:
        if any(isinstance(value, GoStruct) or (isinstance(value, str) and _MARK in value) for value in values):
            raise TemplateError("the result differs from task to task")
        return function(*values)

    return call


_GUARDED_FUNCTIONS = {name: _guarded(function) for name, function in FUNCTIONS.items()}
