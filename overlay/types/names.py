"""Defines the device names, firewall marks, routing rule priorities and routing table numbers of the routing mesh,
which are the same on every host. Pure.

A packet is routed by its firewall mark, which is copied from its connection's conntrack mark:

- On the entry host, where the client's connection arrived, the mark is ``ENTRY_MARK``.
- On the task's host, it is ``ORIGIN_MARK`` plus the entry host's number (its mesh index), so that replies return
  to the entry host.
- A connection that came through the mesh's encrypted network device has ``ENCRYPTED_MARK`` too.
"""

from collections.abc import Sequence
from ipaddress import IPv4Address
from typing import Final

from pyswarm.overlay.types.mesh import MESH_DEVICE
from pyswarm.overlay.types.network import EGRESS_DEVICE

#: The device that carries connections between hosts, and its VNI. The VNIs of networks are greater.
DEVICE: Final = MESH_DEVICE
VNI: Final = 4095
#: The device that carries connections to tasks on encrypted networks, and to all tasks of an encrypted swarm. Its
#: socket is behind WireGuard.
ENCRYPTED_DEVICE: Final = "pswenc"
DEVICES: Final = (DEVICE, ENCRYPTED_DEVICE)
#: The device through which synchronous volumes are replicated, and its nftables table. The host's firewall is
#: opened for this device too.
REPLICATION_DEVICE: Final = "pswrepl"
REPLICATION_TABLE: Final = "pyswarm_replication"
ALIAS: Final = "pyswarm:mesh"
#: The bridges through which containers leave the host: ours, and the one that Docker's own swarm may have left
#: behind, which then takes the place of ours. Both get the same guards.
EGRESS_BRIDGES: Final = (EGRESS_DEVICE, "docker_gwbridge")
#: The setting that lets the host forward packets, also called net.ipv4.ip_forward: (device, name).
FORWARDING: Final = ("all", "forwarding")
NFT_TABLE: Final = "pyswarm_mesh"
GUARD_TABLE: Final = "pyswarm_guard"
ALLOW_TABLE: Final = "pyswarm_allow"
MASQUERADE_TABLE: Final = "pyswarm_way_out"
OWN_IPV6_TABLE: Final = "pyswarm_own_ipv6"
#: Marks rules and routes as ours; the kernel stores it with each.
ROUTE_PROTOCOL: Final = 112

ENTRY_MARK: Final = 0x2000
ORIGIN_MARK: Final = 0x1000
#: The bits of ``ORIGIN_MARK`` and of the host's number.
ORIGIN_MASK: Final = 0x1FFF
ENCRYPTED_MARK: Final = 0x4000
#: The mark of packets that are routed as usual, but have to show that they have passed the mesh's table. It cannot
#: be confused with a host's mark, as no host has the number 0.
CHECKED_MARK: Final = ORIGIN_MARK
#: The mark that the table of allowlists gives to a packet which may reach a restricted port. It is the only use
#: of these bits without ``ORIGIN_MARK``, so no routing rule matches it.
ADMITTED_MARK: Final = 0x0FFF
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
#: The priority of the first of the three routing rules for the HTTPS proxy's connections.
PROXY_PRIORITY: Final = 4510
#: The priority of the rule that looks up ``BLACKHOLE_TABLE``. It comes after the mesh's other rules.
BLACKHOLE_PRIORITY: Final = 4900
MAIN_TABLE: Final = 254
#: The routing table with a route to each task on another host. The table with the route back to host N has this
#: number plus N.
TASKS_TABLE: Final = 4_095_000
#: The routing table with a blackhole route for each encrypted task on another host. The table with the encrypted
#: route back to host N has this number plus N.
BLACKHOLE_TABLE: Final = 4_090_000

#: The subnet of the hosts' addresses on each device.
ADDRS: Final = {DEVICE: "169.254.224.0/20", ENCRYPTED_DEVICE: "169.254.240.0/20"}
ALL_ADDRS: Final = "169.254.224.0/19"
#: Where the IPv6 relays connect to, for other machines and for the host itself. The mesh forwards a published port
#: at any address of the host. If its rules are ever missing, a relay to 127.0.0.1 would lead IPv6 clients to a
#: program that listens on loopback only.
RELAY_TARGET: Final = "127.0.0.6"
OWN_RELAY_TARGET: Final = "127.0.0.7"
#: The address at which a task sees the IPv6 clients that its own host relays for other machines. No host has it.
RELAYED_SOURCE: Final = "169.254.224.0"
_FIRST_ADDRS: Final = {device: IPv4Address(addrs.partition("/")[0]) for device, addrs in ADDRS.items()}


def mesh_addr(index: int, device: str = DEVICE) -> str:
    """Returns the IPv4 address that a host has on a network device of the routing mesh. ``index`` is the host's
    number in the mesh. The address is link-local, to avoid collisions with the networks of the cluster and of the
    site.
    """
    return str(_FIRST_ADDRS[device] + index)


def matching(devices: Sequence[str]) -> str:
    """Returns the expression of nftables that matches the name of any of these devices."""
    quoted = ", ".join(f'"{device}"' for device in devices)
    return quoted if len(devices) == 1 else f"{{ {quoted} }}"


def mesh_mac(index: int) -> str:
    """Returns the MAC address of the routing mesh's network devices on a host, which is derived from ``index``,
    the host's number in the mesh.
    """
    return f"0e:fe:00:00:{index >> 8:02x}:{index & 0xFF:02x}"


def origin_mark(index: int) -> int:
    """Returns the firewall mark that a task's host gives to connections which another host has forwarded to it
    through the routing mesh. ``index`` is that other host's number in the mesh.
    """
    return ORIGIN_MARK + index


def origin_table(index: int, device: str = DEVICE) -> int:
    """Returns the number of the routing table that routes a task's replies through ``device`` back to the host at
    which the client's connection arrived. ``index`` is that host's number in the routing mesh.
    """
    return (TASKS_TABLE if device == DEVICE else BLACKHOLE_TABLE) + index
