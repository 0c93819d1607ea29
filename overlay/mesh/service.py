"""The mesh as the overlay's loop uses it: the addresses of this host's tasks, and one pass at a time."""

from collections.abc import Awaitable, Callable

from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.mesh.reconcile import MeshOutcome, MeshReconciler
from pyswarm.overlay.types.mesh import Publication
from pyswarm.overlay.types.network import Entries
from pyswarm.overlay.types.proxy import ProxyRoute


class MeshService:
    """The mesh's reconciler, and the addresses at which it reaches this host's own tasks."""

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
        """Sets the address of a local container on the egress bridge; returns whether it is new."""
        known = self._egress_addrs.get(client_id)
        self._egress_addrs[client_id] = egress_addr
        return known != egress_addr

    def forget(self, client_id: str) -> None:
        """Has nothing forwarded to a container that has ended, even while the desired state still has it."""
        self._egress_addrs[client_id] = ""

    def guard(self, vni: int) -> bool:
        """Has frames of a network accepted from members only, from the next pass on: it is about to have a device
        here. Returns whether that is new."""
        known = vni in self._guarded
        self._guarded.add(vni)
        return not known

    def unguard(self, vni: int | None) -> None:
        """Ends `guard` for a network that has no device here any more."""
        self._guarded.discard(vni or 0)

    async def reconcile(self, state: OverlayState | None, *, compare: bool = True) -> MeshOutcome | None:
        """Runs a pass that brings everything to ``state``; for ``compare`` see `MeshReconciler.run`. Returns None
        before a state is known, and after `leave`. Raises OverlayError."""
        if state is None or self._leaving or (reconciler := self._reconciler) is None:
            return None
        addrs, guarded = dict(self._egress_addrs), frozenset(self._guarded)
        self.last = await self._in_thread(lambda: reconciler.run(state, addrs, guarded, compare=compare))
        there = {endpoint_id for _, endpoint_id in state.endpoints}
        for client_id in [c for c, addr in self._egress_addrs.items() if not addr and c not in there]:
            del self._egress_addrs[client_id]
        return self.last

    @property
    def has_stale_flows(self) -> bool:
        """Whether passes have left flows for `forget_stale_flows`."""
        return self._reconciler is not None and self._reconciler.flows.is_pending

    def forget_stale_flows(self) -> None:
        """See `StaleFlows.forget`."""
        if (reconciler := self._reconciler) is not None:
            reconciler.flows.forget()

    def move(self, underlay_addr: str) -> None:
        """Takes this host's new address."""
        if self._reconciler is not None:
            self._reconciler.move(underlay_addr)

    def leave(self) -> MeshReconciler | None:
        """Ends the passes, and returns the reconciler, with which the caller removes everything; None after
        `left`."""
        self._leaving = True
        return self._reconciler

    def left(self) -> None:
        """Notes that everything was removed."""
        self._reconciler = None

    def restricts(self, task_id: str) -> bool:
        """Whether the restrictions of a task's ports in mode ``host`` are in place."""
        ports = self._reconciler.restricted if self._reconciler is not None else None
        return any(port.task_id == task_id for port in ports or ())

    @property
    def publications(self) -> tuple[Publication, ...]:
        """The published ports that are in place."""
        return self._reconciler.publications if self._reconciler is not None else ()

    @property
    def proxy_routes(self) -> tuple[ProxyRoute, ...] | None:
        """See `MeshReconciler.proxy_routes`."""
        return self._reconciler.proxy_routes if self._reconciler is not None else None

    def watched(self) -> dict[int, Entries]:
        """Returns the entries that each device of the mesh shall have, by its index."""
        return self._reconciler.watched() if self._reconciler is not None else {}
