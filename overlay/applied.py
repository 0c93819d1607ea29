"""Tracks the last of the leader's writes that this host has fully applied.

A host routes to tasks in two ways, which follow the cluster's state independently: names with virtual IPs, and
published ports, followed by the proxy. A task may be stopped only once neither routes to it, so the slower of the
two counts.
"""

from collections.abc import Callable

from pyswarm.common.network.fence import Fence
from pyswarm.overlay.etcd.model import Synced

_NOTHING = Synced((0, 0))


class AppliedState:
    """Records the leader's newest write that was received, and the newest that either way has applied.

    ``on_applied`` receives the newest fence that both have applied, and whether the leader had asked for an
    answer to it or to an earlier one.
    """

    def __init__(self, on_applied: Callable[[Fence, bool], None]) -> None:
        self._on_applied = on_applied
        self._received = self._names = self._ports = self._told = _NOTHING

    def received(self, synced: Synced | None) -> bool:
        """Records a state that was received and is not in effect yet. Returns whether the leader asks for an
        answer that it did not ask for before."""
        before, self._received = self._received, synced or _NOTHING
        return self._received.asked > before.asked

    def names_applied(self, synced: Synced | None) -> None:
        """Notes that names and virtual IPs have applied the state of this write."""
        self._names = synced or _NOTHING
        self._report()

    def ports_applied(self, synced: Synced | None) -> None:
        """Notes that published ports and the proxy have applied the state of this write."""
        self._ports = synced or _NOTHING
        self._report()

    def _report(self) -> None:
        slower = min(self._names, self._ports, key=lambda synced: synced.fence)
        if slower is not _NOTHING:
            before, self._told = self._told, slower
            self._on_applied(slower.fence, slower.asked > before.fence)
