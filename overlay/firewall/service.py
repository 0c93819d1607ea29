"""Keeps the host's firewall open between the host and its containers, and reports what the firewall still
blocks.
"""

from functools import partial

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding
from pyswarm.overlay.firewall import plan
from pyswarm.overlay.firewall.host import change_firewalls, has_replication_device, outer_interfaces
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.types.findings import FAILED

log = get_logger("overlay")

#: The pause between two passes. A firewall may load its rules one by one, and each change requests a pass.
_PAUSE_S = 1.0


class HostFirewall(OverlayPart):
    """Adds the accept rules that containers need to the host's firewall, and describes in ``faults`` the necessary
    traffic that is still blocked. A background loop does so after `start`, and again after each call of `resync`.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._thread = KernelThread("overlay-firewall")
        self._passes = PassLoop("firewall", self._pass)
        self._errors: list[str] = []
        #: The firewall's faults as of the last pass: necessary traffic that it drops, or that iptables cannot read
        #: its table ``filter``.
        self.faults: tuple[str, ...] = ()

    async def start(self) -> None:
        """Starts the background loop that adds missing accept rules to the host's firewall, and requests its first
        run.
        """
        self._thread.start()
        self._passes.start()
        self.resync()

    async def stop(self) -> None:
        """Stops the background loop. The added rules stay in the firewall."""
        await self._passes.stop()
        self._thread.stop()

    def resync(self) -> None:
        """Asks the background loop to read the host's firewall again soon, and to add the accept rules that are
        missing.
        """
        self._passes.wake()

    async def check(self) -> tuple[int, list[Finding]]:
        """Adds missing firewall rules now, for the command ``network check``.

        Returns the number of compared kernel entries, which that command sums up and which is always 0 here, and a
        `Finding` for each entry that remains in ``faults``.
        """
        await self._reconcile()
        advice = "'pyswarm doctor' on this host says what to allow"
        return 0, [Finding("rule", FAILED, f"{fault}: {advice}", repaired=False) for fault in self.faults]

    async def _pass(self) -> None:
        await self._reconcile()
        await self._clock.sleep(_PAUSE_S)

    async def _reconcile(self) -> None:
        async with self._passes.turn:
            replicates = has_replication_device()
            additions = partial(plan.additions, replicates=replicates)
            found = await self._thread.run(lambda: change_firewalls(additions))
            if found.changed:
                log.info("let containers through the host's firewall", chains=found.changed)
            if found.errors and found.errors != self._errors:
                log.warning("cannot let containers through the host's firewall", reasons=found.errors)
            blocks = (
                *plan.local_blocks(found.chains, replicates=replicates),
                *plan.forward_blocks(
                    found.chains, outer_interfaces(), engine_uses_nftables=found.engine_uses_nftables
                ),
            )
            if found.is_unreadable:
                blocks += (plan.UNREADABLE_FILTER,)
            faults = tuple(block.text for block in blocks if block.is_fault)
            if faults and faults != self.faults:
                log.warning("the host's firewall blocks containers; run 'pyswarm doctor'", faults=faults)
            self.faults, self._errors = faults, found.errors
