"""Parses a table in the JSON format of ``nft``, which libnftables-json(5) describes, into chains and rules, and
finds the tables that have to be parsed. Pure.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from pyswarm.overlay.firewall.rules import (
    UNKNOWN,
    BaseChain,
    Field,
    Match,
    Rule,
    RuleAction,
    address,
    subnet,
    with_unknown_verdict,
)

Json = Mapping[str, Any]

#: The action of each verdict. ``queue`` counts as accepting, as the program behind a queue may accept anything.
_ACTIONS = {
    "accept": RuleAction.ACCEPT, "queue": RuleAction.ACCEPT, "drop": RuleAction.DROP, "reject": RuleAction.DROP,
    "return": RuleAction.RETURN, "continue": RuleAction.CONTINUE,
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
#: The statements that are not evaluated, but are known to give no verdict. Some of them are conditions.
_WITHOUT_VERDICT = (
    "ct count", "ct expectation", "ct helper", "ct timeout", "dup", "flow", "last", "limit", "map", "meter",
    "notrack", "quota", "reset", "secmark",
)  # fmt: skip
_NUMERIC = ("saddr", "daddr", "sport", "dport", "uid")
_LISTED_TABLE = re.compile(r"table (\S+) (.+) \{")
_LISTED_CHAIN = re.compile(r"\tchain (.+) \{")
_LISTED_HOOK = re.compile(r"\t\ttype filter hook (?:input|output|forward) ")
_LISTED_FLAGS = re.compile(r"^\tflags (.*)", re.MULTILINE)


def filter_chains(listed: str) -> set[tuple[str, str, str]]:
    """Returns the family, table and name of each base chain that filters IPv4 at the input, output or forward
    hook, given the text that ``list chains`` prints. nftables has no JSON for this if any chain's name is not
    UTF-8, as iptables allows.
    """
    found = set()
    family = table = chain = ""
    for line in listed.split("\n"):
        if heading := _LISTED_TABLE.fullmatch(line):
            family, table = heading.groups()
        elif heading := _LISTED_CHAIN.fullmatch(line):
            chain = heading[1]
        elif _LISTED_HOOK.match(line) and family in ("ip", "inet"):
            found.add((family, table, chain))
    return found


def table_flags(listed: str) -> list[str]:
    """Returns a table's flags, such as ``dormant``, given the text that ``list table`` prints. nft 1.0.6 has
    garbage in the JSON of a single flag.
    """
    found = _LISTED_FLAGS.search(listed)
    return found[1].replace(",", " ").split() if found else []


def base_chains(listing: Sequence[Json], flags: Collection[str] = ()) -> list[BaseChain]:
    """Returns the base chains at the input, output and forward hooks, parsed from ``listing``, the JSON objects of
    one table with these ``flags``. Returns none for a dormant table.
    """

    def listed(*kinds: str) -> list[Json]:
        return [entry[kind] for entry in listing for kind in kinds if kind in entry]

    if "dormant" in flags:
        return []
    # A terse listing has no elements.
    sets = {f"@{named['name']}": {"set": named["elem"]} for named in listed("set", "map") if "elem" in named}
    rules: dict[str, list[Rule]] = {}
    for rule in listed("rule"):
        rules.setdefault(rule["chain"], []).extend(_rules(rule, sets))
    chains = {name: tuple(chain_rules) for name, chain_rules in rules.items()}
    found = []
    for chain in listed("chain"):
        if chain.get("hook") in ("input", "output", "forward") and chain.get("policy") in ("accept", "drop"):
            table, policy = f"{chain['family']} {chain['table']}", _ACTIONS[chain["policy"]]
            found.append(BaseChain("nft", table, chain["name"], chain["hook"], policy, chains, "owner" in flags))
    return found


def _rules(rule: Json, sets: Json) -> Iterator[Rule]:
    """Converts one rule in nftables' JSON to `Rule` objects, and yields them. ``sets`` has the table's named sets
    and maps.

    A verdict map becomes one rule for each of its elements. A statement that may give any verdict, such as a
    target of iptables, becomes two rules, of which one may accept and one may drop. A rule without a verdict
    yields nothing, and so does a rule that applies only to packets above a rate limit.
    """
    matches: list[Match] = []

    def rules_with_verdict(verdict: Any, *more: Match) -> list[Rule]:
        plain = Rule((*matches, *more), RuleAction.CONTINUE, "", rule.get("comment", ""), rule["handle"])
        match verdict:
            case {"jump": {"target": str(target)}}:
                return [plain._replace(action=RuleAction.JUMP, target=target)]
            case {"goto": {"target": str(target)}}:
                return [plain._replace(action=RuleAction.GOTO, target=target)]
            case _ if _kind(verdict) in _ACTIONS:
                return [plain._replace(action=_ACTIONS[_kind(verdict)])]
        return with_unknown_verdict(plain)

    for statement in rule["expr"]:
        match statement:
            case {"match": {"left": left, "op": operator, "right": right}}:
                matches += _matches(left, operator, right, sets)
            case {"vmap": {"key": key, "data": data}} if elements := _map_elements(_resolved(data, sets)):
                for value, verdict in elements:
                    yield from rules_with_verdict(verdict, *_matches(key, "==", value, sets))
            case {"limit": {"inv": True}}:
                return  # The rule applies only to packets above a rate limit.
            case {"limit": dict()}:
                pass
            case {"xt": {"type": "match"}}:
                matches.append(UNKNOWN)
            case _ if _kind(statement) in _WITHOUT_VERDICT:
                matches.append(UNKNOWN)
            case _ if _kind(statement) not in _NEUTRAL:
                yield from rules_with_verdict(statement)
                # If the statement is not understood, it may also be a condition of a later verdict.
                matches.append(UNKNOWN)


def _kind(statement: Any) -> str:
    """Returns the kind of a statement, such as ``counter``, or an empty string if nft has no JSON for it."""
    return str(next(iter(statement), "")) if isinstance(statement, dict) else ""


def _map_elements(data: Any) -> list[list[Any]]:
    """Returns the pairs of a value and a verdict in a verdict map, or none if they are not known."""
    match data:
        case {"set": list(pairs)} if all(isinstance(pair, list) and len(pair) == 2 for pair in pairs):
            return pairs
    return []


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
        case {"prefix": {"addr": addr, "len": length}} if field in _NUMERIC:
            yield subnet(f"{addr}/{length}")
        case {"range": [str() | int() as first, str() | int() as last]} if field in _NUMERIC:
            yield range(number(first), number(last) + 1)
        case str() | int() if field in _NUMERIC:
            yield range(number(value), number(value) + 1)
        case str() if not value.startswith("@") and "\\" not in value:
            yield "unicast" if (field, value) == ("packet_type", "host") else value
        case _:
            raise ValueError(value)
