"""Recognizes one port that is published on an IPv4 address and on an IPv6 address. Pure."""

from pyswarm.common.types import PortConfig


def is_address_pair(first: PortConfig, second: PortConfig) -> bool:
    """Returns whether one of two ports is on an IPv4 address and the other on an IPv6 address, so that they can
    have the same number.
    """
    return bool(first.host_ip and second.host_ip) and (":" in first.host_ip) != (":" in second.host_ip)
