"""A program that deletes the kernel's conntrack entries of UDP flows to ports of this host.

The kernel translates every packet of a flow as it did the first, and a steady sender never lets its entry expire.
Docker Swarm's routing mesh deletes no entries, so such a sender would stay cut off after an undo.

It is sent to the hosts, whatever release they have, and needs only Python itself. Its arguments are the ports.
"""

import errno
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterator

_NETLINK_NETFILTER = 12
_GET, _DELETE = 0x101, 0x102  # IPCTNL_MSG_CT_*, with subsystem 1
_ERROR, _DONE = 2, 3  # NLMSG_*
_REQUEST, _ACK, _DUMP = 0x1, 0x4, 0x300  # NLM_F_*
# CTA_*: attributes of an entry, of its tuple, and of the tuple's addresses and ports.
_TUPLE_ORIG, _ZONE = 1, 18
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_V4_DST, _PROTO_NUM, _PROTO_DST_PORT = 2, 1, 3
_TYPE_MASK = 0x3FFF
_HEADER, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=HH")
_IPV4 = struct.pack("BBH", socket.AF_INET, 0, 0)


def delete_flows(ports: Collection[int]) -> None:
    """Deletes the entries of the IPv4 UDP flows to these ports on the host's own addresses. Raises OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as netlink:
        entries = map(_attributes, _request(netlink, _GET, _DUMP, b""))
        stale = [entry for entry in entries if _leads_to(entry[_TUPLE_ORIG], ports)]
        for entry in stale:
            list(_request(netlink, _DELETE, _ACK, entry[_TUPLE_ORIG] + entry.get(_ZONE, b"")))


def _leads_to(original: bytes, ports: Collection[int]) -> bool:
    """Returns whether the original tuple of an entry is that of a UDP flow to one of this host's ``ports``."""
    parts = _inner(original)
    transport = _inner(parts[_TUPLE_PROTO])
    if _value(transport[_PROTO_NUM])[0] != socket.IPPROTO_UDP:
        return False
    if int.from_bytes(_value(transport[_PROTO_DST_PORT]), "big") not in ports:
        return False
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        try:
            # A socket can be bound only to an address of the host's own.
            udp.bind((socket.inet_ntoa(_value(_inner(parts[_TUPLE_IP])[_V4_DST])), 0))
        except OSError:
            return False
    return True


def _request(netlink: socket.socket, kind: int, flags: int, attributes: bytes) -> Iterator[bytes]:
    """Sends a request, and yields the attributes of each entry in the answer."""
    body = _IPV4 + attributes
    netlink.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body)
    while True:
        data = netlink.recv(1 << 16)
        while data:
            length, answer_kind, *_ = _HEADER.unpack_from(data)
            if answer_kind in (_ERROR, _DONE):
                code = -struct.unpack_from("=i", data, _HEADER.size)[0]
                # An entry may have expired since it was listed.
                if code not in (0, errno.ENOENT):
                    raise OSError(code, os.strerror(code))
                return
            yield data[_HEADER.size + len(_IPV4) : length]
            data = data[_aligned(length) :]


def _attributes(data: bytes) -> dict[int, bytes]:
    """Returns the netlink attributes in ``data`` by their types, each with its header and its padding."""
    found = {}
    while data:
        length, kind = _ATTRIBUTE.unpack_from(data)
        found[kind & _TYPE_MASK], data = data[: _aligned(length)], data[_aligned(length) :]
    return found


def _inner(attribute: bytes) -> dict[int, bytes]:
    return _attributes(_value(attribute))


def _value(attribute: bytes) -> bytes:
    return attribute[_ATTRIBUTE.size : _ATTRIBUTE.unpack_from(attribute)[0]]


def _aligned(length: int) -> int:
    return (length + 3) & ~3


if __name__ == "__main__":
    try:
        delete_flows({int(port) for port in sys.argv[1:]})
    except OSError as error:
        sys.exit(f"cannot delete the conntrack entries of UDP senders: {error.strerror}")
