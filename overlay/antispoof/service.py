"""Keeps containers from sending with the addresses of other containers or of the host, by means of an nftables
table for their bridge ports.

- A container's port on one of the cluster's bridges is blocked until it is in that table. It is added when the
  kernel reports the container's address, which nearly always happens before the container's first process runs.
- A background loop handles everything else: what the agent says of containers, ports and bridges that come and go,
  and changes by other programs. It reads the kernel only to compare the table, or if something may have changed
  that is not known yet.
- The table stays when the daemon ends, but then blocks no new port.
"""

import socket
from collections.abc import Callable, Collection, Iterable

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding
from pyswarm.overlay.antispoof import kernel
from pyswarm.overlay.antispoof.plan import LEASE_S, BridgePort, LinkReport, Sender
from pyswarm.overlay.antispoof.reconcile import PortReconciler
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.notifications import KernelNotifications
from pyswarm.overlay.loops.addresswatcher import AddressWatcher, OtherNamespace
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.types.findings import FAILED

log = get_logger("overlay")
_PART = "overlay.antispoof-table"

#: The pause between passes, which limits their rate while containers start and end.
_PAUSE_S = 0.2
#: After so many failures in a row, a warning is logged.
_FAILURES = 3
_UNCHECKED = "containers can send with the addresses of others"
_NEEDS = "preventing that needs a kernel with nftables for bridges (CONFIG_NF_TABLES_BRIDGE)"


class BridgeMonitor(KernelNotifications):
    """Calls ``on_change`` when a device is removed, a bridge's ports change, or the host's addresses do."""

    _subject = "bridges"

    def __init__(self, on_change: Callable[[], None]) -> None:
        super().__init__(on_change)
        self._reports: set[LinkReport] | None = set()

    def take_reports(self) -> set[LinkReport] | None:
        """Returns and clears the link notifications received since the last call. Returns None if addresses have
        changed or notifications were lost, so that anything may have changed.
        """
        reports, self._reports = self._reports, set()
        return reports

    def _subscribe(self, sock: socket.socket) -> None:
        sock.bind((0, rtnetlink.RTMGRP_LINK | rtnetlink.RTMGRP_IPV4_IFADDR))

    def _readable(self) -> None:
        for received in self._received():
            if received is None:  # notifications were lost
                self._reports = None
                self._on_change()
                continue
            for report in kernel.link_reports(received[0]):
                if report is None:
                    self._reports = None
                elif self._reports is not None:
                    self._reports.add(report)
                self._on_change()


class AntiSpoofing(OverlayPart):
    """Keeps this host's containers from sending with forged source addresses, by maintaining an nftables table for
    their bridge ports.

    ``on_repaired`` receives the outside changes that were repaired. ``on_ports`` is given the ports of the
    tasks' bridges when they have changed, in any thread. If the table cannot be loaded, containers run without it,
    and ``on_filtering`` is called with False. It is called with True once the table is loaded after all.
    """

    def __init__(
        self,
        clock: Clock,
        on_repaired: Callable[[Iterable[Finding]], None],
        on_ports: Callable[[Collection[BridgePort]], None],
        on_filtering: Callable[[bool], None],
    ) -> None:
        self._clock = clock
        self._on_filtering = on_filtering
        self._on_repaired = on_repaired
        #: The known containers by ID. The dict is replaced and never mutated, as other threads read it.
        self._senders: dict[str, Sender] = {}
        self._reconciler = PortReconciler(self._known, on_ports)
        self._thread = KernelThread("overlay-antispoof")
        self._passes = PassLoop("antispoof", self._pass_and_pause, after_failure=self.resync)
        self._monitor = BridgeMonitor(self._passes.wake)
        self._watcher = AddressWatcher("overlay-antispoof-starts", self._address_added)
        self._is_compare_due = True
        self._failures = 0  # in a row
        self._last_error = ""

    async def start(self) -> None:
        """Starts watching bridges and addresses, and starts the background loop, whose first run loads the
        anti-spoofing nftables table.
        """
        self._thread.start()
        self._monitor.start()
        self._watcher.start()
        self._passes.start()
        self.resync()

    async def stop(self) -> None:
        """Stops watching bridges and addresses. The anti-spoofing nftables table stays in the kernel, but no
        longer blocks bridge ports that it does not know, as nobody would add the ports of new containers.
        """
        self._watcher.stop()
        self._monitor.stop()
        await self._passes.stop()
        if self._thread.started:
            await self._thread.run(lambda: self._reconciler.close(remove=False))
        self._thread.stop()

    async def keep_lease(self) -> None:
        """Regularly renews the lease, an expiring set element in the anti-spoofing nftables table, until it is
        cancelled. The table blocks bridge ports that it does not know only while that element exists.
        """
        while True:
            await self._clock.sleep(LEASE_S / 3)
            await self._thread.run(self._reconciler.renew_lease)

    async def leave(self) -> None:
        """Removes the anti-spoofing table and stops maintaining it, as this host leaves the swarm."""
        await self._thread.run(lambda: self._reconciler.close(remove=True))

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Records a container's addresses and whether it has NET_ADMIN. If that has changed, wakes the background
        loop that updates the anti-spoofing nftables table.
        """
        if self._senders.get(client_id) != sender:
            self._senders = {**self._senders, client_id: sender}
            self._passes.wake()

    def forget_client(self, client_id: str) -> None:
        """Removes a container from those known to anti-spoofing, and wakes the background loop that updates the
        nftables table. An unknown container is ignored.
        """
        if client_id in self._senders:
            self._senders = {id_: sender for id_, sender in self._senders.items() if id_ != client_id}
            self._passes.wake()

    def resync(self) -> None:
        """Asks the background loop to compare the anti-spoofing nftables table in the kernel with its desired
        content, and to repair it.
        """
        self._is_compare_due = True
        self._passes.wake()

    async def check(self) -> tuple[int, list[Finding]]:
        """Compares the anti-spoofing table with the kernel now, and repairs it. Returns the number of known
        containers, and a finding if the table cannot be loaded.
        """
        self._is_compare_due = True
        await self._pass()
        failed = [Finding("table", FAILED, f"{_UNCHECKED}: {self._last_error}", repaired=False)]
        return len(self._senders), failed if self._last_error else []

    async def _pass_and_pause(self) -> None:
        await self._pass()
        await self._clock.sleep(_PAUSE_S)

    async def _pass(self) -> None:
        async with self._passes.turn:
            compare, self._is_compare_due = self._is_compare_due, False
            reports = self._monitor.take_reports()
            try:
                found = await self._thread.run(lambda: self._reconciler.run(reports, compare=compare))
            except OverlayError as exc:
                FAILURES.note(_PART, exc)
                self._failed(str(exc).splitlines()[0])
                return
            FAILURES.succeeded(_PART)
            if self._failures >= _FAILURES:
                self._on_filtering(True)
            self._failures, self._last_error = 0, ""
            self._on_repaired(found)

    def _failed(self, reason: str) -> None:
        """Records that an update of the anti-spoofing nftables table has failed. The first two failures in a row
        are retried without waiting for an event, as a firewall may just have changed the table. The third logs a
        warning.
        """
        self._failures += 1
        self._last_error = f"{reason}; {_NEEDS}"
        self._is_compare_due = True
        if self._failures < _FAILURES:
            self._passes.wake()
        elif self._failures == _FAILURES:
            log.warning(_UNCHECKED, reason=self._last_error)
            self._on_filtering(False)

    def _known(self) -> Collection[Sender]:
        return self._senders.values()

    def _address_added(self, _addr: str, namespace: OtherNamespace) -> None:
        self._reconciler.admit(namespace.number)
