"""Configures the kernel's WireGuard through generic netlink. Blocking; raises OSError.

pyroute2's client is not used: it cannot replace a peer's allowed addresses, and takes one peer in a request.
"""

import base64
import ipaddress
import os
import socket
import struct
import sys
from collections.abc import Iterable

from pyswarm.overlay.linux.rtnetlink import Attrs, RouteSocket, addr_bytes, addr_text, attr, parse_attrs, request
from pyswarm.overlay.types.wireguard import DeviceChange, DeviceStatus, Endpoint, PeerStatus, WireguardPeer

_NETLINK_GENERIC, _CONTROL, _GET_FAMILY, _FAMILY_ID, _FAMILY_NAME = 16, 16, 3, 1, 2
_GET_DEVICE, _SET_DEVICE = 0, 1
_IFNAME, _PRIVATE_KEY, _PUBLIC_KEY, _PORT, _PEERS = 2, 3, 4, 6, 8  # WGDEVICE_A_*
_KEY, _FLAGS, _ENDPOINT, _KEEPALIVE, _HANDSHAKE, _RECEIVED, _SENT, _ALLOWED_IPS = (
    1,
    3,
    4,
    5,
    6,
    7,
    8,
    9,
)  # WGPEER_A_*
_REMOVE, _REPLACE_ALLOWED_IPS = 1, 2  # WGPEER_F_*
_FAMILY, _ADDR, _PREFIX_LENGTH = 1, 2, 3  # WGALLOWEDIP_A_*
_NESTED = 0x8000
_HEADER = struct.Struct("=BBxx")  # command, version
_U16, _U32 = struct.Struct("=H"), struct.Struct("=I")


def kernel_has_wireguard() -> bool:
    """Returns whether the kernel supports WireGuard. Asking makes the kernel load its module."""
    try:
        with RouteSocket(_NETLINK_GENERIC) as netlink:
            _family(netlink)
    except OSError:
        return False
    return True


class KernelWireguardDevice:
    """Reads and configures a kernel WireGuard device in the calling thread's network namespace."""

    def __init__(self, name: str) -> None:
        self._name = attr(_IFNAME, name.encode() + b"\0")

    def read(self) -> DeviceStatus:
        """Returns the device's public key and port, and its peers with their handshake times and byte counters."""
        with RouteSocket(_NETLINK_GENERIC) as netlink:
            family = _family(netlink)
            messages = netlink.dump(family, family, _HEADER.pack(_GET_DEVICE, 1) + self._name)
        parts = [_attrs(message[_HEADER.size :]) for message in messages]
        # A peer's allowed addresses may go on in the next message, which repeats only its key.
        peers: dict[bytes, list[Attrs]] = {}
        for part in parts:
            for peer in _items(part.get(_PEERS, b"")):
                peers.setdefault(peer[_KEY], []).append(peer)
        return DeviceStatus(
            base64.b64encode(parts[0].get(_PUBLIC_KEY, b"")).decode(),
            _number(parts[0][_PORT]),
            {base64.b64encode(key).decode(): _status(peer) for key, peer in peers.items()},
        )

    def change(self, change: DeviceChange) -> None:
        """Applies a change of the device's private key, port and peers, with one netlink message for each peer."""
        own = attr(_PRIVATE_KEY, change.private_key) if change.private_key else b""
        own += attr(_PORT, _U16.pack(change.port)) if change.port else b""
        peers = [_key(key) + attr(_FLAGS, _U32.pack(_REMOVE)) for key in change.remove]
        peers += [_key(key) + _peer(peer) for key, peer in change.put.items()]
        bodies = [own, *(_list(_PEERS, [peer]) for peer in peers)]
        with RouteSocket(_NETLINK_GENERIC) as netlink:
            family, header = _family(netlink), _HEADER.pack(_SET_DEVICE, 1) + self._name
            refused = netlink.send([request(family, header + body, put=False) for body in bodies])
        if refused:
            raise OSError(refused[0][1], os.strerror(refused[0][1]))


def _family(netlink: RouteSocket) -> int:
    """Returns the ID of WireGuard's generic netlink family. Raises OSError if the kernel has no WireGuard."""
    found = netlink.ask(_CONTROL, _CONTROL, _HEADER.pack(_GET_FAMILY, 1) + attr(_FAMILY_NAME, b"wireguard\0"))
    return _number(_attrs(found[_HEADER.size :])[_FAMILY_ID])


def _key(key: str) -> bytes:
    return attr(_KEY, base64.b64decode(key))


def _peer(peer: WireguardPeer) -> bytes:
    body = attr(_FLAGS, _U32.pack(_REPLACE_ALLOWED_IPS)) + attr(_KEEPALIVE, _U16.pack(peer.keepalive_s))
    if peer.endpoint is not None:
        body += attr(_ENDPOINT, _sockaddr(*peer.endpoint))
    return body + _list(_ALLOWED_IPS, map(_allowed_ip, peer.allowed_ips))


def _allowed_ip(text: str) -> bytes:
    network = ipaddress.ip_network(text)
    family = attr(_FAMILY, _U16.pack(socket.AF_INET if network.version == 4 else socket.AF_INET6))
    return family + attr(_ADDR, network.network_address.packed) + attr(_PREFIX_LENGTH, bytes([network.prefixlen]))


def _sockaddr(host: str, port: int) -> bytes:
    if ":" in host:
        return _U16.pack(socket.AF_INET6) + struct.pack("!H4x16s4x", port, addr_bytes(host))
    return _U16.pack(socket.AF_INET) + struct.pack("!H4s8x", port, addr_bytes(host))


def _endpoint(sockaddr: bytes) -> Endpoint:
    host = sockaddr[4:8] if _number(sockaddr[:2]) == socket.AF_INET else sockaddr[8:24]
    return addr_text(host), int.from_bytes(sockaddr[2:4], "big")


def _status(parts: list[Attrs]) -> PeerStatus:
    first = parts[0]
    allowed = [ip for part in parts for ip in _items(part.get(_ALLOWED_IPS, b""))]
    peer = WireguardPeer(
        _endpoint(first[_ENDPOINT]) if _ENDPOINT in first else None,
        tuple(f"{addr_text(ip[_ADDR])}/{_number(ip[_PREFIX_LENGTH])}" for ip in allowed),
        _number(first[_KEEPALIVE]),
    )
    return PeerStatus(peer, _number(first[_HANDSHAKE][:8]), _number(first[_RECEIVED]), _number(first[_SENT]))


def _list(kind: int, items: Iterable[bytes]) -> bytes:
    return attr(kind | _NESTED, b"".join(attr(_NESTED, item) for item in items))


def _items(data: bytes) -> list[Attrs]:
    """Parses a netlink list, and returns the attributes of each item. All items have the type 0, so `parse_attrs`
    would keep only the last.
    """
    items, start = [], 0
    while start < len(data):
        length = _U16.unpack_from(data, start)[0]
        items.append(parse_attrs(data, start + 4, start + length))
        start += (length + 3) & ~3
    return items


def _attrs(data: bytes) -> Attrs:
    return parse_attrs(data, 0, len(data))


def _number(data: bytes) -> int:
    return int.from_bytes(data, sys.byteorder)
