"""Lets containers leave the host under its address while the engine's own rule for that is missing.

The engine makes that rule only when it starts, and a reloaded firewall removes it. Ours is there only while the
engine's is not: the host's owner may have rules before the engine's that exempt some destinations, such as another
site that knows the route back, and a second rule would not respect them.
"""

from collections.abc import Iterable

from pyswarm.common.types import Finding
from pyswarm.overlay.mesh import enginetable, iptables, names
from pyswarm.overlay.mesh.table_reconciler import TableReconciler
from pyswarm.overlay.types.findings import MISSING
from pyswarm.overlay.types.nftables import NftChain, NftTable


class Masquerade:
    """Not thread-safe: one thread at a time."""

    def __init__(self) -> None:
        self._table = TableReconciler(names.MASQUERADE_TABLE)
        self._lacking: frozenset[str] | None = None  # None: not known

    @property
    def stands_in(self) -> bool:
        """Whether a rule of the engine was missing at the last look."""
        return bool(self._lacking)

    def check(self, bridges: Iterable[str]) -> list[Finding]:
        """Compares, and adds or removes our table. Returns which rules of the engine have disappeared since the
        last call. ``bridges`` are the egress bridges. Raises OverlayError."""
        before, lacking = self._lacking, frozenset(bridges) - iptables.masqueraded() - enginetable.masqueraded()
        self._lacking = None
        self._table.keep(stand_in(lacking) if lacking else None)
        self._lacking = lacking
        lost = lacking - before if before is not None else ()
        return [
            Finding("rule", MISSING, f"the engine's, by which containers on {name} leave the host")
            for name in sorted(lost)
        ]

    def remove(self) -> int:
        """Removes our table; returns how many changes that took."""
        self._lacking = None
        return self._table.keep(None)


def stand_in(bridges: Iterable[str]) -> NftTable:
    """Returns the table that replaces the engine's rules for these bridges. Pure."""
    rules = tuple(f'iifname "{bridge}" oifname != "{bridge}" masquerade' for bridge in sorted(bridges))
    return NftTable(names.MASQUERADE_TABLE, {"outside": NftChain(rules, "nat hook postrouting priority 150")}, {})
