"""The names that a template in a service's spec can expand to, on any node and in any task. Pure."""

import re
from itertools import islice
from typing import Literal, NamedTuple

from pyswarm.common.docker.templates import TemplateValues, filled, has_template
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import ID_LENGTH
from pyswarm.common.types import ServiceSpec

#: The fields whose values the spec determines.
_KNOWN = frozenset({".Service.Name", ".Service.Labels"})
_ACTION = re.compile(r"\{\{")
_ID_ACTION = re.compile(r"\{\{\s*\.(?:Task\.Slot|Task\.ID|Node\.ID|Service\.ID)\s*\}\}")
_MAY_BEGIN_WITH_ID = re.compile(rf"[0-9]|[a-z0-9]{{{ID_LENGTH}}}|[a-z0-9]*$")
#: How many actions are searched for the end of the fixed part. Each try parses the text again.
_MAX_ACTIONS = 8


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
    if (whole := _fixed(text, spec)) is not None:
        return Pattern(whole)
    for start in reversed([action.start() for action in islice(_ACTION.finditer(text), _MAX_ACTIONS)]):
        if (head := _fixed(text[:start], spec)) is not None:
            # The next action may trim the white space before it.
            return Pattern(head.rstrip(), "id" if _ID_ACTION.match(text, start) else "any")
    return Pattern("", "any")


def reads_labels(text: str, spec: ServiceSpec) -> bool:
    """Whether the service's labels may change what ``text`` expands to."""
    if not has_template(text):
        return False
    try:
        # The word also finds a branch that only some tasks take.
        return "Labels" in text or ".Service.Labels" in filled(text, _values(spec), "").read
    except InvalidArgument:
        return True


def _fixed(text: str, spec: ServiceSpec) -> str | None:
    """What the text expands to, if that is the same for all tasks."""
    try:
        found = filled(text, _values(spec), "")
    except InvalidArgument:
        return None
    return found.text if found.read <= _KNOWN else None


def _values(spec: ServiceSpec) -> TemplateValues:
    return TemplateValues(service_name=spec.name, service_labels=spec.labels)
