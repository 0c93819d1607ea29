"""Maintains the network path on which DRBD replicates, for as long as the swarm has a synchronous volume."""

from collections.abc import Callable

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, replicates
from pyswarm.overlay.firewall.firewalld import trust_device
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.replication.reconcile import PathReconciler
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types.names import REPLICATION_DEVICE

log = get_logger("overlay")

#: The interval between comparisons with the kernel. It is short, as writes to volumes wait while the path is
#: broken.
RESYNC_S = 2.0
_PATH = "overlay.replication-path"


class ReplicationService(OverlayPart):
    """Runs the loop that maintains the network path for DRBD replication (a device, routing rules and an nftables
    table) while the swarm has a synchronously replicated volume, and removes it afterwards.

    ``transport`` returns the present settings of VXLAN inside WireGuard, or None if this host cannot have a
    WireGuard tunnel. ``on_change`` is called when the path has been created or removed.
    """

    def __init__(
        self,
        *,
        node_id: str,
        underlay_addr: str,
        clock: Clock,
        transport: Callable[[], Transport | None],
        on_change: Callable[[], None],
    ) -> None:
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._clock = clock
        self._transport = transport
        self._on_change = on_change
        self._reconciler = PathReconciler()
        self._thread = KernelThread("overlay-replication")
        self._loop = PassLoop("replication", self._pass)
        self._tasks = TaskGroupOwner("overlay")
        self._state: OverlayState | None = None
        #: None until the first pass, as an earlier daemon may have left a path.
        self._exists: bool | None = None
        self._failure = ""
        self._left = False

    async def start(self) -> None:
        """Starts the loop that maintains the network device, routing and firewall table for DRBD replication, with
        its thread and its timer.
        """
        self._thread.start()
        self._loop.start()
        self._tasks.keep(self._resync_regularly, "replication-resync")

    async def stop(self) -> None:
        """Stops the loop that maintains the network device, routing and firewall table for DRBD. They stay in the
        kernel, so DRBD goes on replicating.
        """
        await self._tasks.stop()
        await self._loop.stop()
        self._thread.stop()

    def update(self, state: OverlayState) -> None:
        """Stores the newest desired state, and schedules a reconciliation if its nodes have changed."""
        before, self._state = self._state, state
        if before is None or before.nodes != state.nodes:
            self.resync()

    def move(self, underlay_addr: str) -> None:
        """Sets this host's new data-path address for the next reconciliation."""
        self._underlay_addr = underlay_addr

    def resync(self) -> None:
        """Schedules a reconciliation of the network device, routing and firewall table for DRBD replication."""
        self._loop.wake()

    async def leave(self) -> None:
        """Removes the network device, routing and firewall table for DRBD replication, and keeps them from being
        created again. Call it when this host leaves the swarm. Raises OverlayError.
        """
        async with self._loop.turn:
            self._left = True
            await self._thread.run(self._reconciler.remove)

    async def _resync_regularly(self) -> None:
        while True:
            await self._clock.sleep(RESYNC_S)
            if self._exists is not False or self._failure:
                self.resync()

    async def _pass(self) -> None:
        async with self._loop.turn:
            try:
                await self._reconcile()
            except OverlayError as exc:
                if str(exc) != self._failure:
                    log.warning("the path for synchronous volumes is not as it should be", reason=str(exc))
                self._failure = str(exc)
                FAILURES.note(_PATH, exc)
            else:
                FAILURES.succeeded(_PATH)
                self._failure = ""

    async def _reconcile(self) -> None:
        """Creates or repairs the network device, routing and firewall table for DRBD if the swarm has a
        synchronously replicated volume and this host can have a WireGuard tunnel, and otherwise removes them.
        Without a complete state from etcd, as while etcd is refilled, nothing is removed.
        """
        state, transport = self._state, self._transport()
        if self._left or state is None or self._node_id not in state.nodes:
            return
        if transport is not None and replicates(state):
            addr = self._underlay_addr
            await self._thread.run(lambda: self._reconciler.run(state.nodes, self._node_id, transport, addr))
            self._set_exists(exists=True)
            await self._thread.run(lambda: trust_device(REPLICATION_DEVICE))
        elif state.synced is not None and (self._exists is not False or self._failure):
            await self._thread.run(self._reconciler.remove)
            self._set_exists(exists=False)

    def _set_exists(self, *, exists: bool) -> None:
        """Records whether the network device and routing for DRBD replication exist, and calls ``on_change`` if
        that has changed.
        """
        existed, self._exists = bool(self._exists), exists
        if exists != existed:
            self._on_change()
