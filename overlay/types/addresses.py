"""Checks and normalises the IP and MAC addresses that come from etcd. Pure."""

import functools
import ipaddress
import re
from socket import inet_aton, inet_ntoa

#: How many addresses are remembered. Each pass looks at all in the same order, so in a swarm with more, none is
#: found again. That costs little, as the usual forms are recognized quickly.
_CACHED = 1 << 16
_USUAL_MAC = re.compile("(?!00)[0-9a-f][02468ace](:[0-9a-f]{2}){5}")


@functools.lru_cache(maxsize=_CACHED)
def normal_mac(mac: str) -> str | None:
    """Returns a unicast MAC in lower case with colons, or None if it is not one."""
    if _USUAL_MAC.fullmatch(mac):
        return mac
    digits = mac.lower().replace("-", ":").split(":")
    if len(digits) != 6 or not all(re.fullmatch("[0-9a-f]{2}", d) for d in digits):
        return None
    return None if int(digits[0], 16) & 1 or not any(int(d, 16) for d in digits) else ":".join(digits)


@functools.lru_cache(maxsize=_CACHED)
def is_ipv4(addr: str) -> bool:
    """Whether this is an IPv4 address in its usual form."""
    try:
        return inet_ntoa(inet_aton(addr)) == addr
    except (OSError, ValueError):
        return False


def normal_addr(addr: str) -> str | None:
    """Returns an IP address in its usual form, or None if it is not one."""
    if is_ipv4(addr):
        return addr
    try:
        return str(ipaddress.ip_address(addr))
    except ValueError:
        return None


@functools.lru_cache(maxsize=_CACHED)
def normal_host(addr: str, like: str) -> str | None:
    """Returns a host's underlay address, or None if no tunnel from ``like`` can reach it."""
    normal = normal_addr(addr)
    if normal is None or (":" in normal) != (":" in like):
        return None
    parsed = ipaddress.ip_address(normal)
    return None if parsed.is_multicast or parsed.is_unspecified else normal
