"""Receives the kernel's netlink notifications about devices, FDB and neighbour entries, the routing mesh's routes
and rules, and the sysctl for IP forwarding, and calls back when something has to be repaired.

The socket receives notifications about every neighbour on the host. So a message is checked first for its device,
then whether it contradicts what is wanted. Our own changes are reported too, and agree with what is wanted.
"""

import socket
from collections.abc import Callable, Mapping
from functools import cached_property

from pyswarm.overlay.forwarding.plan import contradicts
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.notifications import KernelNotifications
from pyswarm.overlay.linux.routing import (
    RTM_DELROUTE,
    RTM_DELRULE,
    RTMGRP_ROUTE,
    RTMGRP_RULE,
    is_our_route,
    is_our_rule,
    route_key,
)
from pyswarm.overlay.linux.settings import RTM_NEWNETCONF, RTMGRP_NETCONF, is_forwarding_off
from pyswarm.overlay.types.mesh import MeshRoute
from pyswarm.overlay.types.names import DEVICES
from pyswarm.overlay.types.network import Entries, EntryEvent, is_overlay_bridge, is_vxlan_device

#: An attribute that occurs in the link message of a bridge, but not in those of its ports.
_IS_BRIDGE = rtnetlink.attr(rtnetlink.IFLA_INFO_KIND, b"bridge\0")
#: The wait before an interface that left its bridge is put back. An interface also leaves its bridge when it is
#: removed, which the kernel reports a little later.
_REMOVAL_S = 0.2
#: The wait before a repair, after IP forwarding was turned off for all devices. Somebody may be about to allow it
#: for some of them.
_CLOSING_S = 0.5


class WatchedDevices:
    """The FDB and neighbour entries that the last reconciliation left on each VXLAN port and bridge, by interface
    index. The monitor compares kernel notifications with them. ``all_bridges`` has the indexes of all bridges that
    the host had then. ``routes`` has the routes of the routing mesh, or is None if they are not known.
    """

    def __init__(self) -> None:
        self.ports: dict[int, Entries] = {}
        self.bridges: dict[int, Entries] = {}
        self.all_bridges: frozenset[int] = frozenset()
        self.routes: frozenset[MeshRoute] | None = None

    def needs_route(self, key: tuple[int, str]) -> bool:
        """Returns whether the routing mesh may need a route with this key."""
        return self.routes is None or key in self._route_keys

    @cached_property
    def _route_keys(self) -> set[tuple[int, str]]:
        return {route.key for route in self.routes or ()}


class Monitor(KernelNotifications):
    """Listens to the kernel's notifications about devices, FDB and neighbour entries, and routing. Calls
    ``on_change`` when one shows that the kernel may differ from the desired state. Runs on the event loop.
    """

    _subject = "network devices"

    def __init__(self, on_change: Callable[[], None]) -> None:
        super().__init__(on_change)
        self._watched = WatchedDevices()
        self._off_bridge: set[int] = set()

    def _subscribe(self, sock: socket.socket) -> None:
        sock.bind(
            (0, rtnetlink.RTMGRP_LINK | rtnetlink.RTMGRP_NEIGH | RTMGRP_ROUTE | RTMGRP_RULE | RTMGRP_NETCONF)
        )

    def watch(self, watched: WatchedDevices) -> None:
        """Sets the FDB and neighbour entries that each device should have, with which later kernel notifications
        are compared.
        """
        self._watched = watched

    def _matters(self, data: bytes) -> bool:
        return any(
            self._message_matters(data, kind, start, end) for kind, _, _, start, end in rtnetlink.messages(data)
        )

    def _message_matters(self, data: bytes, kind: int, start: int, end: int) -> bool:
        if kind in (rtnetlink.RTM_NEWNEIGH, rtnetlink.RTM_DELNEIGH):
            return self._entry_matters(data, kind == rtnetlink.RTM_NEWNEIGH, start, end)
        if kind == RTM_DELRULE:
            return is_our_rule(data[start:end])
        if kind == RTM_DELROUTE:
            # The kernel also reports the routes that a pass has deleted.
            route = data[start:end]
            return is_our_route(route) and self._watched.needs_route(route_key(route))
        if kind == RTM_NEWNETCONF:
            if is_forwarding_off(data, start, end) and self._loop is not None:
                self._loop.call_later(_CLOSING_S, self._on_change)
            return False
        if kind not in (rtnetlink.RTM_NEWLINK, rtnetlink.RTM_DELLINK):
            return False
        family, index, name = rtnetlink.link(data, start, end)
        if is_vxlan_device(name) or is_overlay_bridge(name) or name in DEVICES:
            # Recent kernels report a bridge's features for each container that joins or leaves it.
            return not rtnetlink.is_about_features(data, start, end)
        if kind == rtnetlink.RTM_DELLINK and family == rtnetlink.AF_BRIDGE:
            self._port_left(index)
        elif kind == rtnetlink.RTM_DELLINK:
            self._off_bridge.discard(index)
        # For a bridge that it has just made, the engine may have turned iptables on for all bridges.
        return kind == rtnetlink.RTM_NEWLINK and index not in self._watched.all_bridges and _IS_BRIDGE in data

    def _port_left(self, index: int) -> None:
        """Notes that an interface has left its bridge, and calls ``on_change`` a moment later unless the interface
        was removed meanwhile.
        """
        self._off_bridge.add(index)
        if self._loop is not None:
            self._loop.call_later(_REMOVAL_S, self._check_port, index)

    def _check_port(self, index: int) -> None:
        if index in self._off_bridge:
            self._off_bridge.discard(index)
            self._on_change()

    def _entry_matters(self, data: bytes, present: bool, start: int, end: int) -> bool:
        """Returns whether a notification about an FDB or neighbour entry contradicts what its device should
        have.
        """
        family, index, state, flags, attrs = rtnetlink.neighbour(data, start, end)
        devices = {rtnetlink.AF_BRIDGE: self._watched.ports, socket.AF_INET: self._watched.bridges}
        if (entries := devices.get(family, {}).get(index)) is None:
            return False  # as for most: those of containers' interfaces
        lladdr = rtnetlink.mac_text(attrs.get(rtnetlink.NDA_LLADDR, b""))
        dst = rtnetlink.addr_text(attrs[rtnetlink.NDA_DST]) if rtnetlink.NDA_DST in attrs else ""
        if family == rtnetlink.AF_BRIDGE:
            if rtnetlink.NDA_VLAN in attrs:
                return False
            if flags & rtnetlink.NTF_SELF:
                return contradicts(EntryEvent("self", present, lladdr, dst), entries.fdb)
            if state & rtnetlink.NUD_PERMANENT:
                return False  # the port's own MAC
            return contradicts(EntryEvent("master", present, lladdr, ""), entries.fdb)
        return self._neighbour_matters(
            entries.neighbours, present, bool(state & rtnetlink.NUD_PERMANENT), dst, lladdr
        )

    @staticmethod
    def _neighbour_matters(want: Mapping[str, str], present: bool, permanent: bool, addr: str, mac: str) -> bool:
        # Neighbours that the host has learned itself come and go. One that was removed, or is no longer permanent,
        # matters if it should be there.
        if present and permanent:
            return contradicts(EntryEvent("neighbour", True, addr, mac), want)
        return addr in want
