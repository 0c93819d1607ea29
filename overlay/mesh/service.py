"""Lets asyncio code run the blocking `MeshReconciler`, which sets up the routing mesh in the kernel, in a worker
thread. It also tracks the local tasks' addresses on the egress bridge, through which containers reach the outside.
"""

from collections.abc import Awaitable, Callable

from pyswarm.overlay.etcd.model import OverlayState, ServiceEntry
from pyswarm.overlay.mesh.reconcile import MeshOutcome, MeshReconciler
from pyswarm.overlay.state.readiness import same_mesh
from pyswarm.overlay.types.mesh import MeshRoute, Publication
from pyswarm.overlay.types.network import Entries
from pyswarm.overlay.types.proxy import ProxyRoute


class MeshService:
    """Updates the routing mesh in the kernel from a worker thread, on behalf of the event loop.

    It keeps the inputs of an update that only this host knows: the local tasks' addresses on the egress bridge,
    and the overlay networks that need firewall rules because they are about to get a VXLAN device here.
    """

    def __init__(
        self, reconciler: MeshReconciler, in_thread: Callable[[Callable[[], MeshOutcome]], Awaitable[MeshOutcome]]
    ) -> None:
        self._reconciler: MeshReconciler | None = reconciler
        self._in_thread = in_thread
        self._egress_addrs: dict[str, str] = {}  # local task -> egress address; empty once it has ended
        self._guarded: set[int] = set()  # VNIs
        self._leaving = False
        #: The state that the last pass applied; None if that pass failed, or the host's address has changed.
        self._applied: OverlayState | None = None
        self._applied_guards: frozenset[int] = frozenset()
        #: The result of the last pass that succeeded.
        self.last = MeshOutcome()

    def set_egress_addr(self, client_id: str, egress_addr: str) -> bool:
        """Records the address of the local container ``client_id`` on the egress bridge. From the next `reconcile`
        on, published ports are forwarded to that address. Returns whether the address is new or has changed.
        """
        known = self._egress_addrs.get(client_id)
        self._egress_addrs[client_id] = egress_addr
        return known != egress_addr

    def forget(self, client_id: str) -> None:
        """Records that the local container ``client_id`` has ended, so that from the next `reconcile` on the
        routing mesh forwards nothing to it, even while the cluster's state still lists it.
        """
        self._egress_addrs[client_id] = ""

    def guard(self, vni: int) -> bool:
        """Records that the overlay network with this VNI is about to get a VXLAN device on this host. From the
        next `reconcile` on, nftables rules accept the network's tunnel packets only from the cluster's hosts.
        Returns whether the VNI was not recorded before.
        """
        known = vni in self._guarded
        self._guarded.add(vni)
        return not known

    def unguard(self, vni: int | None) -> None:
        """Removes an overlay network's VNI from those for which `guard` has requested firewall rules against
        tunnel packets from outside the cluster. Call it when the network no longer has a VXLAN device on this
        host.
        """
        self._guarded.discard(vni or 0)

    async def reconcile(self, state: OverlayState | None, *, compare: bool = True) -> MeshOutcome | None:
        """Brings this host's routing mesh to the cluster's ``state``, and returns the counts of changes and
        repairs. If ``compare`` is false and only tasks have changed, the difference is applied without comparing
        the mesh with the kernel.

        Does nothing and returns None if ``state`` is None, once the host is leaving the swarm, or if ``compare``
        is false and the mesh needs no change. Raises OverlayError.
        """
        if state is None or self._leaving or (reconciler := self._reconciler) is None:
            return None
        addrs, guarded = dict(self._egress_addrs), frozenset(self._guarded)
        before, self._applied = self._applied, None
        outcome = None
        if compare or before is None or guarded != self._applied_guards or not same_mesh(state, before):
            self.last = outcome = await self._in_thread(
                lambda: reconciler.run(state, addrs, guarded, compare=compare)
            )
        self._applied, self._applied_guards = state, guarded
        endpoint_ids = {endpoint_id for _, endpoint_id in state.endpoints}
        for client_id in [c for c, addr in self._egress_addrs.items() if not addr and c not in endpoint_ids]:
            del self._egress_addrs[client_id]
        return outcome

    @property
    def has_stale_flows(self) -> bool:
        """Whether searches that delete stale conntrack flows, such as flows to tasks that are gone, are queued for
        `forget_stale_flows` or are still running.
        """
        return self._reconciler is not None and self._reconciler.flows.is_pending

    def forget_stale_flows(self) -> None:
        """Runs the queued searches that delete stale conntrack flows, such as flows to tasks that are gone.
        Blocking. Raises OverlayError.
        """
        if (reconciler := self._reconciler) is not None:
            reconciler.flows.forget()

    def move(self, underlay_addr: str) -> None:
        """Records this host's new data-path address, from which tunnel packets are sent. The next `reconcile`
        applies it to the routing mesh.
        """
        self._applied = None
        if self._reconciler is not None:
            self._reconciler.move(underlay_addr)

    def leave(self) -> MeshReconciler | None:
        """Prevents further updates of the routing mesh because the host is leaving the swarm. Returns the
        `MeshReconciler`, with which the caller removes the mesh from the kernel, or None if `left` has already
        dropped it.
        """
        self._leaving = True
        return self._reconciler

    def left(self) -> None:
        """Drops the reference to the `MeshReconciler`, so that this object reports no published ports or proxy
        routes any more. Call it after the host has left the swarm and the routing mesh was removed from the
        kernel.
        """
        self._reconciler = None

    def restricts(self, task_id: str) -> bool:
        """Returns whether the allowlists that were last applied in the kernel cover the task's ports in mode
        ``host``. That is also true if the task's allowlist is empty by now, and so restricts nothing.
        """
        ports = self._reconciler.restricted if self._reconciler is not None else None
        return any(port.task_id == task_id for port in ports or ())

    @property
    def publications(self) -> tuple[Publication, ...]:
        """The published ports that the routing mesh in the kernel is set up for, each with the tasks that serve
        it; empty if the applied state is not known.
        """
        return self._reconciler.publications if self._reconciler is not None else ()

    @property
    def proxy_routes(self) -> tuple[ProxyRoute, ...] | None:
        """The HTTPS proxy's routes (domains, and the addresses of the tasks that serve them) that match the
        routing mesh as last applied to the kernel; None if the applied state is not known.
        """
        return self._reconciler.proxy_routes if self._reconciler is not None else None

    @property
    def kept_services(self) -> dict[str, ServiceEntry]:
        """The entries that stand in for those of the services for which the mesh cannot be planned, by ID."""
        return self._reconciler.kept_services if self._reconciler is not None else {}

    @property
    def routes(self) -> frozenset[MeshRoute] | None:
        """The routes that the mesh has in the kernel; None if the applied state is not known."""
        return self._reconciler.routes if self._reconciler is not None else None

    def watched(self) -> dict[int, Entries]:
        """Returns the FDB and neighbour entries that each device of the mesh should have, by interface index."""
        return self._reconciler.watched() if self._reconciler is not None else {}
