"""Applies the desired state to virtual IPs and then to DNS names, so that a virtual IP normally works before any
container learns of it. A failed update of a container's virtual IPs does not hold the names back.

This runs beside the loop that keeps the forwarding entries (FDB and neighbours). A task's entries mostly exist
long before it is ready. If they do not, they are made first. The entries of a task that has ended are removed
last. On an isolated network, the filter knows a task before names lead to it.
"""

from pyswarm.overlay.dns.service import NameService
from pyswarm.overlay.forwarding.service import Forwarding
from pyswarm.overlay.isolation.service import ProjectFilter
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.state.applied import AppliedState
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import UpdateOrder
from pyswarm.overlay.vips.service import VipService


class NameUpdates(OverlayPart):
    """Runs a loop that applies each new desired state to this host's virtual IPs and DNS names."""

    def __init__(
        self,
        *,
        desired: DesiredState,
        order: UpdateOrder,
        applied_state: AppliedState,
        forwarding: Forwarding,
        isolation: ProjectFilter,
        vips: VipService,
        names: NameService,
    ) -> None:
        self._desired = desired
        self._order = order
        self._applied_state = applied_state
        self._forwarding = forwarding
        self._isolation = isolation
        self._vips = vips
        self._names = names
        self._passes = PassLoop("names", self._pass, after_failure=vips.resync)

    async def start(self) -> None:
        """Starts the loop that applies the desired state to virtual IPs and DNS names."""
        self._passes.start()

    async def stop(self) -> None:
        """Stops the loop. Names and virtual IPs stay as they are."""
        await self._passes.stop()

    def wake(self) -> None:
        """Makes the loop apply the newest desired state soon."""
        self._passes.wake()

    async def _pass(self) -> None:
        if (state := self._desired.state) is None:
            return
        away = self._desired.away
        await self._isolation.catch_up()
        await self._forwarding.make_entries(state)
        await self._vips.apply(state, away.values())
        self._names.update(state)
        if self._order.named(state):
            self._forwarding.withdraw()
        # A network that failed does not change which tasks names and virtual IPs lead to.
        self._applied_state.names_applied(state.synced)
