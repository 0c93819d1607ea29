"""Reconciles this host's network path for DRBD replication: reads the kernel, plans, and applies the changes.
Blocking.
"""

from collections.abc import Mapping

from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.links import index_of, vxlan_links
from pyswarm.overlay.linux.mesh_netlink import MeshNetlink
from pyswarm.overlay.linux.routing import change_routing, our_routes, our_rules
from pyswarm.overlay.linux.settings import disable_ipv6
from pyswarm.overlay.linux.table_reconciler import TableReconciler
from pyswarm.overlay.replication.plan import ROUTE_PROTOCOL, ReplicationPath, desired_path, plan_path
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.types.mesh import RoutingOp
from pyswarm.overlay.types.names import REPLICATION_DEVICE, REPLICATION_TABLE


class _Kernel(MeshNetlink):
    """Extends the routing mesh's netlink client to reconcile the replication device, with its routing rules and
    its route.
    """

    def reconcile(self, want: ReplicationPath, transport: Transport) -> None:
        """Reads the replication device and its routing from the kernel, and applies the operations that lead to
        ``want``.
        """
        device = self.read_device(vxlan_links(self._route).get(REPLICATION_DEVICE))
        rules = our_rules(self._route, ROUTE_PROTOCOL)
        routes = our_routes(self._route, self.indexes(), ROUTE_PROTOCOL)
        for op in plan_path(want, device, rules, routes, transport):
            if isinstance(op, RoutingOp):
                change_routing(self._route, [op], self.indexes(), ROUTE_PROTOCOL)
            else:
                self.apply([op])

    def indexes(self) -> dict[str, int]:
        return {REPLICATION_DEVICE: index} if (index := index_of(REPLICATION_DEVICE)) else {}


class PathReconciler:
    """Creates, repairs and removes the device, routing rules and nftables table through which DRBD replicates.
    Blocking, and for one thread at a time. Raises OverlayError.
    """

    def __init__(self) -> None:
        self._table = TableReconciler(REPLICATION_TABLE)

    def run(self, nodes: Mapping[str, NodeEntry], node_id: str, transport: Transport, underlay_addr: str) -> None:
        """Brings the replication device, its routing and its nftables table to the desired state. The table is
        loaded first, as it protects the device's address.
        """
        with netlink(_Kernel) as kernel:
            want = desired_path(nodes, node_id, transport, kernel.underlay(underlay_addr))
            self._table.keep(want.table)
            kernel.reconcile(want, transport)
        disable_ipv6(REPLICATION_DEVICE)  # the table guards only IPv4

    def remove(self) -> None:
        """Removes the replication device, its routing and its nftables table, even if an earlier daemon made
        them.
        """
        with netlink(_Kernel) as kernel:
            kernel.reconcile(ReplicationPath(), Encrypted())
        self._table.keep(None)
