"""Checks a spec's published ports, without looking at the cluster. Pure; error texts are Docker's where Docker has
one."""

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import PortConfig

#: The most published ports of a service, so that a typing error such as ``-p 1-65535:1-65535`` does not make rules
#: on every host.
MAX_PORTS: Final = 1_000
_LAST_PORT: Final = 65_535


def check_ports(ports: Sequence[PortConfig], mode: str) -> None:
    """Raises InvalidArgument unless a service with this endpoint mode may publish these ports."""
    if len(ports) > MAX_PORTS:
        raise InvalidArgument(f"EndpointSpec: {len(ports)} ports are given, at most {MAX_PORTS} are allowed")
    published: dict[tuple[str, int], list[PortConfig]] = {}
    for port in ports:
        _check_port(port)
        if mode == "dnsrr" and port.publish_mode == "ingress":
            raise InvalidArgument("EndpointSpec: port published with ingress mode can't be used with dnsrr mode")
        same_number = published.setdefault((port.protocol, port.published_port), [])
        if port.published_port and not all(_is_address_pair(other, port) for other in same_number):
            raise InvalidArgument(
                f"EndpointSpec: duplicate published ports provided: {port.published_port}/{port.protocol}"
            )
        same_number.append(port)


def _check_port(port: PortConfig) -> None:
    if port.publish_mode not in ("ingress", "host"):
        raise InvalidArgument(
            f"invalid publish mode value ({excerpt(port.publish_mode)}): must be either 'ingress' or 'host'"
        )
    if port.host_ip:
        _check_address(port)
    if port.protocol == "sctp":
        raise InvalidArgument(
            "publishing ports of protocol sctp is not supported by this version of pyswarm: tcp and udp are"
        )
    if port.protocol not in ("tcp", "udp"):
        raise InvalidArgument(f"invalid protocol value '{excerpt(port.protocol)}': must be 'tcp' or 'udp'")
    if not 1 <= port.target_port <= _LAST_PORT:
        raise InvalidArgument(f"invalid target port {port.target_port}: it must be from 1 to {_LAST_PORT}")
    if not 0 <= port.published_port <= _LAST_PORT:
        raise InvalidArgument(
            f"invalid published port {port.published_port}: it must be from 1 to {_LAST_PORT}, or 0 for any"
        )


def _check_address(port: PortConfig) -> None:
    if port.publish_mode != "host":
        raise InvalidArgument(
            f"port {port.published_port or port.target_port}: an address to publish on is for mode host: "
            "in mode ingress every host answers on all of its addresses"
        )
    try:
        ip_address(port.host_ip)
    except ValueError as exc:
        raise InvalidArgument(f"invalid host_ip {excerpt(port.host_ip)}: expected an IP address") from exc


def _is_address_pair(first: PortConfig, second: PortConfig) -> bool:
    """Returns whether one of two ports is on an IPv4 address and the other on an IPv6 address, so that they can
    have the same number.
    """
    return bool(first.host_ip and second.host_ip) and (":" in first.host_ip) != (":" in second.host_ip)
