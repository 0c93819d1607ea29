"""Removes the copies of the engine's rules that a saved ruleset has brought (see `copies`), and moves the
admin's rules where they keep iptables from reading a table (see `relocation`). Blocking."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.enginerules import copies, plan, relocation
from pyswarm.overlay.enginerules.plan import Rules
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.mesh.iptables import is_unreadable, saved_rules

log = get_logger("overlay")

_PROGRAMS = {"ip": "iptables", "ip6": "ip6tables"}


def readable_rules() -> Rules:
    """Returns the host's iptables rules, after removing copies that hide them. Raises OverlayError."""
    if (rules := _with_originals()) is not None:
        return rules
    remove_copies()
    return plan.parse(saved_rules())


def remove_copies() -> None:
    """Cleans up after a saved ruleset, if one has brought copies. Raises OverlayError."""
    with Nft() as nft:
        if copies.has_copies(_listed(nft, "list chain ip nat PREROUTING")) and _with_originals() is None:
            _clean(nft, copies.FAMILIES)


def make_readable() -> None:
    """Does the same for every table that iptables cannot read, wherever its rules came from. Raises
    OverlayError."""
    remove_copies()
    with Nft() as nft:
        _clean(nft, [family for family in copies.FAMILIES if _unreadable(nft, family)])


def _clean(nft: Nft, families: Sequence[str]) -> None:
    commands = []
    for family in families:
        listing = [entry for table in copies.TABLES for entry in _listed(nft, f"list table {family} {table}")]
        commands += copies.removal(family, listing)
    if commands:
        nft.run("\n".join(commands))
        log.info("removed the engine's rules that were loaded with a saved ruleset", commands=len(commands))
    for family in families:
        for name in _unreadable(nft, family):
            command = f"list table {family} {name}"
            table = relocation.ListedTable(family, name, nft.with_handles(command), nft.listing(command))
            target = relocation.new_name(table, nft.tables())
            nft.run(relocation.relocation(table, target))
            log.warning("moved rules that iptables cannot read", table=f"{family} {name}", to=f"{family} {target}")


def _unreadable(nft: Nft, family: str) -> list[str]:
    return [
        table
        for table in copies.TABLES
        if is_unreadable(table, _PROGRAMS[family])
        or relocation.is_misread(_listed(nft, f"list table {family} {table}"))
    ]


def _with_originals() -> Rules | None:
    """Returns the host's rules if iptables can read the engine's."""
    with suppress(OverlayError):
        rules = plan.parse(saved_rules())
        if plan.TO_HOST in rules.get("nat", {}).get("PREROUTING", ()):
            return rules
    return None


def _listed(nft: Nft, command: str) -> list[dict[str, Any]]:
    with suppress(OverlayError):  # there is no such table or chain
        return nft.listing(command)
    return []
