"""Names and numbers of the routing mesh, the same on every host. Pure.

A packet is routed by its mark, which is copied from its connection's mark. That is ``ENTRY_MARK`` on the host
where the client's connection arrived, and ``ORIGIN_MARK`` with that host's number on the task's host, so that
replies return there. If it came through the encrypted device, it has ``ENCRYPTED_MARK`` too.
"""

from collections.abc import Sequence
from ipaddress import IPv4Address
from typing import Final

from pyswarm.overlay.types.mesh import MESH_DEVICE
from pyswarm.overlay.types.network import EGRESS_DEVICE

#: The device that carries connections between hosts, and its VNI; those of networks are greater.
DEVICE: Final = MESH_DEVICE
VNI: Final = 4095
#: The same for tasks on encrypted networks, and for all in an encrypted swarm. Its socket is behind WireGuard.
ENCRYPTED_DEVICE: Final = "pswenc"
DEVICES: Final = (DEVICE, ENCRYPTED_DEVICE)
#: The device of synchronous volumes, for which the host's firewall is opened too, and its table of nftables.
REPLICATION_DEVICE: Final = "pswrepl"
REPLICATION_TABLE: Final = "pyswarm_replication"
ALIAS: Final = "pyswarm:mesh"
#: The bridges through which containers leave the host: ours, and the one that Docker's own swarm may have left
#: behind, which its owner may use for something else.
EGRESS_BRIDGES: Final = (EGRESS_DEVICE, "docker_gwbridge")
#: The setting that lets the host forward packets, also called net.ipv4.ip_forward: (device, name).
FORWARDING: Final = ("all", "forwarding")
NFT_TABLE: Final = "pyswarm_mesh"
GUARD_TABLE: Final = "pyswarm_guard"
ALLOW_TABLE: Final = "pyswarm_allow"
MASQUERADE_TABLE: Final = "pyswarm_way_out"
#: Marks rules and routes as ours; the kernel stores it with each.
ROUTE_PROTOCOL: Final = 112

ENTRY_MARK: Final = 0x2000
ORIGIN_MARK: Final = 0x1000
#: The bits of ``ORIGIN_MARK`` and of the host's number.
ORIGIN_MASK: Final = 0x1FFF
ENCRYPTED_MARK: Final = 0x4000
#: Of packets that are routed as usual, but have to show that they have passed the mesh's table. No host has the
#: number 0.
CHECKED_MARK: Final = ORIGIN_MARK
#: All bits that a mesh without encryption uses.
MARK_MASK: Final = 0x3FFF

#: Priorities of routing rules: before those of other tunnels, which mostly begin at 5000.
SKIP_PRIORITY: Final = 100
TASKS_PRIORITY: Final = 101
UNMARKED_PRIORITY: Final = 102
CHECKED_PRIORITY: Final = 103
ENCRYPTED_ORIGIN_PRIORITY: Final = 104
NO_ORIGIN_PRIORITY: Final = 105
FIRST_ORIGIN_PRIORITY: Final = 110
END_PRIORITY: Final = 4500
#: The first of three.
PROXY_PRIORITY: Final = 4510
#: After the rules of routed networks.
BLACKHOLE_PRIORITY: Final = 4900
MAIN_TABLE: Final = 254
#: The routing table with a route to each task. The one with the route back to host N has this number plus N.
TASKS_TABLE: Final = 4_095_000
#: The table with a blackhole for each encrypted task elsewhere. The one with the encrypted route back to host N
#: has this number plus N.
BLACKHOLE_TABLE: Final = 4_090_000

#: All addresses of hosts on each device.
ADDRS: Final = {DEVICE: "169.254.224.0/20", ENCRYPTED_DEVICE: "169.254.240.0/20"}
ALL_ADDRS: Final = "169.254.224.0/19"
_FIRST_ADDRS: Final = {device: IPv4Address(addrs.partition("/")[0]) for device, addrs in ADDRS.items()}


def mesh_addr(index: int, device: str = DEVICE) -> str:
    """Returns a host's address on a device of the mesh. It is link-local, as no network of the cluster or of a
    site has such addresses."""
    return str(_FIRST_ADDRS[device] + index)


def matching(devices: Sequence[str]) -> str:
    """Returns the expression of nftables that matches the name of any of these devices."""
    quoted = ", ".join(f'"{device}"' for device in devices)
    return quoted if len(devices) == 1 else f"{{ {quoted} }}"


def mesh_mac(index: int) -> str:
    """Returns the MAC of a host's device, the same after each start."""
    return f"0e:fe:00:00:{index >> 8:02x}:{index & 0xFF:02x}"


def origin_mark(index: int) -> int:
    """Returns the mark of connections that came from the host with this number."""
    return ORIGIN_MARK + index


def origin_table(index: int, device: str = DEVICE) -> int:
    """Returns the number of the routing table with the route back to that host."""
    return (TASKS_TABLE if device == DEVICE else BLACKHOLE_TABLE) + index
