"""Leads the host's own IPv6 connections to published TCP ports past the relays that serve other machines.

A local task sees the clients of a port's relay at a link-local address, and the host itself at the egress bridge's
address, which applications often trust. ``docker-proxy`` cannot tell its clients apart. So a port with a local
task gets a second relay on ``::1``, and an nftables table redirects the host's own connections there. Without that
table, the host counts as another machine.
"""

import asyncio
from collections.abc import Iterable, Mapping, Set

from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.ipv6.plan import RelayPort
from pyswarm.overlay.ipv6.process import RelayProcesses
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.types.names import OWN_IPV6_TABLE
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

log = get_logger("overlay")

_FAMILY = "ip6"
_REDIRECT = NftChain(
    ("tcp dport @ports fib daddr type local redirect to : tcp dport map @relays",), "nat hook output priority -105"
)


class OwnConnections:
    """Keeps the relays for the host's own connections, and the table that leads to them."""

    def __init__(self, processes: RelayProcesses) -> None:
        self._processes = processes
        self._table = TableReconciler(OWN_IPV6_TABLE, _FAMILY)
        self._may_have_table = True  # an earlier daemon may have left it
        self._error = ""

    async def vacate(self, ports: Iterable[RelayPort]) -> None:
        """Frees those of these published ports that the kernel had chosen for a relay of the host's own
        connections. The next `keep` starts that relay on another port.
        """
        if await self._processes.stop_own(ports):
            await self.keep(frozenset())  # the table must not lead to the port's next owner

    async def keep(self, with_local_task: Set[int]) -> None:
        """Starts a relay for each relayed TCP port in ``with_local_task``, and updates the table. A failure is
        logged, and the next call tries again.
        """
        error = ""
        try:
            await self._processes.start_own(with_local_task)
        except OverlayError as exc:
            error = str(exc)
        listeners = self._processes.own_listeners
        if listeners or self._may_have_table:
            self._may_have_table = True
            try:
                await uninterrupted(asyncio.to_thread(self._table.keep, _table(listeners)))
                self._may_have_table = bool(listeners)
            except OverlayError as exc:
                error = str(exc)
        if error and error != self._error:
            log.warning("tasks may take this host's own IPv6 connections for another machine's", reason=error)
        self._error = error


def _table(listeners: Mapping[int, int]) -> NftTable | None:
    if not listeners:
        return None
    relays = {str(published): str(listener) for published, listener in listeners.items()}
    sets = {
        "ports": NftSet("set", "type inet_service", dict.fromkeys(relays, "")),
        "relays": NftSet("map", "type inet_service : inet_service", relays),
    }
    return NftTable(OWN_IPV6_TABLE, {"lead_out": _REDIRECT}, sets, _FAMILY)
