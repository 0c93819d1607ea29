"""Plans this host's device for DRBD replication, and the rules that keep all other traffic away from it. Pure.

The device is VXLAN with its socket behind WireGuard, like those of encrypted networks. Its address is one of the
host's own, so Linux would accept it on any interface and send from it by any route. Routing rules and an nftables
table each prevent that by themselves, as a reloaded firewall or network manager may remove either.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

import msgspec

from pyswarm.common.drbd.replication_network import REPLICATION_PORTS, REPLICATION_SUBNET, replication_addr
from pyswarm.overlay.etcd.model import MAX_MESH_INDEX, NodeEntry
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.devices import plan_device
from pyswarm.overlay.types.mesh import (
    DelRule,
    MeshDevice,
    MeshDeviceState,
    MeshLink,
    MeshOp,
    MeshRoute,
    MeshRule,
    PutRoute,
    PutRule,
)
from pyswarm.overlay.types.names import REPLICATION_DEVICE, REPLICATION_TABLE, mesh_mac
from pyswarm.overlay.types.network import ALIAS_PREFIX, CreateVxlan, TunnelDevice, Underlay
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

#: The routing protocol number that marks the rules and the route. It differs from the routing mesh's number, as
#: the mesh removes unknown rules and routes with its own.
ROUTE_PROTOCOL: Final = 113
#: The VNI of the device. It is below the VNIs of the routing mesh and of networks.
_VNI: Final = 4094
#: The priorities of the routing rules. They come before the rules of the routing mesh, and usually before those of
#: VPNs.
_LOOKUP_PRIORITY, _BLACKHOLE_PRIORITY = 90, 91
_ROUTE: Final = MeshRoute(4_089_000, "0.0.0.0", device=REPLICATION_DEVICE)  # noqa: S104 - a destination
_DEVICE: Final = f'"{REPLICATION_DEVICE}"'
_PORTS: Final = f"{REPLICATION_PORTS[0]}-{REPLICATION_PORTS[-1]}"


class ReplicationPath(msgspec.Struct, frozen=True):
    """The desired device, routing rules and nftables table through which DRBD replicates on this host. The default
    is empty, as in a swarm without synchronous volumes.
    """

    device: MeshDevice = MeshDevice()
    rules: frozenset[MeshRule] = frozenset()
    table: NftTable | None = None


def desired_path(
    nodes: Mapping[str, NodeEntry], node_id: str, transport: Transport, underlay: Underlay
) -> ReplicationPath:
    """Returns the device, routing rules and nftables table that the host ``node_id`` needs for DRBD replication.
    The result is empty while the host has no mesh index, from which its address is derived.

    The device leads to all hosts that ``transport`` reaches. Only new connections are limited to the two hosts of
    a volume, as a connection that broke with each change of the volume's settings would freeze the volume's
    writes.
    """
    indexes = {node.node_id: node.mesh_index for node in nodes.values() if 1 <= node.mesh_index <= MAX_MESH_INDEX}
    if node_id not in indexes:
        return ReplicationPath()
    addr, mac = replication_addr(indexes[node_id]), mesh_mac(indexes[node_id])
    params, mtu = transport.params(_VNI, underlay), transport.mtu(underlay)
    reached = transport.peers((nodes[peer] for peer in indexes), node_id, underlay.addr)
    device = MeshDevice(
        link=MeshLink(TunnelDevice(REPLICATION_DEVICE, params, mtu, f"{ALIAS_PREFIX}replication", mac), addr),
        fdb={mesh_mac(indexes[peer]): destination for peer, destination in reached.items()},
        neighbours={replication_addr(indexes[peer]): mesh_mac(indexes[peer]) for peer in reached},
    )
    own, others = f"{addr}/32", str(REPLICATION_SUBNET)
    rules = {
        # Forwarded packets never find the route, whatever their source address is translated to.
        MeshRule(_LOOKUP_PRIORITY, "lookup", _ROUTE.table, device="lo", src=own, dst=others),
        MeshRule(_BLACKHOLE_PRIORITY, "blackhole", src=own),
    }
    callers = [
        f"{replication_addr(indexes[replica.peer_id])} . {replica.port}"
        for replica in nodes[node_id].replicates
        if replica.peer_id in indexes
    ]
    return ReplicationPath(device, frozenset(rules), _table(addr, callers))


def _table(addr: str, callers: list[str]) -> NftTable:
    """Returns the nftables table that lets only DRBD's connections and pings reach the replication address
    ``addr``. ``callers`` are the pairs of peer address and port that may open a connection.

    The packets bypass connection tracking, so that no published port with the same number takes them, and a full
    or flushed conntrack table does not stop writes.
    """
    # The host's firewall accepts all that arrives on the device, so it must lead to no other address.
    arrive = (f"ip daddr {addr} goto from_peers", f"iifname {_DEVICE} drop")
    from_peers = (
        f"iifname != {_DEVICE} drop",
        "notrack",
        "icmp type { echo-request, echo-reply } accept",
        "ip saddr . tcp dport @callers accept",
        "tcp flags & (syn | ack) == syn drop",
        f"tcp dport {_PORTS} accept",
        f"tcp sport {_PORTS} accept",
        "drop",
    )
    # Containers may share the host's network. Their sockets have a user; the kernel's, and so DRBD's, do not.
    programs = (f"oifname {_DEVICE} meta l4proto tcp meta skuid >= 0 drop",)
    leave = (f"ip saddr {addr} oifname != {_DEVICE} drop", f"oifname {_DEVICE} ip saddr != {addr} drop")
    return NftTable(
        REPLICATION_TABLE,
        {
            "arrive": NftChain(arrive, "filter hook prerouting priority -310"),
            "from_peers": NftChain(from_peers),
            "send": NftChain((f"ip saddr {addr} notrack",), "filter hook output priority -310"),
            "programs": NftChain(programs, "filter hook output priority -10"),
            "leave": NftChain(leave, "filter hook postrouting priority 110"),
        },
        {"callers": NftSet("set", "type ipv4_addr . inet_service", dict.fromkeys(callers, ""))},
    )


def plan_path(
    want: ReplicationPath,
    device: MeshDeviceState,
    rules: tuple[MeshRule, ...],
    routes: tuple[MeshRoute, ...],
    transport: Transport,
) -> list[MeshOp]:
    """Returns the operations that bring the replication device, its routing rules and its route from the kernel's
    state to ``want``. Rules are added first and removed last, so that the device's address never exists without
    them.
    """
    first, last = plan_device(REPLICATION_DEVICE, want.device, device, transport)
    ops: list[MeshOp] = [PutRule(rule) for rule in sorted(want.rules - set(rules), key=lambda r: r.priority)]
    ops += first
    # The route ends with its device.
    if want.device.link is not None and (_ROUTE not in routes or any(isinstance(op, CreateVxlan) for op in first)):
        ops.append(PutRoute(_ROUTE))
    return [*ops, *last, *(DelRule(rule) for rule in (Counter(rules) - Counter(want.rules)).elements())]
