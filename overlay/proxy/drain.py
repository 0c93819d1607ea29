"""Decides what this host reports to the leader about withdrawn tasks that still have requests in flight. Pure.

- The leader stops a task once all hosts have reported its withdrawal as applied, and no host names it as draining.
- The report of the withdrawal itself waits up to `SHORT_DRAIN_S` for the task's requests, as a leader of release
  0.3 knows nothing of draining tasks.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from pyswarm.common.types.proxy import AWAITED_MARK, URGENT_MARK
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.proxy import hold
from pyswarm.overlay.proxy.state import ProxyState, ServerKey, holding

#: How long a report waits for requests in flight. The leader waits 5 s for the reports of all hosts.
SHORT_DRAIN_S = 3.0
#: From this many held requests on, replacing a service's task is urgent. The value leaves room for the requests
#: that come while the next task starts.
URGENT_HELD = hold.MAX_HELD_PER_SERVICE // 2


class _Write(NamedTuple):
    synced: Synced | None
    withdrawn: frozenset[ServerKey]
    deadline_s: float


class Drains:
    """A queue of the leader's state updates (writes) that the proxy has applied and that are not yet reported as
    applied. An update waits briefly for the requests of the servers that it withdrew.
    """

    def __init__(self) -> None:
        self._writes: deque[_Write] = deque()

    def add(self, synced: Synced | None, withdrawn: Iterable[ServerKey], now_s: float) -> None:
        """Queues a state update that the proxy has applied, with the servers that the update withdrew."""
        self._writes.append(_Write(synced, frozenset(withdrawn), now_s + SHORT_DRAIN_S))

    def finish(self, busy: Collection[ServerKey], now_s: float) -> list[Synced | None]:
        """Removes and returns, oldest first, the queued updates that can be reported as applied now: those that
        withdrew none of the ``busy`` servers, or whose deadline has passed. It stops at the first update that
        still has to wait.
        """
        finished = []
        while self._writes and (self._writes[0].withdrawn.isdisjoint(busy) or now_s >= self._writes[0].deadline_s):
            finished.append(self._writes.popleft().synced)
        return finished


def being_replaced(state: ProxyState) -> set[ServerKey]:
    """Returns the withdrawn servers whose tasks may still run, in the backends that hold new requests until a
    replacement is ready.
    """
    return {
        (number, name)
        for number in holding(state)
        for name, withdrawn in state.withdrawn.get(number, {}).items()
        if withdrawn.delete_at_s is None
    }


def draining_tasks(state: ProxyState, busy: Iterable[ServerKey], held: Mapping[int, int]) -> frozenset[str]:
    """Returns the IDs of the withdrawn tasks that this host reports to the leader as draining.

    A plain ID means that the task is ``busy`` with requests, and the leader should wait before stopping it. An ID
    followed by `AWAITED_MARK` or `URGENT_MARK` means that held requests wait for the task's replacement. The
    leader weighs the two, as they may come from different hosts. ``held`` counts each backend's held requests.
    """
    marked = [(key, "") for key in busy]
    for number, name in being_replaced(state):
        if held.get(number):
            mark = URGENT_MARK if held[number] >= URGENT_HELD else AWAITED_MARK
            marked.append(((number, name), mark))
    return frozenset(state.withdrawn[number][name].server.task_id + mark for (number, name), mark in marked)
