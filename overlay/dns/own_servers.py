"""Decides from where the name servers in a container's option ``dns`` are asked. Pure.

- A server is asked from the container's network namespace, as Docker Engine does. So it may be on the container's
  loopback device, on one of its networks, or behind its VPN.
- The host does not repeat a query that has failed there, because the query would bypass the container's VPN and
  its kill switch. The exception is a loopback address, for files that name a server on the host's loopback device.
- No server is asked from the host for a container that has only internal networks.
- An address at which the container reaches pyswarm's resolver is asked only from the host, or the query would go
  round in a circle.
"""

import ipaddress
from collections.abc import Sequence

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.dns.upstream import TIMEOUT_S, ContainerServer, NewSocket
from pyswarm.overlay.etcd.model import NetworkEntry
from pyswarm.overlay.linux.dnsredirect import ENGINE_RESOLVER
from pyswarm.overlay.types.network import RESOLVER_ADDR


def way_to(addr: str, networks: Sequence[NetworkEntry], in_container: NewSocket | None) -> ContainerServer:
    """Returns from where the server ``addr`` is asked for a container that is on these overlay ``networks``."""
    if addr in (ENGINE_RESOLVER[0], RESOLVER_ADDR) or any(addr == network.gateway for network in networks):
        return ContainerServer(addr)
    if not ipaddress.ip_address(addr).is_loopback:
        return ContainerServer(addr, in_container)
    # On the loopback device, the kernel refuses a query at once if nothing listens. So a silent server is slow,
    # and the host's server of that address is another program.
    return ContainerServer(addr, in_container, TIMEOUT_S)


def only_from_container(servers: Sequence[ContainerServer]) -> list[ContainerServer]:
    """Returns the ``servers`` that can be asked from the container, changed so that the host never asks them."""
    return [ContainerServer(server.addr, server.in_container) for server in servers if server.in_container]


def is_encrypted(addr: str, networks: Sequence[NetworkEntry]) -> bool:
    """Returns whether the server ``addr`` is a container on an encrypted network among ``networks``."""
    network = _network_of(addr, networks)
    return network is not None and network.transport is NetworkTransport.ENCRYPTED


def _network_of(addr: str, networks: Sequence[NetworkEntry]) -> NetworkEntry | None:
    """Returns the network on which ``addr`` is a container's address. A network's gateway is the host itself."""
    for network in networks:
        if addr != network.gateway and ipaddress.ip_address(addr) in ipaddress.ip_network(network.subnet):
            return network
    return None
