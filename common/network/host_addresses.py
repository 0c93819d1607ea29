"""The addresses at which other hosts may reach a host. Pure."""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network, ip_address, ip_network
from typing import Any

import msgspec

#: The shortest prefix that counts as a specific destination. A wider route is a part of a default route, such as
#: the two halves that VPNs add beside the real default route.
_WIDEST_PREFIX = 8
#: RFC 1918.
PRIVATE_NETWORKS = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
#: The private networks, and also carrier-grade NAT, which Tailscale uses, and IPv6's unique local addresses. The
#: standard library's ``is_global`` would exclude the ranges for documentation too, which stand for public
#: addresses in labs.
_NOT_PUBLIC = (*PRIVATE_NETWORKS, ip_network("100.64.0.0/10"), ip_network("fc00::/7"))
#: Interfaces of containers and of the overlay, through which no other host reaches this one.
_LOCAL_PREFIXES = ("docker", "br-", "veth", "psw", "virbr", "lxc", "cni", "flannel")


class HostAddress(msgspec.Struct, frozen=True):
    """An IPv4 address and the interface it is on."""

    interface: str
    addr: str


def ip_objects(output: str) -> list[dict[str, Any]]:
    """Returns the objects, such as interfaces or routes, in the output of ``ip -j``. Raises ValueError if the
    output is no list.
    """
    try:
        # ip does not escape all control characters in names.
        listed = json.loads(output or "[]", strict=False)
    except RecursionError as exc:
        raise ValueError("its output is nested too deeply") from exc
    if not isinstance(listed, list):
        raise ValueError("its output is no list")
    return [entry for entry in listed if isinstance(entry, dict)]


def candidates(links: Sequence[dict[str, Any]]) -> tuple[HostAddress, ...]:
    """Returns the IPv4 addresses at which other hosts may reach this host, from the output of ``ip -j addr`` and
    in its order. Loopback and link-local addresses are left out, and so are those on interfaces that are named
    like the interfaces for containers or virtual machines.
    """
    return tuple(
        HostAddress(interface, info["local"])
        for interface, info in _outward_addresses(links)
        if info.get("family") == "inet" and not is_local(info["local"])
    )


def public_candidates(links: Sequence[dict[str, Any]]) -> tuple[str, ...]:
    """Returns the public addresses in the output of ``ip -j addr``, without temporary and deprecated IPv6
    addresses, and without those on interfaces for containers or virtual machines.
    """
    return tuple(
        info["local"]
        for _, info in _outward_addresses(links)
        if is_public(info["local"]) and not (info.get("temporary") or info.get("deprecated"))
    )


def is_local_interface(name: str) -> bool:
    """Returns whether an interface is named like those for containers, virtual machines or overlay networks, for
    example ``docker0``, ``br-*`` or ``veth*``.
    """
    return name.startswith(_LOCAL_PREFIXES)


def is_local(addr: str) -> bool:
    """Returns whether an IP address is a loopback or link-local address."""
    ip = ip_address(addr)
    return ip.is_loopback or ip.is_link_local


def is_private(addr: str) -> bool:
    """Returns whether an IP address is in one of the private IPv4 networks of RFC 1918."""
    return any(ip_address(addr) in network for network in PRIVATE_NETWORKS)


def is_public(addr: str) -> bool:
    """Returns whether an IP address counts as public: it is not loopback, link-local, private (RFC 1918),
    carrier-grade NAT, or a unique local IPv6 address.
    """
    return not is_local(addr) and not any(ip_address(addr) in network for network in _NOT_PUBLIC)


def _outward_addresses(links: Sequence[dict[str, Any]]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields each address entry in the output of ``ip -j addr`` with the name of its interface, except for
    interfaces that are named like those for containers, virtual machines or overlay networks.
    """
    for link in links:
        match link:
            case {"ifname": str(name), "addr_info": list(entries)} if not is_local_interface(name):
                yield from ((name, info) for info in entries if _has_address(info))


def _has_address(info: Any) -> bool:
    """Returns whether an address entry in the output of ``ip -j addr`` has an IP address."""
    match info:
        case {"local": str(addr)}:
            with suppress(ValueError):
                ip_address(addr)
                return True
    return False


def is_catch_all(destination: IPv4Network, has_gateway: bool) -> bool:
    """Returns whether a route is a default route, a part of one, or a route to a gateway for a whole private
    range. Such a route keeps no network from using its addresses.
    """
    if destination.prefixlen < _WIDEST_PREFIX:
        return True
    return has_gateway and any(private.subnet_of(destination) for private in PRIVATE_NETWORKS)
