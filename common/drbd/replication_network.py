"""The addresses and ports between which DRBD replicates synchronous volumes. Pure.

They are in each host's own network namespace, where DRBD opens its sockets, on a device whose packets travel
through the WireGuard tunnel: docs/design/wireguard.md.
"""

from ipaddress import IPv4Network
from typing import Final

#: The hosts' addresses for replication. They are link-local, like those of the tunnel and of the routing mesh, and
#: no network of a swarm may have such addresses.
REPLICATION_SUBNET: Final = IPv4Network("169.254.192.0/20")
#: One port for each resource number. They are above the ports that the swarm publishes and the kernel chooses by
#: default.
REPLICATION_PORTS: Final = range(62000, 63000)


def replication_addr(mesh_index: int) -> str:
    """Returns the link-local IPv4 address at which DRBD reaches a node. ``mesh_index`` is the number that the
    swarm has given to the node for its routing mesh.
    """
    return str(REPLICATION_SUBNET[mesh_index])


def replication_port(resource_number: int) -> int:
    """Returns the TCP port of the DRBD resource (one replicated volume) with this number, the same on both of its
    hosts. Numbers begin at 0.
    """
    return REPLICATION_PORTS[resource_number]
