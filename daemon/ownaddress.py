"""Tracks this host's current address, which may differ from the one it joined with.

A host keeps the address it joined with for as long as it has it. Once that is gone, for example because DHCP gave
it another, the host uses the address from which it reaches the managers. The same goes for an address that the
user gave when joining: the host's tasks keep running, and when the given address is back, as after an interface
that came up late, it is used again. So nothing of this is stored, and one rule does for all hosts.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.interfaces import source_towards
from pyswarm.overlay.api import OverlayError, own_addrs

log = get_logger("node")

#: A host without its address hears nothing, and counts as down after three missed heartbeats.
POLL_INTERVAL_S = 1.0


def present_addr(
    joined: str, last: str, managers: Sequence[str], here: Collection[str], source: Callable[[str], str]
) -> str:
    """Returns the address at which other hosts reach this one.

    That is the address it joined with, if it is among ``here``, the host's addresses. Otherwise it is one that
    leads to a manager (``ip:port``), and rather the ``last`` one than another. While the host has none, as between
    two leases, it is the ``last`` one.
    """
    if joined in here:
        return joined
    leading = [found for manager in managers if (found := source(manager.rpartition(":")[0]))]
    leading = [addr for addr in leading if not addr.startswith("127.")]
    # Between two leases, another interface may have led to the managers for a moment.
    return last if last in leading or not leading else leading[0]


def addr_now(joined: str, managers: Sequence[str]) -> str:
    """The address at which other hosts reach this one, for a daemon that does not follow it."""
    try:
        return present_addr(joined, joined, managers, own_addrs(), source_towards)
    except OverlayError:
        return joined


class OwnAddress:
    """Looks for the address every second.

    ``joined`` returns the address that the host joined with, and ``managers`` those in the leader's last list.
    ``on_change`` is awaited with each new address.
    """

    def __init__(
        self,
        joined: Callable[[], str],
        managers: Callable[[], Sequence[str]],
        clock: Clock,
        on_change: Callable[[str], Awaitable[None]],
        here: Callable[[], Collection[str]] = own_addrs,
        source: Callable[[str], str] = source_towards,
    ) -> None:
        self._joined = joined
        self._managers = managers
        self._clock = clock
        self._on_change = on_change
        self._here = here
        self._source = source
        self.addr = joined()
        self.addr = self._poll()

    async def run(self) -> None:
        """Looks until it is cancelled."""
        while True:
            await self._clock.sleep(POLL_INTERVAL_S)
            addr = self._poll()
            if addr != self.addr:
                log.warning("this host's address has changed", before=self.addr, now=addr)
                self.addr = addr
                await self._on_change(addr)

    def _poll(self) -> str:
        try:
            here = self._here()
        except OverlayError as exc:
            log.warning("cannot list this host's addresses", reason=str(exc))
            return self.addr
        return present_addr(self._joined(), self.addr, self._managers(), here, self._source)
