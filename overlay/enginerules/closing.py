"""Plans the iptables chain that closes the engine's bridges after a flush of the firewall. Pure.

Engines before 28 rely on the FORWARD policy DROP to keep other machines away from unpublished ports, and a flush
resets that policy. Restoring it would also cut the admin's own forwarding, whose rules the flush may have removed.

- The chain drops only new connections to the engine's bridges, except those to published ports.
- The jump to the chain is the last rule of FORWARD, so the chain gets only what the policy would have got.
- Only bridges that were closed before the flush make the chain necessary.
- The jump shows that the chain is in force, also to the next daemon. The chain goes when the policy is DROP again,
  or when the admin deletes the jump.
"""

import re
from collections.abc import Iterable, Set
from typing import Final

from pyswarm.overlay.enginerules import plan
from pyswarm.overlay.firewall.iptables_text import SavedTable
from pyswarm.overlay.types.network import is_overlay_bridge

CHAIN: Final = "PYSWARM-BRIDGES"
JUMP: Final = f"-j {CHAIN}"
_FORWARD: Final = "FORWARD"
#: These connections pass also while the engine's own rules are missing.
_EXEMPTIONS: Final = (
    "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN",
    "-m conntrack --ctstate DNAT -j RETURN",
)
_CLOSES: Final = re.compile(r"! -i (\S+) -o \1 -j DROP")
#: Every bridge of the engine has such a rule.
_TO_BRIDGE: Final = re.compile(rf"(?:! -[is] \S+ )?-o (\S+) -j (?:{plan.ENGINE_CHAIN}|DROP)")


def is_flushed(table: SavedTable) -> bool:
    """Returns whether FORWARD in the table ``filter`` leads to none of the engine's chains."""
    return not any(rule.rpartition("-j ")[2] in plan.ENGINE_CHAINS for rule in table.rules.get(_FORWARD, ()))


def closed_bridges(table: SavedTable) -> frozenset[str]:
    """Returns the engine's bridges to which the table ``filter`` forwards only what a rule accepts."""
    if table.policies.get(_FORWARD) == "DROP":
        return _engine_bridges(table)
    return _closed_by(table, plan.ENGINE_CHAIN) | (_closed_by(table, CHAIN) if _has_jump(table) else frozenset())


def bridges_to_close(table: SavedTable, closed_before: Set[str]) -> frozenset[str]:
    """Returns the bridges that the chain has to close. ``closed_before`` has the bridges that were closed before a
    flush, and is empty unless a flush has yet to be made up for.
    """
    if table.policies.get(_FORWARD) == "DROP":
        return frozenset()
    if is_flushed(table):
        return closed_bridges(table) | closed_before
    bridges = _engine_bridges(table)
    has_opened = bool((bridges & closed_before) - closed_bridges(table))
    return bridges if has_opened or _has_jump(table) else frozenset()


def changes(table: SavedTable, bridges: Set[str]) -> str:
    """Returns the input for ``iptables-restore --noflush`` that makes the chain close these ``bridges``, or that
    removes the chain if there are none. It is empty if nothing has to change.
    """
    forward = table.rules.get(_FORWARD, [])
    lines = [f"-D {_FORWARD} {JUMP}"] * forward.count(JUMP)
    if bridges:
        rules = [*_EXEMPTIONS, *(f"! -i {bridge} -o {bridge} -j DROP" for bridge in sorted(bridges))]
        if table.rules.get(CHAIN) == rules and forward[-1:] == [JUMP] and len(lines) == 1:
            return ""
        # Declaring the chain creates it, or empties it.
        lines = [f":{CHAIN} - [0:0]", *lines, *(f"-A {CHAIN} {rule}" for rule in rules), f"-A {_FORWARD} {JUMP}"]
    elif CHAIN in table.rules:
        lines += [f"-F {CHAIN}", f"-X {CHAIN}"]
    return "\n".join(("*filter", *lines, "COMMIT", "")) if lines else ""


def _has_jump(table: SavedTable) -> bool:
    return JUMP in table.rules.get(_FORWARD, ())


def _closed_by(table: SavedTable, chain: str) -> frozenset[str]:
    return _bridges_in(table.rules.get(chain, ()), _CLOSES)


def _engine_bridges(table: SavedTable) -> frozenset[str]:
    chains = plan.engines({"filter": table.rules})["filter"]
    return _bridges_in((rule for rules in chains.values() for rule in rules), _TO_BRIDGE)


def _bridges_in(rules: Iterable[str], pattern: re.Pattern[str]) -> frozenset[str]:
    """Returns the bridges that the rules of this form name. The guard closes those of overlay networks."""
    names = (found[1] for found in map(pattern.fullmatch, rules) if found)
    return frozenset(name for name in names if not is_overlay_bridge(name))
