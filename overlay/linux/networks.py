"""Reads a network's devices and its FDB and neighbour entries from the kernel, and applies planned operations to
them.

Blocking, and meant for one worker thread: netlink answers at once, but reading thousands of entries takes tens of
milliseconds, for which the event loop must not wait.
"""

import os
from collections.abc import Sequence

import msgspec

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.forwarder import client as forwarder
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.bridge_nf import give_back, spare_overlay_bridges
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.links import bridge_links, find_underlay, index_of, loose_ports
from pyswarm.overlay.linux.taps import change_link, change_tap_entries, tunnel_links
from pyswarm.overlay.types.network import (
    BridgeLink,
    ClearBridgeNf,
    CreateBridge,
    CreateVxlan,
    DeleteLink,
    DelFdbMaster,
    DelFdbSelf,
    DelNeighbour,
    EntryOp,
    KernelNetwork,
    NetworkOp,
    PutFdbMaster,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    SetPortFlags,
    Underlay,
    VxlanLink,
    bridge_name,
    vxlan_name,
)
from pyswarm.overlay.types.tap import TapParams

_LINK_OPS = (DeleteLink, CreateBridge, CreateVxlan, SetLink, SetPortFlags, ClearBridgeNf)
_SELF_STATE = rtnetlink.NUD_PERMANENT | rtnetlink.NUD_NOARP
_FOREIGN = (rtnetlink.NDA_PORT, rtnetlink.NDA_VNI, rtnetlink.NDA_IFINDEX)


class Devices(msgspec.Struct, frozen=True):
    """A snapshot of this host's bridges and VXLAN devices by name, and of the containers' interfaces that are on
    no bridge. ``vxlans`` also has the TAP devices of the forwarder, the process that does VXLAN in userspace.
    """

    bridges: dict[str, BridgeLink]
    vxlans: dict[str, VxlanLink]
    loose: dict[str, str]  # see `loose_ports`


class Kernel:
    """Reads and changes the bridges, VXLAN devices, and FDB and neighbour entries of networks through netlink.
    Open it with ``netlink(Kernel)``.
    """

    def __init__(self, changes: LinkChanges, route: rtnetlink.RouteSocket) -> None:
        self._changes = changes
        self._route = route

    def underlay(self, addr: str) -> Underlay:
        """Returns the index, MTU and name of the interface that has this host's data-path address ``addr``. The
        index is 0 for the loopback device.
        """
        return find_underlay(self._route, addr)

    def devices(self) -> Devices:
        """Returns all bridges and VXLAN devices, and the containers' interfaces that are on no bridge."""
        return Devices(bridge_links(self._route), tunnel_links(self._route), loose_ports(self._route))

    def spare_overlay_bridges(self, devices: Devices) -> bool:
        """Keeps the frames of overlay bridges out of iptables, by replacing the host-wide sysctl
        ``bridge-nf-call-iptables`` with a netfilter flag on each other bridge. Returns whether anything was
        changed.
        """
        return spare_overlay_bridges(self._changes, devices.bridges.values())

    def give_back_bridge_settings(self) -> None:
        """If the host-wide sysctl ``bridge-nf-call-iptables`` is off and docker0 has its own netfilter flag, as
        `spare_overlay_bridges` leaves them, turns the sysctl on again and clears the bridges' flags.
        """
        give_back(self._changes, self.devices().bridges.values())

    def network(self, vni: int, devices: Devices) -> KernelNetwork:
        """Returns the kernel's state of the network with this VNI: its bridge, its VXLAN device, and its FDB and
        neighbour entries.
        """
        bridge = devices.bridges.get(bridge_name(vni))
        vxlan = devices.vxlans.get(vxlan_name(vni))
        fdb_self: dict[str, str] = {}
        fdb_master: dict[str, bool] = {}
        if vxlan is not None:
            for state, flags, attrs in self._route.fdb(vxlan.index):
                mac = rtnetlink.mac_text(attrs.get(rtnetlink.NDA_LLADDR, b""))
                if flags & rtnetlink.NTF_SELF:
                    fdb_self[mac] = _destination(state, attrs, seen=mac in fdb_self)
                # The bridge itself adds a permanent entry for the port's own MAC. Entries with a VLAN are
                # duplicates that the kernel adds, and does not use without VLAN filtering.
                elif not state & rtnetlink.NUD_PERMANENT and rtnetlink.NDA_VLAN not in attrs:
                    fdb_master[mac] = bool(state & rtnetlink.NUD_NOARP and flags & rtnetlink.NTF_STICKY)
            if isinstance(vxlan.params, TapParams):
                fdb_self = forwarder.fdb(vxlan.index)
        neighbours = self.neighbours(bridge.index) if bridge is not None else {}
        return KernelNetwork(bridge, vxlan, fdb_self, fdb_master, neighbours, devices.loose)

    def destinations(self, index: int) -> dict[str, str]:
        """Returns the FDB of a VXLAN or TAP device that is no bridge port: the address of the remote host for each
        MAC. The address begins with ``?`` if pyswarm would not have made the entry, for example because it is not
        permanent.
        """
        if index in forwarder.devices():
            return forwarder.fdb(index)
        found: dict[str, str] = {}
        for state, _, attrs in self._route.fdb(index):
            mac = rtnetlink.mac_text(attrs.get(rtnetlink.NDA_LLADDR, b""))
            found[mac] = _destination(state, attrs, seen=mac in found)
        return found

    def neighbours(self, index: int) -> dict[str, str]:
        """Returns the permanent neighbours on a device: address -> MAC."""
        found = {}
        for state, _, attrs in self._route.neighbours(index):
            if state & rtnetlink.NUD_PERMANENT and rtnetlink.NDA_DST in attrs:
                addr = rtnetlink.addr_text(attrs[rtnetlink.NDA_DST])
                found[addr] = rtnetlink.mac_text(attrs.get(rtnetlink.NDA_LLADDR, b""))
        return found

    def index_of(self, device: str) -> int | None:
        """Returns the index of a device, or None if there is none of that name."""
        return index_of(device)

    def apply(self, ops: Sequence[NetworkOp]) -> None:
        """Applies the operations: first those on devices, in order, and then those on FDB and neighbour entries,
        in batches. If the kernel refuses an entry, the other entries are still tried before OverlayError is
        raised.
        """
        entries: list[EntryOp] = []
        for op in ops:
            if isinstance(op, _LINK_OPS):
                change_link(self._changes, op)
            else:
                entries.append(op)
        if entries:
            self._apply_entries(entries)

    def _apply_entries(self, ops: Sequence[EntryOp]) -> None:
        indexes = {name: index_of(name) for name in {op.device for op in ops}}
        present = change_tap_entries([(op, index) for op in ops if (index := indexes[op.device]) is not None])
        missing = next((op for op in ops if indexes[op.device] is None and not _removes(op)), None)
        refused = self._route.send([_message(op, index) for op, index in present])
        refused_ops = [(present[position][0], code) for position, code in refused]
        failures = [(op, code) for op, code in refused_ops if not _is_already_gone(op, code)]
        if failures:
            op, code = failures[0]
            more = f" (and {len(failures) - 1} more)" if len(failures) > 1 else ""
            raise OverlayError(f"cannot change an entry of {op.device}: {os.strerror(code)}{more}")
        if missing is not None:
            raise OverlayError(f"there is no network device {missing.device}")


def _destination(state: int, attrs: rtnetlink.Attrs, seen: bool) -> str:
    """Returns the remote address of a VXLAN device's FDB entry. The result begins with ``?`` if pyswarm would not
    have made the entry: it has no address, is not permanent, names its own port, VNI or interface, or its MAC has
    another entry (``seen``).
    """
    dst = rtnetlink.addr_text(attrs[rtnetlink.NDA_DST]) if rtnetlink.NDA_DST in attrs else ""
    exact = dst and not seen and state & rtnetlink.NUD_PERMANENT and not any(kind in attrs for kind in _FOREIGN)
    return dst if exact else f"?{dst}"


def _removes(op: EntryOp) -> bool:
    return isinstance(op, DelFdbSelf | DelFdbMaster | DelNeighbour)


def _is_already_gone(op: EntryOp, code: int) -> bool:
    """Returns whether the errno only says that an entry to be removed is gone already."""
    return _removes(op) and code in rtnetlink.GONE


def _message(op: EntryOp, index: int) -> bytes:
    match op:
        case PutFdbSelf(mac=mac, dst=dst):
            return _fdb(True, index, _SELF_STATE, rtnetlink.NTF_SELF, mac, rtnetlink.addr_bytes(dst))
        case DelFdbSelf(mac=mac):
            return _fdb(False, index, _SELF_STATE, rtnetlink.NTF_SELF, mac)
        case PutFdbMaster(mac=mac):
            # Even a static entry moves to a port that sends with its MAC, unless it is sticky.
            flags = rtnetlink.NTF_MASTER | rtnetlink.NTF_STICKY
            return _fdb(True, index, rtnetlink.NUD_NOARP | rtnetlink.NUD_REACHABLE, flags, mac)
        case DelFdbMaster(mac=mac):
            return _fdb(False, index, rtnetlink.NUD_NOARP | rtnetlink.NUD_REACHABLE, rtnetlink.NTF_MASTER, mac)
        case PutNeighbour(addr=addr, mac=mac):
            return _neighbour(True, index, addr, bytes.fromhex(mac.replace(":", "")))
        case DelNeighbour(addr=addr):
            return _neighbour(False, index, addr)


def _fdb(put: bool, index: int, state: int, flags: int, mac: str, dst: bytes = b"") -> bytes:
    lladdr = bytes.fromhex(mac.replace(":", ""))
    return rtnetlink.entry_message(
        put=put, family=rtnetlink.AF_BRIDGE, index=index, state=state, flags=flags, dst=dst, lladdr=lladdr
    )


def _neighbour(put: bool, index: int, addr: str, lladdr: bytes = b"") -> bytes:
    return rtnetlink.entry_message(
        put=put,
        family=2,
        index=index,
        state=rtnetlink.NUD_PERMANENT,
        flags=0,
        dst=rtnetlink.addr_bytes(addr),
        lladdr=lladdr,
    )
