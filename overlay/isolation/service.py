"""Keeps the projects on this host's isolated networks apart, and records what is refused.

- The agent gives the networks' settings and this host's containers. It stores both, so a host filters from its
  first task on, even without managers. etcd gives the containers of other hosts.
- No container starts on an isolated network before the network's table is loaded (`ProjectFilter.require`).
- A port is added to the table before anti-spoofing lets the port send.
- The tables stay when the daemon ends.
- A host without an isolated network has no table. It looks for leftover tables only at the start, and when
  another program changes pyswarm's tables.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial

import msgspec

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.common.types.refusals import HostRefusals
from pyswarm.overlay.antispoof.plan import BridgePort
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.isolation import plan
from pyswarm.overlay.isolation.plan import LocalIsolation
from pyswarm.overlay.isolation.reconcile import FilterReconciler, NotYetKnown
from pyswarm.overlay.isolation.record import RefusalRecord
from pyswarm.overlay.isolation.saved import SavedRefusals
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import with_away
from pyswarm.overlay.types.findings import FAILED

log = get_logger("overlay")
_PART = "overlay.isolation-table"

#: How often the kernel's counts are read and failed tables are tried again. An address is seldom reused sooner.
UPKEEP_S = 2.0
#: How long the leader's query waits for settings that the agent has not received yet.
_SETTINGS_TIMEOUT_S = 8.0


class ProjectFilter(OverlayPart):
    """Maintains the nftables tables of this host's isolated networks, and its record of refused packets.

    ``on_repaired`` receives the outside changes that were repaired. ``saved`` keeps the record for the next
    daemon.
    """

    def __init__(
        self,
        node_id: str,
        clock: Clock,
        desired: DesiredState,
        metrics: OverlayMetrics,
        on_repaired: Callable[[Iterable[Finding]], None],
        saved: SavedRefusals | None,
    ) -> None:
        self._node_id = node_id
        self._clock = clock
        self._desired = desired
        self._metrics = metrics
        self._on_repaired = on_repaired
        self._saved = saved
        self._reconciler = FilterReconciler()
        self._thread = KernelThread("overlay-isolation")
        self._passes = PassLoop("isolation", self._pass, after_failure=self.repair)
        self._upkeep = PassLoop("isolation-upkeep", self._read_and_retry)
        self._wake_from_thread: Callable[[], object] = lambda: None
        #: The networks that the agent knows, and those of them that are isolated, by ID.
        self._known: Mapping[str, LocalIsolation] = {}
        self._isolated: Mapping[str, LocalIsolation] = {}
        self._known_changed = asyncio.Event()
        #: The last state that listed each isolated network. A state lacks its networks while etcd is refilled.
        self._states: dict[str, OverlayState] = {}
        self._records: dict[str, RefusalRecord] = {}
        #: Why the table of a network is not up to date, by the network's ID.
        self._errors: dict[str, str] = {}
        #: The IDs of the networks that have had a table since tables were last removed.
        self._kept_ids: set[str] = set()
        self._is_compare_due = self._is_removal_due = True
        self._has_left = False

    async def start(self) -> None:
        """Starts the loops that keep the tables and read their counts."""
        self._wake_from_thread = partial(asyncio.get_running_loop().call_soon_threadsafe, self._passes.wake)
        if self._saved is not None:
            self._records = self._saved.read()
        self._thread.start()
        self._passes.start()
        self._upkeep.start()
        self.repair()

    async def stop(self) -> None:
        """Stops the loops. The tables stay in the kernel."""
        self._wake_from_thread = lambda: None
        await self._upkeep.stop()
        await self._passes.stop()
        if self._thread.started:
            await self._read_counts()
            await self._save(is_urgent=True)
            await self._thread.run(partial(self._reconciler.close, remove=False))
        self._thread.stop()

    async def leave(self) -> None:
        """Removes the tables for good, as this host leaves the swarm."""
        async with self._passes.turn:
            self._has_left, self._isolated = True, {}
            await self._thread.run(partial(self._reconciler.close, remove=True))

    def set_networks(self, networks: Mapping[str, LocalIsolation]) -> None:
        """Takes all networks that the agent knows, by ID, and has the tables changed to match them."""
        if self._has_left:
            return
        isolated = {id_: known for id_, known in networks.items() if known.settings.mode is not IsolationMode.OFF}
        # The first networks after the daemon's start tell which of an earlier daemon's tables are left over.
        self._is_removal_due |= not self._known or bool(self._isolated.keys() - isolated.keys())
        for network_id in networks.keys() - isolated.keys():
            self._records.pop(network_id, None)
        self._known, self._isolated = networks, isolated
        self._states = {id_: state for id_, state in self._states.items() if id_ in isolated}
        self._known_changed.set()
        if isolated:
            self._upkeep.wake()
        if isolated or self._is_removal_due:
            self._passes.wake()

    def follow_ports(self, ports: Collection[BridgePort]) -> None:
        """Updates the tables to the present ports of the tasks' bridges. It blocks, may be called by any thread,
        and raises nothing, so that the ports of other networks are admitted whatever fails here.
        """
        try:
            is_due = self._reconciler.follow_ports(ports)
        except OverlayError:
            is_due = True  # the pass reports the error
        except Exception as exc:  # noqa: BLE001 - see the docstring
            FAILURES.report(_PART, exc)
            is_due = True
        if is_due:
            self._wake_from_thread()

    def resync(self) -> None:
        """Does the regular upkeep: forgets the records of removed networks and, if this host has an isolated
        network, has the tables repaired.
        """
        if (state := self._desired.state) is not None:
            for removed_id in self._records.keys() - state.networks.keys() - self._known.keys():
                del self._records[removed_id]
        if self._isolated:
            self.repair()

    def repair(self) -> None:
        """Has the tables in the kernel compared with their desired content, and leftover tables removed."""
        self._is_compare_due = self._is_removal_due = True
        self._passes.wake()

    async def catch_up(self) -> None:
        """Applies the newest desired state to the tables before it returns. A table that fails is only noted."""
        if self._isolated:
            await self._pass()

    async def require(self, network_ids: Iterable[str]) -> None:
        """Returns once the tables of the isolated networks among ``network_ids`` are up to date. Raises
        OverlayError if one of these tables is not.
        """
        isolated = {network_id: self._isolated[network_id] for network_id in self._isolated.keys() & network_ids}
        if not isolated:
            return
        await self._pass()
        for network_id, wanted in isolated.items():
            if error := self._errors.get(network_id):
                raise OverlayError(f"cannot isolate network {wanted.network.name}: {error}")

    async def confirm(self, network_id: str, settings: NetworkIsolation) -> None:
        """Returns once this host applies these settings of a network, or does not know the network. Raises
        OverlayError if the settings do not arrive in time or cannot be applied.
        """
        try:
            async with asyncio.timeout(_SETTINGS_TIMEOUT_S):
                while (known := self._known.get(network_id)) is not None and known.settings != settings:
                    self._known_changed.clear()
                    await self._known_changed.wait()
        except TimeoutError:
            raise OverlayError("the settings have not arrived") from None
        self._is_removal_due = True
        await self._pass()
        if error := self._errors.get(network_id):
            raise OverlayError(error)

    async def check(self) -> tuple[int, list[Finding]]:
        """Compares the tables with the kernel now, and repairs them. Returns the number of this host's containers
        on isolated networks, and a finding for each network whose table is not up to date.
        """
        self._is_compare_due = self._is_removal_due = True
        await self._pass()
        failed = [
            Finding("isolation", FAILED, error, known.network.name, repaired=False)
            for network_id, known in self._known.items()
            if (error := self._errors.get(network_id))
        ]
        return sum(len(wanted.members) for wanted in self._isolated.values()), failed

    async def refusals(self, network_ids: Collection[str]) -> list[HostRefusals]:
        """Returns what this host has refused on these networks, up to this moment."""
        await self._read_counts()
        now_s = self._clock.monotonic()
        return [record.report(now_s) for id_, record in self._records.items() if id_ in network_ids]

    async def _pass(self) -> None:
        async with self._passes.turn:
            compare, self._is_compare_due = self._is_compare_due, False
            remove, self._is_removal_due = self._is_removal_due, False
            known, isolated, errors = self._known, self._isolated, {}
            for network_id, wanted in isolated.items():
                if error := await self._keep(wanted, compare=compare):
                    errors[network_id] = error
            self._kept_ids.update(isolated)
            if remove:
                errors |= await self._remove_others(known, isolated)
            self._errors = errors
            if errors:
                self._upkeep.wake()

    async def _keep(self, wanted: LocalIsolation, *, compare: bool) -> str:
        """Brings one network's table up to date. Returns why that has failed, or an empty string."""
        network, newest = wanted.network, with_away(self._desired.state, self._desired.away)
        network_id, failed_object = network.network_id, FailedObject("network", network.network_id)
        if newest is not None and network_id in newest.networks:
            self._states[network_id] = newest
        state, is_complete = self._states.get(network_id, OverlayState()), network_id in self._states
        try:
            self._records.setdefault(network_id, RefusalRecord(network_id)).follow(wanted, state)
            groups = plan.groups_of(wanted, state, self._node_id)
            keep = partial(self._reconciler.keep, wanted, groups, is_complete=is_complete, compare=compare)
            repaired = await self._thread.run(keep)
        except NotYetKnown as exc:
            return str(exc)
        except OverlayError as exc:
            FAILURES.note(_PART, exc, failed_object)
            reason = str(exc).splitlines()[0]
            if reason != self._errors.get(network_id):
                log.warning("cannot isolate a network", network=network.name, reason=reason)
            return reason
        except Exception as exc:  # noqa: BLE001 - names and the other networks go on
            FAILURES.report(_PART, exc, failed_object)
            return f"internal error: {type(exc).__name__}"
        FAILURES.succeeded(_PART, failed_object)
        self._on_repaired([msgspec.structs.replace(finding, network=network.name) for finding in repaired])
        return ""

    async def _remove_others(
        self, known: Mapping[str, LocalIsolation], isolated: Mapping[str, LocalIsolation]
    ) -> dict[str, str]:
        """Removes the tables that no network needs. If that fails, it returns the error for each network that is
        no longer isolated and may still have its table, by the network's ID.
        """
        isolated_vnis = {wanted.network.vni for wanted in isolated.values()}
        other_vnis = {wanted.network.vni for wanted in known.values()} - isolated_vnis
        try:
            await self._thread.run(partial(self._reconciler.remove_others, isolated_vnis, other_vnis))
        except OverlayError as exc:
            return dict.fromkeys(self._kept_ids - isolated.keys(), str(exc).splitlines()[0])
        self._kept_ids = set(isolated)
        return {}

    async def _read_and_retry(self) -> None:
        await self._clock.sleep(UPKEEP_S)
        if self._errors:
            self.repair()
        await self._read_counts()
        await self._save(is_urgent=not self._isolated)
        if self._isolated:
            self._upkeep.wake()

    async def _save(self, *, is_urgent: bool) -> None:
        if self._saved is not None and not self._has_left:
            await self._saved.save(self._records.values(), is_urgent=is_urgent)

    async def _read_counts(self) -> None:
        for network_id, wanted in self._isolated.items():
            counted, is_full = await self._thread.run(partial(self._reconciler.take_counted, wanted.network.vni))
            if (record := self._records.get(network_id)) is not None:
                packets = record.add(counted, self._clock.monotonic(), has_overflowed=is_full)
                self._metrics.refused.labels(wanted.network.name, wanted.settings.mode).inc(packets)
