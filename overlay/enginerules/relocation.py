"""Plans how to move the admin's rules out of a table that iptables cannot read, into a table of their own. Pure.

The engine and the routing mesh need iptables, which refuses a table with rules that nft has loaded. Such rules
cannot be translated back, so they are moved as nft prints them. Their chains keep their hooks and policies.

An accept in one table does not undo a drop in another table. So where the admin's rules accept a forwarded packet,
they also mark it, and a rule in their former place accepts the mark. The policy of FORWARD stays, as the engine
relies on it.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from itertools import count
from typing import Final, NamedTuple

from pyswarm.overlay.enginerules import copies, plan
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.mesh.firewall.plan import CONTAINER_BRIDGES

_FORWARD: Final = "FORWARD"
_BUILT_IN: Final = frozenset({"PREROUTING", "INPUT", _FORWARD, "OUTPUT", "POSTROUTING"})
_BEFORE_FORWARD: Final = "type filter hook forward priority -1; policy accept;"
_MARKS: Final = {_FORWARD: 0x0200_0000, plan.USER_CHAIN: 0x0100_0000}
#: Rules for the packets of containers that the engine and the routing mesh accept before the admin's rules in
#: FORWARD are reached.
_OF_CONTAINERS: Final = (
    *(f'iifname "{prefix}*" accept' for prefix in CONTAINER_BRIDGES),
    *(f'oifname "{prefix}*" ct state established,related accept' for prefix in CONTAINER_BRIDGES),
    *(f'oifname "{prefix}*" ct status dnat accept' for prefix in CONTAINER_BRIDGES),
)
_OBJECT: Final = re.compile(r"^\t(\S[^\n]*) (\S+) \{ # handle \d+\n(.*?)^\t\}$", re.MULTILINE | re.DOTALL)
_RULE: Final = re.compile(r"^\t\t(.*) # handle (\d+)$", re.MULTILINE)
_HOOK: Final = re.compile(r"^\t\t(type .*; policy \w+;)$", re.MULTILINE)
_JUMP: Final = re.compile(r"\b(?:jump|goto) ([^\s,]+)")
_ACCEPT: Final = re.compile(r'\baccept( comment ".*")?$')
_QUOTED: Final = re.compile(r'"[^"]*"')


class ListedTable(NamedTuple):
    """An nftables table as nft lists it. ``text`` is the listing with handles, and ``listing`` is the same in
    JSON.
    """

    family: str
    name: str
    text: str
    listing: copies.Listing


def is_misread(listing: copies.Listing) -> bool:
    """Returns whether any rule in the listing matches against a set, such as a list of ports. iptables 1.8.9
    misreads such a rule, and shows it without that match.
    """
    statements = (each for entry in listing if "rule" in entry for each in entry["rule"]["expr"])
    values = (each["match"]["right"] for each in statements if isinstance(each, dict) and "match" in each)
    return any("set" in value if isinstance(value, dict) else str(value).startswith("@") for value in values)


def new_name(table: ListedTable, present: Collection[tuple[str, str]]) -> str:
    """Returns an unused name for the table that takes the moved rules, such as ``saved_filter`` or
    ``saved_filter2``. ``present`` has the family and name of each existing table.
    """
    names = (f"saved_{table.name}{'' if number == 1 else number}" for number in count(1))
    return next(name for name in names if (table.family, name) not in present)


def relocation(table: ListedTable, target: str) -> str:
    """Returns the nft commands that move the admin's rules, chains and sets from ``table`` to a new table named
    ``target``. Raises OverlayError for a rule that nft cannot print.
    """
    old, new = f"{table.family} {table.name}", f"{table.family} {target}"
    objects = _OBJECT.findall(table.text)
    others = [(kind, name, body) for kind, name, body in objects if kind != "chain"]
    chains = {name: body for kind, name, body in objects if kind == "chain" and name not in plan.ENGINE_CHAINS}
    moved = _admins_rules(table, chains)
    marks = {name: mark for start, mark in _MARKS.items() for name in _reached(start, moved)}
    filled = {name: [_marking(rule, marks.get(name)) for rule in rules.values()] for name, rules in moved.items()}
    commands = [f"add table {new}"]
    commands += [f"table {new} {{\n{kind} {name} {{\n{body}}}\n}}" for kind, name, body in others]
    commands += [f"add chain {new} {name}{_declaration(name, body)}" for name, body in chains.items()]
    for start, mark in _MARKS.items():
        if any(_ACCEPT.search(rule) for name in _reached(start, moved) for rule in moved[name].values()):
            verb = "add" if start == _FORWARD else "insert"
            commands.append(f"{verb} rule {old} {start} {_is_marked(mark)} counter accept")
    if _FORWARD in filled:
        first = [f"jump {plan.USER_CHAIN}"] if plan.USER_CHAIN in chains else []
        filled[_FORWARD] = [*first, *(_OF_CONTAINERS if filled[_FORWARD] else ()), *filled[_FORWARD]]
    commands += [f"add rule {new} {name} {rule}" for name, rules in filled.items() for rule in rules]
    commands += [f"delete rule {old} {name} handle {handle}" for name, rules in moved.items() for handle in rules]
    commands += [f"add chain {old} {name} {{ policy accept; }}" for name in chains.keys() & _BUILT_IN - {_FORWARD}]
    commands += [f"delete chain {old} {name}" for name in chains.keys() - _BUILT_IN - {plan.USER_CHAIN}]
    return "\n".join(commands + [f"delete {kind} {old} {name}" for kind, name, _ in others])


def _admins_rules(table: ListedTable, chains: Mapping[str, str]) -> dict[str, dict[int, str]]:
    """Returns the admin's rules that have to move to the new table, by chain and then by handle. Raises
    OverlayError for a rule that nft cannot print.
    """
    own_chains = chains.keys() - _BUILT_IN - {plan.USER_CHAIN}
    staying = copies.engines_and_ours(table.listing)
    # Rules that iptables has made in these chains stay, as they may be the engine's. The engine has no rules in
    # INPUT and OUTPUT of the table filter.
    shared = {_FORWARD, plan.USER_CHAIN} if table.name == "filter" else _BUILT_IN
    of_iptables = {
        rule["handle"]
        for rule in (entry["rule"] for entry in table.listing if "rule" in entry)
        if rule["chain"] in shared and any(isinstance(each, str) or "xt" in each for each in rule["expr"])
    }
    moved: dict[str, dict[int, str]] = {name: {} for name in chains}
    for name, body in chains.items():
        for rule, number in _RULE.findall(body):
            handle = int(number)
            if handle in staying or (handle in of_iptables and own_chains.isdisjoint(_JUMP.findall(rule))):
                continue
            if "#" in _QUOTED.sub("", rule):
                raise OverlayError(f"nft cannot move this rule of the chain {name}, so delete it first: {rule}")
            if not any(rule.startswith(_is_marked(mark)) for mark in _MARKS.values()):
                moved[name][handle] = rule
    return moved


def _reached(start: str, chains: Mapping[str, Mapping[int, str]]) -> Iterator[str]:
    """Yields the name ``start`` and the names of all ``chains`` that can be reached from that chain by jumps."""
    if start in chains:
        yield start
        for name in {name for rule in chains[start].values() for name in _JUMP.findall(_QUOTED.sub("", rule))}:
            yield from _reached(name, chains)


def _declaration(name: str, body: str) -> str:
    """Returns the hook declaration that a chain gets in the new table, or an empty string if the chain has no
    hook.
    """
    if (hook := _HOOK.search(body)) is None:
        return ""
    return f" {{ {_BEFORE_FORWARD if name == _FORWARD else hook[1]} }}"


def _marking(rule: str, mark: int | None) -> str:
    """Returns the rule changed so that it sets ``mark`` on the packets that it accepts. Without a mark, the rule
    is unchanged.
    """
    return rule if mark is None else _ACCEPT.sub(rf"meta mark set meta mark | {mark:#x} \g<0>", rule)


def _is_marked(mark: int) -> str:
    """Returns the nft expression that matches packets with this mark."""
    return f"meta mark & {mark:#010x} == {mark:#010x}"
