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
    """Returns a MAC in lower case with colons. Returns None if it is malformed, multicast or all zeros."""
    if _USUAL_MAC.fullmatch(mac):
        return mac
    digits = mac.lower().replace("-", ":").split(":")
    if len(digits) != 6 or not all(re.fullmatch("[0-9a-f]{2}", d) for d in digits):
        return None
    is_multicast = int(digits[0], 16) & 1
    is_all_zeros = not any(int(d, 16) for d in digits)
    return None if is_multicast or is_all_zeros else ":".join(digits)


@functools.lru_cache(maxsize=_CACHED)
def is_ipv4(addr: str) -> bool:
    """Returns whether the text is an IPv4 address in canonical dotted form."""
    try:
        return inet_ntoa(inet_aton(addr)) == addr
    except (OSError, ValueError):
        return False


def normal_addr(addr: str) -> str | None:
    """Returns an IPv4 or IPv6 address in canonical form, or None if the text is no address."""
    if is_ipv4(addr):
        return addr
    try:
        return str(ipaddress.ip_address(addr))
    except ValueError:
        return None


@functools.lru_cache(maxsize=_CACHED)
def normal_host(addr: str, like: str) -> str | None:
    """Returns another host's data-path address in canonical form, or None if no tunnel from the local address
    ``like`` can reach it: it is malformed, multicast, unspecified or of another IP version.
    """
    normal = normal_addr(addr)
    if normal is None or (":" in normal) != (":" in like):
        return None
    parsed = ipaddress.ip_address(normal)
    return None if parsed.is_multicast or parsed.is_unspecified else normal
