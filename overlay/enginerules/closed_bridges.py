"""Keeps the engine's bridges as closed as they were before a flush of the firewall, with the iptables chain that
`closing` plans. Blocking.
"""

from typing import Final

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.enginerules import closing, plan
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.iptables import filter_table, restore_rules
from pyswarm.overlay.firewall.iptables_text import SavedTable

log = get_logger("overlay")

PROGRAMS: Final = ("iptables", "ip6tables")
#: Bridges that were opened for this long before a flush stay open. A script often resets the policy just before
#: it flushes the rules.
OPENED_S: Final = 5.0


class ClosedBridges:
    """Remembers which of the engine's bridges are closed in the rules of ``program``, and closes them again after
    a flush. Not thread-safe.
    """

    def __init__(self, program: str) -> None:
        self.program = program
        self._closed: frozenset[str] = frozenset()
        self._opened_at_s: float | None = None
        #: Set by a flush, until the engine's rules are back and the chain is as it should be.
        self._is_recovering = False
        #: Why bridges that were closed may be open. It is empty when nothing is wrong.
        self.error = ""

    @property
    def has_any(self) -> bool:
        """Whether any bridge is remembered as closed."""
        return bool(self._closed)

    def expect_flush(self) -> None:
        """Lets the next `keep` assume a flush, as an engine that has just started hides the traces of one."""
        self._is_recovering = True

    def keep(self, now_s: float) -> bool:
        """Adds, updates or removes the chain, and returns whether it has changed a rule. A failure is left in
        ``error``, as it must not hold up the restoration of the engine's rules.
        """
        try:
            has_changed = self._keep(now_s)
        except OverlayError as exc:
            if self._closed and str(exc) != self.error:
                log.warning("unpublished ports of containers may be open", reason=str(exc))
            self.error = str(exc) if self._closed else ""
            return False
        self.error = ""
        return has_changed

    def remove(self) -> None:
        """Removes the chain, and forgets the bridges. Raises OverlayError."""
        if batch := closing.changes(self._read(), frozenset()):
            restore_rules(batch, self.program)
        self._closed, self.error = frozenset(), ""

    def _keep(self, now_s: float) -> bool:
        if self._opened_at_s is not None and now_s - self._opened_at_s >= OPENED_S:
            self._closed = frozenset()
        table = self._read()
        is_flushed = closing.is_flushed(table)
        self._is_recovering |= is_flushed
        bridges = closing.bridges_to_close(table, self._closed if self._is_recovering else frozenset())
        if closed := bridges or closing.closed_bridges(table):
            self._closed, self._opened_at_s = closed, None
        elif self._opened_at_s is None and not is_flushed:
            self._opened_at_s = now_s
        if batch := closing.changes(table, bridges):
            restore_rules(batch, self.program)
        elif not is_flushed:
            self._is_recovering = False
        return bool(batch)

    def _read(self) -> SavedTable:
        return filter_table((closing.CHAIN, *plan.ENGINE_CHAINS), self.program)
