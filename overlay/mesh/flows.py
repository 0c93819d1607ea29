"""Queues the searches that delete stale conntrack flows, such as flows that were forwarded to a task that is gone.
It also keeps the kernel routes that these flows use until the searches have run.

A search can take seconds on a busy host, and the next update of the routing mesh, which may stop forwarding to
another task, must not wait that long. So an update usually only queues searches, and another thread runs them. An
update that deletes a device of the mesh, or leaves the mesh without its nftables table, runs them itself.
"""

import threading
from collections.abc import Iterable
from typing import Protocol

from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.mesh.stale import FlowScope, FlowTargets, merged, scopes, search_of
from pyswarm.overlay.types.flows import FlowSearch
from pyswarm.overlay.types.mesh import MeshRoute


class DeleteFlows(Protocol):
    """Deletes the conntrack entries that one of the searches selects."""

    def __call__(self, *searches: FlowSearch) -> object: ...


class StaleFlows:
    """A queue of searches that delete the conntrack flows whose target is gone. It also tracks the routes that
    must stay until those flows are deleted.

    `forget` and `is_pending` may be used from any thread. The other methods are for the thread that runs the
    mesh's reconciliation passes.
    """

    def __init__(self, delete: DeleteFlows = delete_flows) -> None:
        self._delete = delete
        self._applied = self._current = FlowTargets()
        self._queue_lock, self._search_lock = threading.Lock(), threading.Lock()
        self._queue: set[FlowScope] = set()
        #: The number of table changes that have queued searches, and the number of those whose searches have run.
        self._queued = self._done = 0
        #: The routes that are no longer wanted, each with the number of the change whose searches it waits for.
        self._held: dict[MeshRoute, int] = {}

    @property
    def is_pending(self) -> bool:
        """Whether searches for stale flows are queued or running."""
        return self._done < self._queued

    def expect(self, targets: FlowTargets) -> None:
        """Records the task addresses and ports to which the routing mesh's nftables table is about to forward, so
        that a running search for stale conntrack flows does not delete flows to them.
        """
        self._current = targets

    def changed(self, *, in_doubt: bool = False) -> None:
        """Queues the searches for the conntrack flows that have just become stale, because the routing mesh's
        nftables table now forwards to the destinations given to `expect`.

        ``in_doubt`` means that the table's previous content is not known, or was changed by another program. All
        flows that entered the mesh at this host are searched then.
        """
        due = scopes(self._applied, self._current, in_doubt=in_doubt)
        self._applied = self._current
        if due:
            with self._queue_lock:
                self._queue |= due
                self._queued += 1

    def hold(self, unwanted: Iterable[MeshRoute]) -> frozenset[MeshRoute]:
        """Returns those ``unwanted`` kernel routes that must not be deleted yet, because conntrack flows to tasks
        that are gone may still use them. Remembers these routes until the queued searches have deleted such flows.

        Without its route, a flow's next packets would take the default route. A route to an address that now
        belongs to a local task is never returned.
        """
        remote = (route for route in unwanted if route.dst not in self._current.egress_addrs)
        awaited = {route: self._held.get(route, self._queued) for route in remote}
        self._held = {route: change for route, change in awaited.items() if change > self._done}
        return frozenset(self._held)

    def forget(self) -> None:
        """Runs the queued searches, which delete stale flows from conntrack. Blocking. Raises OverlayError; the
        searches then stay queued.
        """
        with self._search_lock:
            with self._queue_lock:
                taken, self._queue, change = self._queue, set(), self._queued
            try:
                if taken:
                    self._delete(*(search_of(scope, lambda: self._current) for scope in merged(taken)))
            except BaseException:
                with self._queue_lock:
                    self._queue |= taken
                raise
            self._done = change
