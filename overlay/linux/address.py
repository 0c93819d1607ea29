"""Reads the host's own addresses, and adds one to its loopback device."""

import ipaddress
import socket

from pyswarm.overlay.errors import OverlayError, netlink_errors
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.rtnetlink import RouteSocket

_EEXIST, _EADDRNOTAVAIL = 17, 99


def own_addrs() -> set[str]:
    """Returns every IPv4 address in the network namespace of this process. Blocking; raises OverlayError."""
    try:
        with RouteSocket() as sock:
            return sock.addresses()
    except OSError as exc:
        raise OverlayError(f"cannot read this host's addresses: {exc.strerror or exc}") from exc


def put_local_addr(addr: str) -> None:
    """Adds ``addr`` to the loopback device, unless the host has it already or it is a loopback address such as
    127.0.0.2. Blocking.
    """
    # This is called every few seconds, so it checks first: pyroute2 takes some milliseconds to start.
    if not ipaddress.ip_address(addr).is_loopback and addr not in own_addrs():
        _change("add", addr, _EEXIST)


def remove_local_addr(addr: str) -> None:
    """Removes ``addr`` from the loopback device, if it is there. Blocking."""
    _change("del", addr, _EADDRNOTAVAIL)


def device_subnets() -> dict[str, set[str]]:
    """Returns each device of the host with its IPv4 subnets. Blocking. Raises OverlayError."""
    with netlink_errors():
        names = dict(socket.if_nameindex())
        found: dict[str, set[str]] = {name: set() for name in names.values()}
        with RouteSocket() as route:
            for index, addr, prefix_length in route.held_addresses(socket.AF_INET):
                if (name := names.get(index)) is not None:
                    found[name].add(str(ipaddress.ip_network(f"{addr}/{prefix_length}", strict=False)))
        return found


def _change(verb: str, addr: str, ignored_errno: int) -> None:
    """Adds (``add``) or removes (``del``) an address of the loopback device. ``ignored_errno`` means that this was
    done already, and is no error.
    """
    with netlink_errors(), LinkChanges() as changes:
        changes.change_addr(verb, "lo", addr, ignored_errno)
