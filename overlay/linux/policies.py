"""Reads and changes, over raw netlink, the XFRM policies that keep packets of tasks on encrypted networks from
being forwarded unencrypted, and those that close restricted ports in mode ``host``. The policies block packets
that lack the firewall marks which pyswarm's nftables tables set.

The policies still apply when all firewall rules are flushed. A routing rule would too, but the reverse path filter
consults routing rules for packets in the other direction, without their mark, and would drop those packets. No
IPsec is involved. pyswarm's policies are recognized by their priority and mark.
"""

import errno
import ipaddress
import os
import socket
import struct
from collections.abc import Collection, Sequence

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.types.mesh import BlockPolicy, DelPolicy, PortPolicy, PutPolicy
from pyswarm.overlay.types.names import ENTRY_MARK, MARK_MASK, ORIGIN_MARK

_NEW_POLICY, _DEL_POLICY, _GET_POLICY, _UPDATE_POLICY = 0x13, 0x14, 0x15, 0x19
_XFRMA_MARK = 21
_INPUT, _FORWARD, _BLOCK, _PRIORITY = 0, 2, 1, 112
_UNMARKED = struct.pack("=II", 0, ENTRY_MARK | ORIGIN_MARK)  # value, mask
_SELECTOR = struct.Struct("=16s16s8xHBB12x")  # destination, source, family, their prefix lengths
_WITHOUT_ANY_MARK = struct.pack("=II", 0, MARK_MASK)
#: Destination, its port and that port's mask in network order, family, the destination's prefix length, protocol.
_PORT_SELECTOR = struct.Struct("=16s16x2s2s4xHBxB11x")
_PORT_COUNT = 0x10000
_PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP, "sctp": socket.IPPROTO_SCTP}
_INFO = struct.Struct("=56s32s64xI4xBB6x")  # selector, limits, priority, direction, action
_ID = struct.Struct("=56s4xB3x")  # selector, direction
_NO_LIMITS = b"\xff" * 32


def our_policies() -> frozenset[BlockPolicy]:
    """Returns the blocking XFRM policies that pyswarm has installed in the kernel. Raises OSError."""
    with rtnetlink.RouteSocket(socket.NETLINK_XFRM) as sock:
        listed = sock.dump(_GET_POLICY, _NEW_POLICY, b"")
    found = set()
    for data in listed:
        selector, _, *kind = _INFO.unpack_from(data)
        mark = rtnetlink.parse_attrs(data, _INFO.size, len(data)).get(_XFRMA_MARK)
        if kind == [_PRIORITY, _FORWARD, _BLOCK] and mark == _UNMARKED:
            dst, src, family, dst_bits, src_bits = _SELECTOR.unpack(selector)
            addr = (src if src_bits else dst)[: 4 if family == socket.AF_INET else 16]
            found.add(BlockPolicy(f"{rtnetlink.addr_text(addr)}/{src_bits or dst_bits}", bool(src_bits)))
    return frozenset(found)


def change_policies(ops: Sequence[PutPolicy | DelPolicy]) -> None:
    """Adds and deletes XFRM policies in the kernel, as ``ops`` say. Deleting a policy that is already gone is no
    error. Raises OverlayError or OSError.
    """
    with rtnetlink.RouteSocket(socket.NETLINK_XFRM) as sock:
        refused = sock.send([_message(op) for op in ops])
    for at, code in refused:
        if isinstance(ops[at], PutPolicy) or code not in rtnetlink.GONE:
            raise OverlayError(f"cannot change the XFRM policy for {ops[at].policy.subnet}: {os.strerror(code)}")


def _message(op: PutPolicy | DelPolicy) -> bytes:
    subnet = ipaddress.ip_network(op.policy.subnet)
    family = socket.AF_INET if subnet.version == 4 else socket.AF_INET6
    addr, bits = subnet.network_address.packed, subnet.prefixlen
    if op.policy.outbound:
        selector = _SELECTOR.pack(b"", addr, family, 0, bits)
    else:
        selector = _SELECTOR.pack(addr, b"", family, bits, 0)
    return _request(selector, _FORWARD, _UNMARKED, put=isinstance(op, PutPolicy))


def _request(selector: bytes, direction: int, marks: bytes, *, put: bool) -> bytes:
    mark = rtnetlink.attr(_XFRMA_MARK, marks)
    if not put:
        return rtnetlink.request(_DEL_POLICY, _ID.pack(selector, direction) + mark, put=False)
    info = _INFO.pack(selector, _NO_LIMITS, _PRIORITY, direction, _BLOCK)
    return rtnetlink.request(_UPDATE_POLICY, info + mark, put=True)


def port_policies() -> frozenset[PortPolicy] | None:
    """Returns pyswarm's XFRM policies that block ports, or None if the kernel has no XFRM. Raises OverlayError."""
    try:
        with rtnetlink.RouteSocket(socket.NETLINK_XFRM) as sock:
            listed = sock.dump(_GET_POLICY, _NEW_POLICY, b"")
    except OSError as exc:
        if exc.errno == errno.EPROTONOSUPPORT:
            return None
        raise OverlayError(f"cannot read the XFRM policies: {exc}") from exc
    protocols = {int(number): name for name, number in _PROTOCOLS.items()}
    found = set()
    for data in listed:
        selector, _, priority, direction, action = _INFO.unpack_from(data)
        mark = rtnetlink.parse_attrs(data, _INFO.size, len(data)).get(_XFRMA_MARK)
        dst, port, port_mask, family, bits, protocol = _PORT_SELECTOR.unpack(selector)
        if (priority, action, mark) == (_PRIORITY, _BLOCK, _WITHOUT_ANY_MARK) and protocol in protocols:
            subnet = f"{ipaddress.ip_address(dst[: 4 if family == socket.AF_INET else 16])}/{bits}"
            first = int.from_bytes(port)
            ports = range(first, first + _PORT_COUNT - int.from_bytes(port_mask))
            found.add(PortPolicy(protocols[protocol], ports, subnet, direction == _FORWARD))
    return frozenset(found)


def change_port_policies(*, put: Collection[PortPolicy] = (), delete: Collection[PortPolicy] = ()) -> None:
    """Adds and deletes XFRM policies that block ports. Raises OverlayError."""
    changes = [*((policy, True) for policy in put), *((policy, False) for policy in delete)]
    if not changes:
        return
    try:
        with rtnetlink.RouteSocket(socket.NETLINK_XFRM) as sock:
            refused = sock.send([_port_message(policy, put=is_put) for policy, is_put in changes])
    except OSError as exc:
        raise OverlayError(f"cannot change the XFRM policies: {exc}") from exc
    for at, code in refused:
        policy, is_put = changes[at]
        if is_put or code not in rtnetlink.GONE:
            raise OverlayError(f"cannot change the XFRM policy for port {policy.ports[0]}: {os.strerror(code)}")


def _port_message(policy: PortPolicy, *, put: bool) -> bytes:
    dst = ipaddress.ip_network(policy.dst)
    family = socket.AF_INET if dst.version == 4 else socket.AF_INET6
    port, mask = policy.ports[0].to_bytes(2), (_PORT_COUNT - len(policy.ports)).to_bytes(2)
    protocol = _PROTOCOLS[policy.protocol]
    selector = _PORT_SELECTOR.pack(dst.network_address.packed, port, mask, family, dst.prefixlen, protocol)
    return _request(selector, _FORWARD if policy.is_forwarded else _INPUT, _WITHOUT_ANY_MARK, put=put)
