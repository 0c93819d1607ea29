"""The commands of nftables with which the mesh's table is changed."""

from typing import Any

from pyswarm.overlay.types import nftables as tables
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable


def table(**chains: tuple[str, ...]) -> NftTable:
    sets: dict[str, Any] = {"s": NftSet("set", "type ipv4_addr", dict.fromkeys(chains.pop("s", ()), ""))}
    sets["m"] = NftSet("map", "type inet_service : verdict", {str(n): f"goto {n}" for n in chains.pop("m", ())})
    return NftTable("t", {name: NftChain(rules) for name, rules in chains.items()}, sets)


def test_only_what_differs_is_changed() -> None:
    one = table(a=("accept",), b=("drop",), s=("1.1.1.1", "2.2.2.2"), m=("a",))
    assert tables.changes(one, one) == ""
    two = table(a=("accept",), b=("accept",), c=("drop",), s=("2.2.2.2", "3.3.3.3"), m=("c",))
    assert tables.changes(one, two).splitlines() == [
        "add chain ip t c",
        "delete element ip t s { 1.1.1.1 }",
        "add element ip t s { 3.3.3.3 }",
        "delete element ip t m { a }",
        "add element ip t m { c : goto c }",
        "flush chain ip t b",
        "add rule ip t b accept",
        "add rule ip t c drop",
    ]
    assert tables.changes(two, one).splitlines()[-2:] == ["flush chain ip t c", "delete chain ip t c"]


def test_values_keep_their_numbers() -> None:
    def choice(*values: str) -> NftTable:
        numbers = {str(number): value for number, value in enumerate(values)}
        return NftTable("t", {}, {"c": NftSet("map", "", numbers, is_choice=True)})

    def numbered(have: NftTable, want: NftTable) -> dict[str, str]:
        return dict(tables.renumbered(want, have).sets["c"].elements)

    assert numbered(choice("b", "c"), choice("a", "b", "c")) == {"0": "b", "1": "c", "2": "a"}
    assert numbered(choice("a", "b", "c"), choice("b", "c")) == {"0": "c", "1": "b"}, "the last fills the gap"
    assert numbered(choice("a", "a"), choice("a", "b", "a")) == {"0": "a", "1": "a", "2": "b"}
    assert numbered(NftTable("t", {}, {}), choice("a")) == {"0": "a"}


def test_a_listing_is_compared_by_object() -> None:
    one, two = "\tmap m {\n\t\ttype mark\n\t\telements = { 1,\n\t\t\t     2 }\n\t}", "\tchain c {\n\t}"
    for order in ((one, two), (two, one)):
        listing = "table ip t {\n" + "\n\n".join(order) + "\n}\n"
        assert tables.listed(listing) == {"map m": one, "chain c": two}
    assert tables.objects(table(a=("accept",))).keys() == {"set s", "map m", "chain a"}


def test_a_set_that_is_listed_as_given_is_recognized() -> None:
    given = NftSet("map", "", {"0": "10.0.0.2 . 80", "1": "10.0.0.3 . 80"})
    lines = "\tmap c {\n\t\ttype x\n\t\telements = { 0 : 10.0.0.2 . 80,\n\t\t\t     1 : 10.0.0.3 . 80 }\n\t}"
    assert tables.lists_as_given(given, lines)
    for other in (lines.replace("0.3", "0.4"), lines.replace("1 :", "2 :"), lines.replace(" }", ", 2 : x }"), ""):
        assert not tables.lists_as_given(given, other)
    assert not tables.lists_as_given(NftChain(()), lines)
