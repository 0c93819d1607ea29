"""The names that a template in a service's spec can expand to, on any node and in any task. Pure."""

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

#: The fields whose values the spec determines.
_KNOWN = frozenset({".Service.Name", ".Service.Labels"})
_ACTION = re.compile(r"\{\{")
_ID_ACTION = re.compile(r"\{\{\s*\.(?:Task\.Slot|Task\.ID|Node\.ID|Service\.ID)\s*\}\}")
_MAY_BEGIN_WITH_ID = re.compile(rf"[0-9]|[a-z0-9]{{{ID_LENGTH}}}|[a-z0-9]*$")
#: How many actions are searched for the end of the fixed part. Each try parses the text again.
_MAX_ACTIONS = 8
#: For one spec. Rights are checked in the event loop.
_MAX_STEPS = (1 + _MAX_ACTIONS) * MAX_NAME_STEPS


class Pattern(NamedTuple):
    """Names that begin with ``prefix``. ``rest`` is what follows: nothing, a slot or id and then anything, or
    anything."""

    prefix: str
    rest: Literal["none", "id", "any"] = "none"

    def overlaps(self, other: "Pattern") -> bool:
        """Whether a name may fit both."""
        short, long = sorted((self, other), key=lambda pattern: len(pattern.prefix))
        if not long.prefix.startswith(short.prefix):
            return False
        more = long.prefix.removeprefix(short.prefix)
        return not more or short.rest == "any" or (short.rest == "id" and bool(_MAY_BEGIN_WITH_ID.match(more)))


def pattern_of(text: str, spec: ServiceSpec) -> Pattern:
    """A pattern that fits at least every name that ``text`` can expand to."""
    return patterns_of((text,), spec)[0]


def patterns_of(texts: tuple[str, ...], spec: ServiceSpec) -> tuple[Pattern, ...]:
    """``pattern_of`` for each text, with one budget. Beyond it, only the text before the first action is known."""
    return _patterns(texts, _values(spec)) if any(map(has_template, texts)) else tuple(map(Pattern, texts))


@lru_cache(maxsize=1024)
def _patterns(texts: tuple[str, ...], values: TemplateValues) -> tuple[Pattern, ...]:
    budget = StepBudget(_MAX_STEPS)
    return tuple(_pattern(text, values, budget) for text in texts)


def _pattern(text: str, values: TemplateValues, budget: StepBudget) -> Pattern:
    if (whole := _fixed(text, values, budget)) is not None:
        return Pattern(whole)
    for start in reversed([action.start() for action in islice(_ACTION.finditer(text), _MAX_ACTIONS)]):
        if (head := _fixed(text[:start], values, budget)) is not None:
            # The next action may trim the white space before it.
            return Pattern(head.rstrip(), "id" if _ID_ACTION.match(text, start) else "any")
    return Pattern("", "any")


def reads_labels(texts: Iterable[str], spec: ServiceSpec) -> bool:
    """Whether the service's labels may change what one of the texts expands to. Beyond the budget, they may."""
    values, budget = _values(spec), StepBudget(_MAX_STEPS)
    for text in filter(has_template, texts):
        # The word also finds a branch that only some tasks take.
        found = None if "Labels" in text else try_expand(text, values, budget)
        if found is None or ".Service.Labels" in found.read:
            return True
    return False


def _fixed(text: str, values: TemplateValues, budget: StepBudget) -> str | None:
    """What the text expands to, if that is the same for all tasks."""
    found = try_expand(text, values, budget)
    return found.text if found is not None and found.read <= _KNOWN else None


def _values(spec: ServiceSpec) -> TemplateValues:
    return TemplateValues(service_name=spec.name, service_labels=spec.labels)
