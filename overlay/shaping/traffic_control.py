"""Reads and changes the kernel's traffic control (tc) to limit containers' bandwidth. The calls are blocking and
meant for one worker thread, except that `TrafficMonitor` runs on the event loop.

A container's interfaces are found from the host's side: they are the veth pairs whose other end is in the network
namespace of its process. Nothing inside the container is read.
"""

import errno
import os
import socket
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import Any

from pyroute2.iproute import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.notifications import KernelNotifications
from pyswarm.overlay.shaping.plan import (
    IN,
    OUT,
    ContainerNetns,
    Ifb,
    MakeIfb,
    RedirectVeth,
    RemoveIfb,
    ShapedVeth,
    ShapingOp,
)

_PARENTS = {IN: 0xFFFFFFF3, OUT: 0xFFFFFFF2}  # clsact: what leaves the host's end is what the container receives
_ROOT_HANDLE = 0x10000
_ALL_PROTOCOLS = 0x0003
# u32 keeps the filters of both directions in one list, and shows those of equal priority as one.
_PRIORITIES = {IN: 1, OUT: 2}
_NO_CLASS = 0x10001  # clsact has no classes, but pyroute2 requires one
_UP = 0x1
_NOT_A_NAMESPACE = 0xFFFFFFFF
_RTMGRP_TC = 0x8
_RTM_NEWQDISC, _RTM_DELQDISC, _RTM_NEWTFILTER, _RTM_DELTFILTER = 36, 37, 44, 45
_TCMSG_INDEX = struct.Struct("=i")
_TC = (_RTM_NEWQDISC, _RTM_DELQDISC, _RTM_NEWTFILTER, _RTM_DELTFILTER)


def space_of(pid: int) -> ContainerNetns | None:
    """Returns the network namespace of a process; None when it is gone, or is the host's own."""
    try:
        inode = os.stat(f"/proc/{pid}/ns/net").st_ino
    except OSError:
        return None
    return None if inode == os.stat("/proc/self/ns/net").st_ino else ContainerNetns(pid, inode)


class Shaper:
    """Reads the host's ifb and veth devices, and applies the operations that limit bandwidth. An instance caches
    what it has read, so each comparison of the limits with the kernel needs a new one.
    """

    def __init__(self, ipr: IPRoute) -> None:
        self._ipr = ipr
        self._clsact: set[int] = set()

    @cached_property
    def _veths(self) -> list[tuple[int, int | None]]:
        """The index of each veth device of the host, with the ID of the network namespace of its other end.
        Reading them is slow, so they are read only when a task is limited.
        """
        return [(int(m["index"]), m.get_attr("IFLA_LINK_NETNSID")) for m in self._ipr.get_links(kind="veth")]

    def ifbs(self) -> dict[str, Ifb]:
        """Returns the ifb devices of this host, by name."""
        if not (links := list(self._ipr.get_links(kind="ifb"))):
            return {}
        rates: dict[int, int] = {}
        for message in self._ipr.get_qdiscs():
            kind, options = message.get_attr("TCA_KIND"), message.get_attr("TCA_OPTIONS")
            if kind == "clsact":
                self._clsact.add(message["index"])
            elif kind == "tbf" and options is not None:
                rates[message["index"]] = int(options.get_attr("TCA_TBF_PARMS")["rate"])
        found = {}
        for link in links:
            name, index = _text(link.get_attr("IFLA_IFNAME")), link["index"]
            alias, up = _text(link.get_attr("IFLA_IFALIAS") or ""), bool(link["flags"] & _UP)
            found[name] = Ifb(name, index, alias, up, rates.get(index, 0))
        return found

    def veths(self, space: ContainerNetns) -> list[ShapedVeth]:
        """Returns the host's ends of a container's interfaces; none when the container is gone."""
        try:
            known = self._ipr.get_netnsid(pid=space.pid)
        except NetlinkError as exc:
            if exc.code == errno.ESRCH:
                return []
            raise
        nsid = known["nsid"] if known is not None else None
        if nsid in (None, _NOT_A_NAMESPACE) or space_of(space.pid) != space:
            return []
        return [ShapedVeth(index, self._redirects(index)) for index, peer_nsid in self._veths if peer_nsid == nsid]

    def _redirects(self, index: int) -> dict[str, int]:
        if index not in self._clsact:
            return {}
        return {way: self._redirected_to(index, parent) for way, parent in _PARENTS.items()}

    def _redirected_to(self, index: int, parent: int) -> int:
        for message in self._ipr.get_filters(index=index, parent=parent):
            if found := _target(message.get_attr("TCA_OPTIONS")):
                return found
        return 0

    def apply(self, ops: Iterable[ShapingOp]) -> None:
        """Applies the operations to the kernel's traffic control, in their order. Raises OverlayError."""
        with _translated_errors():
            for op in ops:
                self._apply(op)

    def _apply(self, op: ShapingOp) -> None:
        match op:
            case RemoveIfb(name=name):
                for index in self._ipr.link_lookup(ifname=name):
                    self._ipr.link("del", index=index)
            case MakeIfb():
                self._make(op)
            case RedirectVeth():
                self._redirect(op)

    def _index_of(self, name: str) -> int:
        if indexes := self._ipr.link_lookup(ifname=name):
            return int(indexes[0])
        raise OverlayError(f"the device {name} was removed meanwhile")

    def _make(self, op: MakeIfb) -> None:
        self._ipr.link("add", ifname=op.name, kind="ifb")
        index = self._index_of(op.name)
        try:
            # The alias is set first, as a device without it would never be removed.
            self._ipr.link("set", index=index, ifalias=op.alias)
            burst, limit = op.bucket.burst, op.bucket.limit
            rate = f"{op.bucket.rate * 8}bit"
            self._ipr.tc("add", "tbf", index, _ROOT_HANDLE, rate=rate, burst=burst, limit=limit)
            self._ipr.link("set", index=index, state="up")
        except NetlinkError:
            self._ipr.link("del", index=index)
            raise

    def _redirect(self, op: RedirectVeth) -> None:
        target = self._index_of(op.name)
        parent = _PARENTS[op.way]
        if op.veth not in self._clsact:
            with _ignoring_errors(errno.EEXIST):
                self._ipr.tc("add", "clsact", op.veth)
            self._clsact.add(op.veth)
        action = {"kind": "mirred", "direction": "egress", "action": "redirect", "ifindex": target}
        rule: dict[str, Any] = {
            "parent": parent,
            "prio": _PRIORITIES[op.way],
            "protocol": _ALL_PROTOCOLS,
            "keys": ["0x0/0x0+0"],
            "target": _NO_CLASS,
        }
        with _ignoring_errors(errno.ENOENT, errno.EINVAL):  # removes a redirection to another device
            self._ipr.tc("del-filter", "u32", op.veth, **rule)
        self._ipr.tc("add-filter", "u32", op.veth, action=[action], **rule)


def _target(options: Any) -> int:
    """Returns the index of the device to which a u32 filter with these options redirects packets, or 0 if it does
    not redirect.
    """
    actions = options.get_attr("TCA_U32_ACT") if hasattr(options, "get_attr") else None
    if actions is None:
        return 0
    for _, action in actions["attrs"]:
        given = action.get_attr("TCA_ACT_OPTIONS")
        if action.get_attr("TCA_ACT_KIND") == "mirred" and given is not None:
            return int(given.get_attr("TCA_MIRRED_PARMS")["ifindex"])
    return 0


@contextmanager
def _ignoring_errors(*codes: int) -> Iterator[None]:
    try:
        yield
    except NetlinkError as exc:
        if exc.code not in codes:
            raise


@contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except (OSError, NetlinkError) as exc:
        raise OverlayError(f"traffic control failed: {exc}") from exc


def _text(value: str | bytes) -> str:
    """Returns the text of a netlink attribute. pyroute2 gives bytes if the text is not UTF-8."""
    return value if isinstance(value, str) else rtnetlink.text(value)


def is_limited() -> bool:
    """Returns whether the host has any ifb device, which could be limiting a task. It uses raw netlink, which is
    much faster than pyroute2.
    """
    with _translated_errors(), rtnetlink.RouteSocket() as route:
        return any(True for _ in route.links("ifb"))


@contextmanager
def open_shaper() -> Iterator[Shaper]:
    """Yields a `Shaper`, which reads and changes bandwidth limits in the kernel's traffic control, with a netlink
    socket that is open for the ``with`` block. OSError and netlink errors in the block are raised as OverlayError.
    """
    with _translated_errors(), IPRoute() as ipr:
        yield Shaper(ipr)


class TrafficMonitor(KernelNotifications):
    """Calls ``on_change`` when a watched network device is removed or its traffic control (tc) changes, and when
    any other device is added or changed. Runs on the event loop, and listens only while there is something to
    watch.
    """

    _subject = "traffic control"

    def __init__(self, on_change: Callable[[], None]) -> None:
        super().__init__(on_change)
        self._watched: frozenset[int] = frozenset()

    def watch(self, devices: frozenset[int]) -> None:
        """Replaces the set of watched devices, given by index. The monitor starts listening when the set becomes
        non-empty, and stops when it becomes empty.
        """
        before, self._watched = self._watched, devices
        if devices and not before:
            self.start()
            self._on_change()  # Changes since these devices were read would have been missed.
        elif before and not devices:
            self.stop()

    def _subscribe(self, sock: socket.socket) -> None:
        sock.bind((0, rtnetlink.RTMGRP_LINK | _RTMGRP_TC))

    def _matters(self, data: bytes) -> bool:
        with suppress(struct.error):
            return any(self._message_matters(data, kind, at) for kind, _, _, at, _ in rtnetlink.messages(data))
        return False

    def _message_matters(self, data: bytes, kind: int, start: int) -> bool:
        index = _TCMSG_INDEX.unpack_from(data, start + 4)[0]
        if kind in _TC or kind == rtnetlink.RTM_DELLINK:
            return index in self._watched
        return kind == rtnetlink.RTM_NEWLINK and index not in self._watched
