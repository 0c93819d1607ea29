"""Looks up rules for the values of a parsed YAML file by patterns such as ``services.*.ports``, and applies rules
that are functions which replace a value. Pure.
"""

from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from pyswarm.cli.composefile.syntax.value import Value, member

RESET, OVERRIDE = "!reset", "!override"
_Rule = TypeVar("_Rule")
#: Gets a value and its dotted path, and returns what replaces the value.
Rewrite = Callable[[Value, str], Value]


class Patterns(Generic[_Rule]):
    """A table of rules, looked up by patterns such as ``services.*.ports``, in which ``*`` stands for any name or
    list item.

    The patterns form a tree, so that one walk through a file applies all of them. ``rule`` is the rule for the
    tree's root, if any.
    """

    def __init__(self, rules: Mapping[str, _Rule]) -> None:
        self.rule = rules.get("")
        grouped: dict[str, dict[str, _Rule]] = {}
        for pattern, rule in rules.items():
            if pattern:
                key, _, rest = pattern.partition(".")
                grouped.setdefault(key, {})[rest] = rule
        self._members = {key: Patterns(below) for key, below in grouped.items()}

    def below(self, key: str | int) -> "Patterns[_Rule] | None":
        """Returns the subtree of patterns for the mapping key or list index ``key``, or else the subtree for
        ``*``. None if there is neither.
        """
        return self._members.get(str(key)) or self._members.get("*")


def rewritten(value: Value, rules: Patterns[Rewrite] | None, path: str = "") -> Value:
    """Returns a parsed YAML value in which each part that matches a pattern of ``rules`` is replaced by the result
    of that pattern's function. A value is rewritten before its members. A value with the tag ``!reset`` is left
    alone.
    """
    if rules is None or value.tag == RESET:
        return value
    if rules.rule is not None:
        value = rules.rule(value, path)
    if isinstance(value.data, dict):
        members = value.data.items()
        return value._replace(data={k: rewritten(v, rules.below(k), member(path, k)) for k, v in members})
    if isinstance(value.data, list):
        items = enumerate(value.data)
        return value._replace(data=[rewritten(v, rules.below(i), member(path, i)) for i, v in items])
    return value
