"""Creates and removes the network namespace of the WireGuard tunnel, and the device in it. Blocking; raises
OSError or OverlayError.

A bind mount keeps the namespace while no process is in it. When that mount goes, the kernel removes the namespace,
and with it the VXLAN devices whose socket is there.
"""

import ctypes
import errno
import os
import socket
import struct
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from pyroute2.iproute import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from pyswarm.common.system import strict_path
from pyswarm.overlay.linux.links import index_of
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.rtnetlink import RouteSocket, attr, request
from pyswarm.overlay.types.wireguard import TUNNEL_NSID, TUNNEL_SUBNET

TUN_CLONE_DEVICE = "/dev/net/tun"

_OWN = "/proc/thread-self/ns/net"
_CLONE_NEWNET, _MS_BIND, _MNT_DETACH = 0x40000000, 0x1000, 0x2
_RTM_NEWNSID, _NETNSA_NSID, _NETNSA_FD = 88, 1, 3
_IFF_UP, _IFLA_MTU = 0x1, 4
_INT = struct.Struct("=i")
_LIBC = ctypes.CDLL(None, use_errno=True)


def ensure_namespace(path: Path) -> bool:
    """Creates the WireGuard tunnel's network namespace at ``path`` unless it exists, and gives it its fixed ID
    (nsid). Returns whether the namespace or its ID was missing.
    """
    if not strict_path.is_mount(path):
        path.touch()
        with entered(_OWN):  # returns the thread to the host's namespace
            _check(_LIBC.unshare(_CLONE_NEWNET))
            _check(_LIBC.mount(_OWN.encode(), os.fsencode(path), None, ctypes.c_ulong(_MS_BIND), None))
    with path.open("rb") as namespace, RouteSocket() as route:
        body = bytes(4) + attr(_NETNSA_NSID, _INT.pack(TUNNEL_NSID))
        body += attr(_NETNSA_FD, _INT.pack(namespace.fileno()))
        refused = route.send([request(_RTM_NEWNSID, body, put=False)])
    if refused and refused[0][1] != errno.EEXIST:
        raise OSError(refused[0][1], os.strerror(refused[0][1]))
    return not refused


def remove_namespace(path: Path, device: str) -> None:
    """Removes the WireGuard tunnel's network namespace at ``path``, if it exists. The WireGuard ``device`` is
    deleted first, so that its UDP port is free on return.
    """
    if strict_path.is_mount(path):
        with entered(str(path)):
            if (index := index_of(device)) is not None:
                with _iproute() as ipr:
                    ipr.link("del", index=index)
        _check(_LIBC.umount2(os.fsencode(path), _MNT_DETACH))
    path.unlink(missing_ok=True)


def device_kind(path: Path, device: str) -> str | None:
    """Returns the kind of a device in the network namespace at ``path``: ``wireguard`` or ``tun``. Returns None if
    there is no such device, or if it is of another kind.
    """
    with entered(str(path)), RouteSocket() as route:
        index = index_of(device)
        for kind in ("wireguard", "tun"):
            if any(link_index == index for link_index, _, _ in route.links(kind)):
                return kind
        return None


def create_kernel_device(path: Path, device: str) -> None:
    """Creates a kernel WireGuard device in the network namespace at ``path``. The request is made from the host's
    namespace, so the device's UDP socket stays there.
    """
    with path.open("rb") as namespace, _iproute() as ipr:
        ipr.link("add", ifname=device, kind="wireguard", net_ns_fd=namespace.fileno())


def move_device(path: Path, device: str) -> None:
    """Moves a device from the host's network namespace into the namespace at ``path``."""
    with path.open("rb") as namespace, _iproute() as ipr:
        ipr.link("set", index=socket.if_nametoindex(device), net_ns_fd=namespace.fileno())


def set_link(device: str, mtu: int, addrs: Collection[str] | None) -> None:
    """Brings up a device of the calling thread's network namespace, and sets its MTU. Unless ``addrs`` is None,
    they replace the device's IPv4 addresses.
    """
    index = socket.if_nametoindex(device)
    with RouteSocket() as route:
        flags, attrs = route.link(index)
        have = {
            f"{addr}/{length}"
            for at, addr, length in route.held_addresses()
            if at == index and (":" in addr) == (TUNNEL_SUBNET.version == 6)
        }
    want = have if addrs is None else set(addrs)
    if flags & _IFF_UP and attrs[_IFLA_MTU] == _INT.pack(mtu) and have == want:
        return
    with _iproute() as ipr:
        ipr.link("set", index=index, mtu=mtu, state="up")
        for verb, changed in (("del", have - want), ("add", want - have)):
            for cidr in changed:
                addr, _, length = cidr.partition("/")
                ipr.addr(verb, index=index, address=addr, prefixlen=int(length))


@contextmanager
def _iproute() -> Iterator[IPRoute]:
    try:
        with IPRoute() as ipr:
            yield ipr
    except NetlinkError as exc:
        raise OSError(exc.code, os.strerror(exc.code)) from exc


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
