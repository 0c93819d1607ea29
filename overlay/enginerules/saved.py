"""Makes iptables work again after a saved nftables ruleset was loaded. Blocking.

It removes the copies of the engine's rules that the ruleset has brought (see `copies`), and moves the admin's
rules to another table if they keep iptables from reading a table (see `relocation`).
"""

from collections.abc import Sequence
from contextlib import suppress

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.enginerules import copies, plan, relocation
from pyswarm.overlay.enginerules.plan import Rules
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.iptables import is_unreadable, saved_rules
from pyswarm.overlay.linux.nft import Nft

log = get_logger("overlay")

_PROGRAMS = {"ip": "iptables", "ip6": "ip6tables"}


def readable_rules() -> Rules:
    """Returns the host's iptables rules. If copies from a saved nftables ruleset keep iptables from reading the
    engine's rules, removes those copies first. Raises OverlayError.
    """
    if (rules := _rules_if_readable()) is not None:
        return rules
    remove_copies()
    return plan.parse(saved_rules())


def remove_copies() -> None:
    """Removes the copies of the engine's rules that a saved nftables ruleset has brought, if they keep iptables
    from reading the engine's rules. In that case it also moves the admin's unreadable rules to another table.
    Raises OverlayError.
    """
    with Nft() as nft:
        if copies.has_copies(nft.listing("chain", "ip", "nat", "PREROUTING")) and _rules_if_readable() is None:
            _clean(nft, copies.FAMILIES)


def make_readable() -> None:
    """Makes the tables filter, nat and raw readable for iptables after a saved nftables ruleset was loaded. It
    removes the stale copies of Docker's rules that the ruleset has brought, and moves the admin's native nftables
    rules to other tables. Raises OverlayError.
    """
    remove_copies()
    with Nft() as nft:
        _clean(nft, [family for family in copies.FAMILIES if _unreadable_tables(nft, family)])


def _clean(nft: Nft, families: Sequence[str]) -> None:
    """Deletes the stale copies of Docker's rules that a saved nftables ruleset has brought, in these families
    (``ip``, ``ip6``). Then moves the admin's rules out of each table that iptables still cannot read.
    """
    commands = []
    for family in families:
        listing = [entry for table in copies.TABLES for entry in nft.listing("table", family, table)]
        commands += copies.removal(family, listing)
    if commands:
        nft.run("\n".join(commands))
        log.info("removed the engine's rules that were loaded with a saved ruleset", commands=len(commands))
    for family in families:
        for name in _unreadable_tables(nft, family):
            text = nft.with_handles(f"list table {family} {name}")
            table = relocation.ListedTable(family, name, text, nft.listing("table", family, name))
            target = relocation.new_name(table, nft.tables())
            nft.run(relocation.relocation(table, target))
            log.warning("moved rules that iptables cannot read", table=f"{family} {name}", to=f"{family} {target}")


def _unreadable_tables(nft: Nft, family: str) -> list[str]:
    """Returns which of a family's tables filter, nat and raw iptables cannot read, or would misread."""
    return [
        table
        for table in copies.TABLES
        if is_unreadable(table, _PROGRAMS[family]) or relocation.is_misread(nft.listing("table", family, table))
    ]


def _rules_if_readable() -> Rules | None:
    """Returns the host's iptables rules. Returns None if iptables fails, or does not show the engine's jump to
    DOCKER in PREROUTING.
    """
    with suppress(OverlayError):
        rules = plan.parse(saved_rules())
        if plan.TO_HOST in rules.get("nat", {}).get("PREROUTING", ()):
            return rules
    return None
