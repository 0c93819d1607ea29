"""Docker's templates in service specs, such as ``{{.Node.Hostname}}``, in Go's template language without named
templates. Pure.

A template that cannot be filled in is an error, and is not passed on to the container as it is.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.gotemplate import (
    GoStruct,
    RenderResult,
    StepBudget,
    TemplateError,
    UnknownField,
    execute,
    parse,
)
from pyswarm.common.gotemplate.budget import PARSED_CHARS_PER_STEP
from pyswarm.common.gotemplate.parse import TemplateBlock
from pyswarm.common.text import MAX_EXCERPT_CHARS, excerpt, one_line
from pyswarm.common.types import NodeDescription, Task

#: The templates of one service together may make this many characters.
MAX_CHARS_IN_ALL = 4_000_000
#: Linux starts no process with a longer variable or argument.
MAX_TEMPLATE_CHARS = 128 * 1024
_SOME_ID = "0" * 25


class TooManySteps(InvalidArgument):
    """Raised if the Go templates in a service's spec together take more evaluation steps than are allowed."""


class TemplateValues(msgspec.Struct, frozen=True):
    """The facts about a task, its service and its node that the templates in a service's spec may use."""

    service_id: str = ""
    service_name: str = ""
    service_labels: dict[str, str] = {}
    node_id: str = ""
    node_hostname: str = ""
    node_arch: str = ""
    node_os: str = ""
    task_id: str = ""
    task_name: str = ""
    #: The slot's number or, for a global service, the node's id.
    task_slot: str = ""

    def __hash__(self) -> int:
        """Hashes only the IDs of the task, its service and its node, the service's name and the task's replica
        number. The labels cannot be included, as a dict has no hash.
        """
        return hash((self.service_id, self.service_name, self.node_id, self.task_id, self.task_slot))

    def record(self) -> GoStruct:
        """Returns the values as the data that a template sees, with the fields ``.Service``, ``.Node`` and
        ``.Task``.
        """
        platform = {"Architecture": self.node_arch, "OS": self.node_os}
        parts: dict[str, dict[str, Any]] = {
            "Service": {"ID": self.service_id, "Name": self.service_name, "Labels": self.service_labels},
            "Node": {
                "ID": self.node_id,
                "Hostname": self.node_hostname,
                "Platform": GoStruct(platform, ".Node.Platform"),
            },
            "Task": {"ID": self.task_id, "Name": self.task_name, "Slot": self.task_slot},
        }
        return GoStruct({name: GoStruct(fields, f".{name}") for name, fields in parts.items()})


FIELDS = (
    ".Service.ID", ".Service.Name", ".Service.Labels", ".Node.ID", ".Node.Hostname", ".Node.Platform.Architecture",
    ".Node.Platform.OS", ".Task.ID", ".Task.Name", ".Task.Slot",
)  # fmt: skip


def template_values(task: Task, node: NodeDescription) -> TemplateValues:
    """Returns the values that the templates of a task on this node may use."""
    return TemplateValues(
        service_id=task.service_id,
        service_name=task.service_name,
        service_labels=task.service_labels,
        node_id=task.node_id,
        node_hostname=node.hostname,
        node_arch=node.platform.architecture,
        node_os=node.platform.os,
        task_id=task.id,
        task_name=task.container_name,
        task_slot=task.slot_name,
    )


def sample_values(service_name: str, service_labels: dict[str, str]) -> TemplateValues:
    """Returns the template values of a made-up task, with which a service's templates are tried out. Its node has
    the shortest possible name.
    """
    return TemplateValues(
        service_id=_SOME_ID,
        service_name=service_name,
        service_labels=service_labels,
        node_id=_SOME_ID,
        node_hostname="n",
        node_arch="x86_64",
        node_os="linux",
        task_id=_SOME_ID,
        task_name=f"{service_name}.1.{_SOME_ID}",
        task_slot="1",
    )


def has_template(text: str) -> bool:
    """Returns whether the text contains ``{{``, and so has a template to fill in."""
    return "{{" in text


def expand(text: str, values: TemplateValues, where: str) -> str:
    """Returns ``text`` with its templates filled in. Raises InvalidArgument, whose message says ``where`` the text
    is.
    """
    return filled(text, values, where).text


def expander(values: TemplateValues) -> Callable[[str, str], str]:
    """Returns a function ``(text, where)`` that returns ``text`` with its Go templates filled in, or raises
    InvalidArgument with a message that says ``where`` the text is. All its calls share one limit of evaluation
    steps and of characters produced, so use one such function for each service.
    """
    budget, chars = StepBudget(), 0

    def expand_one(text: str, where: str) -> str:
        nonlocal chars
        if len(text) > MAX_TEMPLATE_CHARS and has_template(text):
            raise InvalidArgument(
                f"the template in {where} has {len(text)} characters, at most {MAX_TEMPLATE_CHARS} are allowed"
            )
        try:
            result = filled(text, values, where, budget).text
        except InvalidArgument as exc:
            if budget.is_exceeded:
                raise TooManySteps(
                    f"the templates of this service take more than {budget.max_steps} steps"
                ) from exc
            raise
        chars += len(result) if has_template(text) else 0
        if chars > MAX_CHARS_IN_ALL:
            raise InvalidArgument(f"the templates of this service make more than {MAX_CHARS_IN_ALL} characters")
        return result

    return expand_one


def try_expand(text: str, values: TemplateValues, budget: StepBudget) -> RenderResult | None:
    """Fills in the templates in ``text``. Returns None if that fails, for example because a template is invalid or
    exceeds the budget.
    """
    try:
        return _render(text, values, budget)
    except TemplateError:
        return None


def _render(text: str, values: TemplateValues, budget: StepBudget) -> RenderResult:
    if not has_template(text):
        return RenderResult(text, frozenset())
    return execute(parse_within(text, budget), values.record(), budget=budget)


def parse_within(text: str, budget: StepBudget) -> tuple[TemplateBlock, ...]:
    """Parses a template, after charging the budget for its length. Raises TemplateError if the template is invalid
    or the budget is exceeded.
    """
    budget.spend(len(text) // PARSED_CHARS_PER_STEP)
    return parse(text)


def filled(text: str, values: TemplateValues, where: str, budget: StepBudget | None = None) -> RenderResult:
    """Fills in the templates in ``text``, and returns the result together with the fields that it depends on.
    Raises InvalidArgument, whose message says ``where`` the text is.
    """
    try:
        return _render(text, values, budget or StepBudget())
    except TemplateError as exc:
        hint = f"; there are {', '.join(FIELDS)}" if isinstance(exc, UnknownField) else ""
        reason = one_line(str(exc), 2 * MAX_EXCERPT_CHARS) + hint
        raise InvalidArgument(f"invalid template {excerpt(text.strip())} in {where}: {reason}") from exc
