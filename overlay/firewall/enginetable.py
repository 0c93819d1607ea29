"""Lets the routing mesh's packets pass the firewall rules of a Docker Engine with ``"firewall-backend":
"nftables"``.

Such an engine keeps its rules in an nftables table of its own, which drops packets to containers except for ports
that the engine published. The table has no chain for users' rules, like DOCKER-USER in iptables, so pyswarm's
rules are inserted at the beginning of the engine's own chain. The mesh's own nftables table decides what may come
in through the mesh. The engine recreates its table whenever it starts.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.overlay.firewall.iptables import keep_user_chain
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.types.names import DEVICE, ENCRYPTED_DEVICE, ENTRY_MARK, ORIGIN_MARK

TABLE = "docker-bridges"
FORWARD = "filter-FORWARD"
#: The name prefix of the engine's chain that masquerades the egress traffic of a bridge. The bridge's name
#: follows.
_EGRESS_CHAIN_PREFIX = "nat-postrouting-out__"
#: The comment of each of our rules is this word and a number, which identify the rule and its position.
_MARK = "pyswarm"
_OUR_COMMENT = re.compile(rf"{_MARK} [0-9]+")
RULES = (
    f'iifname "{DEVICE}" accept',
    f'oifname "{DEVICE}" accept',
    f"ct mark & {ENTRY_MARK | ORIGIN_MARK:#x} == {ENTRY_MARK:#x} accept",
)
#: The rules for a host that has the encrypted device.
_ALL_RULES = (*RULES, f'iifname "{ENCRYPTED_DEVICE}" accept', f'oifname "{ENCRYPTED_DEVICE}" accept')


def let_pass(wanted: bool, *, encrypted: bool = False) -> tuple[int, bool]:
    """Adds the rules that accept the routing mesh's packets to the Docker Engine's firewall rules, or removes them
    if ``wanted`` is false. Uses the engine's nftables table if there is one, and iptables otherwise. ``encrypted``
    adds rules for the mesh's encrypted network device.

    Returns the number of commands that this took, and whether wanted rules were missing from iptables' chain
    DOCKER-USER, as `iptables.is_damaged` judges it. With the engine's nftables table, the second value is always
    False. Blocking. Raises OverlayError.
    """
    with Nft() as nft:
        if chain := nft.listing("chain", "ip", TABLE, FORWARD):
            rules = _ALL_RULES if encrypted else RULES
            commands = plan(chain, rules if wanted else ())
            if commands:
                nft.run("\n".join(commands))
            return len(commands), False
    return keep_user_chain(wanted, encrypted=encrypted)


def plan(chain: Sequence[Mapping[str, Any]], wanted: Sequence[str]) -> list[str]:
    """Returns the nft commands that put the ``wanted`` rules first in the Docker Engine's forward chain, and
    remove all other rules of pyswarm from that chain. ``chain`` is that chain's JSON listing. Pure.
    """
    rules = [entry["rule"] for entry in chain if "rule" in entry]
    ours = [rule for rule in rules if _OUR_COMMENT.fullmatch(rule.get("comment", ""))]
    comments = [f"{_MARK} {number}" for number in range(len(wanted))]
    if [rule.get("comment") for rule in rules[: len(wanted)]] == comments and len(ours) == len(wanted):
        return []
    commands = [f"delete rule ip {TABLE} {FORWARD} handle {rule['handle']}" for rule in ours]
    # Each rule is inserted at the top of the chain, so the last rule has to be inserted first.
    added = reversed(list(zip(wanted, comments, strict=True)))
    return commands + [f'insert rule ip {TABLE} {FORWARD} {rule} comment "{comment}"' for rule, comment in added]


def masqueraded() -> frozenset[str]:
    """Returns the bridges whose egress traffic is masqueraded by a rule in the engine's nftables table."""
    with Nft() as nft:
        return masqueraded_in_listing(nft.listing("table", "ip", TABLE))


def masqueraded_in_listing(table: Sequence[Mapping[str, Any]]) -> frozenset[str]:
    """Returns the bridges whose egress traffic is masqueraded, given a JSON listing of the engine's table.
    Pure.
    """
    rules = [entry["rule"] for entry in table if "rule" in entry]
    bridges = set()
    for rule in rules:
        if not rule["chain"].startswith(_EGRESS_CHAIN_PREFIX):
            continue
        if any(isinstance(part, dict) and ("masquerade" in part or "snat" in part) for part in rule["expr"]):
            bridges.add(rule["chain"].removeprefix(_EGRESS_CHAIN_PREFIX))
    return frozenset(bridges)
