"""Finds the stale copies of the engine's iptables rules that come with a ruleset saved by ``nft list ruleset``.
Pure.

nft prints these rules in its own language and loads them as native rules, which iptables cannot read. iptables
then neither lists nor finds any rule of their chains. Besides, the copies refer to containers that may be gone.
The same tables may have rules of the host's owner, so each rule is translated back to iptables' syntax, and
recognized in the same way as the engine's originals.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from pyswarm.overlay.enginerules import closing, plan
from pyswarm.overlay.firewall.iptables import RULES
from pyswarm.overlay.types.names import ENCRYPTED_DEVICE

Listing = Sequence[Mapping[str, Any]]
"""The JSON objects of nftables, with numbers for names."""

FAMILIES, TABLES = ("ip", "ip6"), ("filter", "nat", "raw")
_OURS: Final = frozenset({*RULES, f"-i {ENCRYPTED_DEVICE} -j ACCEPT", f"-o {ENCRYPTED_DEVICE} -j ACCEPT"})
#: Matches the parts that only a copy can show. iptables makes these parts with extensions of its own, which nft
#: lists without their content.
_ONLY_OF_NFT: Final = re.compile("-m (conntrack|addrtype|connmark)|-j (MASQUERADE|SNAT|DNAT)")
_ORIGINAL_TO_HOST: Final = f"? -j {plan.ENGINE_CHAIN}"
#: The order in which iptables-save prints the matches of a rule.
_ORDER: Final = ("-s", "-d", "-i", "-o", "-p", "-m", "?")
#: A name with ``@`` is that of a set.
_DEVICE_NAME: Final = re.compile(r'[^\s"@]+')
_FLAGS: Final = {"saddr": "-s", "daddr": "-d", "iifname": "-i", "oifname": "-o"}


def has_copies(listing: Listing) -> bool:
    """Returns whether an nftables listing has Docker's jump to the chain DOCKER as a native nftables rule.
    iptables makes that rule differently, so this one is a copy that was loaded from a saved ruleset.
    """
    return any(as_iptables(entry["rule"]["expr"]) == plan.TO_HOST for entry in listing if "rule" in entry)


def removal(family: str, listing: Listing) -> list[str]:
    """Returns the nft commands that delete the stale copies of Docker's and the routing mesh's iptables rules
    which a saved nftables ruleset has brought, and Docker's chains.

    ``listing`` has the tables filter, nat and raw of one family. The jump to DOCKER-USER stays. If the Docker
    Engine has started since the copies were loaded, its chains and the rules that it has made stay too. The chain
    that closes the engine's bridges goes only if it is a copy.
    """
    found = _not_of_owner(listing)
    # iptables can read this jump, and without it the owner's rules would not apply.
    gone = [(rule, text) for rule, text in found if text != f"-j {plan.USER_CHAIN}" and not _closes(rule, text)]
    listed_chains = [entry["chain"] for entry in listing if "chain" in entry]
    chains = [chain for chain in listed_chains if chain["name"] in plan.ENGINE_CHAINS]
    if any((r["table"], r["chain"], text) == ("nat", "PREROUTING", _ORIGINAL_TO_HOST) for r, text in found):
        gone, chains = _copies_among(gone), []
    closing_rules = [(rule, text) for rule, text in found if _closes(rule, text)]
    if any(_ONLY_OF_NFT.search(text) for _, text in closing_rules):
        gone += closing_rules
        chains += [chain for chain in listed_chains if chain["name"] == closing.CHAIN]
    commands = [f"delete rule {family} {r['table']} {r['chain']} handle {r['handle']}" for r, _ in gone]
    return commands + [f"delete chain {family} {chain['table']} {chain['name']}" for chain in chains]


def _closes(rule: Any, text: str) -> bool:
    """Returns whether a rule is in the chain that closes the engine's bridges, or is the jump to that chain."""
    return rule["chain"] == closing.CHAIN or text == closing.JUMP


def engines_and_ours(listing: Listing) -> set[int]:
    """Returns the handles of the rules that the engine or the routing mesh has made, in the listing of one
    table.
    """
    return {rule["handle"] for rule, _ in _not_of_owner(listing)}


def _not_of_owner(listing: Listing) -> list[tuple[Any, str]]:
    """Returns the rules in a listing that the engine or the routing mesh has made, each with its text in iptables'
    syntax.
    """
    listed = [(entry["rule"], as_iptables(entry["rule"]["expr"])) for entry in listing if "rule" in entry]
    rules: dict[str, dict[str, list[str]]] = {}
    for rule, text in listed:
        rules.setdefault(rule["table"], {}).setdefault(rule["chain"], []).append(text)
    engines = plan.engines(rules)
    found = []
    for rule, text in listed:
        # The engine's own jump to DOCKER-USER has no condition.
        is_owners = rule["chain"] == plan.USER_CHAIN or text.endswith(f" -j {plan.USER_CHAIN}")
        is_ours = text in _OURS or _closes(rule, text)
        if is_ours or (not is_owners and text in engines[rule["table"]][rule["chain"]]):
            found.append((rule, text))
    return found


def _copies_among(rules: list[tuple[Any, str]]) -> list[tuple[Any, str]]:
    """Returns those of ``rules`` that are stale copies from a saved nftables ruleset, as opposed to rules that the
    running Docker Engine has made. A rule is a copy if iptables cannot have made it, or if it is fully translated
    to iptables' syntax and an equal rule in its chain is newer.
    """
    by_age = sorted(rules, key=lambda rule_and_text: rule_and_text[0]["handle"])
    newest = {(rule["table"], rule["chain"], text): rule["handle"] for rule, text in by_age}
    return [
        (rule, text)
        for rule, text in rules
        if _ONLY_OF_NFT.search(text)
        or ("?" not in text and newest[rule["table"], rule["chain"], text] != rule["handle"])
    ]


def as_iptables(statements: Sequence[Any]) -> str:
    """Translates an nftables rule from JSON to the text that iptables-save would print, as far as is needed to
    recognize the rule.

    Only the matches and targets that Docker and the routing mesh use in chains that they share with others are
    translated. Counters and the destination of DNAT are left out, and an unknown part becomes a question mark.
    """
    matches, target = [], []
    for statement in statements:
        match statement:
            case {"counter": _}:
                pass
            case {"match": {"op": "==" | "in" | "!=" as op, "left": left, "right": right}}:
                matches.append((op == "!=", _match(left, right)))
            case {"jump": {"target": chain}}:
                target = [f"-j {chain}"]
            case {"snat": {"addr": addr}}:
                target = [f"-j SNAT --to-source {addr}"]
            case {"accept": None} | {"drop": None} | {"return": None} | {"masquerade": None} | {"dnat": _}:
                target = [f"-j {next(iter(statement)).upper()}"]
            case _:
                matches.append((False, "?"))
    if any(text.startswith("-p ") for _, text in matches):
        # Some versions of nft print the protocol that a port implies as a match of its own.
        matches = [(negated, text) for negated, text in matches if text != "-p"]
    matches.sort(key=lambda negated_and_text: _ORDER.index(negated_and_text[1].split()[0]))
    return " ".join([*(f"! {text}" if negated else text for negated, text in matches), *target])


def _match(left: Any, right: Any) -> str:
    """Translates one nftables match to iptables' syntax, or to a question mark if it is unknown."""
    match left, right:
        case {"meta": {"key": "iifname" | "oifname" as key}}, str() if _DEVICE_NAME.fullmatch(right):
            return f"{_FLAGS[key]} {right}"
        case {"meta": {"key": "l4proto"}}, _:
            return "-p"
        case {"payload": {"protocol": "ip" | "ip6", "field": "saddr" | "daddr" as field}}, _:
            return _address_match(_FLAGS[field], right)
        case {"payload": {"protocol": protocol, "field": "dport"}}, int():
            return f"-p {protocol} -m {protocol} --dport {right}"
        case {"ct": {"key": "state"}}, [2, 4] | [4, 2]:
            return "-m conntrack --ctstate RELATED,ESTABLISHED"
        case {"fib": {"result": "type", "flags": ["saddr" | "daddr" as side]}}, 2:
            return f"-m addrtype --{'src' if side == 'saddr' else 'dst'}-type LOCAL"
        case {"&": [{"ct": {"key": "mark"}}, int(mask)]}, int():
            return f"-m connmark --mark {right:#x}/{mask:#x}"
        case _:
            return "?"


def _address_match(flag: str, value: Any) -> str:
    """Translates the comparison of an address with ``value``, or returns a question mark if that is unknown."""
    match value:
        case {"prefix": {"addr": str(addr), "len": int(length)}}:
            return f"{flag} {addr}/{length}"
        case str() if not value.startswith("@"):
            # The engine's rules for single addresses are recognized by /32, in IPv6 too.
            return f"{flag} {value}/32"
    return "?"
