"""Recognizes one port that is published on an IPv4 address and on an IPv6 address. Pure."""

from pyswarm.common.types import PortConfig, ServiceSpec


def is_address_pair(first: PortConfig, second: PortConfig) -> bool:
    """Returns whether one of two ports is on an IPv4 address and the other on an IPv6 address, so that they can
    have the same number.
    """
    return bool(first.host_ip and second.host_ip) and (":" in first.host_ip) != (":" in second.host_ip)


def has_address_pair(spec: ServiceSpec) -> bool:
    """Returns whether a service publishes one port on an IPv4 address and on an IPv6 address."""
    seen: dict[tuple[str, int], PortConfig] = {}
    for port in spec.endpoint_spec.ports if spec.endpoint_spec is not None else ():
        first = seen.setdefault((port.protocol, port.published_port), port)
        if port.published_port and is_address_pair(first, port):
            return True
    return False
