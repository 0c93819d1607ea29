"""Masquerades the egress traffic of containers while the Docker Engine's own rule for that is missing.

The engine creates its rule when it starts or creates the bridge, and reloading the firewall can remove it. Our
rule is kept only while the engine's is missing. The admin may have rules before the engine's that exempt some
destinations, such as another site that knows the route back, and a second masquerade rule would not respect them.
"""

from collections.abc import Iterable

from pyswarm.common.types import Finding
from pyswarm.overlay.firewall import enginetable, iptables
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.types import names
from pyswarm.overlay.types.findings import MISSING
from pyswarm.overlay.types.nftables import NftChain, NftTable


class Masquerade:
    """Keeps an nftables table that masquerades containers' outgoing traffic while the Docker Engine's own rule for
    that is missing. It does so for each egress bridge, such as ``docker_gwbridge``. Not thread-safe.
    """

    def __init__(self) -> None:
        self._table = TableReconciler(names.MASQUERADE_TABLE)
        self._bridges_without_rule: frozenset[str] | None = None  # None: not known

    @property
    def is_active(self) -> bool:
        """Whether our table replaces a missing masquerade rule of the engine, as of the last `check`."""
        return bool(self._bridges_without_rule)

    def check(self, bridges: Iterable[str]) -> list[Finding]:
        """Finds the ``bridges`` whose outgoing traffic no rule of the Docker Engine masquerades. Then adds,
        updates or removes pyswarm's nftables table that masquerades this traffic instead.

        Returns a `Finding` (a description of a repaired fault) for each bridge that newly lacks the engine's rule,
        compared with the previous call. The first call returns none, and so does the first call after `remove` or
        after a failure to write the table. Raises OverlayError.
        """
        before, lacking = (
            self._bridges_without_rule,
            frozenset(bridges) - iptables.masqueraded() - enginetable.masqueraded(),
        )
        self._bridges_without_rule = None
        self._table.keep(stand_in(lacking) if lacking else None)
        self._bridges_without_rule = lacking
        lost = lacking - before if before is not None else ()
        return [
            Finding("rule", MISSING, f"the engine's, by which containers on {name} leave the host")
            for name in sorted(lost)
        ]

    def remove(self) -> int:
        """Removes the nftables table with which pyswarm replaces missing masquerade rules of the Docker Engine.
        Returns 1 if the table existed, and 0 otherwise.
        """
        self._bridges_without_rule = None
        return self._table.keep(None)


def stand_in(bridges: Iterable[str]) -> NftTable:
    """Returns the nftables table that masquerades the egress traffic of these bridges in place of the engine's
    rules. Pure.
    """
    rules = tuple(f'iifname "{bridge}" oifname != "{bridge}" masquerade' for bridge in sorted(bridges))
    return NftTable(names.MASQUERADE_TABLE, {"outside": NftChain(rules, "nat hook postrouting priority 150")}, {})
