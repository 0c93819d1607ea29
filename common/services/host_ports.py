"""Decides whether two ports of a host are in each other's way. Pure.

- A port is in use only on the addresses that have it, as for the kernel's ``bind``.
- The routing mesh takes a port on all addresses of a host, but leaves port 53 to a name server that listens on an
  IPv4 loopback address. The host could resolve no name otherwise, and so pull no image.
- A name server on ``::1`` is in the mesh's way. The mesh's relay binds all IPv6 addresses as soon as the port is
  free, so that the name server could not start again.
"""

from collections.abc import Iterable
from ipaddress import IPv4Network, ip_address
from typing import NamedTuple

from pyswarm.common.types import NodeDescription, PortConfig

DNS_PORT = 53
#: The addresses of systemd-resolved's stub resolvers.
RESOLVED_ADDRS = ("127.0.0.53", "127.0.0.54")
_IPV4_LOOPBACK = IPv4Network("127.0.0.0/8")
_WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - nothing is bound here


class HostPort(NamedTuple):
    """A port on one address of a host. ``addr`` is in its canonical form, and is empty for all addresses."""

    protocol: str
    number: int
    addr: str = ""

    @classmethod
    def of(cls, port: PortConfig) -> "HostPort":
        """Returns what a port that is published in mode ``host`` takes on its host."""
        return cls(port.protocol, port.published_port, str(ip_address(port.host_ip)) if port.host_ip else "")

    @property
    def name(self) -> str:
        """The port's name in a node's description, such as ``tcp/22``."""
        return f"{self.protocol}/{self.number}"

    @property
    def is_wildcard(self) -> bool:
        """Whether the port is on all addresses of one or both IP versions."""
        return not self.addr or self.addr in _WILDCARDS

    def __str__(self) -> str:
        addr = f"[{self.addr}]" if ":" in self.addr else self.addr
        return f"{self.number}/{self.protocol}" if self.is_wildcard else f"{addr}:{self.number}/{self.protocol}"


def in_the_way(held: Iterable[HostPort], wanted: Iterable[HostPort]) -> list[HostPort]:
    """Returns those of the ``held`` ports that keep a host from opening one of the ``wanted`` ports."""
    by_name: dict[str, list[HostPort]] = {}
    for port in wanted:
        by_name.setdefault(port.name, []).append(port)
    return [port for port in held if any(_share_address(port, other) for other in by_name.get(port.name, ()))]


def _share_address(first: HostPort, second: HostPort) -> bool:
    if not first.addr or not second.addr or first.addr == second.addr:
        return True
    return (first.is_wildcard or second.is_wildcard) and (":" in first.addr) == (":" in second.addr)


def listeners_in_the_way(description: NodeDescription, wanted: Iterable[HostPort]) -> list[HostPort]:
    """Returns the ports of a node's own programs that keep the node from opening one of the ``wanted`` ports."""
    taken = [port for port in wanted if port.name in description.listening]
    listeners = (
        port._replace(addr=addr) for port in taken for addr in description.listening_addrs.get(port.name) or ("",)
    )
    return in_the_way(dict.fromkeys(listeners), taken)


def listening_against_mesh(description: NodeDescription) -> tuple[str, ...]:
    """Returns the ports, such as ``tcp/22``, that the routing mesh would take from a node's own programs."""
    spared = set()
    for protocol in ("tcp", "udp"):
        name = HostPort(protocol, DNS_PORT).name
        addrs = description.listening_addrs.get(name)
        if addrs and all(ip_address(addr) in _IPV4_LOOPBACK for addr in addrs):
            spared.add(name)
    return tuple(name for name in description.listening if name not in spared)
