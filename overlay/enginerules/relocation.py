"""Plans how to move the admin's rules out of a table that iptables cannot read, into a table of their own. Pure.

The engine and the routing mesh need iptables, which refuses a table with some of the rules that nft can load. Such
rules cannot be translated back, so they are moved as nft prints them. Their chains keep their hooks, priorities
and policies, except that the new FORWARD gets the priority -1 and the policy accept. The old FORWARD keeps its
policy, as the engine relies on it.

An accept in one table does not undo a drop in another table. So where the admin's rules accept a forwarded packet,
they also mark it, and a rule in their former place accepts the mark.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from itertools import count
from typing import Any, Final, NamedTuple

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.text import excerpt
from pyswarm.overlay.enginerules import closing, copies, plan
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.plan import CONTAINER_BRIDGES
from pyswarm.overlay.linux.nft_listing import is_plain_name

_FORWARD: Final = "FORWARD"
_BUILT_IN: Final = frozenset({"PREROUTING", "INPUT", _FORWARD, "OUTPUT", "POSTROUTING"})
_STAYING: Final = plan.ENGINE_CHAINS | {closing.CHAIN}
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
_RULE: Final = re.compile(r"^\t\t(.*) # handle ([0-9]{1,20})$", re.MULTILINE)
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
    for statement in (statement for entry in listing if "rule" in entry for statement in entry["rule"]["expr"]):
        match statement:
            case {"match": {"right": {"set": _}}}:
                return True
            case {"match": {"right": str(name)}} if name.startswith("@"):
                return True
    return False


def new_name(table: ListedTable, present: Collection[tuple[str, str]]) -> str:
    """Returns an unused name for the table that takes the moved rules, such as ``saved_filter`` or
    ``saved_filter2``. ``present`` has the family and name of each existing table.
    """
    names = (f"saved_{table.name}{'' if number == 1 else number}" for number in count(1))
    return next(name for name in names if (table.family, name) not in present)


def relocation(table: ListedTable, target: str) -> str:
    """Returns the nft commands that move the admin's rules, chains and sets from ``table`` to a new table named
    ``target``. Raises OverlayError for a rule or name that nft cannot print.
    """
    old, new = f"{table.family} {table.name}", f"{table.family} {target}"
    objects = _OBJECT.findall(table.text)
    for _, name, _ in objects:
        if not is_plain_name(name):
            raise OverlayError(f'nft cannot move "{excerpt(name)}" out of the table {old}, so rename it first')
    others = [(kind, name, body) for kind, name, body in objects if kind != "chain"]
    chains = {name: body for kind, name, body in objects if kind == "chain" and name not in _STAYING}
    moved = _admins_rules(table, chains)
    commands = [f"add table {new}"]
    commands += [f"table {new} {{\n{kind} {name} {{\n{body}}}\n}}" for kind, name, body in others]
    commands += [f"add chain {new} {name}{_declaration(name, body)}" for name, body in chains.items()]
    commands += _accept_marked_commands(old, moved)
    for name, rules in _rules_of_new_table(moved).items():
        commands += [f"add rule {new} {name} {rule}" for rule in rules]
    commands += _removal_commands(old, moved)
    commands += [f"delete {kind} {old} {name}" for kind, name, _ in others]
    return "\n".join(commands)


def _accept_marked_commands(old_table: str, moved: Mapping[str, Mapping[int, str]]) -> list[str]:
    """Returns the nft commands that make ``old_table`` accept the forwarded packets that the admin's rules, which
    move out of it to a new table, accept. Those rules mark such packets, as an accept in one table does not undo a
    drop in another.
    """
    commands = []
    for start, mark in _MARKS.items():
        if any(_ACCEPT.search(rule) for name in _reachable_chains(start, moved) for rule in moved[name].values()):
            verb = "add" if start == _FORWARD else "insert"
            commands.append(f"{verb} rule {old_table} {start} {_mark_match(mark)} counter accept")
    return commands


def _rules_of_new_table(moved: Mapping[str, Mapping[int, str]]) -> dict[str, list[str]]:
    """Returns the rules of each chain in the new nftables table to which the admin's rules move because iptables
    cannot read them. These are the ``moved`` rules, changed to mark the forwarded packets that they accept.

    FORWARD begins with a jump to DOCKER-USER, if that chain moves too. Rules that accept containers' packets
    precede its moved rules, if it has any.
    """
    marks = {name: mark for start, mark in _MARKS.items() for name in _reachable_chains(start, moved)}
    chains = {
        name: [_with_marking(rule, marks.get(name)) for rule in rules.values()] for name, rules in moved.items()
    }
    if _FORWARD in chains:
        first = [f"jump {plan.USER_CHAIN}"] if plan.USER_CHAIN in chains else []
        if chains[_FORWARD]:
            first += _OF_CONTAINERS
        chains[_FORWARD] = [*first, *chains[_FORWARD]]
    return chains


def _removal_commands(old_table: str, moved: Mapping[str, Mapping[int, str]]) -> list[str]:
    """Returns the nft commands that clean up ``old_table`` after the admin's rules (``moved``) were added to a new
    table. They delete those rules and the admin's own chains, and set the policy of the built-in chains, except
    FORWARD, to accept.
    """
    commands = []
    for name, rules in moved.items():
        commands += [f"delete rule {old_table} {name} handle {handle}" for handle in rules]
    for name in moved.keys() & (_BUILT_IN - {_FORWARD}):
        commands.append(f"add chain {old_table} {name} {{ policy accept; }}")
    for name in moved.keys() - _BUILT_IN - {plan.USER_CHAIN}:
        commands.append(f"delete chain {old_table} {name}")
    return commands


def _admins_rules(table: ListedTable, chains: Mapping[str, str]) -> dict[str, dict[int, str]]:
    """Returns the admin's rules that have to move from ``table`` to a new table, so that iptables can read
    ``table`` again. The result has each rule's text by chain and then by handle. Raises OverlayError for a rule
    that nft cannot print.
    """
    own_chains = chains.keys() - _BUILT_IN - {plan.USER_CHAIN}
    staying = copies.engines_and_ours(table.listing)
    # Rules that iptables has made in these chains stay, as they may be the engine's. The engine has no rules in
    # INPUT and OUTPUT of the table filter.
    shared = {_FORWARD, plan.USER_CHAIN} if table.name == "filter" else _BUILT_IN
    rules = [entry["rule"] for entry in table.listing if "rule" in entry]
    moved: dict[str, dict[int, str]] = {name: {} for name in chains}
    printed = {int(handle): text for body in chains.values() for text, handle in _RULE.findall(body)}
    # The JSON says which rules there are. In the text, a rule with a line break is cut or missing.
    for rule in rules:
        name, handle, text = rule["chain"], rule["handle"], printed.get(rule["handle"])
        if name not in chains or handle in staying:
            continue
        if name in shared and _uses_iptables_extension(rule) and own_chains.isdisjoint(_jumps(rule)):
            continue
        if text is None or not _is_whole(text):
            delete = quoted_command("nft delete rule", table.family, table.name, name, "handle", str(handle))
            raise OverlayError(f"nft cannot move a rule of the chain {name}, so delete it first with {delete}")
        if not any(text.startswith(_mark_match(mark)) for mark in _MARKS.values()):
            moved[name][handle] = text
    return moved


def _is_whole(rule: str) -> bool:
    """Returns whether nft would read the printed line as one whole rule. That is not so if nft has printed a part
    as a remark, or if the line is only the end of a rule.
    """
    unquoted = _QUOTED.sub("", rule)
    return not any(mark in unquoted for mark in '#";') and not unquoted.startswith("}")


def _jumps(rule: Mapping[str, Any]) -> Iterator[str]:
    """Yields the chains to which a rule that iptables has made jumps, given the rule in nftables' JSON."""
    for statement in rule["expr"]:
        match statement:
            case {"jump": {"target": str(chain)}} | {"goto": {"target": str(chain)}}:
                yield chain


def _uses_iptables_extension(rule: Mapping[str, Any]) -> bool:
    """Returns whether a rule in nftables' JSON has a match or target of iptables, and so was made by iptables."""
    return any(isinstance(statement, str) or "xt" in statement for statement in rule["expr"])


def _reachable_chains(start: str, chains: Mapping[str, Mapping[int, str]]) -> Iterator[str]:
    """Yields the name ``start`` and the names of all ``chains`` that can be reached from that chain by jumps.
    Yields nothing if ``start`` is not among ``chains``.
    """
    pending, seen = [start], set()
    while pending:
        if (name := pending.pop()) in chains and name not in seen:
            seen.add(name)
            yield name
            for rule in chains[name].values():
                pending += _JUMP.findall(_QUOTED.sub("", rule))


def _declaration(name: str, body: str) -> str:
    """Returns the nft declaration of type, hook, priority and policy with which a chain is recreated in the table
    that takes the admin's rules, or an empty string if the chain has no hook.

    It is copied from the chain's listing ``body``, except that FORWARD gets the priority -1 and the policy accept.
    """
    if (hook := _HOOK.search(body)) is None:
        return ""
    return f" {{ {_BEFORE_FORWARD if name == _FORWARD else hook[1]} }}"


def _with_marking(rule: str, mark: int | None) -> str:
    """Returns the rule changed so that it sets ``mark`` on the packets that it accepts. Without a mark, the rule
    is unchanged.
    """
    return rule if mark is None else _ACCEPT.sub(rf"meta mark set meta mark | {mark:#x} \g<0>", rule)


def _mark_match(mark: int) -> str:
    """Returns the nft expression that matches packets with this mark."""
    return f"meta mark & {mark:#010x} == {mark:#010x}"
