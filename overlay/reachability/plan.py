"""Plans the nftables table that routes one network's packets between hosts without VXLAN, and the probe that this
table answers. Pure.

The table forwards from device to device: from the bridge's VXLAN port to the data-path interface, and from there
to the bridge. So the host's routing, connection tracking and firewall never see these packets, and the overlay's
own firewall (the guard) needs no exception. Containers keep the same neighbours whichever way a packet takes. A
packet that the table does not take, as when it was flushed, is sent by VXLAN.
"""

import ipaddress
import struct
from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from pyswarm.overlay.etcd.model import MAX_MESH_INDEX, NodeEntry
from pyswarm.overlay.types.addresses import is_ipv4
from pyswarm.overlay.types.network import DesiredNetwork, Entries
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

FAMILY: Final = "netdev"
TABLE_PREFIX: Final = "pyswarm_routed_"
#: The map from the address of a container to that of its host.
ROUTES: Final = "routes"
#: Matches only frames without a VLAN tag. Forwarding keeps a tag, with which a container would reach other
#: segments of the hosts' network. An arriving frame with a tag belongs to another interface.
_UNTAGGED = "ether type ip"
#: The TTL of a probe. Forwarding lowers it, which tells an answer from a probe.
_PROBE_TTL = 64
#: A probe's source port is this plus the sender's number in the mesh.
_FIRST_PROBE_PORT = 49152
_HEADERS = struct.Struct("!BBHHHBBH4s4sHHHH")
HEADERS_BYTES: Final = _HEADERS.size
_IP_HEADER_BYTES, _V4_WITHOUT_OPTIONS, _DONT_FRAGMENT, _UDP = 20, 0x45, 0x4000, 17


class Uplink(msgspec.Struct, frozen=True):
    """The name and index of the interface that has this host's data-path address."""

    name: str
    index: int


class RouteProbe(msgspec.Struct, frozen=True):
    """Describes the UDP packet that tests which of ``hosts`` (data-path addresses) can exchange a network's
    packets with this host without encapsulation.

    Its source and destination are both addresses of the network, since switches and clouds filter by either. The
    other host's kernel sends the packet back with the same addresses and size, so an answer proves both
    directions, and the MTU.
    """

    device: str
    source: str
    destination: str
    source_port: int
    port: int
    size_bytes: int
    hosts: frozenset[str]

    def packet(self, token: bytes) -> bytes:
        """Returns the probe as an IPv4 packet with UDP, whose payload begins with ``token``, the bytes by which
        its answer is recognized. The kernel fills in the IP checksum.
        """
        addrs = (ipaddress.ip_address(addr).packed for addr in (self.source, self.destination))
        ip = (_V4_WITHOUT_OPTIONS, 0, self.size_bytes, 0, _DONT_FRAGMENT, _PROBE_TTL, _UDP, 0, *addrs)
        udp = (self.source_port, self.port, self.size_bytes - _IP_HEADER_BYTES, 0)
        return (_HEADERS.pack(*ip, *udp) + token).ljust(self.size_bytes, b"\0")


def table_name(vni: int) -> str:
    """Returns the name of the nftables table that routes the packets of the network with this VNI between hosts
    without VXLAN.
    """
    return f"{TABLE_PREFIX}{vni}"


def plan_probe(want: DesiredNetwork, entries: Entries, uplink: Uplink, mesh_index: int) -> RouteProbe:
    """Returns the description of the UDP packet that tests whether each other host with containers on the network
    can be reached without VXLAN. ``mesh_index``, this host's number in the routing mesh, determines the source
    port, by which the other host knows where to answer.
    """
    subnet, gateway = ipaddress.ip_network(want.network.subnet, strict=False), want.network.gateway
    source = next(str(addr) for addr in (subnet[-2], subnet[1]) if str(addr) != gateway)
    hosts = frozenset(host for host in entries.fdb.values() if is_ipv4(host))
    return RouteProbe(
        uplink.name, source, gateway, _FIRST_PROBE_PORT + mesh_index, want.vxlan.port, want.mtu, hosts
    )


def routed_table(
    want: DesiredNetwork,
    entries: Entries,
    uplink: Uplink,
    bridge_index: int,
    nodes: Iterable[NodeEntry],
    direct: Collection[str],
) -> NftTable:
    """Returns the nftables table of a routed network. It sends packets for containers on the hosts ``direct``
    without VXLAN, delivers such packets from other hosts to the bridge, and answers their probes.
    """
    subnet, gateway = ipaddress.ip_network(want.network.subnet, strict=False), want.network.gateway
    hosts = {addr: entries.fdb.get(mac, "") for addr, mac in entries.neighbours.items()}
    askers = {
        str(_FIRST_PROBE_PORT + node.mesh_index): node.underlay_addr
        for node in nodes
        if 1 <= node.mesh_index <= MAX_MESH_INDEX and is_ipv4(node.underlay_addr)
    }
    out = _to_device(uplink.index)
    # Each of the two hosts lowers the TTL. So VXLAN keeps packets with a small one, and those with 255, by which
    # protocols such as BFD recognize a neighbour.
    own = f"ip saddr {subnet} ip saddr != {gateway} ip ttl 3-254"
    leave = f"{_UNTAGGED} {own} fwd ip to ip daddr map @{ROUTES} {out}"
    arrive = f"{_UNTAGGED} ip daddr {subnet} ip saddr {subnet} meta pkttype host goto deliver"
    probe = f"ip daddr {gateway} ip ttl {_PROBE_TTL} udp dport {want.vxlan.port}"
    deliver = (
        f"{probe} fwd ip to udp sport map @askers {out}",
        # The gateway's address is this host's own.
        f"ip daddr {gateway} drop",
        f"ip saddr {gateway} drop",
        f"fwd ip to ip daddr {_to_device(bridge_index)}",
    )
    return NftTable(
        table_name(want.network.vni),
        {
            "leave": NftChain((leave,), f'filter hook egress device "{want.device}" priority 0'),
            # A chain cannot move to another device, so another interface gets another chain.
            f"arrive_{uplink.index}": NftChain(
                (arrive,), f'filter hook ingress device "{uplink.name}" priority 0'
            ),
            "deliver": NftChain(deliver),
        },
        {
            ROUTES: NftSet("map", "type ipv4_addr : ipv4_addr", {a: h for a, h in hosts.items() if h in direct}),
            "askers": NftSet("map", "type inet_service : ipv4_addr", askers),
        },
        FAMILY,
    )


def _to_device(index: int) -> str:
    """Returns the ``device`` clause of an nft ``fwd`` statement for this interface index.

    The index is written as a ``numgen`` expression with a constant result. nft would list a plain index as the
    device's name, and refuse to load a saved ruleset while there is no such device.
    """
    return f"device numgen random mod 1 offset {index}"
