"""A rule that pyswarm does not understand is left as it is, gives no certain verdict, and hides no other rule."""

import json
from typing import Any

import pytest
from fuzz.of_firewalls import HOST, LISTING, SAVED, TABLE, condition, header, listed_chain, listed_rule
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.overlay.enginerules import copies, plan, relocation
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall import enginetable, from_iptables, from_nftables
from pyswarm.overlay.firewall.iptables_text import lines_of
from pyswarm.overlay.firewall.rules import BaseChain, Packet, address, drops, may_drop
from pyswarm.overlay.linux.nft_listing import json_objects, table_names

PACKET: Packet = {"iif": ("ab",), "protocol": ("udp",), "saddr": (address("0.0.0.5"),), "state": ("new",)}
#: Parts of comments that look like iptables' own words and lines.
_PIECES = (
    *('"', "'", "\\", " ", "\n", "\r", "\x85", "\udcff", "!", "--comment", "-j ACCEPT", "-i eth9 ", "COMMIT", ":"),
    *("\n-A DOCKER -j DROP", "\n*nat", "-p udp --dport 7 --to-destination 10.0.0.1:7", "(nf_tables)", "a"),
)
COMMENTS = st.lists(st.sampled_from(_PIECES), max_size=6).map("".join)
JSON = st.recursive(
    st.none() | st.integers(0, 9) | st.sampled_from(["", "@blocked", "accept", "a"]),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.dictionaries(st.sampled_from(["set", "prefix", "range", "target", "data", "key", "op"]), inner)
    ),
    max_leaves=4,
)


def printed(comment: str) -> str:
    """Returns a comment's match as iptables prints it."""
    if not comment or not all(char in "_-" or (char.isascii() and char.isalnum()) for char in comment):
        comment = '"' + "".join(f"\\{char}" if char in "\"'\\" else char for char in comment) + '"'
    return f"-m comment --comment {comment}"


def input_chain(*rules: str, policy: str = "ACCEPT", chains: tuple[str, ...] = ()) -> BaseChain:
    declared = [f":{name} - [0:0]" for name in chains]
    (chain,) = from_iptables.base_chains(
        "iptables", "\n".join(["*filter", f":INPUT {policy} [0:0]", *declared, *rules])
    )
    return chain


def nft_input_chain(*statements: Any, policy: str) -> BaseChain:
    listing = [listed_chain("INPUT", "input", policy), listed_rule("INPUT", 1, *statements)]
    (chain,) = from_nftables.base_chains(listing)
    return chain


@given(st.lists(COMMENTS, max_size=3))
def test_each_rule_is_read_whole_whatever_its_comment_is(comments: list[str]) -> None:
    rules = [text for comment in comments for text in (f"{printed(comment)} -j DROP", "", '-i "a -j DROP')]
    listed = [f"-A own {rule}".rstrip(" ") for rule in rules]
    assert lines_of("".join(f"{line}\n" for line in listed)) == listed
    saved = SAVED.replace("-A FORWARD\n", "\n".join([*listed, "-A FORWARD\n"]))
    expected = plan.parse(SAVED)
    assert plan.parse(saved) == {**expected, "filter": {**expected["filter"], **({"own": rules} if rules else {})}}
    assert not from_iptables.is_of_nftables(saved.replace(" (nf_tables) on ", " on "))


@given(COMMENTS)
def test_a_comment_changes_no_verdict(comment: str) -> None:
    assert drops(input_chain(f"-A INPUT {printed(comment)} -j DROP"), PACKET)
    assert not may_drop(input_chain(f"-A INPUT {printed(comment)} -j ACCEPT", policy="DROP"), PACKET)


@given(COMMENTS)
def test_a_rule_in_the_engines_chain_is_restored_as_it_was_or_not_at_all(comment: str) -> None:
    rule = f"{printed(comment)} -j RETURN"
    known = plan.parse(f"*nat\n:DOCKER - [0:0]\n-A DOCKER {rule}\nCOMMIT\n")
    restored = "" if "\n" in comment else f"-I DOCKER 1 {rule}\n"
    assert plan.restoration(plan.lost(known, {}, HOST), known, {}) == f"*nat\n-N DOCKER\n{restored}COMMIT\n"
    assert plan.removal(known, known, HOST) == ""
    assert plan.udp_ports(known) == frozenset()


@pytest.mark.parametrize(
    "rule",
    [
        "-m socket -j {}",
        "-s 0.0.0.5/0.0.0.255 -j {}",
        "-i a* -j {}",
        "-i ab c -j {}",
        "-p udp -m udp --dport 9:5 -j {}",
        "-d 127.0.0.0/1 -j {}",
        "-j SYNPROXY",
        "-j QUEUE",
    ],
)
def test_an_iptables_rule_that_is_not_understood_may_give_any_verdict(rule: str) -> None:
    dropping = input_chain(f"-A INPUT {rule.format('DROP')}")
    accepting = input_chain(f"-A INPUT {rule.format('ACCEPT')}", policy="DROP")
    assert [(may_drop(chain, PACKET), drops(chain, PACKET)) for chain in (dropping, accepting)] == [
        (True, False)
    ] * 2


@pytest.mark.parametrize("name", ['a"b', "a\xa0b", "a\x1cb", "\udcff", "COMMIT"])
def test_a_jump_to_a_chain_of_any_name_is_followed(name: str) -> None:
    assert drops(input_chain("-A INPUT", f"-A INPUT -g {name}", f"-A {name} -j DROP", chains=(name,)), PACKET)


def test_a_long_row_of_jumps_gives_no_certain_verdict() -> None:
    names = tuple(f"c{number}" for number in range(1000))
    rules = [f"-A {chain} -j {target}" for chain, target in zip(("INPUT", *names), names, strict=False)]
    chain = input_chain(*rules, chains=names)
    assert (may_drop(chain, PACKET), drops(chain, PACKET)) == (True, False)


def test_a_rule_for_a_device_whose_name_begins_with_a_digit_is_not_the_engines() -> None:
    rules = {"filter": {"FORWARD": ["-i 6in4 ! -o 6in4 -j ACCEPT"]}}
    assert plan.engines(rules) == {"filter": {"FORWARD": ()}}


@given(st.text("{}jump \n", max_size=8) | st.dictionaries(st.sampled_from(["synproxy", "match", "vmap"]), JSON))
def test_an_nft_statement_that_is_not_understood_may_give_any_verdict_and_is_never_deleted(statement: Any) -> None:
    for policy in ("accept", "drop"):
        chain = nft_input_chain(statement, policy=policy)
        assert (may_drop(chain, PACKET), drops(chain, PACKET)) == (True, False)
    owners = [
        listed_rule("FORWARD", 90, statement, {"jump": {"target": "DOCKER-USER"}}),
        listed_rule("FORWARD", 91, statement, condition({"meta": {"key": "iifname"}}, "pswin"), {"accept": None}),
    ]
    assert copies.removal("ip", [*owners, *LISTING]) == copies.removal("ip", LISTING)


@given(st.sampled_from([header("ip", "saddr"), header("udp", "dport"), {"meta": {"key": "l4proto"}}]), JSON)
def test_an_nft_rule_with_any_value_hides_no_later_rule(field: Any, value: Any) -> None:
    odd = listed_rule("INPUT", 1, condition(field, value), {"drop": None})
    listing = [listed_chain("INPUT", "input", "accept"), odd, listed_rule("INPUT", 2, {"drop": None})]
    (chain,) = from_nftables.base_chains(json_objects(json.dumps({"nftables": listing})))
    assert drops(chain, PACKET)
    assert copies.removal("ip", listing) == []


def test_a_range_of_protocols_is_not_taken_to_exclude_a_protocol() -> None:
    chain = nft_input_chain(
        condition({"meta": {"key": "l4proto"}}, {"range": [1, 20]}), {"drop": None}, policy="accept"
    )
    assert may_drop(chain, PACKET)


def test_the_admins_rule_in_the_engines_table_is_kept_although_its_comment_names_pyswarm() -> None:
    chain = [listed_rule("FORWARD", 1, comment="pyswarm 0"), listed_rule("FORWARD", 2, comment="pyswarm: no SMTP")]
    assert [command.rpartition(" ")[2] for command in enginetable.plan(chain, ())] == ["1"]


@given(st.lists(st.sampled_from(["a", " # handle 14", "\n", "\n\t\tdrop", "\n\t}", ";", "\udcff"]), max_size=4))
def test_a_rule_is_moved_whole_or_nothing_is_moved(pieces: list[str]) -> None:
    comment = "".join(pieces)
    table = relocation.ListedTable("ip", "filter", TABLE.replace("a # b", comment), LISTING)
    if "\n" in comment:
        with pytest.raises(OverlayError, match="first with 'nft delete rule ip filter own handle 13'"):
            relocation.relocation(table, "saved_filter")
    else:
        assert f' accept comment "{comment}"\n' in relocation.relocation(table, "saved_filter")


def test_a_table_that_no_command_can_name_is_left_out() -> None:
    assert table_names("table ip pyswarm_a; flush ruleset\ntable inet a.b-c\n") == [("inet", "a.b-c")]
