"""Reads the networks that users name in order to trust or admit them. Pure."""

import re
from ipaddress import IPv4Network, IPv6Network, ip_interface

# Python also reads masks in dotted form, and any text as the zone of an IPv6 address.
_CIDR = re.compile(r"[0-9A-Fa-f:.]{2,45}(?:/[0-9]{1,3})?")


def parse_network(text: str) -> IPv4Network | IPv6Network:
    """Reads an address, or a network in CIDR notation. Raises ValueError with what to give instead."""
    try:
        given = ip_interface(text) if _CIDR.fullmatch(text) else None
    except ValueError:
        given = None
    if given is None:
        raise ValueError("give an IP address, or a network such as 192.0.2.0/24")
    if given.ip != given.network.network_address:
        raise ValueError(f"give the address alone, or the network {given.network}")
    return given.network
