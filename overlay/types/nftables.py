"""A table of nftables as data, and the commands that turn one into another. Pure.

Packets never see a chain half-way while it is flushed and filled in one transaction. When a chain is removed and
recreated, a packet in transit may find it empty. So existing chains and sets are changed, and stay the same
objects as long as they are wanted. For the same reason, no rule that forwards to tasks has an anonymous set: it
would be a new one each time. (Measured under 2,900 connections a second: 55,000 changes of a chain of plain rules
lost none, changes of a rule with a set in it one in 500.)
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

import msgspec

_SETS = ("set", "map")
_OBJECT = re.compile(r"^\t(\S[^\n]*) \{\n.*?^\t\}$", re.MULTILINE | re.DOTALL)
_ELEMENTS = re.compile(r"^\t\telements = \{(.*?)\}$", re.MULTILINE | re.DOTALL)
_EXPIRING = re.compile(r"(\n\t\ttimeout \w+)\n\t\telements = \{[^}]*\}")


class NftChain(msgspec.Struct, frozen=True):
    """``hook`` is empty for a chain that is reached by jumps only."""

    rules: tuple[str, ...]
    hook: str = ""


class NftSet(msgspec.Struct, frozen=True):
    """``kind``: set, map, or that of an object without elements, such as ``ct timeout``. ``type``: its
    declaration. ``elements``: key -> value, which is empty for a set. ``is_choice``: the keys count from 0, for a
    random choice, and any value may have any of them."""

    kind: str
    type: str
    elements: Mapping[str, str] = {}
    is_choice: bool = False


class NftTable(msgspec.Struct, frozen=True):
    """A table with its chains, sets and maps."""

    name: str
    chains: Mapping[str, NftChain]
    sets: Mapping[str, NftSet]
    family: str = "ip"

    @property
    def ref(self) -> str:
        """How commands refer to the table."""
        return f"{self.family} {self.name}"


def renumbered(want: NftTable, have: NftTable) -> NftTable:
    """Returns ``want`` with the numbers that the values of its choices have in ``have``, as far as possible. So a
    further value, or one less, changes one or two elements."""
    former = {name: have.sets[name].elements for name, s in want.sets.items() if s.is_choice and name in have.sets}
    sets = {
        name: msgspec.structs.replace(want.sets[name], elements=_numbered(want.sets[name].elements, before))
        for name, before in former.items()
    }
    return msgspec.structs.replace(want, sets={**want.sets, **sets})


def _numbered(elements: Mapping[str, str], before: Mapping[str, str]) -> dict[str, str]:
    left = Counter(elements.values())
    kept = {}
    for number, value in before.items():
        if number in elements and left[value]:
            left[value] -= 1
            kept[number] = value
    free = (number for number in elements if number not in kept)
    return kept | dict(zip(free, left.elements(), strict=True))


def objects(table: NftTable) -> dict[str, NftChain | NftSet]:
    """Returns the chains and sets of a table, each by its kind and name, as in `listed`."""
    sets = {f"{named.kind} {name}": named for name, named in table.sets.items()}
    return sets | {f"chain {name}": chain for name, chain in table.chains.items()}


def listed(listing: str) -> dict[str, str]:
    """Returns the parts of a table's listing: kind and name of each object -> its lines. Elements that expire
    are left out."""
    parts = {found[1]: found[0] for found in _OBJECT.finditer(listing)}
    return {name: _EXPIRING.sub(r"\1", lines) for name, lines in parts.items()}


def lists_as_given(content: NftChain | NftSet, lines: str) -> bool:
    """Whether these lines of a listing show just the elements of a set, written as they were given."""
    if isinstance(content, NftChain) or (shown := _ELEMENTS.search(lines)) is None:
        return False
    return {each.strip() for each in shown[1].split(",")} == set(_pairs(content, content.elements))


def rewrite(want: NftTable, present: Iterable[tuple[str, str]] = ()) -> str:
    """Returns the commands that bring the table to its desired state, whatever is in it. ``present`` lists what
    there is: (kind, name) of chains, sets and maps."""
    lines = [f"add table {want.ref}"]
    lines += [_declare_set(want, name) for name in want.sets]
    lines += [_declare_chain(want, name) for name in want.chains]
    stale = [(kind, name) for kind, name in present if name not in (want.chains if kind == "chain" else want.sets)]
    # Rules first, as they refer to sets.
    lines += [f"flush {kind} {want.ref} {name}" for kind, name in sorted(stale)]
    lines.append(refill(want, objects(want)))
    lines += [f"delete {kind} {want.ref} {name}" for kind, name in stale]
    return "\n".join(lines)


def refill(table: NftTable, which: Collection[str]) -> str:
    """Returns the commands that empty some of the table's `objects`, and fill them again."""
    chains = {name: chain for name, chain in table.chains.items() if f"chain {name}" in which}
    sets = {name: named for name, named in table.sets.items() if f"{named.kind} {name}" in which}
    lines = [f"flush chain {table.ref} {name}" for name in chains]
    lines += [f"flush {named.kind} {table.ref} {name}" for name, named in sets.items() if named.kind in _SETS]
    for name, named in sets.items():
        lines += _elements(table.ref, name, "add", _pairs(named, named.elements))
    for name, chain in chains.items():
        lines += _rules(table.ref, name, chain)
    return "\n".join(lines)


def replace(want: NftTable) -> str:
    """Returns the commands that recreate the table. Packets in transit may pass without it."""
    return f"add table {want.ref}\ndelete table {want.ref}\n{rewrite(want)}"


def changes(have: NftTable, want: NftTable) -> str:
    """Returns the commands that turn one table into another of the same name; empty when they are equal. Chains of
    the same name must have the same hook."""
    table = want.ref
    lines = [_declare_set(want, name) for name in want.sets if name not in have.sets]
    lines += [_declare_chain(want, name) for name in want.chains if name not in have.chains]
    for name, named in want.sets.items():
        before = have.sets[name].elements if name in have.sets else {}
        lines += _elements(table, name, "delete", [k for k, v in before.items() if named.elements.get(k) != v])
        lines += _elements(
            table, name, "add", _pairs(named, {k: v for k, v in named.elements.items() if before.get(k) != v})
        )
    for name, chain in want.chains.items():
        former = have.chains.get(name)
        if former is None or former.rules != chain.rules:
            if former is not None:
                lines.append(f"flush chain {table} {name}")
            lines += _rules(table, name, chain)
    gone = [name for name in have.chains if name not in want.chains]
    lines += [f"flush chain {table} {name}" for name in gone]
    lines += [f"delete chain {table} {name}" for name in gone]
    lines += [f"delete {s.kind} {table} {name}" for name, s in have.sets.items() if name not in want.sets]
    return "\n".join(lines)


def _declare_set(table: NftTable, name: str) -> str:
    named = table.sets[name]
    return f"add {named.kind} {table.ref} {name} {{ {named.type} ; }}"


def _declare_chain(table: NftTable, name: str) -> str:
    hook = table.chains[name].hook
    return f"add chain {table.ref} {name}" + (f" {{ type {hook} ; policy accept ; }}" if hook else "")


def _pairs(named: NftSet, elements: Mapping[str, str]) -> list[str]:
    return [f"{key} : {value}" if named.kind == "map" else key for key, value in elements.items()]


def _elements(table: str, name: str, verb: str, elements: list[str]) -> list[str]:
    return [f"{verb} element {table} {name} {{ {', '.join(elements)} }}"] if elements else []


def _rules(table: str, name: str, chain: NftChain) -> list[str]:
    return [f"add rule {table} {name} {rule}" for rule in chain.rules]
