"""Works out the names that a template in a service's spec can expand to, on any node and in any task. Pure.

An action is a part of a template between ``{{`` and ``}}``.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from itertools import islice
from typing import Literal, NamedTuple

from pyswarm.common.docker.name_templates import MAX_NAME_STEPS
from pyswarm.common.docker.templates import TemplateValues, has_template, try_expand
from pyswarm.common.gotemplate import StepBudget
from pyswarm.common.ids import ID_LENGTH
from pyswarm.common.types import ServiceSpec

#: The template fields whose values are the same in all tasks of a spec.
_KNOWN = frozenset({".Service.Name", ".Service.Labels"})
_ACTION = re.compile(r"\{\{")
_ID_ACTION = re.compile(r"\{\{\s*\.(?:Task\.Slot|Task\.ID|Node\.ID|Service\.ID)\s*\}\}")
_MAY_BEGIN_WITH_ID = re.compile(rf"[0-9]|[a-z0-9]{{{ID_LENGTH}}}|[a-z0-9]*$")
#: How many actions are searched for the end of the fixed part. Each try parses the text again.
_MAX_ACTIONS = 8
#: The budget of expansion steps for one spec. It is small, as rights are checked on the event loop.
_MAX_STEPS = (1 + _MAX_ACTIONS) * MAX_NAME_STEPS


class Pattern(NamedTuple):
    """A set of names that begin with ``prefix``.

    ``rest`` says what follows the prefix: nothing (``none``), a slot number or an ID and then anything (``id``),
    or anything (``any``).
    """

    prefix: str
    rest: Literal["none", "id", "any"] = "none"

    def overlaps(self, other: "Pattern") -> bool:
        """Returns whether some name may match both this pattern and ``other``."""
        short, long = sorted((self, other), key=lambda pattern: len(pattern.prefix))
        if not long.prefix.startswith(short.prefix):
            return False
        more = long.prefix.removeprefix(short.prefix)
        return not more or short.rest == "any" or (short.rest == "id" and bool(_MAY_BEGIN_WITH_ID.match(more)))


def pattern_of(text: str, spec: ServiceSpec) -> Pattern:
    """Returns a pattern that matches every name that the template ``text`` can expand to, and possibly more."""
    return patterns_of((text,), spec)[0]


def patterns_of(texts: tuple[str, ...], spec: ServiceSpec) -> tuple[Pattern, ...]:
    """Returns for each Go template in ``texts`` a pattern that matches every name that it can expand to in a task
    of ``spec``.

    The templates share one limit on the steps that expanding them may take. Once that is reached, a pattern fixes
    only the text before the template's first ``{{``.
    """
    return _patterns(texts, _values(spec)) if any(map(has_template, texts)) else tuple(map(Pattern, texts))


@lru_cache(maxsize=1024)
def _patterns(texts: tuple[str, ...], values: TemplateValues) -> tuple[Pattern, ...]:
    budget = StepBudget(_MAX_STEPS)
    return tuple(_pattern(text, values, budget) for text in texts)


def _pattern(text: str, values: TemplateValues, budget: StepBudget) -> Pattern:
    if (whole := _fixed_expansion(text, values, budget)) is not None:
        return Pattern(whole)
    for start in reversed([action.start() for action in islice(_ACTION.finditer(text), _MAX_ACTIONS)]):
        if (head := _fixed_expansion(text[:start], values, budget)) is not None:
            # The next action may trim the white space before it.
            return Pattern(head.rstrip(), "id" if _ID_ACTION.match(text, start) else "any")
    return Pattern("", "any")


def reads_labels(texts: Iterable[str], spec: ServiceSpec) -> bool:
    """Returns whether the service's labels may change what one of the Go templates ``texts`` expands to. A
    template that contains the word ``Labels``, is invalid, or takes too many steps to expand counts as reading the
    labels.
    """
    values, budget = _values(spec), StepBudget(_MAX_STEPS)
    for text in filter(has_template, texts):
        # Searching for the word also finds a branch of the template that only some tasks take.
        found = None if "Labels" in text else try_expand(text, values, budget)
        if found is None or ".Service.Labels" in found.read:
            return True
    return False


def _fixed_expansion(text: str, values: TemplateValues, budget: StepBudget) -> str | None:
    """Returns what a Go template expands to, if it reads nothing but the service's name and labels, and so is the
    same for all tasks. Returns None otherwise, or if it cannot be expanded.
    """
    found = try_expand(text, values, budget)
    return found.text if found is not None and found.read <= _KNOWN else None


def _values(spec: ServiceSpec) -> TemplateValues:
    return TemplateValues(service_name=spec.name, service_labels=spec.labels)
