"""Parses the query parameter ``filters``, in both of Docker's forms: ``{"name": ["x"]}`` and ``{"name": {"x":
true}}``. As in the engine, ``null`` stands for no filters, no values or an empty value, and the second form has
the value ``x`` even with ``false``.
"""

from collections.abc import Collection
from typing import Any

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.gateway.docker_json.docker_fields import in_lower_case
from pyswarm.gateway.docker_json.fields import decode_json

SERVICES = frozenset({"id", "label", "mode", "name", "runtime"})
TASKS = frozenset({"_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"})
NODES = frozenset({"id", "label", "membership", "name", "node.label", "role"})
FILES = frozenset({"id", "label", "name", "names"})
NETWORKS = frozenset({"dangling", "driver", "id", "label", "name", "scope", "type"})
IMAGES = frozenset({"before", "dangling", "label", "reference", "since", "until"})
IMAGES_PRUNE = frozenset({"dangling", "label", "label!", "until"})
VOLUMES = frozenset({"dangling", "driver", "label", "name", "node", "service"})
VOLUMES_PRUNE = frozenset({"all", "label", "label!"})
NETWORKS_PRUNE = frozenset({"label", "label!", "until"})
#: The filters whose values the engine takes in any letter case, and ignores if they are empty.
_OF_WORDS = frozenset({"desired-state", "membership", "role"})
#: The filters that are true or false. The engine refuses them if no value is marked as true.
_SWITCHES = frozenset({"all", "dangling"})


def parse(text: str | None, allowed: Collection[str]) -> dict[str, list[str]]:
    """Parses the query parameter ``filters``, and returns the values of each filter by its name. Raises
    InvalidArgument for malformed JSON, or a filter that is not ``allowed``.
    """
    filters: dict[str, list[str]] = {}
    for name, values in _decode(text).items():
        if name not in allowed:
            raise InvalidArgument(f"invalid filter '{excerpt(name)}'")
        # The engine prunes no volume if "label!" is null, so ignoring that filter would remove too much.
        if values is None and name != "label!":
            continue
        if chosen := _values(name, values):
            filters[name] = chosen
    return filters


def _values(name: str, given: Any) -> list[str]:
    """Returns the values of the filter ``name`` from its JSON in either form. Raises InvalidArgument."""
    if isinstance(given, dict) and name not in _SWITCHES:
        values = list(given)
    elif isinstance(given, dict) and (not given or any(given.values())):
        values = [value for value, is_marked in given.items() if is_marked]
    elif isinstance(given, list) and all(isinstance(value, str | int | None) for value in given):
        values = ["" if value is None else str(value) for value in given]
    else:
        raise InvalidArgument(f"invalid filter '{excerpt(name)}'")
    if name in _OF_WORDS:
        return [in_lower_case(value) for value in values if value]
    # The engine only asks whether this filter has a value.
    return ["true"] if name == "_up-to-date" and values else values


def has(text: str | None, name: str) -> bool:
    """Returns whether the query parameter ``filters`` is a JSON object with the filter ``name``, without checking
    any filter.
    """
    try:
        return name in _decode(text)
    except InvalidArgument:
        return False


def _decode(text: str | None) -> dict[str, Any]:
    if not text:
        return {}
    try:
        raw = decode_json(text.encode(errors="surrogateescape"))
    except InvalidArgument as exc:
        raise InvalidArgument("invalid filter") from exc
    if not isinstance(raw, dict | None):
        raise InvalidArgument("invalid filter")
    return raw or {}
