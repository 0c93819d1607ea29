"""Parses the query parameter ``filters``, in both of Docker's forms: ``{"name": ["x"]}`` and ``{"name": {"x":
true}}``. As in the engine, ``null`` stands for no filters, no values or an empty value.
"""

from collections.abc import Collection
from typing import Any

import msgspec

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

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
        if isinstance(values, dict):
            chosen = [value for value, wanted in values.items() if wanted]
        elif isinstance(values, list):
            if not all(isinstance(value, str | int | None) for value in values):
                raise InvalidArgument(f"invalid filter '{excerpt(name)}'")
            chosen = ["" if value is None else str(value) for value in values]
        else:
            raise InvalidArgument(f"invalid filter '{excerpt(name)}'")
        if chosen:
            filters[name] = chosen
    return filters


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
        raw: Any = msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as exc:
        raise InvalidArgument("invalid filter") from exc
    if not isinstance(raw, dict | None):
        raise InvalidArgument("invalid filter")
    return raw or {}
