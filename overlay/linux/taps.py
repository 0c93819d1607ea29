"""Lets callers read and change the TAP devices of the forwarder (the process that does VXLAN in userspace) in the
same way as the kernel's VXLAN devices.
"""

import errno
from collections.abc import Iterator, Sequence

from pyswarm.overlay.forwarder import client as forwarder
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.links import tunnel_link, vxlan_links
from pyswarm.overlay.types.network import (
    CreateVxlan,
    DeleteLink,
    DelFdbSelf,
    EntryOp,
    LinkOp,
    PutFdbSelf,
    SetLink,
    VxlanLink,
)
from pyswarm.overlay.types.tap import TapParams


def tunnel_links(route: rtnetlink.RouteSocket) -> dict[str, VxlanLink]:
    """Returns every VXLAN device of this host, and every TAP device of the forwarder (the process that does VXLAN
    in userspace), by name.
    """
    return vxlan_links(route) | {link.name: link for link in _taps(route)}


def change_link(changes: LinkChanges, op: LinkOp) -> None:
    """Applies one operation on a network device. A TAP device is created by the forwarder (the process that does
    VXLAN in userspace). After a deletion, it waits until the forwarder has closed the UDP ports that it no longer
    needs. Raises OverlayError.
    """
    if isinstance(op, CreateVxlan) and isinstance(op.params, TapParams):
        forwarder.create(op.device, op.params, op.mac)
        changes.apply(SetLink(op.device, mtu=op.mtu, alias=op.alias))
        return
    changes.apply(op)
    if isinstance(op, DeleteLink):
        forwarder.devices()  # returns once the port of its last device is free


def change_tap_entries(ops: Sequence[tuple[EntryOp, int]]) -> list[tuple[EntryOp, int]]:
    """Sends the operations on the FDBs of TAP devices to the forwarder (the process that does VXLAN in userspace),
    and returns the remaining operations, which are for the kernel. Each operation is paired with the index of its
    device.
    """
    taps = forwarder.devices()
    changes: dict[int, dict[str, str | None]] = {}
    for_kernel: list[tuple[EntryOp, int]] = []
    for op, index in ops:
        if index in taps and isinstance(op, PutFdbSelf | DelFdbSelf):
            changes.setdefault(index, {})[op.mac] = op.dst if isinstance(op, PutFdbSelf) else None
        else:
            for_kernel.append((op, index))
    for index, entries in changes.items():
        forwarder.change_fdb(index, entries)
    return for_kernel


def _taps(route: rtnetlink.RouteSocket) -> Iterator[VxlanLink]:
    for index, params in forwarder.devices().items():
        try:
            flags, attrs = route.link(index)
        except OSError as exc:
            if exc.errno == errno.ENODEV:
                continue
            raise
        yield tunnel_link(index, flags, attrs, params)
