"""Decides what this host reports to the leader about withdrawn tasks, to which the HTTPS proxy sends no new
requests, while they still have requests in flight. Pure.

- Before the leader stops a task, it waits until the live hosts have reported the task's withdrawal as applied, and
  until no host names the task as draining (still finishing requests). Both waits are limited in time, and requests
  that wait for the task's replacement can shorten the second wait.
- The report of the withdrawal itself waits up to `SHORT_DRAIN_S` for the task's requests.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from pyswarm.common.types.proxy import AWAITED_MARK, URGENT_MARK
from pyswarm.overlay.etcd.model import Synced
from pyswarm.overlay.proxy import hold
from pyswarm.overlay.proxy.state import ProxyState, ServerKey, holding

#: How long a report waits for requests in flight. The leader usually waits at most 5 s for the hosts' reports.
SHORT_DRAIN_S = 3.0
#: From this many requests held for one backend on, replacing the backend's task is urgent. The value leaves room
#: for the requests that come while the next task starts.
URGENT_HELD = hold.MAX_HELD_PER_SERVICE // 2


class _Write(NamedTuple):
    synced: Synced | None
    withdrawn: frozenset[ServerKey]
    deadline_s: float


class Drains:
    """A queue of the leader's state updates that the HTTPS proxy has applied, but that this host has not yet
    confirmed to the leader.

    If an update has taken servers (tasks) out of load balancing, its confirmation waits up to `SHORT_DRAIN_S` for
    their open requests, because the leader may stop these tasks afterwards.
    """

    def __init__(self) -> None:
        self._writes: deque[_Write] = deque()

    def add(self, synced: Synced | None, withdrawn: Iterable[ServerKey], now_s: float) -> None:
        """Queues one of the leader's state updates, which the HTTPS proxy has applied, for a later confirmation to
        the leader. ``synced`` identifies the update, and ``withdrawn`` are the haproxy servers that it has taken
        out of load balancing.
        """
        self._writes.append(_Write(synced, frozenset(withdrawn), now_s + SHORT_DRAIN_S))

    def finish(self, busy: Collection[ServerKey], now_s: float) -> list[Synced | None]:
        """Removes the queued state updates that this host can now confirm to the leader as applied, and returns
        their ``synced`` identifiers, oldest first.

        An update is due if none of the haproxy servers that it took out of load balancing is ``busy`` with
        requests, or if its deadline has passed. The method stops at the first update that still has to wait.
        """
        finished = []
        while self._writes and (self._writes[0].withdrawn.isdisjoint(busy) or now_s >= self._writes[0].deadline_s):
            finished.append(self._writes.popleft().synced)
        return finished


def being_replaced(state: ProxyState) -> set[ServerKey]:
    """Returns the backend number and name of each haproxy server whose task is being replaced: the server gets no
    new requests, its task may still run, and its backend delays new requests until another task is ready.
    """
    return {
        (number, name)
        for number in holding(state)
        for name, withdrawn in state.withdrawn.get(number, {}).items()
        if withdrawn.delete_at_s is None
    }


def draining_tasks(state: ProxyState, busy: Iterable[ServerKey], held: Mapping[int, int]) -> frozenset[str]:
    """Returns the IDs of the tasks that this host reports to the leader as draining: the HTTPS proxy sends them no
    new requests, but some requests depend on when they stop.

    A plain ID means that the task's server is ``busy`` with requests, so the leader should wait before stopping
    the task. An ID followed by ``!`` means that delayed requests wait for the task's replacement, and ``!!`` that
    there are at least `URGENT_HELD` of them. A task can be listed both with and without a suffix; the leader
    weighs these reports from all hosts. ``held`` counts each backend's delayed requests.
    """
    marked = [(key, "") for key in busy]
    for number, name in being_replaced(state):
        if held.get(number):
            mark = URGENT_MARK if held[number] >= URGENT_HELD else AWAITED_MARK
            marked.append(((number, name), mark))
    return frozenset(state.withdrawn[number][name].server.task_id + mark for (number, name), mark in marked)
