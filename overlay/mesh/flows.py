"""The searches for stale flows that passes have left to do, and the routes that have to wait for them.

A search can take seconds on a busy host, and the pass that withdraws the next task must not wait that long. So
passes only queue searches, and another thread runs them.
"""

import threading
from collections.abc import Callable, Iterable

from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.mesh.stale import FlowScope, FlowTargets, merged, scopes, search_of
from pyswarm.overlay.types.flows import FlowSearch
from pyswarm.overlay.types.mesh import MeshRoute


class StaleFlows:
    """`forget` and `is_pending` are for any thread, the rest for that of the passes."""

    def __init__(self, delete: Callable[[FlowSearch], None] = delete_flows) -> None:
        self._delete = delete
        self._applied = self._current = FlowTargets()
        self._queue_lock, self._search_lock = threading.Lock(), threading.Lock()
        self._queue: set[FlowScope] = set()
        #: How many changes have queued searches, and for how many of them these have run.
        self._queued = self._done = 0
        #: The routes that are no longer wanted, each with the change that it waits for.
        self._held: dict[MeshRoute, int] = {}

    @property
    def is_pending(self) -> bool:
        """Whether searches are queued or running."""
        return self._done < self._queued

    def expect(self, targets: FlowTargets) -> None:
        """Takes the targets that the table is about to get, so that a running search spares their flows."""
        self._current = targets

    def changed(self, *, in_doubt: bool = False) -> None:
        """Queues the searches that are due now that the table has the expected targets. See `scopes`."""
        due = scopes(self._applied, self._current, in_doubt=in_doubt)
        self._applied = self._current
        if due:
            with self._queue_lock:
                self._queue |= due
                self._queued += 1

    def hold(self, unwanted: Iterable[MeshRoute]) -> frozenset[MeshRoute]:
        """Returns those of the ``unwanted`` routes that flows may still use. Without its route, a flow's next
        packets would take the default route. One to an address that a local task has got goes at once."""
        remote = (route for route in unwanted if route.dst not in self._current.egress_addrs)
        awaited = {route: self._held.get(route, self._queued) for route in remote}
        self._held = {route: change for route, change in awaited.items() if change > self._done}
        return frozenset(self._held)

    def forget(self) -> None:
        """Runs the queued searches. Blocking. Raises OverlayError; then they stay queued."""
        with self._search_lock:
            with self._queue_lock:
                taken, self._queue, change = self._queue, set(), self._queued
            try:
                for scope in merged(taken):
                    self._delete(search_of(scope, lambda: self._current))
            except BaseException:
                with self._queue_lock:
                    self._queue |= taken
                raise
            self._done = change
