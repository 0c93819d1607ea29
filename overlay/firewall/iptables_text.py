"""Splits the output of ``iptables-save`` and ``iptables -S`` into lines, tables and words. Pure.

iptables puts quotes around free text, such as a comment, and escapes the quotes and backslashes in that text. It
does not escape line breaks, so a comment may look like further rules. The names of chains and devices are printed
as they are, and may have any character but a space.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

#: A quoted text is always the value of a long option. A quote in any other place is a part of a name.
_QUOTED = r'"(?:\\.|[^"\\])*+"(?![^ \n])'
_LINE = re.compile(rf"(?:--[\w-]++ {_QUOTED}|[^ \n]++| )+", re.DOTALL)
_WORD = re.compile(rf"(--[\w-]++) ({_QUOTED})|([^ ]+)", re.DOTALL)


class SavedTable(NamedTuple):
    """One table in the output of ``iptables-save``."""

    #: The policy of each chain. It is ``-`` for a chain that is not built in.
    policies: dict[str, str]
    #: The rules of each chain in order, without ``-A CHAIN``. A rule that only counts packets is an empty text.
    rules: dict[str, list[str]]


def lines_of(output: str) -> list[str]:
    """Returns the lines of iptables' output that are not empty. A rule whose comment has line breaks counts as one
    line.
    """
    return _LINE.findall(output)


def tables_in(saved: str) -> dict[str, SavedTable]:
    """Returns the tables in the output of ``iptables-save``, by name. Lines of an unknown kind are left out."""
    tables: dict[str, SavedTable] = {}
    table = SavedTable({}, {})
    for line in lines_of(saved):
        if line.startswith("*"):
            table = tables.setdefault(line[1:].partition(" ")[0], SavedTable({}, {}))
        elif line.startswith(":"):
            chain, _, rest = line[1:].partition(" ")
            table.policies[chain] = rest.partition(" ")[0]
            table.rules.setdefault(chain, [])
        elif line.startswith("-A "):
            chain, _, rule = line.removeprefix("-A ").partition(" ")
            table.rules.setdefault(chain, []).append(rule)
    return tables


def listed_table(lines: Iterable[str]) -> SavedTable:
    """Returns the chains in the lines that ``iptables -S`` has printed for one table."""
    table = SavedTable({}, {})
    for line in lines:
        command, _, rest = line.partition(" ")
        chain, _, rest = rest.partition(" ")
        if command == "-A":
            table.rules.setdefault(chain, []).append(rest)
        elif command in ("-P", "-N"):
            table.policies[chain], table.rules[chain] = rest or "-", []
    return table


def words_of(rule: str) -> list[str]:
    """Returns the words of a rule. A quoted text is one word, with its quotes."""
    return [word for words in _WORD.findall(rule) for word in words if word]


def without_quoted_text(rule: str) -> str:
    """Returns the rule with each quoted text emptied, so that a search finds no option in a comment."""
    if '"' not in rule:
        return rule
    return _WORD.sub(lambda found: found[3] or f'{found[1]} ""', rule)


def can_be_restored(rule: str) -> bool:
    """Returns whether ``iptables-restore`` would read the rule's text as the same rule. It ends a rule at each
    line break, and takes a quote in a name for the start of a quoted text.
    """
    return "\n" not in rule and '"' not in without_quoted_text(rule).replace(' ""', "")
