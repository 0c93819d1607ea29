"""Decides how hosts behind NAT are reached: directly, or through a manager that relays. Pure.

WireGuard chooses the peer by a packet's destination, and accepts a source address from one peer only. So each
relay has a subnet of its own, in which every host has an address. All paths exist at once, each end chooses one
by itself, and a failover changes only the destination. The subnets exist in the tunnel's namespace alone.
"""

from collections.abc import Collection, Iterable, Mapping

from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.types.wireguard import TUNNEL_SUBNET, relayed_addr

_PREFIX_LENGTH = TUNNEL_SUBNET.prefixlen


def relays_among(nodes: Collection[NodeEntry]) -> list[int]:
    """Returns the mesh indexes of the relays. There are none unless a node is behind NAT."""
    if not any(node.public_addr for node in nodes):
        return []
    return sorted(node.mesh_index for node in nodes if node.relay and node.mesh_index)


def interface_addrs(own: NodeEntry, relays: Iterable[int]) -> list[str]:
    """Returns this host's addresses in the relays' subnets, with the prefix length."""
    return [f"{relayed_addr(relay, own.mesh_index)}/{_PREFIX_LENGTH}" for relay in relays]


def allowed_ips(own: NodeEntry, peer: NodeEntry, relays: Collection[int]) -> list[str]:
    """Returns the relayed addresses that are behind a peer."""
    allowed = []
    if peer.mesh_index in relays:
        allowed.append(f"{relayed_addr(peer.mesh_index, 0)}/{_PREFIX_LENGTH}")
    if own.mesh_index in relays:
        allowed.append(f"{relayed_addr(own.mesh_index, peer.mesh_index)}/32")
    return allowed


def endpoint_addr(own: NodeEntry, peer: NodeEntry) -> str:
    """Returns the address at which a peer is tried first. WireGuard then follows the source of its packets."""
    is_on_same_lan = peer.public_addr == own.public_addr and peer.underlay_addr != own.underlay_addr
    has_own_data_path = bool(peer.advertise_addr)
    return peer.underlay_addr if is_on_same_lan or has_own_data_path else peer.public_addr or peer.underlay_addr


def probed_peers(own: NodeEntry, peers: Iterable[NodeEntry]) -> list[NodeEntry]:
    """Returns the peers that have NAT between them and this host."""
    return [peer for peer in peers if own.public_addr or peer.public_addr]


def choose_relay(current: int | None, round_trips_s: Mapping[int, float]) -> int | None:
    """Returns the relay for a peer that does not answer directly. ``round_trips_s`` has the relays through which
    it answered. A change needs a path that is known to work, and a working relay is kept."""
    if current in round_trips_s or not round_trips_s:
        return current
    return min(round_trips_s, key=round_trips_s.__getitem__)
