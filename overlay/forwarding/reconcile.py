"""Reconciles the networks of this host: reads the kernel, plans, and applies the changes. Runs in a worker thread.

The reconciler remembers what it applied last. That lets it tell repairs from changes of the desired state, and
apply such changes without reading the kernel.
"""

import socket
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.types import Finding, NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.forwarding.monitor import WatchedDevices
from pyswarm.overlay.forwarding.plan import (
    desired_networks,
    new_holders,
    plan_changes,
    plan_network,
    plan_removal,
    repairs_among,
    stray_devices,
)
from pyswarm.overlay.linux.arp import Announcer
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.networks import Devices, Kernel
from pyswarm.overlay.reachability.tables import RoutedTables
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.shares import StateSplitter
from pyswarm.overlay.state.unrepaired import Unrepaired
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types.findings import network_findings
from pyswarm.overlay.types.network import (
    ALIAS_PREFIX,
    DelNeighbour,
    DesiredNetwork,
    Entries,
    LocalNetwork,
    NetworkOp,
    Underlay,
)


class NetworkOutcome(msgspec.Struct):
    """The result of reconciling this host's networks once: how many operations were applied, what was repaired,
    and what failed.
    """

    operations: int = 0
    repairs: int = 0
    repaired: list[Finding] = []
    compared: int = 0  # devices and entries that shall be there
    failures: dict[str, Exception] = {}  # network id -> why
    host_failure: OverlayError | None = None
    unknown: list[str] = []  # attached networks that etcd does not list
    clamped: list[str] = []  # networks whose MTU does not fit the underlay


class Reconciler:
    """Keeps the bridges, VXLAN devices, FDB and neighbour entries and routes of this host's networks equal to the
    desired state. Blocking, and for one thread at a time.
    """

    def __init__(self, node_id: str, underlay_addr: str, transports: Callable[[], Transports]) -> None:
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._transports = transports
        self.routed = RoutedTables(node_id)
        self._applied: dict[str, DesiredNetwork] = {}
        self._unrepaired: defaultdict[str, Unrepaired[DesiredNetwork]] = defaultdict(Unrepaired)
        self._indexes: dict[str, tuple[int, int]] = {}  # network id -> (port, bridge)
        self._bridges: frozenset[int] = frozenset()
        self._underlay: Underlay | None = None  # as of the last comparison with the kernel
        self._announcer = Announcer()
        self._containment = PlanContainment("overlay.forwarding-entries", StateSplitter(is_per_network=True))

    def close(self) -> None:
        """Closes the socket for ARP announcements. The networks stay in the kernel."""
        self._announcer.close()

    def move(self, underlay_addr: str) -> None:
        """Sets this host's new data-path address. The next reconciliation recreates the VXLAN devices that send
        from the old address.
        """
        self._underlay_addr = underlay_addr
        self._underlay = None

    def follow(self, state: OverlayState | None, networks: Iterable[LocalNetwork]) -> NetworkOutcome:
        """Applies a new desired state to ``networks`` by writing the FDB and neighbour entries that differ from
        the last reconciliation, and returns the outcome. It also updates the nftables tables of routed networks.

        It falls back to a full comparison with the kernel (`run`) if the last applied state or a network's desired
        entries are unknown, if more than entries has changed, or if anything fails.
        """
        networks = list(networks)
        try:
            changes = self._changes(state, networks)
            outcome = None if changes is None else self._apply_changes(state, changes)
        except OverlayError:
            outcome = None  # something was changed from outside
        except Exception as exc:  # noqa: BLE001 - the comparison finds the network, if the error repeats
            FAILURES.report("overlay.forwarding-changes", exc)
            outcome = None
        return outcome or self.run(state, networks)

    def _apply_changes(
        self, state: OverlayState | None, changes: list[tuple[DesiredNetwork, list[NetworkOp]]]
    ) -> NetworkOutcome:
        ops = [op for _, planned in changes for op in planned]
        if ops:
            with netlink(Kernel) as kernel:
                kernel.apply(ops)
        for want, planned in changes:
            self._announce(want, planned)
        self._applied |= {want.network.network_id: want for want, _ in changes}
        clamped = [want.network.name for want, _ in changes if want.mtu < want.network.mtu]
        for want, _ in changes:
            self._reconcile_routes(want, state, compare=False)
        return NetworkOutcome(operations=len(ops), clamped=clamped)

    def _announce(self, want: DesiredNetwork, ops: list[NetworkOp]) -> None:
        """Sends gratuitous ARP to this host's containers for the addresses that have a new MAC after ``ops``.
        Errors are ignored, as the containers then only learn the MACs later.
        """
        holders = new_holders(ops, self._applied.get(want.network.network_id), want)
        with suppress(OverlayError):
            self._announcer.announce(want.bridge, holders)
        # The host itself delivers a routed network's packets, to the MAC that it has learned.
        learned = [DelNeighbour(want.bridge, addr) for addr, mac in holders.items() if mac in want.here]
        if learned and want.network.transport is NetworkTransport.ROUTED:
            with suppress(OverlayError), netlink(Kernel) as kernel:
                kernel.apply(learned)

    def _reconcile_routes(
        self, want: DesiredNetwork, state: OverlayState | None, *, compare: bool
    ) -> list[Finding]:
        """Updates the nftables table that sends a routed network's packets to other hosts without VXLAN, so that
        it matches the network's containers, and returns what was repaired. Does nothing for other networks.
        """
        if want.network.transport is not NetworkTransport.ROUTED or self._underlay is None:
            return []
        return self.routed.keep(want, state, self._underlay, compare=compare)

    def _changes(
        self, state: OverlayState | None, networks: list[LocalNetwork]
    ) -> list[tuple[DesiredNetwork, list[NetworkOp]]] | None:
        """Returns the new desired state of each network, with the FDB and neighbour operations that lead there
        from the state applied last. Returns None if any network needs a full comparison with the kernel.
        """
        if self._underlay is None:
            return None
        found, transports = [], self._transports()
        for want in self._desired(state, networks, self._underlay, transports):
            before = self._applied.get(want.network.network_id)
            ops = plan_changes(before, want, transports.of(want.network)) if before is not None else None
            if ops is None:
                return None
            found.append((want, ops))
        return found

    def _desired(
        self, state: OverlayState | None, networks: list[LocalNetwork], underlay: Underlay, transports: Transports
    ) -> list[DesiredNetwork]:
        """Returns the desired state of ``networks``. An object whose planning fails keeps its entries."""

        def plan(planned: OverlayState | None) -> list[DesiredNetwork]:
            return desired_networks(planned, networks, self._node_id, underlay, transports)

        if state is None:
            return plan(None)
        is_partial = not self._applied.keys() <= {network.network_id for network in networks}
        return self._containment.plan(state, plan, is_partial=is_partial)

    def run(self, state: OverlayState | None, networks: Iterable[LocalNetwork]) -> NetworkOutcome:
        """Compares ``networks`` with the kernel, applies the operations that bring them to the desired state, and
        returns the outcome. A network that fails is recorded there, and does not stop the others.
        """
        outcome = NetworkOutcome()
        networks = list(networks)
        if not networks:
            return outcome
        transports = self._transports()
        try:
            with netlink(Kernel) as kernel:
                underlay = self._underlay = kernel.underlay(self._underlay_addr)
                devices = kernel.devices()
                self._bridges = frozenset(b.index for b in devices.bridges.values())
                for want in self._desired(state, networks, underlay, transports):
                    network_id = want.network.network_id
                    if state is not None and want.entries is None:
                        outcome.unknown.append(want.network.name)
                    if want.mtu < want.network.mtu:
                        outcome.clamped.append(want.network.name)
                    try:
                        self._reconcile_network(kernel, devices, want, transports.of(want.network), outcome)
                    except Exception as exc:  # noqa: BLE001 - the caller reports it
                        self._note_failure(want)
                        outcome.failures[network_id] = exc
                    self._compare_routes(want, state, outcome)
                with suppress(OverlayError):  # a reloaded firewall may have brought saved routes back
                    self._prune_routes(devices, networks)
                try:
                    kernel.spare_overlay_bridges(devices)
                except OverlayError as exc:
                    outcome.host_failure = exc  # slower, but it works
        except OverlayError as exc:
            outcome.failures = {n.network_id: exc for n in networks}
        return outcome

    def _note_failure(self, want: DesiredNetwork) -> None:
        """Records that the kernel's state of a network is unknown, because applying ``want`` has failed."""
        network_id = want.network.network_id
        self._unrepaired[network_id].note_failure(self._applied.pop(network_id, None), want)

    def _compare_routes(self, want: DesiredNetwork, state: OverlayState | None, outcome: NetworkOutcome) -> None:
        """Compares a routed network's table with the kernel, and adds the repairs or the error to ``outcome``."""
        try:
            repaired = self._reconcile_routes(want, state, compare=True)
        except Exception as exc:  # noqa: BLE001 - the caller reports it
            self._note_failure(want)
            outcome.failures.setdefault(want.network.network_id, exc)
        else:
            outcome.repairs += bool(repaired)
            outcome.repaired += repaired

    def _reconcile_network(
        self, kernel: Kernel, devices: Devices, want: DesiredNetwork, transport: Transport, outcome: NetworkOutcome
    ) -> None:
        """Compares one network with the kernel, applies the differences, and adds the counts and repairs to
        ``outcome``. Raises OverlayError.
        """
        network_id = want.network.network_id
        have = kernel.network(want.network.vni, devices)
        ops = plan_network(want, have, transport)
        port_index = have.vxlan.index if have.vxlan is not None else 0
        bridge_index = have.bridge.index if have.bridge is not None else 0
        if ops:
            kernel.apply(ops)
            outcome.operations += len(ops)
            before = self._unrepaired[network_id].baseline(self._applied.get(network_id))
            repairs = repairs_among(ops, before, want)
            outcome.repairs += len(repairs)
            outcome.repaired += network_findings(repairs, have, want.network.name)
            port_index, bridge_index = kernel.index_of(want.device) or 0, kernel.index_of(want.bridge) or 0
        if want.entries is not None:
            outcome.compared += 1 + 2 * len(want.entries.fdb) + len(want.entries.neighbours)
        self._announce(want, ops)
        self._applied[network_id] = want
        self._unrepaired.pop(network_id, None)
        self._indexes[network_id] = (port_index, bridge_index)

    def remove(self, network_id: str, vni: int | None) -> None:
        """Removes a network's VXLAN device, its FDB and neighbour entries and any nftables table that routes its
        packets, even if an earlier daemon made them. The device is also found by its interface alias, so ``vni``
        may be None.
        """
        self._applied.pop(network_id, None)
        self._unrepaired.pop(network_id, None)
        self._indexes.pop(network_id, None)
        with netlink(Kernel) as kernel:
            devices = kernel.devices()
            alias = ALIAS_PREFIX + network_id
            vnis = {link.params.vni for link in devices.vxlans.values() if link.alias == alias}
            if vni is not None:
                vnis.add(vni)
            for network_vni in vnis:
                kernel.apply(plan_removal(network_vni, kernel.network(network_vni, devices)))
            self._prune_routes(kernel.devices())

    def prune(self, attached: Iterable[LocalNetwork], keep_network_ids: Iterable[str]) -> list[str]:
        """Removes pyswarm's VXLAN devices and routes of networks that are neither attached nor in
        ``keep_network_ids``. Returns the names of the removed devices.
        """
        with netlink(Kernel) as kernel:
            ops = stray_devices(kernel.devices().vxlans.values(), attached, keep_network_ids)
            kernel.apply(ops)
            self._prune_routes(kernel.devices())
            return [op.device for op in ops]

    def _prune_routes(self, devices: Devices, attached: Iterable[LocalNetwork] = ()) -> None:
        """Removes the nftables tables of routed networks (those that avoid VXLAN where they can) that are not
        ``attached`` and no longer have a VXLAN device on this host.
        """
        vnis = {link.params.vni for link in devices.vxlans.values() if link.alias.startswith(ALIAS_PREFIX)}
        self.routed.prune(vnis | {network.vni for network in attached})

    def underlay_device(self) -> str:
        """Returns the name of the interface that has this host's data-path address. The name is empty if that is
        the loopback device, as frames may then use any interface.
        """
        with netlink(Kernel) as kernel:
            index = kernel.underlay(self._underlay_addr).index
        return socket.if_indextoname(index) if index else ""

    def applied_entries(self) -> list[Entries]:
        """Returns the FDB and neighbour entries of each network that was reconciled successfully."""
        return [want.entries for want in self._applied.values() if want.entries is not None]

    def watched(self) -> WatchedDevices:
        """Returns the FDB and neighbour entries that were last applied to each VXLAN device and bridge. Kernel
        notifications are compared with them to detect changes by others.
        """
        watched = WatchedDevices()
        watched.all_bridges = self._bridges
        for network_id, want in self._applied.items():
            if want.entries is not None and network_id in self._indexes:
                port, bridge = self._indexes[network_id]
                watched.ports[port] = watched.bridges[bridge] = want.entries
        return watched
