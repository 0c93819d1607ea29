"""Tracks this host's current address, which may differ from the advertised address in its stored membership. The
stored address is usually the address with which the host joined the swarm, and is called ``joined`` here.

- A host uses the stored address for as long as it has that address.
- Once that address is gone, for example because DHCP gave it another, the host uses the address from which it
  reaches the managers. Its tasks keep running.
- When the stored address is back, as after an interface came up late, the host uses it again.

These rules also hold for an address that the user gave when joining. This module never stores the current address;
a change of role or ``swarm advertise``, for example, does.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.changes import network_changes
from pyswarm.common.system.interfaces import source_towards
from pyswarm.overlay.api import OverlayError, own_addrs

log = get_logger("node")

#: How often the address is checked. A host that has lost its address can count as down after only three missed
#: heartbeats.
POLL_INTERVAL_S = 1.0


def present_addr(
    joined: str, last: str, managers: Sequence[str], host_addrs: Collection[str], source: Callable[[str], str]
) -> str:
    """Returns the address at which other hosts now reach this host.

    That is ``joined``, the address with which the host joined, if the host still has it. Otherwise it is an
    address, other than a loopback address, from which the host reaches one of ``managers`` (``ip:port``),
    preferably ``last``, the previous result. If there is no such address, as between two DHCP leases, it is
    ``last``.
    """
    if joined in host_addrs:
        return joined
    sources = [found for manager in managers if (found := source(manager.rpartition(":")[0]))]
    sources = [addr for addr in sources if not addr.startswith("127.")]
    # Between two leases, another interface may have led to the managers for a moment.
    return last if last in sources or not sources else sources[0]


def addr_now(joined: str, managers: Sequence[str]) -> str:
    """Returns the address at which other hosts now reach this host: ``joined``, the address with which it joined
    the swarm, if the host still has it, or else the address from which it reaches ``managers``. Falls back to
    ``joined`` if none is found.
    """
    try:
        return present_addr(joined, joined, managers, own_addrs(), source_towards)
    except OverlayError:
        return joined


class OwnAddress:
    """Keeps this host's current address in ``addr``, and checks it every second.

    ``joined`` returns the address with which the host joined, and ``managers`` the managers' addresses from the
    leader's last list. ``on_change`` is awaited with each new address.
    """

    def __init__(
        self,
        joined: Callable[[], str],
        managers: Callable[[], Sequence[str]],
        clock: Clock,
        on_change: Callable[[str], Awaitable[None]],
        here: Callable[[], Collection[str]] = own_addrs,
        source: Callable[[str], str] = source_towards,
        changes: Callable[[], AbstractContextManager[Callable[[], bool]]] = network_changes,
    ) -> None:
        self._joined = joined
        self._managers = managers
        self._clock = clock
        self._on_change = on_change
        #: Whether ``on_change`` has yet to succeed for the present address.
        self._is_change_due = False
        self._here = here
        self._source = source
        self._changes = changes
        #: All addresses of the host, or None if they have to be read again.
        self._host_addrs: Collection[str] | None = None
        self.addr = joined()
        self.addr = self._poll()

    async def run(self) -> None:
        """Watches for a change of this host's address, until it is cancelled."""
        with self._changes() as has_changed:
            self._host_addrs = None
            while True:
                await self._clock.sleep(POLL_INTERVAL_S)
                if has_changed():
                    self._host_addrs = None
                addr = self._poll()
                if addr != self.addr:
                    log.warning("this host's address has changed", before=self.addr, now=addr)
                    self.addr, self._is_change_due = addr, True
                if self._is_change_due:
                    await self._on_change(addr)
                    self._is_change_due = False

    def _poll(self) -> str:
        if self._host_addrs is None:
            try:
                self._host_addrs = self._here()
            except OverlayError as exc:
                log.warning("cannot list this host's addresses", reason=str(exc))
                return self.addr
        return present_addr(self._joined(), self.addr, self._managers(), self._host_addrs, self._source)
