"""Parses a table in the JSON format of ``nft``, which libnftables-json(5) describes, into chains and rules.
Pure.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pyswarm.overlay.firewall.rules import UNKNOWN, BaseChain, Field, Match, Rule, RuleAction, address, subnet

Json = Mapping[str, Any]

#: The action of each verdict. ``queue`` counts as accepting, as the program behind a queue may accept anything.
_ACTIONS = {
    "accept": RuleAction.ACCEPT, "queue": RuleAction.ACCEPT, "drop": RuleAction.DROP, "reject": RuleAction.DROP,
    "return": RuleAction.RETURN, "jump": RuleAction.JUMP, "goto": RuleAction.GOTO, "continue": RuleAction.CONTINUE,
}  # fmt: skip
_FIELDS: Mapping[str, Field] = {
    "meta iif": "iif", "meta iifname": "iif", "meta oif": "oif", "meta oifname": "oif", "meta nfproto": "family",
    "meta l4proto": "protocol", "meta pkttype": "packet_type", "meta skuid": "uid", "ip protocol": "protocol",
    "ip saddr": "saddr", "ip daddr": "daddr", "icmp type": "icmp_type", "ct state": "state",
    "fib daddr type": "daddr_type",
    **{f"{header} sport": "sport" for header in ("tcp", "udp", "th")},
    **{f"{header} dport": "dport" for header in ("tcp", "udp", "th")},
}  # fmt: skip
#: The condition that a match on a header's field implies: only a TCP packet has a TCP header, for example.
_HEADERS = {
    **{name: Match("protocol", (name,)) for name in ("tcp", "udp", "icmp", "icmpv6", "igmp", "sctp", "esp", "ah")},
    "ip6": Match("family", ("ipv6",)),
}
_NEUTRAL = ("counter", "log", "mangle", "set")


def is_filter(chain: Json) -> bool:
    """Returns whether a chain is a base chain that filters IPv4 at the input, output or forward hook."""
    is_hooked = chain.get("hook") in ("input", "output", "forward")
    return is_hooked and chain["family"] in ("ip", "inet") and chain["type"] == "filter"


def base_chains(listing: Sequence[Json]) -> list[BaseChain]:
    """Returns the base chains that filter IPv4, parsed from ``listing``, the JSON objects of one table. Returns
    none for a dormant table.
    """

    def listed(*kinds: str) -> list[Json]:
        return [entry[kind] for entry in listing for kind in kinds if kind in entry]

    (table,) = listed("table")
    flags = table.get("flags", ())
    if "dormant" in flags:
        return []
    # A terse listing has no elements.
    sets = {f"@{named['name']}": {"set": named["elem"]} for named in listed("set", "map") if "elem" in named}
    rules: dict[str, list[Rule]] = {}
    for rule in listed("rule"):
        rules.setdefault(rule["chain"], []).extend(_rules(rule, sets))
    chains = {name: tuple(chain_rules) for name, chain_rules in rules.items()}
    name = f"{table['family']} {table['name']}"
    return [
        BaseChain("nft", name, chain["name"], chain["hook"], _ACTIONS[chain["policy"]], chains, "owner" in flags)
        for chain in listed("chain")
        if is_filter(chain)
    ]


def _rules(rule: Json, sets: Json) -> Iterator[Rule]:
    """Converts one rule in nftables' JSON to `Rule` objects, and yields them. ``sets`` has the table's named sets
    and maps.

    A verdict map becomes one rule for each of its elements. A verdict that cannot be known, such as a target of
    iptables, becomes two rules, of which one may accept and one may drop. A rule without a verdict yields nothing,
    and so does a rule that applies only to packets above a rate limit.
    """
    matches: list[Match] = []

    def rule_with_verdict(verdict: Json, *more: Match) -> Rule:
        ((kind, body),) = verdict.items()
        target = body["target"] if kind in ("jump", "goto") else ""
        return Rule((*matches, *more), _ACTIONS[kind], target, rule.get("comment", ""), rule["handle"])

    for statement in rule["expr"]:
        body: Any
        kind, body = next(iter(statement.items())) if isinstance(statement, dict) else ("", {})
        if kind in _ACTIONS:
            yield rule_with_verdict(statement)
        elif kind == "match":
            matches += _matches(body["left"], body["op"], body["right"], sets)
        elif kind == "vmap" and isinstance(data := _resolved(body["data"], sets), dict):
            for key, verdict in data["set"]:
                yield rule_with_verdict(verdict, *_matches(body["key"], "==", key, sets))
        elif kind == "vmap" or (kind == "xt" and (body or {}).get("type") != "match"):
            yield from (rule_with_verdict({verdict: None}, UNKNOWN) for verdict in ("accept", "drop"))
        elif kind == "limit" and isinstance(body, dict):
            if body.get("inv"):
                return  # The rule applies only to packets above a rate limit.
        elif kind not in _NEUTRAL:
            matches.append(UNKNOWN)


def _resolved(value: Any, sets: Json) -> Any:
    """Returns the content of the named set or map if ``value`` is the name of one in ``sets``, and otherwise
    ``value``.
    """
    return sets.get(value, value) if isinstance(value, str) else value


def _matches(left: Any, operator: str, right: Any, sets: Json) -> Iterator[Match]:
    """Yields the `Match` conditions that one comparison in an nftables rule stands for. For example, ``tcp dport
    22`` yields one condition on the protocol and one on the port. A comparison that is not understood yields the
    placeholder `UNKNOWN`.
    """
    key = _key(left)
    if header := _HEADERS.get(key.partition(" ")[0]):
        yield header
    if key not in _FIELDS or operator not in ("==", "!=", "in"):
        yield UNKNOWN
        return
    try:
        yield Match(_FIELDS[key], tuple(_values(_FIELDS[key], _resolved(right, sets))), operator == "!=")
    except ValueError:
        yield UNKNOWN


def _key(expression: Any) -> str:
    """Returns the packet field that an expression in nftables' JSON reads, in nft's syntax such as ``tcp dport``.
    Understands named header fields, ``meta``, ``ct`` and ``fib daddr type``, and returns an empty string for any
    other expression.
    """
    match expression:
        case {"payload": {"protocol": protocol, "field": field}}:
            return f"{protocol} {field}"
        case {"meta": {"key": key}}:
            return f"meta {key}"
        case {"ct": {"key": key}}:
            return f"ct {key}"
        case {"fib": {"result": "type", "flags": ["daddr"]}}:
            return "fib daddr type"
    return ""


def _values(field: Field, value: Any) -> Iterator[str | range]:
    """Yields the names and numeric ranges in the right-hand side of a comparison, with sets flattened. Raises
    ValueError for a value that is not understood.
    """

    def number(text: str | int) -> int:
        return address(str(text)) if field in ("saddr", "daddr") else int(text)

    match value:
        case {"set": list(elements)} | list(elements):
            for element in elements:
                yield from _values(field, element)
        case {"elem": {"val": element}}:
            yield from _values(field, element)
        case {"prefix": {"addr": addr, "len": length}}:
            yield subnet(f"{addr}/{length}")
        case {"range": [first, last]}:
            yield range(number(first), number(last) + 1)
        case str() | int() if field in ("saddr", "daddr", "sport", "dport", "uid"):
            yield range(number(value), number(value) + 1)
        case str() if not value.startswith("@"):
            yield "unicast" if (field, value) == ("packet_type", "host") else value
        case _:
            raise ValueError(value)
