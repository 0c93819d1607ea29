"""Decides when the host may report that it has applied one of the leader's writes. Pure.

The leader stops a task after that report, so the report waits for the task's requests in flight.
"""

from collections import deque
from collections.abc import Collection, Iterable
from typing import NamedTuple

from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.proxy.state import ServerKey

#: The leader waits 5 s for the reports of all hosts. A WebSocket or a stream would never let a server become idle.
DRAIN_TIMEOUT_S = 3.0


class _Write(NamedTuple):
    synced: Synced | None
    withdrawn: frozenset[ServerKey]
    deadline_s: float


class Drains:
    """The writes that are in effect and not reported yet, oldest first."""

    def __init__(self) -> None:
        self._writes: deque[_Write] = deque()

    def add(self, synced: Synced | None, withdrawn: Iterable[ServerKey], now_s: float) -> None:
        """Notes a write that has taken effect, and the servers that it withdrew."""
        self._writes.append(_Write(synced, frozenset(withdrawn), now_s + DRAIN_TIMEOUT_S))

    @property
    def servers(self) -> set[ServerKey]:
        """The servers that are waited for."""
        return {key for write in self._writes for key in write.withdrawn}

    def finish(self, busy: Collection[ServerKey], now_s: float) -> list[Synced | None]:
        """Removes and returns the writes that can be reported while the servers in ``busy`` have requests."""
        finished = []
        while self._writes and (self._writes[0].withdrawn.isdisjoint(busy) or now_s >= self._writes[0].deadline_s):
            finished.append(self._writes.popleft().synced)
        return finished
