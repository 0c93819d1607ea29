"""Extracts from the engine's container list the addresses and ports that its iptables rules may name. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pyswarm.overlay.api import EngineContainer, EnginePort

#: How the engine writes that a port is published at all of the host's addresses.
_ANY = "0.0.0.0"  # noqa: S104 - compared, not bound


def containers_of(listed: Iterable[Mapping[str, Any]]) -> tuple[EngineContainer, ...]:
    """Returns the IPv4 addresses and the ports of each container in the engine's list."""
    return tuple(
        EngineContainer(frozenset(_addresses(container)), frozenset(_ports(container))) for container in listed
    )


def _addresses(listed: Mapping[str, Any]) -> Iterator[str]:
    for endpoint in ((listed["NetworkSettings"] or {}).get("Networks") or {}).values():
        if endpoint and endpoint.get("IPAddress"):
            yield str(endpoint["IPAddress"])


def _ports(listed: Mapping[str, Any]) -> Iterator[EnginePort]:
    for port in listed["Ports"] or ():
        addr = str(port.get("IP", ""))
        if ":" not in addr:
            published = int(port.get("PublicPort") or 0)
            yield EnginePort(str(port["Type"]), int(port["PrivatePort"]), published, "" if addr == _ANY else addr)
