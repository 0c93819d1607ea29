"""Decides which ports this host relays from IPv6 to the routing mesh. Pure.

The rules:

- A relay starts only once the mesh has its port. The mesh restricts a port before it publishes the port, so no
  client passes a relay before ``pyswarm.ports.allow`` is in effect.
- A relay ends as soon as the swarm no longer asks for it, whether or not the mesh is in order.
- A running relay never gives way to another one. Beyond ``MAX_IPV6_PORTS``, TCP comes before UDP, whose ranges are
  often large, and lower numbers come first.
"""

from collections.abc import Set
from typing import NamedTuple

from pyswarm.common.services.port_families import MAX_IPV6_PORTS
from pyswarm.overlay.etcd.model import OverlayState


class RelayPort(NamedTuple):
    """A published port of the routing mesh, as the key of the IPv6 relay that serves it."""

    protocol: str
    number: int

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


class RelayPlan(NamedTuple):
    """The relays to stop and to start, and the ports that get none because of the limit."""

    stop: list[RelayPort]
    start: list[RelayPort]
    beyond_limit: list[RelayPort]


def wanted_ports(state: OverlayState) -> frozenset[RelayPort]:
    """Returns the ports that shall answer over IPv6."""
    ports = set()
    for service in state.services.values():
        for port in service.ipv6_ports or ():
            ports.add(RelayPort(port.protocol, port.published))
    return frozenset(ports)


def plan_relays(*, wanted: Set[RelayPort], in_mesh: Set[RelayPort], running: Set[RelayPort]) -> RelayPlan:
    """Returns the changes that lead from the ``running`` relays to the ``wanted`` ones."""
    missing = sorted((wanted & in_mesh) - running)
    room = max(0, MAX_IPV6_PORTS - len(running & wanted))
    return RelayPlan(stop=sorted(running - wanted), start=missing[:room], beyond_limit=missing[room:])
