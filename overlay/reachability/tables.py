"""Keeps the nftables table of each routed network (one that avoids VXLAN where it can) in line with the network's
containers, and with the hosts that are reachable without VXLAN.
"""

from collections.abc import Collection
from contextlib import suppress

import msgspec

from pyswarm.common.types import Finding
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.reachability.plan import (
    FAMILY,
    ROUTES,
    TABLE_PREFIX,
    RouteProbe,
    Uplink,
    plan_probe,
    routed_table,
    table_name,
)
from pyswarm.overlay.types.network import DesiredNetwork, Underlay


class NetworkRoutes:
    """The state on this host of one routed network, which avoids VXLAN where it can: its nftables table, the UDP
    ``probe`` that tests direct routing, and the hosts that get its packets directly (``direct``). `Reachability`
    reads ``probe`` and replaces ``direct`` from another thread.
    """

    def __init__(self, vni: int) -> None:
        self.table = TableReconciler(table_name(vni), FAMILY)
        adopted = _routed_hosts(vni)
        #: Whether an earlier process left the table, so that containers may be using it.
        self.is_adopted = adopted is not None
        #: The data-path addresses of the hosts to which packets are routed.
        self.direct = adopted or frozenset()
        #: The probe to send. It is None while the table is not loaded, and ``error`` may then say why.
        self.probe: RouteProbe | None = None
        self.error = ""


class RoutedTables:
    """Loads, updates and removes the nftables tables by which this host's routed networks send packets to other
    hosts without VXLAN. Blocking, and for one thread at a time.
    """

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._networks: dict[int, NetworkRoutes] = {}

    def of(self, vni: int) -> NetworkRoutes | None:
        """Returns the state of direct routing (without VXLAN) for the network with this VNI: its nftables table
        and the hosts that it reaches. Returns None if the network has no such state. It may be called from any
        thread.
        """
        return self._networks.get(vni)

    def keep(
        self, want: DesiredNetwork, state: OverlayState | None, underlay: Underlay, *, compare: bool
    ) -> list[Finding]:
        """Brings the nftables table that routes a network's packets without VXLAN to its desired state, and
        returns findings (fault reports) for what was repaired.

        While the network's containers are unknown, the table stays as it is. If it cannot be loaded, it is
        removed, and VXLAN carries the whole network.
        """
        if state is None or want.entries is None:
            return []
        if (routes := self._networks.get(want.network.vni)) is None:
            routes = self._networks[want.network.vni] = NetworkRoutes(want.network.vni)
        try:
            uplink = _uplink(underlay)
            if (bridge_index := index_of(want.bridge)) is None:
                raise OverlayError(f"there is no bridge {want.bridge}")
            table = routed_table(want, want.entries, uplink, bridge_index, state.nodes.values(), routes.direct)
            if compare or routes.probe is None:
                routes.table.keep(table)
            else:
                routes.table.change(table)
        except OverlayError as exc:
            routes.probe, routes.direct, routes.error = None, frozenset(), str(exc)
            with suppress(OverlayError):  # old routes would lead to the wrong hosts
                routes.table.keep(None)
            return []
        own = state.nodes.get(self._node_id)
        routes.probe, routes.error = plan_probe(want, want.entries, uplink, own.mesh_index if own else 0), ""
        return [msgspec.structs.replace(found, network=want.network.name) for found in routes.table.damage]

    def prune(self, keep_vnis: Collection[int]) -> None:
        """Removes the nftables tables for direct routing (without VXLAN) of all networks that are not in
        ``keep_vnis``, including tables that an earlier daemon left. Raises OverlayError.
        """
        self._networks = {vni: routes for vni, routes in self._networks.items() if vni in keep_vnis}
        kept = {table_name(vni) for vni in keep_vnis}
        with Nft() as nft:
            for family, name in nft.tables():
                if family == FAMILY and name.startswith(TABLE_PREFIX) and name not in kept:
                    nft.run(f"delete table {FAMILY} {name}")


def _uplink(underlay: Underlay) -> Uplink:
    if not underlay.index:
        raise OverlayError(f"the data-path address {underlay.addr} is on the loopback interface")
    return Uplink(underlay.name, underlay.index)


def _routed_hosts(vni: int) -> frozenset[str] | None:
    """Returns the addresses of the hosts to which the kernel sends the packets of the network with this VNI
    without VXLAN, read from the network's nftables table. Returns None if there is no such table, or it cannot be
    read.
    """
    with suppress(OverlayError), Nft() as nft:
        if listed := nft.listing("map", FAMILY, table_name(vni), ROUTES):
            pairs = [pair for entry in listed if "map" in entry for pair in entry["map"].get("elem", ())]
            return frozenset(host for _, host in pairs)
    return None
