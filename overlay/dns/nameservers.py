"""Chooses the name servers that the engine is given for a container. From inside the container, it asks them for
every name that it does not know. Pure.

Containers reach the resolver's address by their default route. Engines from 25.0 on give none to a container that
is on internal networks only. The host's own address on the network's bridge is reached there, and queries to it
are redirected to the resolver (`overlay/mesh/guard.py`). So such a container gets both addresses: the second one
answers once the container is taken off that network and put on one with a default route.
"""

from collections.abc import Sequence

from pyswarm.overlay.types.network import RESOLVER_ADDR


def name_servers(gateway: str, *, egress: bool) -> tuple[str, ...]:
    """Returns the name servers for a container made on a network with this gateway. ``egress``: it is on the
    egress bridge."""
    return (RESOLVER_ADDR,) if egress else (gateway, RESOLVER_ADDR)


def others_servers(servers: Sequence[str]) -> tuple[str, ...]:
    """Returns the name servers that the resolver asks on behalf of a container with these ``servers``: those after
    its own address. The ones before it are the resolver too, or were asked by the engine already."""
    after = servers.index(RESOLVER_ADDR) + 1 if RESOLVER_ADDR in servers else 0
    return tuple(servers[after:])
