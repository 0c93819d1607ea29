"""Reads the ports of the bridges that tasks use, and builds the netlink messages that change the set elements of
the anti-spoofing table, the nftables table that keeps containers from forging source addresses. Blocking; raises
OSError.

A container without NET_ADMIN cannot change its interfaces, so what the kernel reports of them is what the Docker
Engine has assigned. Elements are changed without libnftables, whose lock another thread may hold for longer than a
container takes to start.
"""

import errno
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_interface

from pyswarm.overlay.antispoof import plan
from pyswarm.overlay.antispoof.plan import Bridge, BridgePort, Elements, LinkReport
from pyswarm.overlay.linux import nftmessages, rtnetlink
from pyswarm.overlay.linux.links import nested
from pyswarm.overlay.linux.rtnetlink import RouteSocket, attr

NFPROTO_BRIDGE = 7
_IFNAME_BYTES = 16
_INFO_DATA, _BOOLEAN_OPTIONS = 2, 46  # IFLA_INFO_DATA, IFLA_BR_MULTI_BOOLOPT
_VALUES_AND_MASK = struct.Struct("=II")
_NO_LINK_LOCAL_LEARN = 1
_ETHERNET = struct.pack("=H", 1)  # ARPHRD_ETHER


def link_reports(data: bytes) -> Iterator[LinkReport | None]:
    """Parses a datagram of rtnetlink notifications. Yields a report for each bridge port that has changed and each
    device that was removed, and None for each change of an address.
    """
    for kind, _, _, start, end in rtnetlink.messages(data):
        if kind not in (rtnetlink.RTM_NEWLINK, rtnetlink.RTM_DELLINK):
            yield None
            continue
        family, _, name = rtnetlink.link(data, start, end)
        if kind == rtnetlink.RTM_DELLINK:
            yield LinkReport(name)
        elif family == rtnetlink.AF_BRIDGE:
            yield LinkReport(name, *rtnetlink.port_state(data, start, end))


def read_bridges(route: RouteSocket) -> dict[int, Bridge]:
    """Returns the host's bridges that tasks may use, such as those of overlay networks and ``docker0``, by
    interface index.
    """
    held = list(route.held_addresses(socket.AF_INET))
    found = {}
    for index, _, attrs in route.links("bridge"):
        name = rtnetlink.text(attrs[rtnetlink.IFLA_IFNAME])
        if plan.is_guarded(name) or name == plan.DEFAULT_BRIDGE:
            own = [ip_interface(f"{addr}/{length}") for at, addr, length in held if at == index]
            found[index] = Bridge(
                name,
                rtnetlink.mac_text(attrs[rtnetlink.IFLA_ADDRESS]),
                frozenset(str(interface.ip) for interface in own),
                frozenset(str(interface.network) for interface in own),
                learns_unchecked=_learns_from_link_local(attrs),
            )
    return found


def _learns_from_link_local(attrs: rtnetlink.Attrs) -> bool:
    """Returns whether a bridge learns MAC addresses from frames to link-local addresses, because its option
    ``no_linklocal_learn`` is off. Returns False if the kernel has no such option.
    """
    options = nested(nested(attrs, rtnetlink.IFLA_LINKINFO), _INFO_DATA).get(_BOOLEAN_OPTIONS)
    return options is not None and not _VALUES_AND_MASK.unpack(options)[0] & _NO_LINK_LOCAL_LEARN


def stop_unchecked_learning(route: RouteSocket, bridges: Mapping[int, Bridge]) -> None:
    """Sets ``no_linklocal_learn`` on the bridges that lack it, so that they learn no MAC addresses from frames to
    link-local addresses, some of which the anti-spoofing nftables rules cannot see. A bridge that refuses is tried
    again when the bridges are next read.
    """
    option = attr(_BOOLEAN_OPTIONS, _VALUES_AND_MASK.pack(_NO_LINK_LOCAL_LEARN, _NO_LINK_LOCAL_LEARN))
    info = attr(rtnetlink.IFLA_INFO_KIND, b"bridge\0") + attr(_INFO_DATA, option)
    indexes = (index for index, bridge in bridges.items() if bridge.learns_unchecked)
    route.send([rtnetlink.link_message(index, attr(rtnetlink.IFLA_LINKINFO, info)) for index in indexes])


def read_ports(
    route: RouteSocket, number: int, bridges: Mapping[int, Bridge]
) -> Iterator[tuple[BridgePort, bool]]:
    """Yields the ports on ``bridges`` that lead into the network namespace with the ID ``number``, each with
    whether the interface at its other end has an address. Yields nothing if the namespace is gone.
    """
    try:
        inside = list(route.veths(number))
        held = list(route.held_addresses(socket.AF_INET, number))
    except OSError as exc:
        if exc.errno == errno.EINVAL:
            return
        raise
    addrs = frozenset(addr for _, addr, _ in held if not addr.startswith("127."))
    for end in inside:
        port = route.veth(end.peer)
        # The index may be that of a device in a third namespace.
        if port is not None and (port.peer, port.peer_nsid) == (end.index, number) and port.master in bridges:
            has_addr = any(index == end.index for index, _, _ in held)
            yield BridgePort(port.name, bridges[port.master].name, end.mac, addrs, number), has_addr


def forget_neighbours(route: RouteSocket, bridge_index: int, port: BridgePort) -> None:
    """Deletes the host's ARP entries for the addresses of the container behind a new bridge port, as these entries
    may still have the MAC address of a previous container.

    Docker Engines that choose random MAC addresses announce them, but the anti-spoofing rules may drop the first
    announcement, because they do not know the port yet.
    """
    route.send(
        [
            rtnetlink.entry_message(
                put=False, family=socket.AF_INET, index=bridge_index, state=0, flags=0, dst=socket.inet_aton(addr)
            )
            for addr in port.addrs
        ]
    )


def element_changes(have: Elements, want: Elements) -> bytes:
    """Returns the netlink batch that changes the elements of the anti-spoofing table's sets from ``have`` to
    ``want``. It is empty if both are equal.
    """
    messages: list[nftmessages.Message] = []
    for name, types in plan.SETS.items():
        set_name = nftmessages.name(name)
        messages += nftmessages.take_elements(
            set_name, (_element(types, element) for element in have[name] - want[name])
        )
        messages += nftmessages.put_elements(
            set_name, (_element(types, element) for element in want[name] - have[name])
        )
    return nftmessages.packed(plan.TABLE, messages, NFPROTO_BRIDGE)


def lease_change(*, is_held: bool) -> bytes:
    """Returns the netlink batch that renews the lease in the anti-spoofing nftables table or, if ``is_held`` is
    false, ends it.

    The lease is an expiring set element which shows that the daemon runs. Only while it exists do the rules block
    containers' bridge ports that are not in the table yet.
    """
    set_name = nftmessages.name(plan.LEASE)
    held = [nftmessages.element(nftmessages.value(nftmessages.ELEMENT_KEY, _ETHERNET))] if is_held else []
    messages = [nftmessages.flush_set(set_name), *nftmessages.put_elements(set_name, held)]
    return nftmessages.packed(plan.TABLE, messages, NFPROTO_BRIDGE)


def _element(types: Sequence[str], element: Sequence[str]) -> bytes:
    return nftmessages.element(element_key(types, element))


def element_key(types: Sequence[str], element: Sequence[str]) -> bytes:
    """Returns the netlink attribute for the key of a set's element, whose parts have these nftables types."""
    parts = [_packed(kind, part) for kind, part in zip(types, element, strict=True)]
    # In a concatenation, each part fills whole registers.
    key = parts[0] if len(parts) == 1 else b"".join(part + bytes(-len(part) % 4) for part in parts)
    return nftmessages.value(nftmessages.ELEMENT_KEY, key)


def _packed(kind: str, text: str) -> bytes:
    if kind == "ifname":
        return text.encode().ljust(_IFNAME_BYTES, b"\0")
    return bytes.fromhex(text.replace(":", "")) if kind == "ether_addr" else socket.inet_aton(text)
