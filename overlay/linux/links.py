"""Reads network devices from the kernel, and parses the netlink messages without a library.

Every full comparison of the kernel with the desired state reads them. pyroute2 would decode some hundred
attributes of each device, which takes a millisecond, and nearly all are unused.
"""

import socket
import struct
from collections.abc import Iterator

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.rtnetlink import Attrs, RouteSocket
from pyswarm.overlay.types.network import BridgeLink, PortFlags, Underlay, VxlanLink, VxlanParams
from pyswarm.overlay.types.wireguard import TUNNEL_NSID

_IFF_UP, _IFF_LOOPBACK = 0x1, 0x8
_MTU, _MASTER, _ALIAS, _LINK_NETNSID = 4, 10, 20, 37  # IFLA_*
_DATA, _PORT_KIND, _PORT_DATA = 2, 4, 5  # IFLA_INFO_*
_NF_CALL = {"iptables": 36, "ip6tables": 37, "arptables": 38}  # IFLA_BR_NF_CALL_*
_VNI, _LINK, _LOCAL, _LEARNING, _PORT, _LOCAL6, _UDP_CSUM = 1, 3, 4, 7, 15, 17, 18  # IFLA_VXLAN_*
_PORT_FLAGS = {
    "learning": 8,
    "flood": 9,
    "mcast_flood": 27,
    "bcast_flood": 30,
    "neigh_suppress": 32,
}  # IFLA_BRPORT_*
_U32, _BE16 = struct.Struct("=I"), struct.Struct("!H")


def find_underlay(route: RouteSocket, addr: str) -> Underlay:
    """Returns the index, MTU and name of the interface that has this host's data-path address ``addr``. The index
    is 0 for the loopback device. Raises OverlayError if no interface has the address.
    """
    for index, held, _ in route.held_addresses():
        if held == addr:
            flags, attrs = route.link(index)
            # An address on the loopback device is reached through any of several devices, so no index is given.
            name = _text(attrs, rtnetlink.IFLA_IFNAME)
            return Underlay(addr, 0 if flags & _IFF_LOOPBACK else index, _number(attrs, _MTU), name)
    raise OverlayError(f"no network device of this host has the address {addr}")


def vxlan_links(route: RouteSocket) -> dict[str, VxlanLink]:
    """Returns every VXLAN device of this host, by name."""
    return {link.name: link for link in _vxlans(route)}


def tunnel_link(index: int, flags: int, attrs: Attrs, params: VxlanParams) -> VxlanLink:
    """Builds a `VxlanLink` from the netlink attributes of a VXLAN or TAP device, and from its fixed settings
    ``params``.
    """
    info = nested(attrs, rtnetlink.IFLA_LINKINFO)
    port_flags = None
    if info.get(_PORT_KIND) == b"bridge\0":
        port = nested(info, _PORT_DATA)
        port_flags = PortFlags(**{name: any(port.get(kind, b"")) for name, kind in _PORT_FLAGS.items()})
    return VxlanLink(
        name=_text(attrs, rtnetlink.IFLA_IFNAME),
        index=index,
        params=params,
        mtu=_number(attrs, _MTU),
        up=bool(flags & _IFF_UP),
        alias=_text(attrs, _ALIAS),
        master_index=_number(attrs, _MASTER),
        flags=port_flags,
        mac=rtnetlink.mac_text(attrs.get(rtnetlink.IFLA_ADDRESS, b"")),
    )


def bridge_links(route: RouteSocket) -> dict[str, BridgeLink]:
    """Returns every bridge of this host, by name."""
    found = {}
    for index, flags, attrs in route.links("bridge"):
        data = nested(nested(attrs, rtnetlink.IFLA_LINKINFO), _DATA)
        name = _text(attrs, rtnetlink.IFLA_IFNAME)
        nf_call = frozenset(table for table, kind in _NF_CALL.items() if any(data.get(kind, b"")))
        found[name] = BridgeLink(name, index, bool(flags & _IFF_UP), nf_call, _text(attrs, _ALIAS))
    return found


def loose_ports(route: RouteSocket) -> dict[str, str]:
    """Returns the veth pairs that lead to another network namespace, such as a container's, and whose end on this
    host is on no bridge: MAC of the other end -> name of the host's end.

    If the engine has made the pair, the host's end has lost its bridge, as the engine puts it on a bridge before
    the container gets the other end.
    """
    found = {}
    for name, peer, nsid in route.free_veths():
        if mac := route.mac(peer, nsid):
            found[rtnetlink.mac_text(mac)] = name
    return found


def index_of(name: str) -> int | None:
    """Returns the index of a device in the network namespace of the calling thread, or None if there is none of
    that name."""
    try:
        return socket.if_nametoindex(name)
    except OSError:
        return None


def _vxlans(route: RouteSocket) -> Iterator[VxlanLink]:
    for index, flags, attrs in route.links("vxlan"):
        data = nested(nested(attrs, rtnetlink.IFLA_LINKINFO), _DATA)
        local = data.get(_LOCAL) or data.get(_LOCAL6)
        params = VxlanParams(
            vni=_number(data, _VNI),
            local=rtnetlink.addr_text(local) if local else "",
            port=_BE16.unpack(data[_PORT])[0],
            link_index=_number(data, _LINK),
            learning=any(data.get(_LEARNING, b"")),
            udp_csum=any(data.get(_UDP_CSUM, b"")),
            encrypted=_number(attrs, _LINK_NETNSID) == TUNNEL_NSID,
        )
        yield tunnel_link(index, flags, attrs, params)


def nested(attrs: Attrs, kind: int) -> Attrs:
    """Parses the netlink attributes that are nested in the attribute ``kind``. The result is empty if that
    attribute is missing.
    """
    data = attrs.get(kind, b"")
    return rtnetlink.parse_attrs(data, 0, len(data))


def _number(attrs: Attrs, kind: int) -> int:
    """Returns a netlink attribute as a 32-bit integer. Returns 0 if it is missing, which as an index means no
    device.
    """
    return int(_U32.unpack(attrs[kind])[0]) if kind in attrs else 0


def _text(attrs: Attrs, kind: int) -> str:
    return rtnetlink.text(attrs.get(kind, b""))
