"""Chooses the name servers that the engine is given for a container. From inside the container, the engine asks
them for every name that it does not know. Pure.

Containers reach the resolver's address by their default route. Engines from 25.0 on give no default route to a
container that is on internal networks only. Such a container does reach the host's own address on the network's
bridge, and queries to that address are redirected to the resolver (`overlay/mesh/guard.py`). So it gets both
addresses. The resolver's address answers once the container is taken off that network and put on one with a
default route.
"""

from collections.abc import Sequence

from pyswarm.overlay.types.network import RESOLVER_ADDR


def name_servers(gateway: str, *, egress: bool) -> tuple[str, ...]:
    """Returns the name servers for a container that is created on a network with this gateway: the address of
    pyswarm's resolver, preceded by the gateway unless ``egress`` is true.

    ``egress`` says that the container has a route to the outside, usually by the egress bridge. A container on
    internal networks only may have no route to the resolver's address. On those networks, the host redirects the
    queries that are sent to the gateway to the resolver.
    """
    return (RESOLVER_ADDR,) if egress else (gateway, RESOLVER_ADDR)


def others_servers(servers: Sequence[str]) -> tuple[str, ...]:
    """Returns the upstream name servers that the resolver asks on behalf of a container that is configured with
    ``servers``: those listed after the resolver's address, or all if it is not listed.

    The servers before that address are the resolver too, or were already asked by the engine.
    """
    after = servers.index(RESOLVER_ADDR) + 1 if RESOLVER_ADDR in servers else 0
    return tuple(servers[after:])
