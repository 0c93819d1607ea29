"""Decides which published ports this host relays from IPv6 to the IPv4 routing mesh. Pure.

The rules:

- A relay starts only once the mesh has its port. The mesh restricts a port before it publishes the port, so no
  client passes a relay before the allowlist in the label ``pyswarm.ports.allow`` is in effect.
- The relay of a port with an allowlist takes only clients that the table of allowlists has admitted.
- A relay ends as soon as the swarm no longer asks for it, whether or not the mesh is in order.
- Beyond ``MAX_IPV6_PORTS``, single ports come before ranges, and short ranges before long ones. A service's ports
  rank lower the more of them come before, so that no service takes all relays. Within a rank, TCP comes before
  UDP, and lower numbers come first.
- A running relay gives way only to a port of a better rank that is among its service's first ``_ASSURED_PORTS``.
"""

from collections.abc import Iterable, Mapping, Set
from typing import NamedTuple

from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.overlay.etcd.model import OverlayState

#: How many of a service's ports may take the relays of others. A long range must not cut off a neighbour.
_ASSURED_PORTS = 32


class RelayPort(NamedTuple):
    """The protocol and number of a published port that is relayed from IPv6 to the IPv4 routing mesh."""

    protocol: str
    number: int

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


class RelayPlan(NamedTuple):
    """The published ports whose relay (the process that forwards a port from IPv6 to IPv4) is to be stopped or
    started. ``beyond_limit`` has the ports that get no relay, because a host runs at most ``MAX_IPV6_PORTS`` of
    them.
    """

    stop: list[RelayPort]
    start: list[RelayPort]
    beyond_limit: list[RelayPort]


def wanted_ports(state: OverlayState) -> dict[RelayPort, int]:
    """Returns the ports that shall answer over IPv6, each with its rank. A lower rank gets a relay first.

    The rank is the number of relays that the port's service needs for the port's range and all ranges before it,
    with the shortest range first.
    """
    ranks: dict[RelayPort, int] = {}
    for service in state.services.values():
        ranges = _ranges(RelayPort(port.protocol, port.published) for port in service.ipv6_ports or ())
        needed = 0
        for ports in sorted(ranges, key=len):
            needed += len(ports)
            ranks |= dict.fromkeys(ports, needed)
    return ranks


def _ranges(ports: Iterable[RelayPort]) -> list[list[RelayPort]]:
    """Groups ports into ranges of one protocol and consecutive numbers. A single port is a range too."""
    ranges: list[list[RelayPort]] = []
    for port in sorted(ports):
        if ranges and ranges[-1][-1] == RelayPort(port.protocol, port.number - 1):
            ranges[-1].append(port)
        else:
            ranges.append([port])
    return ranges


def ports_with_allowlist(state: OverlayState) -> frozenset[RelayPort]:
    """Returns the ports that shall answer over IPv6, but only to some clients."""
    ports: set[RelayPort] = set()
    for service in state.services.values():
        if service.ports_allow:
            ports.update(RelayPort(port.protocol, port.published) for port in service.ipv6_ports or ())
    return frozenset(ports)


def plan_relays(*, wanted: Mapping[RelayPort, int], in_mesh: Set[RelayPort], running: Set[RelayPort]) -> RelayPlan:
    """Returns which relays (processes that forward a published port from IPv6 to IPv4) to stop and to start, to
    get from the ``running`` ports to the ``wanted`` ones, which come with their ranks.

    A relay is started only for a port in ``in_mesh``, which the routing mesh already forwards, and only up to
    ``MAX_IPV6_PORTS`` relays in all.
    """
    possible = [port for port in wanted if port in in_mesh or port in running]
    possible.sort(
        key=lambda port: (min(wanted[port], _ASSURED_PORTS + 1), port not in running, wanted[port], port)
    )
    relayed = possible[:MAX_IPV6_PORTS]
    return RelayPlan(
        stop=sorted(running - set(relayed)),
        start=[port for port in relayed if port not in running],
        beyond_limit=sorted(possible[MAX_IPV6_PORTS:]),
    )
