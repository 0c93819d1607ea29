"""An nftables table as data, and the commands that turn one table into another. Pure.

Packets never see a chain half-way while it is flushed and filled in one transaction. When a chain is removed and
recreated, a packet in transit may find it empty. So existing chains and sets are changed in place; only `replace`,
the last resort, recreates them. For the same reason, no rule that forwards to tasks has an anonymous set, which
would be a new object each time. (Measured under 2,900 connections a second: 55,000 changes of a chain of plain
rules lost no connection, while changes of a rule with a set lost one in 500.)
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

import msgspec

_SETS = ("set", "map")
_OBJECT = re.compile(r"^\t(\S[^\n]*) \{\n.*?^\t\}$", re.MULTILINE | re.DOTALL)
_ELEMENTS = re.compile(r"^\t\telements = \{(.*?)\}$", re.MULTILINE | re.DOTALL)
_EXPIRING = re.compile(r"(\n\t\ttimeout \w+)\n\t\telements = \{[^}]*\}")
_ELEMENT_COUNT = re.compile(r"\t# count \d+")


class NftChain(msgspec.Struct, frozen=True):
    """An nftables chain with its rules as text. ``hook`` declares the type, hook and priority of a base chain, and
    is empty for a chain that is reached by jumps only.
    """

    rules: tuple[str, ...]
    hook: str = ""


class NftSet(msgspec.Struct, frozen=True):
    """A named nftables set or map, or another named object.

    ``kind`` is ``set``, ``map``, or the kind of an object without elements, such as ``ct timeout``. ``type`` is
    its declaration. ``elements`` maps keys to values, which are empty for a set. ``is_choice`` marks a map for a
    random choice: its keys differ in a number that counts from 0, and it does not matter which value has which
    key.
    """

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
        """The table's family and name, as nft commands refer to it."""
        return f"{self.family} {self.name}"


def renumbered(want: NftTable, have: NftTable) -> NftTable:
    """Returns the table ``want`` with those maps renumbered from which a rule picks a value by a random number, as
    for load balancing. Each value keeps the key that it has in the table ``have`` where possible, so adding or
    removing a value changes only one or two elements.
    """
    former = {name: have.sets[name].elements for name, s in want.sets.items() if s.is_choice and name in have.sets}
    sets = {
        name: msgspec.structs.replace(want.sets[name], elements=_numbered(want.sets[name].elements, before))
        for name, before in former.items()
    }
    return msgspec.structs.replace(want, sets={**want.sets, **sets})


def _numbered(elements: Mapping[str, str], before: Mapping[str, str]) -> dict[str, str]:
    """Returns ``elements`` with the same keys and values, paired so that as many values as possible keep their key
    from ``before``.
    """
    left = Counter(elements.values())
    kept = {}
    for number, value in before.items():
        if number in elements and left[value]:
            left[value] -= 1
            kept[number] = value
    free = (number for number in elements if number not in kept)
    return kept | dict(zip(free, left.elements(), strict=True))


def objects(table: NftTable) -> dict[str, NftChain | NftSet]:
    """Returns the chains and sets of an nftables table, by keys such as ``chain input``. `listed`, which splits
    nft's listing of a table, uses the same keys.
    """
    sets = {f"{named.kind} {name}": named for name, named in table.sets.items()}
    return sets | {f"chain {name}": chain for name, chain in table.chains.items()}


def listed(listing: str) -> dict[str, str]:
    """Splits nft's listing of a table into its chains and sets, and returns the text of each by a key such as
    ``chain input``. The elements of sets with a timeout are left out, and so is the number of elements that newer
    releases of nft add to a set's size.
    """
    parts = {found[1]: found[0] for found in _OBJECT.finditer(_ELEMENT_COUNT.sub("", listing))}
    return {name: _EXPIRING.sub(r"\1", lines) for name, lines in parts.items()}


def lists_as_given(content: NftChain | NftSet, lines: str) -> bool:
    """Returns whether nft's listing of a set (``lines``) shows exactly the elements of ``content``, in the same
    spelling. It is False for a chain and for a listing without elements.
    """
    if isinstance(content, NftChain) or (shown := _ELEMENTS.search(lines)) is None:
        return False
    return {element.strip() for element in shown[1].split(",")} == set(_pairs(content, content.elements))


def rewrite(want: NftTable, present: Iterable[tuple[str, str]] = ()) -> str:
    """Returns the nft commands that bring a table to ``want`` in place, whatever rules and elements it contains
    now. ``present`` has the kind and name of its existing chains, sets and maps, of which the unwanted are
    deleted. nft may refuse the commands, for example if an existing chain has another hook than the wanted chain
    of its name.
    """
    lines = [f"add table {want.ref}"]
    lines += [_declare_set(want, name) for name in want.sets]
    lines += [_declare_chain(want, name) for name in want.chains]
    stale = [(kind, name) for kind, name in present if name not in (want.chains if kind == "chain" else want.sets)]
    # Chains are flushed first, as their rules refer to sets.
    lines += [f"flush {kind} {want.ref} {name}" for kind, name in sorted(stale)]
    lines.append(refill(want, objects(want)))
    lines += [f"delete {kind} {want.ref} {name}" for kind, name in stale]
    return "\n".join(lines)


def refill(table: NftTable, which: Collection[str]) -> str:
    """Returns the nft commands that flush some chains and sets of a table, and fill them again. ``which`` names
    them by keys such as ``chain input``.
    """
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
    """Returns the nft commands that delete the table and create it again as ``want``. Packets in transit may pass
    without being filtered by it.
    """
    return f"add table {want.ref}\ndelete table {want.ref}\n{rewrite(want)}"


def changes(have: NftTable, want: NftTable) -> str:
    """Returns the nft commands that turn the table ``have`` into ``want``, which has the same name. The result is
    empty if they are equal. Chains of the same name must have the same hook, and sets of the same name the same
    type.
    """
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
