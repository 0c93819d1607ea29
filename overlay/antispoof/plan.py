"""Decides which source addresses each port of the tasks' bridges may use, and builds the nftables table that
enforces this. Pure.

- A checked port may send only with its container's own MAC and IPv4 addresses. IPv6 addresses are not checked.
- The port of a container with NET_ADMIN is not checked, as the container may be a router. It still may not claim
  the MAC address of a checked port on the cluster's bridges, nor its IP address in ARP.
- An egress bridge has containers of all networks, and only IPv4 is filtered on its way between them. So that
  bridge passes no other protocol, such as IPv6, from a task to another container or back.
- The rules name ports and never bridges, as many kernels cannot match a port's bridge (``nft_meta_bridge``). So
  the frames of a port that is not in the table yet are dropped by their destination, and by the sender that they
  claim.
- Unknown ports are cut off only while a daemon renews its lease, a set element that expires. Without a lease
  nobody would add the port: the daemon is down. Nor can the addresses of known ports stay reserved then, as the
  engine reuses them.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import Enum, auto
from ipaddress import IPv4Network, collapse_addresses
from typing import Final

import msgspec

from pyswarm.overlay.types.names import EGRESS_BRIDGES
from pyswarm.overlay.types.network import is_overlay_bridge
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

FAMILY: Final = "bridge"
TABLE: Final = "pyswarm_antispoof"
#: Docker's default bridge. Tasks without a network of the cluster run there, beside the containers of the host's
#: owner.
DEFAULT_BRIDGE: Final = "docker0"
#: The name and timeout of the lease: a set with one element, which every frame matches until it expires.
LEASE, LEASE_S = "lease", 15
#: The ports of the cluster's bridges, and the ports on any bridge whose sources are checked.
PORTS, CHECKED = "ports", "checked"
#: Those of `PORTS` that are on an egress bridge.
EGRESS: Final = "egress"
#: The sets whose elements follow containers, with the type of each part of an element.
SETS: Final = {
    PORTS: ("ifname",),
    CHECKED: ("ifname",),
    EGRESS: ("ifname",),
    "own_mac": ("ifname", "ether_addr"),
    "own": ("ifname", "ether_addr", "ipv4_addr"),
    # The addresses of the cluster's bridges and of their checked ports, which no other port may use.
    "macs": ("ether_addr",),
    "addrs": ("ipv4_addr",),
}

Elements = Mapping[str, frozenset[tuple[str, ...]]]
"""The elements of each of `SETS`."""

#: Matches the names that engines give to their ports.
_ENGINES_PORT: Final = '"veth*"'
_ONLY_UNKNOWN: Final = (
    f"iifname @{PORTS} accept",
    f"iifname != {_ENGINES_PORT} accept",
    f"meta iiftype != @{LEASE} accept",
)
#: Linux takes a frame with the VLAN id 0 for untagged, while the rules would not see what is in it.
_NO_PRIORITY_TAG: Final = ("ether type 8021q vlan id 0 drop", "ether type 8021ad vlan id 0 drop")
_CHAINS: Final = {
    # This chain runs before the bridge learns the sender's MAC, and before iptables sees the frame.
    "arrive": NftChain(
        ("iifname . ether saddr . ip saddr @own accept", 'iifname != "pswv*" goto check'),
        "filter hook prerouting priority -310",
    ),
    "to_host": NftChain(
        (*_ONLY_UNKNOWN, "ip saddr @subnets drop", *_NO_PRIORITY_TAG), "filter hook input priority -310"
    ),
    "pass": NftChain(
        ("ether type != ip jump not_ipv4", *_ONLY_UNKNOWN, f"oifname @{PORTS} drop", 'oifname "pswv*" drop'),
        "filter hook forward priority -310",
    ),
    "not_ipv4": NftChain(
        (
            "ether type arp return",
            # A frame that was sent to the host is bridged only if the engine has translated a published port.
            "meta pkttype host return",
            f"iifname @{EGRESS} drop",
            f"oifname @{EGRESS} drop",
        )
    ),
    "check": NftChain(
        (
            f"iifname @{CHECKED} goto own_only",
            f"iifname @{PORTS} goto not_of_others",
            f"iifname {_ENGINES_PORT} meta iiftype @{LEASE} goto unknown",
        )
    ),
    "own_only": NftChain(
        (
            "iifname . ether saddr != @own_mac drop",
            "iifname . arp saddr ether . arp saddr ip @own accept",
            "arp saddr ip 0.0.0.0 accept",  # a probe (RFC 5227), from which nobody learns
            "ether type { ip, arp, 8021q, 8021ad } drop",
        )
    ),
    "not_of_others": NftChain(("ether saddr @macs drop", "arp saddr ip @addrs drop", *_NO_PRIORITY_TAG)),
    "unknown": NftChain(("ether saddr @macs drop", "ether daddr @macs drop", "arp saddr ip @subnets drop")),
}


class Bridge(msgspec.Struct, frozen=True):
    """A Linux bridge that tasks use, with the host's addresses on it and their subnets.

    ``learns_unchecked`` is true if the bridge learns MAC addresses from frames to link-local addresses, some of
    which the anti-spoofing nftables rules cannot see.
    """

    name: str
    mac: str
    addrs: frozenset[str]
    subnets: frozenset[str]
    learns_unchecked: bool = False


class BridgePort(msgspec.Struct, frozen=True):
    """A port of a bridge that is the host's end of a container's interface.

    ``mac`` is the MAC address of the container's end. ``addrs`` are the IPv4 addresses of all the container's
    interfaces, except loopback addresses, as Linux may send from any of them on each interface. ``nsid`` is the
    ID of the container's network namespace.
    """

    name: str
    bridge: str
    mac: str
    addrs: frozenset[str]
    nsid: int | None = None


class Sender(msgspec.Struct, frozen=True):
    """What the agent knows of a container for anti-spoofing: some of its addresses, and whether it has NET_ADMIN.
    ``is_awaited`` means that the container is about to start on the default bridge, where the engine chooses its
    address.
    """

    addrs: frozenset[str] = frozenset()
    net_admin: bool = False
    is_awaited: bool = False


class LinkReport(msgspec.Struct, frozen=True):
    """A kernel notification that the device ``name`` is a port of the bridge with the index ``master``. If
    ``master`` is 0, the device was removed or has left its bridge.
    """

    name: str
    master: int = 0
    has_carrier: bool = False


class Mode(Enum):
    """Whether the source addresses of a bridge port are checked, and why."""

    #: The port may send from its container's own addresses only.
    CHECKED = auto()
    #: A port on the default bridge that is checked until it is known whether it belongs to a task.
    PROVISIONAL = auto()
    #: Not checked, as the port's container has NET_ADMIN.
    ROUTER = auto()
    #: Not checked: its container ran before this daemon and may be a router, or it belongs to the host's owner.
    UNCLAIMED = auto()


def is_guarded(bridge: str) -> bool:
    """Returns whether the bridge with this name belongs to the cluster, so that anti-spoofing covers all its
    ports. These are the bridges of overlay networks, and the egress bridge by either of its names.
    """
    return is_overlay_bridge(bridge) or bridge in EGRESS_BRIDGES


def is_news(report: LinkReport, bridges: Mapping[int, Bridge], ports: Mapping[str, BridgePort]) -> bool:
    """Returns whether a kernel notification means that the known ``bridges`` (by index) or ``ports`` (by name) may
    be out of date, so that they have to be read again.

    A new port without a carrier does not count: it sends nothing, and is reported again when it gets a carrier.
    """
    port = ports.get(report.name)
    if not report.master:
        return port is not None or any(bridge.name == report.name for bridge in bridges.values())
    if report.master not in bridges:
        return True
    return report.has_carrier if port is None else port.bridge != bridges[report.master].name


def modes(ports: Iterable[BridgePort], before: Mapping[str, Mode], senders: Collection[Sender]) -> dict[str, Mode]:
    """Decides for each port whether its source addresses are checked, and returns these modes by port name.
    ``before`` has the previous modes, and lacks new ports.
    """
    net_admin = {addr: sender.net_admin for sender in senders for addr in sender.addrs}
    is_awaited = any(sender.is_awaited for sender in senders)
    return {port.name: _mode(port, before.get(port.name), net_admin, is_awaited=is_awaited) for port in ports}


def _mode(port: BridgePort, before: Mode | None, known: Mapping[str, bool], *, is_awaited: bool) -> Mode:
    net_admin = {known[addr] for addr in port.addrs if addr in known}
    # A router keeps its mode, as it can change the addresses by which it was recognized.
    if before is Mode.ROUTER or True in net_admin:
        return Mode.ROUTER
    if net_admin:
        return Mode.CHECKED
    if before not in (None, Mode.PROVISIONAL):
        return before
    if is_guarded(port.bridge):
        return Mode.CHECKED
    return Mode.PROVISIONAL if is_awaited and port.bridge == DEFAULT_BRIDGE else Mode.UNCLAIMED


def inherited_mode(port: BridgePort, left: Mapping[str, Collection[str]] | None) -> Mode | None:
    """Returns whether to check the source addresses of a bridge port that existed before this daemon started.
    ``left`` has the port names in the sets `PORTS` and `CHECKED` of the anti-spoofing table from the daemon's
    previous run, or is None if there is no such table.

    Returns ``Mode.CHECKED`` if that table checked the port. Returns None, so that the port is treated as new, if
    the port is on one of the cluster's bridges and that table does not list it. Otherwise returns
    ``Mode.UNCLAIMED``, which is not checked.
    """
    if left is not None and port.name in left[CHECKED]:
        return Mode.CHECKED
    started_meanwhile = left is not None and port.name not in left[PORTS] and is_guarded(port.bridge)
    return None if started_meanwhile else Mode.UNCLAIMED


def elements(bridges: Iterable[Bridge], ports: Mapping[BridgePort, Mode]) -> Elements:
    """Returns the elements of the anti-spoofing nftables table's sets for these bridges and ports, by set name:
    the known ports, those of them on an egress bridge, the ports whose source addresses are checked, the addresses
    that each of them may use, and the reserved addresses that no other port may claim.

    No address on the default bridge ``docker0`` is reserved, as containers that the host's owner runs there may
    talk to tasks.
    """
    ours = {port for port in ports if is_guarded(port.bridge)}
    checked = [port for port, mode in ports.items() if mode in (Mode.CHECKED, Mode.PROVISIONAL)]
    owners: list[Bridge | BridgePort] = [bridge for bridge in bridges if is_guarded(bridge.name)]
    owners += [port for port in checked if port in ours]
    return {
        PORTS: frozenset((port.name,) for port in ours),
        CHECKED: frozenset((port.name,) for port in checked),
        EGRESS: frozenset((port.name,) for port in ours if port.bridge in EGRESS_BRIDGES),
        "own_mac": frozenset((port.name, port.mac) for port in checked),
        "own": frozenset((port.name, port.mac, addr) for port in checked for addr in port.addrs),
        "macs": frozenset((owner.mac,) for owner in owners),
        "addrs": frozenset((addr,) for owner in owners for addr in owner.addrs),
    }


def subnets(bridges: Iterable[Bridge]) -> frozenset[str]:
    """Returns the subnets of the cluster's bridges, without overlaps, which nftables refuses."""
    found = (IPv4Network(subnet) for bridge in bridges if is_guarded(bridge.name) for subnet in bridge.subnets)
    return frozenset(map(str, collapse_addresses(found)))


def table(content: Elements, guarded_subnets: Iterable[str]) -> NftTable:
    """Returns the anti-spoofing nftables table, with ``content`` in its sets and with the subnets of the cluster's
    bridges.
    """
    sets = {
        name: NftSet("set", f"type {' . '.join(types)}", {_text(types, element): "" for element in content[name]})
        for name, types in SETS.items()
    }
    sets["subnets"] = NftSet("set", "type ipv4_addr ; flags interval", dict.fromkeys(guarded_subnets, ""))
    sets[LEASE] = NftSet("set", f"type iface_type ; timeout {LEASE_S}s", {"ether": ""})
    return NftTable(TABLE, _CHAINS, sets, FAMILY)


def _text(types: Iterable[str], element: Iterable[str]) -> str:
    return " . ".join(f'"{part}"' if kind == "ifname" else part for kind, part in zip(types, element, strict=True))
