"""Connects the overlay's event loop to the mesh's reconciler, and tracks the egress addresses of this host's
tasks.
"""

from collections.abc import Awaitable, Callable

from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.mesh.reconcile import MeshOutcome, MeshReconciler
from pyswarm.overlay.types.mesh import Publication
from pyswarm.overlay.types.network import Entries
from pyswarm.overlay.types.proxy import ProxyRoute


class MeshService:
    """Runs the mesh's reconciliation passes in a worker thread on behalf of the event loop. It keeps the local
    inputs of a pass: the addresses of this host's tasks on the egress bridge, and the networks to guard.
    """

    def __init__(
        self, reconciler: MeshReconciler, in_thread: Callable[[Callable[[], MeshOutcome]], Awaitable[MeshOutcome]]
    ) -> None:
        self._reconciler: MeshReconciler | None = reconciler
        self._in_thread = in_thread
        self._egress_addrs: dict[str, str] = {}  # local task -> egress address; empty once it has ended
        self._guarded: set[int] = set()  # VNIs
        self._leaving = False
        #: The result of the last pass.
        self.last = MeshOutcome()

    def set_egress_addr(self, client_id: str, egress_addr: str) -> bool:
        """Records the address of a local container on the egress bridge, for the next pass. Returns whether the
        address is new or has changed.
        """
        known = self._egress_addrs.get(client_id)
        self._egress_addrs[client_id] = egress_addr
        return known != egress_addr

    def forget(self, client_id: str) -> None:
        """Records that a local container has ended, so that from the next pass on nothing is forwarded to it, even
        while the cluster's state still lists it.
        """
        self._egress_addrs[client_id] = ""

    def guard(self, vni: int) -> bool:
        """Adds a network that is about to get a device here to the guard, which from the next pass on accepts the
        network's frames only from the cluster's hosts. Returns whether the VNI was newly added.
        """
        known = vni in self._guarded
        self._guarded.add(vni)
        return not known

    def unguard(self, vni: int | None) -> None:
        """Undoes `guard` for a network that no longer has a device on this host."""
        self._guarded.discard(vni or 0)

    async def reconcile(self, state: OverlayState | None, *, compare: bool = True) -> MeshOutcome | None:
        """Runs a pass that brings this host's mesh to ``state``, and returns its outcome. For ``compare``, see
        `MeshReconciler.run`.

        Does nothing and returns None if ``state`` is None, and after `leave`. Raises OverlayError.
        """
        if state is None or self._leaving or (reconciler := self._reconciler) is None:
            return None
        addrs, guarded = dict(self._egress_addrs), frozenset(self._guarded)
        self.last = await self._in_thread(lambda: reconciler.run(state, addrs, guarded, compare=compare))
        endpoint_ids = {endpoint_id for _, endpoint_id in state.endpoints}
        for client_id in [c for c, addr in self._egress_addrs.items() if not addr and c not in endpoint_ids]:
            del self._egress_addrs[client_id]
        return self.last

    @property
    def has_stale_flows(self) -> bool:
        """Whether searches for stale conntrack flows are queued for `forget_stale_flows`, or are still running."""
        return self._reconciler is not None and self._reconciler.flows.is_pending

    def forget_stale_flows(self) -> None:
        """Runs the queued searches that delete stale flows from conntrack. Blocking. Raises OverlayError."""
        if (reconciler := self._reconciler) is not None:
            reconciler.flows.forget()

    def move(self, underlay_addr: str) -> None:
        """Sets this host's new underlay address, which the next pass applies."""
        if self._reconciler is not None:
            self._reconciler.move(underlay_addr)

    def leave(self) -> MeshReconciler | None:
        """Prevents further passes because the host is leaving the swarm. Returns the reconciler, with which the
        caller removes the mesh from the kernel, or None after `left`.
        """
        self._leaving = True
        return self._reconciler

    def left(self) -> None:
        """Drops the reconciler. Call it after the mesh was removed from the kernel."""
        self._reconciler = None

    def restricts(self, task_id: str) -> bool:
        """Returns whether an allowlist for the task's ports in mode ``host`` is applied in the kernel."""
        ports = self._reconciler.restricted if self._reconciler is not None else None
        return any(port.task_id == task_id for port in ports or ())

    @property
    def publications(self) -> tuple[Publication, ...]:
        """The published ports that are applied in the kernel."""
        return self._reconciler.publications if self._reconciler is not None else ()

    @property
    def proxy_routes(self) -> tuple[ProxyRoute, ...] | None:
        """The routes from the HTTPS proxy to tasks, according to the mesh that is applied in the kernel; None if
        that is not known.
        """
        return self._reconciler.proxy_routes if self._reconciler is not None else None

    def watched(self) -> dict[int, Entries]:
        """Returns the FDB and neighbour entries that each device of the mesh should have, by interface index."""
        return self._reconciler.watched() if self._reconciler is not None else {}
