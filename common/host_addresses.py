"""The addresses at which other hosts may reach a host. Pure."""

import ipaddress
from collections.abc import Sequence
from typing import Any

import msgspec

#: Interfaces of containers and of the overlay, through which no other host reaches this one.
_LOCAL_PREFIXES = ("docker", "br-", "veth", "psw", "virbr", "lxc", "cni", "flannel")


class HostAddress(msgspec.Struct, frozen=True):
    """An IPv4 address and the interface it is on."""

    interface: str
    addr: str


def candidates(links: Sequence[dict[str, Any]]) -> tuple[HostAddress, ...]:
    """Returns the usable addresses in the output of ``ip -j addr``, in its order."""
    return tuple(
        HostAddress(link["ifname"], info["local"])
        for link in links
        if link.get("ifname") and not link["ifname"].startswith(_LOCAL_PREFIXES)
        for info in link.get("addr_info", ())
        if info.get("family") == "inet" and not _unreachable(info["local"])
    )


def _unreachable(addr: str) -> bool:
    ip = ipaddress.ip_address(addr)
    return ip.is_loopback or ip.is_link_local
