"""Compares the answers of two swarms field by field. Pure.

An absent field, null and an empty value are three different things. Values that each swarm chooses freely, such
as IDs, times and addresses, only have to have the same form.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from support.api_comparison.answers import Answers

ABSENT = "absent"
#: Patterns for the values that a swarm chooses, by the end of their path.
_CHOSEN = {
    "CreatedAt": r'"\d{4}-\d\d-\d\dT[\d:.]+Z"',
    "Created": r'"\d{4}-\d\d-\d\dT[\d:.]+Z"',
    "UpdatedAt": r'"\d{4}-\d\d-\d\dT[\d:.]+Z"',
    "LastExecution": r'"\d{4}-\d\d-\d\dT[\d:.]+Z"',
    "Version.Index": r"\d+",
    "VirtualIPs.Addr": r'"10\.\d+\.\d+\.\d+/24"',
    "IPAM.Config.Subnet": r'"10\.\d+\.\d+\.0/24"',
    "IPAM.Config.Gateway": r'"10\.\d+\.\d+\.1"',
    "vxlanid_list": r'"\d+"',
    "Endpoint.Ports.PublishedPort": r"3\d{4}",
    "message": r'".+"',
}


class Field(NamedTuple):
    """A field in both swarms' answers to one request. The values are JSON, or ``ABSENT``."""

    #: The request, as in ``services/minimal/inspect``.
    step: str
    #: The keys that lead to the field, without the positions in lists.
    path: str
    dockers: str
    ours: str

    @property
    def differs(self) -> bool:
        """Whether the swarms disagree about the field."""
        if self.dockers == self.ours:
            return False
        form = next((pattern for end, pattern in _CHOSEN.items() if self.path.endswith(end)), None)
        return form is None or not (re.fullmatch(form, self.dockers) and re.fullmatch(form, self.ours))


def with_names(answers: Answers, ids: Mapping[str, str]) -> Answers:
    """Returns the answers with each object's ID replaced by its key in ``ids``."""
    text = json.dumps(answers)
    for key, object_id in ids.items():
        text = text.replace(object_id, f"<{key}>")
    return dict(json.loads(text))


def fields(dockers: Answers, ours: Answers) -> list[Field]:
    """Returns every field that either swarm has answered with."""
    found = []
    for step, answer in dockers.items():
        found += _fields(step, "HTTP status", answer["Status"], ours[step]["Status"])
        found += _fields(step, "", answer["Body"], ours[step]["Body"])
    return found


def _fields(step: str, path: str, dockers: Any, ours: Any) -> Iterator[Field]:
    if isinstance(dockers, dict) and isinstance(ours, dict) and (dockers or ours):
        for key in dockers | ours:
            inner = f"{path}.{key}" if path else key
            yield from _fields(step, inner, dockers.get(key, ...), ours.get(key, ...))
    elif isinstance(dockers, list) and isinstance(ours, list) and len(dockers) == len(ours) > 0:
        for dockers_item, our_item in zip(dockers, ours, strict=True):
            yield from _fields(step, path, dockers_item, our_item)
    else:
        yield Field(step, path, _shown(dockers), _shown(ours))


def _shown(value: Any) -> str:
    if isinstance(value, float) and value.is_integer():
        value = int(value)  # JSON has only one type of number
    return ABSENT if value is ... else json.dumps(value, sort_keys=True)
