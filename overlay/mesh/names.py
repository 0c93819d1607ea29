"""Names and numbers of the routing mesh, the same on every host. Pure.

A packet is routed by its mark, which is copied from its connection's mark. That is ``ENTRY_MARK`` on the host
where the client's connection arrived, and ``ORIGIN_MARK`` with that host's number on the task's host, so that
replies return there.
"""

from ipaddress import IPv4Address
from typing import Final

from pyswarm.overlay.types.network import EGRESS_DEVICE

#: The device that carries connections between hosts, and its VNI; those of networks are greater.
DEVICE: Final = "pswin"
VNI: Final = 4095
ALIAS: Final = "pyswarm:mesh"
#: The bridges through which containers leave the host: ours, and the one that Docker's own swarm may have left
#: behind, which its owner may use for something else.
EGRESS_BRIDGES: Final = (EGRESS_DEVICE, "docker_gwbridge")
#: The setting that lets the host forward packets, also called net.ipv4.ip_forward: (device, name).
FORWARDING: Final = ("all", "forwarding")
NFT_TABLE: Final = "pyswarm_mesh"
GUARD_TABLE: Final = "pyswarm_guard"
MASQUERADE_TABLE: Final = "pyswarm_way_out"
#: Marks rules and routes as ours; the kernel stores it with each.
ROUTE_PROTOCOL: Final = 112

ENTRY_MARK: Final = 0x2000
ORIGIN_MARK: Final = 0x1000
#: The bits of ``ORIGIN_MARK`` and of the host's number.
ORIGIN_MASK: Final = 0x1FFF
#: All bits that the mesh uses.
MARK_MASK: Final = 0x3FFF

#: Priorities of routing rules: before those of other tunnels, which mostly begin at 5000.
SKIP_PRIORITY: Final = 100
TASKS_PRIORITY: Final = 101
UNMARKED_PRIORITY: Final = 102
FIRST_ORIGIN_PRIORITY: Final = 110
END_PRIORITY: Final = 4500
#: The routing table with a route to each task. The one with the route back to host N has this number plus N.
TASKS_TABLE: Final = 4_095_000

_FIRST_ADDR: Final = int(IPv4Address("169.254.224.0"))
#: All addresses of hosts in the mesh.
ADDRS: Final = "169.254.224.0/20"


def mesh_addr(index: int) -> str:
    """Returns a host's address in the mesh. It is link-local, as no network of the cluster or of a site has such
    addresses."""
    return str(IPv4Address(_FIRST_ADDR + index))


def mesh_mac(index: int) -> str:
    """Returns the MAC of a host's device, the same after each start."""
    return f"0e:fe:00:00:{index >> 8:02x}:{index & 0xFF:02x}"


def origin_mark(index: int) -> int:
    """Returns the mark of connections that came from the host with this number."""
    return ORIGIN_MARK + index


def origin_table(index: int) -> int:
    """Returns the number of the routing table with the route back to that host."""
    return TASKS_TABLE + index
