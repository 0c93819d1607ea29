"""Reads and changes the routing mesh's routing rules and routes over raw rtnetlink. They are recognized by their
routing protocol number (``proto`` in ``ip route``).

The messages are packed by hand: there is a route for each task on another host that serves a published port, which
is too many for a general netlink library.
"""

import errno
import os
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import NamedTuple

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.types.mesh import DelRoute, DelRule, MeshRoute, MeshRule, PutRoute, PutRule, RoutingOp
from pyswarm.overlay.types.names import ROUTE_PROTOCOL

RTM_NEWROUTE, RTM_DELROUTE, RTM_GETROUTE = 24, 25, 26
RTM_NEWRULE, RTM_DELRULE, RTM_GETRULE = 32, 33, 34
RTMGRP_ROUTE, RTMGRP_RULE = 0x40, 0x80

_RTMSG = struct.Struct("=BBBBBBBBI")  # family, dst_len, src_len, tos, table, protocol, scope, type, flags
_RULE = struct.Struct("=BBBBBBBBI")  # family, dst_len, src_len, tos, table, two reserved, action, flags
_RTA_DST, _RTA_OIF, _RTA_GATEWAY, _RTA_PREFSRC, _RTA_TABLE = 1, 4, 5, 7, 15
_RTA_MULTIPATH, _RTA_VIA = 9, 18
_NEXT_HOP = struct.Struct("=HBBi")  # length, flags, hops, ifindex
_FRA_IIFNAME, _FRA_GOTO, _FRA_PRIORITY, _FRA_FWMARK, _FRA_TABLE = 3, 4, 6, 10, 15
_FRA_DST, _FRA_SRC, _FRA_FWMASK, _FRA_PROTOCOL = 1, 2, 16, 21
_SCOPE_UNIVERSE, _SCOPE_LINK, _UNICAST, _ONLINK, _INVERT = 0, 253, 1, 4, 2
_BLACKHOLE = 6
_ACTIONS = {"lookup": 1, "goto": 2, "nop": 3, "blackhole": _BLACKHOLE, "unreachable": 7}
_ACTION_NAMES = {number: name for name, number in _ACTIONS.items()}
_U32 = struct.Struct("=I")
_ANYWHERE = "0.0.0.0"  # noqa: S104 - a destination, not an address to listen on


def our_rules(sock: rtnetlink.RouteSocket, protocol: int = ROUTE_PROTOCOL) -> tuple[MeshRule, ...]:
    """Returns the kernel's IPv4 routing rules whose routing protocol number (``proto`` in ``ip rule``) is
    ``protocol``. The default is the number that identifies the routing mesh's rules. A rule that exists twice is
    listed twice.
    """
    found = []
    for data in sock.dump(RTM_GETRULE, RTM_NEWRULE, _RULE.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)):
        if is_our_rule(data, protocol):
            found.append(_rule(data))
    return tuple(found)


def is_our_rule(data: bytes, protocol: int = ROUTE_PROTOCOL) -> bool:
    """Returns whether the body of a netlink message describes a routing rule with the protocol number
    ``protocol``.
    """
    return rtnetlink.parse_attrs(data, _RULE.size, len(data)).get(_FRA_PROTOCOL) == bytes([protocol])


def is_our_route(data: bytes, protocol: int = ROUTE_PROTOCOL) -> bool:
    """Returns whether the body of a netlink message describes an IPv4 route with the protocol number
    ``protocol``.
    """
    return len(data) > 5 and data[0] == socket.AF_INET and data[5] == protocol


def route_key(data: bytes) -> tuple[int, str]:
    """Returns the `MeshRoute.key` of the IPv4 route that the body of a netlink message describes."""
    return _route(data, {}).key


def _route(data: bytes, devices: Mapping[int, str]) -> MeshRoute:
    attrs = rtnetlink.parse_attrs(data, _RTMSG.size, len(data))
    return MeshRoute(
        table=_number(attrs.get(_RTA_TABLE)),
        dst=_addr(attrs.get(_RTA_DST)) or _ANYWHERE,
        via=_addr(attrs.get(_RTA_GATEWAY)),
        src=_addr(attrs.get(_RTA_PREFSRC)),
        device=devices.get(_number(attrs.get(_RTA_OIF)), "?"),
    )


def _rule(data: bytes) -> MeshRule:
    _, dst_bits, src_bits, *_, action, flags = _RULE.unpack_from(data)
    attrs = rtnetlink.parse_attrs(data, _RULE.size, len(data))
    name = _ACTION_NAMES.get(action, f"?{action}")
    target = attrs.get({"lookup": _FRA_TABLE, "goto": _FRA_GOTO}.get(name, 0))
    return MeshRule(
        priority=_number(attrs.get(_FRA_PRIORITY)),
        action=name,
        target=_number(target),
        mark=_number(attrs.get(_FRA_FWMARK)),
        mask=_number(attrs.get(_FRA_FWMASK)),
        invert=bool(flags & _INVERT),
        device=attrs.get(_FRA_IIFNAME, b"").rstrip(b"\0").decode(errors="replace"),
        src=f"{_addr(attrs.get(_FRA_SRC))}/{src_bits}" if src_bits else "",
        dst=f"{_addr(attrs.get(_FRA_DST))}/{dst_bits}" if dst_bits else "",
    )


def our_routes(
    sock: rtnetlink.RouteSocket, indexes: Mapping[str, int], protocol: int = ROUTE_PROTOCOL
) -> tuple[MeshRoute, ...]:
    """Returns the kernel's IPv4 routes whose routing protocol number (``proto`` in ``ip route``) is ``protocol``.
    The default is the number that identifies the routing mesh's routes.

    ``indexes`` maps device names to interface indexes. A route through any other device gets the device ``?``, and
    a route without a device gets an empty string.
    """
    devices = {0: ""} | {index: name for name, index in indexes.items()}
    body = _RTMSG.pack(socket.AF_INET, 0, 0, 0, 0, protocol, 0, 0, 0)
    listed = sock.dump(RTM_GETROUTE, RTM_NEWROUTE, body)
    return tuple(_route(data, devices) for data in listed if is_our_route(data, protocol))


class PlainRoute(NamedTuple):
    """An IPv4 route of the host that does not belong to the mesh. ``device`` is the interface index of its first
    next hop, or 0 if the kernel names none.
    """

    dst: IPv4Network
    device: int
    has_gateway: bool


def unicast_routes(sock: rtnetlink.RouteSocket) -> Iterator[PlainRoute]:
    """Yields every IPv4 unicast route in any routing table, except the mesh's routes."""
    body = _RTMSG.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, _UNICAST, 0)
    for data in sock.dump(RTM_GETROUTE, RTM_NEWROUTE, body):
        prefix, kind = data[1], data[7]
        if kind != _UNICAST or is_our_route(data):
            continue
        attrs = rtnetlink.parse_attrs(data, _RTMSG.size, len(data))
        device, has_gateway = _number(attrs.get(_RTA_OIF)), _RTA_GATEWAY in attrs or _RTA_VIA in attrs
        if len(hops := attrs.get(_RTA_MULTIPATH, b"")) >= _NEXT_HOP.size:
            length, _, _, device = _NEXT_HOP.unpack_from(hops)
            has_gateway = length > _NEXT_HOP.size
        yield PlainRoute(IPv4Network((attrs.get(_RTA_DST, bytes(4)), prefix)), device, has_gateway)


def change_routing(
    sock: rtnetlink.RouteSocket,
    ops: Sequence[RoutingOp],
    indexes: Mapping[str, int],
    protocol: int = ROUTE_PROTOCOL,
) -> None:
    """Adds and deletes routes and routing rules in the kernel, as ``ops`` say. ``indexes`` maps device names to
    interface indexes.

    Raises OverlayError if the kernel refuses an operation, but only after all operations were tried. It is no
    error if a rule to add already exists, or if a rule or route to delete is already gone.
    """
    refused = [
        (ops[at], code)
        for at, code in sock.send([_message(op, indexes, protocol) for op in ops])
        if not _tolerable(ops[at], code)
    ]
    if refused:
        op, code = refused[0]
        more = f" (and {len(refused) - 1} more)" if len(refused) > 1 else ""
        raise OverlayError(f"cannot change the routing of published ports ({op}): {os.strerror(code)}{more}")


def _tolerable(op: RoutingOp, code: int) -> bool:
    """Returns whether the error ``code`` is harmless for ``op``: the rule to add already exists, or the rule or
    route to delete is already gone.
    """
    if isinstance(op, PutRule):
        return code == errno.EEXIST
    return isinstance(op, DelRule | DelRoute) and code in rtnetlink.GONE


def _message(op: RoutingOp, indexes: Mapping[str, int], protocol: int) -> bytes:
    match op:
        case PutRule(rule=rule):
            return rtnetlink.request(RTM_NEWRULE, _rule_body(rule, protocol), put=True, exclusive=True)
        case DelRule(rule=rule):
            return rtnetlink.request(RTM_DELRULE, _rule_body(rule, protocol), put=False)
        case PutRoute(route=route):
            return rtnetlink.request(
                RTM_NEWROUTE, _route_body(route, indexes.get(route.device, 0), protocol), put=True
            )
        case DelRoute(route=route):
            return rtnetlink.request(RTM_DELROUTE, _route_body(route, 0, protocol), put=False)


def _rule_body(rule: MeshRule, protocol: int) -> bytes:
    flags = _INVERT if rule.invert else 0
    dst, src = (IPv4Network(subnet or f"{_ANYWHERE}/0") for subnet in (rule.dst, rule.src))
    body = _RULE.pack(socket.AF_INET, dst.prefixlen, src.prefixlen, 0, 0, 0, 0, _ACTIONS[rule.action], flags)
    for kind, subnet in ((_FRA_DST, dst), (_FRA_SRC, src)):
        if subnet.prefixlen:
            body += rtnetlink.attr(kind, subnet.network_address.packed)
    body += rtnetlink.attr(_FRA_PRIORITY, _U32.pack(rule.priority))
    if rule.action == "lookup":
        body += rtnetlink.attr(_FRA_TABLE, _U32.pack(rule.target))
    if rule.action == "goto":
        body += rtnetlink.attr(_FRA_GOTO, _U32.pack(rule.target))
    if rule.mask:
        body += rtnetlink.attr(_FRA_FWMARK, _U32.pack(rule.mark)) + rtnetlink.attr(
            _FRA_FWMASK, _U32.pack(rule.mask)
        )
    if rule.device:
        body += rtnetlink.attr(_FRA_IIFNAME, rule.device.encode() + b"\0")
    return body + rtnetlink.attr(_FRA_PROTOCOL, bytes([protocol]))


def _route_body(route: MeshRoute, index: int, protocol: int) -> bytes:
    anywhere = route.dst == _ANYWHERE
    body = _RTMSG.pack(
        socket.AF_INET,
        0 if anywhere else 32,
        0,
        0,
        0,  # the table's number is too large for this field
        protocol,
        _SCOPE_UNIVERSE if route.via or not route.device else _SCOPE_LINK,
        _UNICAST if route.device else _BLACKHOLE,
        _ONLINK if route.via else 0,
    )
    body += rtnetlink.attr(_RTA_TABLE, _U32.pack(route.table))
    if not anywhere:
        body += rtnetlink.attr(_RTA_DST, rtnetlink.addr_bytes(route.dst))
    if route.via:
        body += rtnetlink.attr(_RTA_GATEWAY, rtnetlink.addr_bytes(route.via))
    if route.src:
        body += rtnetlink.attr(_RTA_PREFSRC, rtnetlink.addr_bytes(route.src))
    if index:
        body += rtnetlink.attr(_RTA_OIF, _U32.pack(index))
    return body


def _number(value: bytes | None) -> int:
    return int(_U32.unpack(value)[0]) if value is not None and len(value) == 4 else 0


def _addr(value: bytes | None) -> str:
    return rtnetlink.addr_text(value) if value is not None and len(value) == 4 else ""
