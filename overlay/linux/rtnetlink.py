"""A minimal rtnetlink client for objects that come in thousands: FDB and neighbour entries, which are read in
dumps and written in batches.

pyroute2 takes some 300 us for each entry, most of it building and decoding general messages. These messages have
one fixed header and only a few attributes, so they are packed and parsed here directly, about a hundred times
faster. Devices are read here too, as every full comparison with the desired state needs them. Changes of devices
are rare, and mostly go through pyroute2.
"""

import errno
import ipaddress
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from types import TracebackType
from typing import Self

import msgspec

from pyswarm.overlay.errors import OverlayError

NETLINK_NETFILTER = 12  # missing in the socket module
RTM_NEWLINK, RTM_DELLINK, RTM_GETLINK = 16, 17, 18
RTM_NEWADDR, RTM_GETADDR = 20, 22
RTM_NEWNEIGH, RTM_DELNEIGH, RTM_GETNEIGH = 28, 29, 30
AF_BRIDGE = 7
NDA_DST, NDA_LLADDR, NDA_VLAN, NDA_PORT, NDA_VNI, NDA_IFINDEX = 1, 2, 5, 6, 7, 8
NTF_SELF, NTF_MASTER, NTF_STICKY = 0x02, 0x04, 0x40
NUD_INCOMPLETE, NUD_REACHABLE, NUD_NOARP, NUD_PERMANENT = 0x01, 0x02, 0x40, 0x80
RTMGRP_LINK, RTMGRP_NEIGH, RTMGRP_IPV4_IFADDR = 0x1, 0x4, 0x10
IFLA_ADDRESS, IFLA_IFNAME, IFLA_LINKINFO, IFLA_INFO_KIND = 1, 3, 18, 1
_IFLA_EVENT, _FEATURES_CHANGED = 44, struct.pack("=I", 2)
_IFLA_LINK, _IFLA_MASTER, _IFLA_EXT_MASK, _IFLA_LINK_NETNSID, _IFLA_TARGET_NETNSID = 5, 10, 29, 37, 46
#: The flag that leaves out a device's statistics, which are half of what the kernel returns for it.
_WITHOUT_STATISTICS = struct.pack("=I", 8)
_IFF_LOWER_UP = 0x10000
_IFA_ADDRESS, _IFA_LOCAL, _IFA_TARGET_NETNSID = 1, 2, 10

_NLM_F_REQUEST, _NLM_F_ACK, _NLM_F_DUMP, _NLM_F_REPLACE, _NLM_F_CREATE = 0x01, 0x04, 0x300, 0x100, 0x400
_NLM_F_EXCL = 0x200
_NLM_F_DUMP_INTR = 0x10
_NLA_F_NESTED = 0x8000
NLMSG_ERROR, NLMSG_DONE = 2, 3
_SOL_NETLINK, _NETLINK_CAP_ACK, _NETLINK_STRICT_CHK = 270, 10, 12

_HEADER = struct.Struct("=IHHII")
_NDMSG = struct.Struct("=BxxxiHBB")  # family, ifindex, state, flags, type
_IFINFO = struct.Struct("=BxHiII")
_IFADDR = struct.Struct("=BBBBi")  # family, prefix length, flags, scope, ifindex
_ATTR = struct.Struct("=HH")
_ERRNO = struct.Struct("=i")
_FLAGS = struct.Struct("=H")

BATCH = 200
"""Messages in one send. Each may be refused, and the refusals must fit into the socket's buffer."""

_DUMP_ATTEMPTS = 5
_TIMEOUT_S = 10.0

Attrs = dict[int, bytes]


class Veth(msgspec.Struct, frozen=True):
    """One end of a veth pair. ``master`` is the index of its bridge, or 0. ``peer`` is the index of the other end,
    and ``peer_nsid`` the ID of that end's network namespace, or None if it is the same namespace.
    """

    index: int
    name: str
    mac: str
    master: int
    peer: int
    peer_nsid: int | None


def parse_attrs(data: bytes, start: int, end: int) -> Attrs:
    """Parses the netlink attributes in ``data[start:end]``, and returns their values by type. If a type occurs
    twice, the last value wins.
    """
    attrs: Attrs = {}
    while start + 4 <= end:
        length, kind = _ATTR.unpack_from(data, start)
        if length < 4:
            break
        attrs[kind & 0x3FFF] = data[start + 4 : start + length]
        start += (length + 3) & ~3
    return attrs


def _first_attr(data: bytes, start: int, end: int, wanted: int) -> bytes | None:
    """Returns the value of the first netlink attribute of type ``wanted``, or None if there is none. It does not
    parse the later attributes.
    """
    while start + 4 <= end:
        length, kind = _ATTR.unpack_from(data, start)
        if kind == wanted:
            return data[start + 4 : start + length]
        if length < 4:
            break
        start += (length + 3) & ~3
    return None


def messages(data: bytes) -> Iterator[tuple[int, int, int, int, int]]:
    """Yields (type, flags, sequence, start of body, end of body) of each message in one datagram."""
    at = 0
    while at + 16 <= len(data):
        length, kind, flags, seq, _ = _HEADER.unpack_from(data, at)
        if length < 16:
            return
        yield kind, flags, seq, at + 16, at + length
        at += (length + 3) & ~3


def neighbour(data: bytes, start: int, end: int) -> tuple[int, int, int, int, Attrs]:
    """Returns (family, ifindex, state, flags, attributes) of a neighbour or FDB message."""
    family, index, state, flags, _ = _NDMSG.unpack_from(data, start)
    return family, index, state, flags, parse_attrs(data, start + 12, end)


def link(data: bytes, start: int, end: int) -> tuple[int, int, str]:
    """Returns (family, ifindex, name) of a link message."""
    family, _, index, _, _ = _IFINFO.unpack_from(data, start)
    return family, index, text(_first_attr(data, start + _IFINFO.size, end, IFLA_IFNAME) or b"")


def port_state(data: bytes, start: int, end: int) -> tuple[int, bool]:
    """Parses a link message, and returns the index of the device's bridge (0 if it has none) and whether the
    device has a carrier.
    """
    master = _first_attr(data, start + _IFINFO.size, end, _IFLA_MASTER) or b""
    return int.from_bytes(master, sys.byteorder), bool(_IFINFO.unpack_from(data, start)[3] & _IFF_LOWER_UP)


def is_about_features(data: bytes, start: int, end: int) -> bool:
    """Returns whether a link message only reports a change of the device's offload features."""
    return _first_attr(data, start + _IFINFO.size, end, _IFLA_EVENT) == _FEATURES_CHANGED


def _kind(attrs: Attrs) -> str:
    """Returns a device's kind, such as ``bridge`` or ``veth``, from its attributes."""
    info = attrs.get(IFLA_LINKINFO, b"")
    return text(parse_attrs(info, 0, len(info)).get(IFLA_INFO_KIND, b""))


def _device(data: bytes) -> tuple[int, int, Attrs]:
    """Returns (index, flags, attributes) from the body of a link message."""
    _, _, index, flags, _ = _IFINFO.unpack_from(data)
    return index, flags, parse_attrs(data, _IFINFO.size, len(data))


def _veth(index: int, attrs: Attrs) -> Veth:
    master, peer, nsid = (
        int.from_bytes(attrs.get(kind, b""), sys.byteorder, signed=True)
        for kind in (_IFLA_MASTER, _IFLA_LINK, _IFLA_LINK_NETNSID)
    )
    name, mac = text(attrs[IFLA_IFNAME]), mac_text(attrs[IFLA_ADDRESS])
    return Veth(index, name, mac, master, peer, nsid if _IFLA_LINK_NETNSID in attrs else None)


def _target(kind: int, nsid: int | None) -> bytes:
    """Returns the netlink attribute that directs a request to the network namespace ``nsid``. Returns no bytes for
    None, which means the socket's own namespace.
    """
    return b"" if nsid is None else attr(kind, struct.pack("=i", nsid))


def local_address(data: bytes, start: int, end: int) -> str:
    """Returns the IPv4 address of an address message; empty for another family."""
    local = parse_attrs(data, start + _IFADDR.size, end).get(_IFA_LOCAL, b"")
    return addr_text(local) if len(local) == 4 else ""


def text(value: bytes) -> str:
    """Decodes a zero-terminated string from a netlink attribute. Bytes that are not UTF-8 are written as
    escapes, so that different names stay different.
    """
    return value.rstrip(b"\0").decode(errors="backslashreplace")


def mac_text(value: bytes) -> str:
    """Formats the bytes of a MAC address as text, such as ``02:42:0a:00:00:01``."""
    return value.hex(":")


def addr_text(value: bytes) -> str:
    """Returns an address of 4 or 16 bytes as text."""
    # Not inet_ntop and inet_pton: PySyncObj replaces them with others that work on Windows only.
    return socket.inet_ntoa(value) if len(value) == 4 else str(ipaddress.IPv6Address(value))


def addr_bytes(addr: str) -> bytes:
    """Returns an IPv4 or IPv6 address as 4 or 16 bytes."""
    return ipaddress.IPv6Address(addr).packed if ":" in addr else socket.inet_aton(addr)


def attr(kind: int, value: bytes) -> bytes:
    """Encodes one netlink attribute, padded to a multiple of four bytes."""
    return _ATTR.pack(4 + len(value), kind) + value + bytes(-len(value) % 4)


def entry_message(
    *, put: bool, family: int, index: int, state: int, flags: int, dst: bytes = b"", lladdr: bytes = b""
) -> bytes:
    """Returns the netlink request that creates or replaces (``put``) an FDB or neighbour entry, or else removes
    it. `RouteSocket.send` fills in the sequence number.
    """
    body = _NDMSG.pack(family, index, state, flags, 0)
    if dst:
        body += attr(NDA_DST, dst)
    if lladdr:
        body += attr(NDA_LLADDR, lladdr)
    return request(RTM_NEWNEIGH if put else RTM_DELNEIGH, body, put=put)


def link_message(index: int, attrs: bytes) -> bytes:
    """Returns a request to change these attributes of a device."""
    return request(RTM_NEWLINK, _IFINFO.pack(socket.AF_UNSPEC, 0, index, 0, 0) + attrs, put=False)


def request(kind: int, body: bytes, *, put: bool, exclusive: bool = False) -> bytes:
    """Returns a netlink request of type ``kind`` for `RouteSocket.send`, which fills in the sequence number.

    With ``put``, the request has the flags to create an object, and to replace an existing object unless
    ``exclusive`` is set. Without ``put`` it has none of these flags, as for a removal or a change.
    """
    put_mode = _NLM_F_CREATE | (_NLM_F_EXCL if exclusive else _NLM_F_REPLACE)
    mode = _NLM_F_REQUEST | _NLM_F_ACK | (put_mode if put else 0)
    return _HEADER.pack(16 + len(body), kind, mode, 0, 0) + body


def message(kind: int, flags: int, seq: int, body: bytes) -> bytes:
    """Returns a netlink message with this type, flags, sequence number and body."""
    return _HEADER.pack(_HEADER.size + len(body), kind, flags, seq, 0) + body


def _query(kind: int, seq: int, body: bytes, *, dump: bool = False) -> bytes:
    """Returns a netlink request that asks for a dump if ``dump`` is set, and otherwise for an acknowledgement."""
    flags = _NLM_F_REQUEST | (_NLM_F_DUMP if dump else _NLM_F_ACK)
    return _HEADER.pack(16 + len(body), kind, flags, seq, 0) + body


def check(data: bytes, start: int, end: int) -> None:
    """Raises OSError if the body of an NLMSG_ERROR or NLMSG_DONE message, ``data[start:end]``, has an error code
    other than 0.
    """
    code = -_ERRNO.unpack_from(data, start)[0] if end - start >= 4 else 0
    if code:
        raise OSError(code, os.strerror(code))


class RouteSocket:
    """A blocking netlink socket for one thread, which reads devices, addresses, and FDB and neighbour entries, and
    sends requests in batches. Its protocol is rtnetlink by default. Without a ``port_id``, the kernel chooses the
    port ID.
    """

    def __init__(self, family: int = socket.NETLINK_ROUTE, port_id: int = 0) -> None:
        self._seq = 0
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, family)
        try:
            self._socket.bind((port_id, 0))
            self._socket.settimeout(_TIMEOUT_S)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_CAP_ACK, 1)
            # Makes the kernel filter dumps by device instead of sending every entry of the host.
            self._socket.setsockopt(_SOL_NETLINK, _NETLINK_STRICT_CHK, 1)
        except OSError:
            self._socket.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        self._socket.close()

    def fdb(self, index: int) -> list[tuple[int, int, Attrs]]:
        """Returns (state, flags, attributes) of every FDB entry of a device: its own, and its bridge's for that
        port."""
        return self._entries(_NDMSG.pack(AF_BRIDGE, index, 0, 0, 0), index)

    def neighbours(self, index: int) -> list[tuple[int, int, Attrs]]:
        """Returns (state, flags, attributes) of every IPv4 neighbour on a device."""
        body = _NDMSG.pack(socket.AF_INET, 0, 0, 0, 0) + attr(NDA_IFINDEX, struct.pack("=i", index))
        return self._entries(body, index)

    def links(self, kind: str) -> Iterator[tuple[int, int, Attrs]]:
        """Yields (index, flags, attributes) of each device of one kind (``bridge``, ``vxlan``)."""
        return self._of_kind(kind, self._links(kind))

    def veths(self, nsid: int | None = None) -> Iterator[Veth]:
        """Yields the veth devices of the socket's network namespace, or of the namespace with the ID ``nsid``."""
        return (_veth(index, attrs) for index, _, attrs in self._of_kind("veth", self._links("veth", nsid)))

    def veth(self, index: int) -> Veth | None:
        """Returns the veth with this index; None if there is none."""
        try:
            _, attrs = self.link(index)
        except OSError as exc:
            if exc.errno in (errno.ENODEV, errno.EINVAL):
                return None
            raise
        return _veth(index, attrs) if _kind(attrs) == "veth" else None

    def _links(self, kind: str, nsid: int | None = None) -> list[bytes]:
        """Returns the raw link messages of the devices of one kind. The kernel may include devices of other
        kinds.
        """
        info = attr(IFLA_INFO_KIND, kind.encode() + b"\0")
        body = _IFINFO.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + attr(IFLA_LINKINFO | _NLA_F_NESTED, info)
        body += _target(_IFLA_TARGET_NETNSID, nsid)
        return self.dump(RTM_GETLINK, RTM_NEWLINK, body + attr(_IFLA_EXT_MASK, _WITHOUT_STATISTICS))

    @staticmethod
    def _of_kind(kind: str, links: Iterable[bytes]) -> Iterator[tuple[int, int, Attrs]]:
        """Parses link messages, and yields (index, flags, attributes) of the devices of this kind. The request has
        a filter too, but a kernel that has never had a device of this kind ignores it.
        """
        return (device for device in map(_device, links) if _kind(device[2]) == kind)

    def link(self, index: int) -> tuple[int, Attrs]:
        """Returns (flags, attributes) of a device. Raises OSError when there is none."""
        data = self.ask(RTM_GETLINK, RTM_NEWLINK, _IFINFO.pack(socket.AF_UNSPEC, 0, index, 0, 0))
        _, flags, attrs = _device(data)
        return flags, attrs

    def free_veths(self) -> Iterator[tuple[str, int, bytes]]:
        """Yields each veth device that is on no bridge and whose peer is in another network namespace, as (name,
        index of the peer, ID of the peer's namespace).
        """
        # Nearly all are ports of a bridge, so these are sorted out first.
        free = [
            data
            for data in self._links("veth")
            if _first_attr(data, _IFINFO.size, len(data), _IFLA_MASTER) is None
        ]
        for _, _, attrs in self._of_kind("veth", free):
            if _IFLA_LINK_NETNSID in attrs and _IFLA_LINK in attrs:
                peer = int.from_bytes(attrs[_IFLA_LINK], sys.byteorder)
                yield text(attrs[IFLA_IFNAME]), peer, attrs[_IFLA_LINK_NETNSID]

    def mac(self, index: int, nsid: bytes = b"") -> bytes:
        """Returns the MAC of a device in the socket's network namespace, or in the namespace with the ID ``nsid``.
        The result is empty if the device is gone.
        """
        where = attr(_IFLA_TARGET_NETNSID, nsid) if nsid else b""
        try:
            data = self.ask(RTM_GETLINK, RTM_NEWLINK, _IFINFO.pack(socket.AF_UNSPEC, 0, index, 0, 0) + where)
        except OSError as exc:
            if exc.errno in (errno.ENODEV, errno.EINVAL):
                return b""
            raise
        return parse_attrs(data, _IFINFO.size, len(data)).get(IFLA_ADDRESS, b"")

    def addresses(self) -> set[str]:
        """Returns every IPv4 address of the namespace."""
        return {addr for _, addr, _ in self.held_addresses(socket.AF_INET)}

    def held_addresses(
        self, family: int = socket.AF_UNSPEC, nsid: int | None = None
    ) -> Iterator[tuple[int, str, int]]:
        """Yields (index of the device, address, prefix length) of every IP address of ``family`` (IPv4 and IPv6 by
        default) in the socket's network namespace, or in the namespace with the ID ``nsid``.
        """
        body = _IFADDR.pack(family, 0, 0, 0, 0) + _target(_IFA_TARGET_NETNSID, nsid)
        for data in self.dump(RTM_GETADDR, RTM_NEWADDR, body):
            _, prefix_length, _, _, index = _IFADDR.unpack_from(data)
            attrs = parse_attrs(data, _IFADDR.size, len(data))
            # On a point-to-point link, the other attribute is the address of the far end.
            if held := attrs.get(_IFA_LOCAL) or attrs.get(_IFA_ADDRESS):
                yield index, addr_text(held), prefix_length

    def drop_packets_awaiting_arp(self, addrs: Collection[str]) -> None:
        """Makes the kernel drop the packets that are queued until ARP resolves one of ``addrs``. TCP does not
        retransmit a packet while it is queued, and the connection would fail when ARP gives up.
        """
        found = self.dump(RTM_GETNEIGH, RTM_NEWNEIGH, _NDMSG.pack(socket.AF_INET, 0, 0, 0, 0))
        seen = (neighbour(data, 0, len(data)) for data in found)
        waiting = [
            (index, attrs[NDA_DST])
            for _, index, state, _, attrs in seen
            if state == NUD_INCOMPLETE and addr_text(attrs[NDA_DST]) in addrs
        ]
        if not waiting:
            return
        requests = []
        for index, dst in waiting:
            # The device's own MAC is given as the neighbour's. A bridge then drops the packets, as it does not
            # send them out of the port they came from.
            about = partial(entry_message, family=socket.AF_INET, index=index, flags=0, dst=dst)
            requests.append(about(put=True, state=NUD_REACHABLE, lladdr=self.mac(index)))
            requests.append(about(put=False, state=0))
        self.send(requests)

    def _entries(self, body: bytes, index: int) -> list[tuple[int, int, Attrs]]:
        found = []
        for data in self.dump(RTM_GETNEIGH, RTM_NEWNEIGH, body):
            _, at, state, flags, attrs = neighbour(data, 0, len(data))
            if at == index:
                found.append((state, flags, attrs))
        return found

    def ask(self, request: int, reply: int, body: bytes) -> bytes:
        """Sends a request, and returns the body of the kernel's one answer of type ``reply``, or no bytes if there
        is none. Raises OSError if the kernel refuses.
        """
        self._seq += 1
        self._socket.send(_query(request, self._seq, body))
        found = b""
        while True:
            data = self._socket.recv(1 << 16)
            for kind, _, seq, start, end in messages(data):
                if seq != self._seq:
                    continue
                if kind == reply:
                    found = data[start:end]
                elif kind == NLMSG_ERROR:
                    check(data, start, end)
                    return found

    def dump(self, request: int, reply: int, body: bytes) -> list[bytes]:
        """Sends a dump request, and returns the bodies of all answers of type ``reply``. It retries if the table
        changed during the dump, and raises OverlayError if that keeps happening.
        """
        for _ in range(_DUMP_ATTEMPTS):
            found = self._dump_once(request, reply, body)
            if found is not None:
                return found
        raise OverlayError("the kernel's tables change faster than they can be read")

    def _dump_once(self, request: int, reply: int, body: bytes) -> list[bytes] | None:
        """Sends one dump request, and returns the bodies of the answers, or None if the table changed during the
        dump.
        """
        self._seq += 1
        self._socket.send(_query(request, self._seq, body, dump=True))
        found: list[bytes] = []
        interrupted = False
        while True:
            data = self._socket.recv(1 << 18)
            for kind, msg_flags, seq, start, end in messages(data):
                if seq != self._seq:
                    continue
                interrupted |= bool(msg_flags & _NLM_F_DUMP_INTR)
                if kind == reply:
                    found.append(data[start:end])
                elif kind in (NLMSG_DONE, NLMSG_ERROR):
                    check(data, start, end)
                    return None if interrupted else found

    def send(self, requests: Sequence[bytes]) -> list[tuple[int, int]]:
        """Sends the requests to the kernel in order, and returns (position, errno) of each request that it
        refused.

        After a refused request, the later requests are still carried out.
        """
        refused: list[tuple[int, int]] = []
        for first in range(0, len(requests), BATCH):
            refused += self._send_batch(first, requests[first : first + BATCH])
        return refused

    def _send_batch(self, first: int, batch: Sequence[bytes]) -> list[tuple[int, int]]:
        packet = bytearray()
        base = self._seq + 1
        for request in batch:
            self._seq += 1
            at = len(packet)
            packet += request
            # The kernel works in order, and always reports refusals, so one acknowledgement is enough.
            flags = _FLAGS.unpack_from(packet, at + 6)[0] & ~_NLM_F_ACK
            _FLAGS.pack_into(packet, at + 6, flags | (_NLM_F_ACK if self._seq == base + len(batch) - 1 else 0))
            struct.pack_into("=I", packet, at + 8, self._seq)
        self._socket.send(packet)
        refused: list[tuple[int, int]] = []
        answered = base - 1
        while answered != self._seq:
            data = self._socket.recv(1 << 18)
            for kind, _, seq, start, _ in messages(data):
                if kind == NLMSG_ERROR and base <= seq <= self._seq:
                    answered = seq
                    code = -_ERRNO.unpack_from(data, start)[0]
                    if code:
                        refused.append((first + seq - base, code))
        return refused


GONE = frozenset({errno.ENOENT, errno.ENODEV, errno.ESRCH, errno.EADDRNOTAVAIL})
"""The kernel's error codes for removing something that does not exist."""
