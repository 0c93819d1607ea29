"""Tracks the last of the leader's writes to etcd that this host has fully applied.

A write is identified by its fence. Two mechanisms send traffic to tasks, and they follow the cluster's state
independently: DNS names with virtual IPs, and published ports with the proxy. A task may be stopped only once
neither sends traffic to it, so the slower mechanism counts.
"""

from collections.abc import Callable

from pyswarm.common.network.fence import Fence
from pyswarm.overlay.etcd.model import Synced

_NOTHING = Synced((0, 0))


class AppliedState:
    """Tracks which of the leader's writes to etcd this host has received, and which it has applied both to DNS
    names and to published ports.

    ``on_applied`` is called with the newest fence that both have applied. Its second argument tells whether the
    leader waits for a confirmation of that write, or of an earlier write that was not reported yet.
    """

    def __init__(self, on_applied: Callable[[Fence, bool], None]) -> None:
        self._on_applied = on_applied
        self._received = self._names = self._ports = self._reported = _NOTHING

    def received(self, synced: Synced | None) -> bool:
        """Records that this host has received the leader's write to etcd ``synced``, and has not applied it yet.
        Returns whether, since the write received before, the leader has asked hosts to confirm when they have
        applied a write.
        """
        before, self._received = self._received, synced or _NOTHING
        return self._received.asked > before.asked

    def names_applied(self, synced: Synced | None) -> None:
        """Records that this host's DNS names and virtual IPs reflect the leader's write to etcd ``synced``. Then
        calls ``on_applied`` with the newest write that the published ports reflect too, if there is one.
        """
        self._names = synced or _NOTHING
        self._report()

    def ports_applied(self, synced: Synced | None) -> None:
        """Records that this host's published ports and HTTPS proxy reflect the leader's write to etcd ``synced``.
        Then calls ``on_applied`` with the newest write that the DNS names reflect too, if there is one.
        """
        self._ports = synced or _NOTHING
        self._report()

    def _report(self) -> None:
        """Calls ``on_applied`` with the newest of the leader's writes to etcd that both the DNS names and the
        published ports of this host reflect, if there is such a write.
        """
        slower = min(self._names, self._ports, key=lambda synced: synced.fence)
        if slower is not _NOTHING:
            before, self._reported = self._reported, slower
            self._on_applied(slower.fence, slower.asked > before.fence)
