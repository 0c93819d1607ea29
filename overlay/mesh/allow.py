"""The table that limits who reaches published ports: ``pyswarm.ports.allow``. Pure.

It sees packets before their destination is translated, so the same rules cover the mesh, the engine's rules for
mode ``host``, and the relays and the engine's proxy, which take IPv6. It does not spare established connections,
so a client that is taken off the list is cut off. A port on ``[::]`` alone has a list with all of IPv6.
"""

import hashlib
from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_address

from pyswarm.overlay.etcd.model import OverlayState, RestrictedPort
from pyswarm.overlay.mesh import names
from pyswarm.overlay.types.network import RESOLVER_ADDR, RESOLVER_PORT
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

FAMILY = "inet"
_ALL_OF_IPV6 = ("::/0",)

_NAMES = f"meta l4proto {{ tcp, udp }} th dport {RESOLVER_PORT}"
_ARRIVE = NftChain(
    (
        "ct direction reply accept",
        'iifname "lo" accept',
        # A service may publish the resolver's port.
        f"ip daddr {RESOLVER_ADDR} {_NAMES} accept",
        f'iifname "pswb*" {_NAMES} accept',
        "meta l4proto . th dport vmap @ports",
    ),
    "filter hook prerouting priority -140",
)
#: What the host only forwards has this port by chance, as has what another host sends to a task.
_NOT_FOR_HERE = "fib daddr type != { local, broadcast, anycast, multicast } accept"


def restricted_ports(state: OverlayState, node_id: str) -> frozenset[RestrictedPort]:
    """Returns the mesh's ports that have a list, and those of this host's tasks. A client of a port with two lists
    has to be on both."""
    of_mesh = []
    for service in state.services.values():
        if service.ports_allow:
            of_mesh += [
                RestrictedPort(port.protocol, port.published, service.ports_allow) for port in service.ports
            ]
        for port in service.ipv6_only_ports or ():
            of_mesh.append(RestrictedPort(port.protocol, port.published, _ALL_OF_IPV6))
    own = state.nodes.get(node_id)
    return frozenset((*of_mesh, *((own and own.restricted) or ())))


def allow_table(ports: Iterable[RestrictedPort]) -> NftTable | None:
    """Returns the table; None if it would limit nothing."""
    rules: dict[tuple[str, int], set[str]] = {}
    sets: dict[str, NftSet] = {}
    for port in (each for each in ports if each.allow):
        addr = ip_address(port.host_ip or "::")
        # Another list is another set, as nftables refuses some changes of overlapping intervals.
        digest = hashlib.sha256(",".join(port.allow).encode()).hexdigest()[:16]
        for version, family, networks in _by_family(port.allow):
            name = f"v{version}_{digest}"
            sets[name] = NftSet("set", f"type ipv{version}_addr ; flags interval", dict.fromkeys(networks, ""))
            if addr.is_unspecified or addr.version == version:
                to = "" if addr.is_unspecified else f"{family} daddr {addr} "
                rules.setdefault((port.protocol, port.port), set()).add(f"{to}{family} saddr != @{name} drop")
    if not rules:
        return None
    chains = {
        f"{proto}_{number}": NftChain((_NOT_FOR_HERE, *sorted(own))) for (proto, number), own in rules.items()
    }
    jumps = {f"{proto} . {number}": f"goto {proto}_{number}" for proto, number in rules}
    sets["ports"] = NftSet("map", "type inet_proto . inet_service : verdict", jumps)
    return NftTable(names.ALLOW_TABLE, {**chains, "arrive": _ARRIVE}, sets, FAMILY)


def _by_family(allow: tuple[str, ...]) -> list[tuple[int, str, list[str]]]:
    """Returns the version, nftables' name and the networks of each family, each address in only one of them."""
    v4 = collapse_addresses(IPv4Network(each) for each in allow if ":" not in each)
    v6 = collapse_addresses(IPv6Network(each) for each in allow if ":" in each)
    return [(4, "ip", [*map(str, v4)]), (6, "ip6", [*map(str, v6)])]
