"""Builds the guard: the nftables table that isolates the cluster's overlay networks on a host, whether or not
ports are published. Pure.

- Tunnel packets (VXLAN) of the cluster's networks are accepted only from the cluster's hosts. The `Transport`,
  which carries packets between hosts, supplies these rules.
- The guard decides who may open connections between this host's bridges. The Docker Engine has rules for that too,
  but does not keep them in place. Reloading the firewall can remove the engine's rules, and the cluster's networks
  would no longer be isolated from each other.
- As the guard exists even while no port is published, it also clamps the MSS of forwarded TCP connections to the
  MTU of their route, and redirects DNS queries to the port of the resolver's sockets.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types import names
from pyswarm.overlay.types.network import RESOLVER_ADDR, RESOLVER_PORT, Underlay, bridge_name
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

#: What a host itself accepts through the mesh: replies to its own connections to published ports, and the packets
#: with which hosts check the tunnel to each other.
_REPLIES: Final = f"ct direction reply ct mark & {names.ENTRY_MARK:#x} == {names.ENTRY_MARK:#x} accept"
_PROBES: Final = "icmp type { echo-request, echo-reply } accept"
_NOT_FOR_PUBLISHED_PORT: Final = f"ct mark & {names.ENTRY_MARK:#010x} != {names.ENTRY_MARK:#010x}"
#: Sends packets that leave a network's bridge to the chain that drops them, unless they are for a published port.
#: Frames within one network are exempt: they pass this hook too for a moment, after the engine has created a
#: bridge.
OUT_OF_NETWORKS: Final = 'iifname "pswb*" iifname . oifname != @within jump leave'
#: From an internal network, neither published ports nor anything of the host can be reached, except its resolver.
#: Containers that are on another network as well reach them by the egress bridge.
_LEAVE: Final = NftChain((f"{_NOT_FOR_PUBLISHED_PORT} drop", "ct direction original iifname @internal drop"))
TO_THE_HOST: Final = 'iifname "pswb*" ct state new iifname @internal jump names_only'
_TO_PORT: Final = "meta l4proto { tcp, udp } th dport"
_NAMES_ONLY: Final = NftChain((f"ip daddr {RESOLVER_ADDR} {_TO_PORT} {RESOLVER_SOCKET_PORT} accept", "drop"))
_REDIRECT: Final = f"{_TO_PORT} {RESOLVER_PORT} dnat to {RESOLVER_ADDR}:{RESOLVER_SOCKET_PORT}"
#: Redirects DNS queries from internal networks to the resolver. They are sent to the host's address on the
#: network's bridge, the only one that a container without the egress bridge can reach.
_NAMES_TO_RESOLVER: Final = f'iifname "pswb*" iifname @internal fib daddr type local {_REDIRECT}'
#: The resolver tells by the source address that a query comes from an internal network, and must not be forwarded.
_FORGED_QUERIES: Final = (
    f'iifname "pswb*" iifname @internal {_TO_PORT} {{ {RESOLVER_PORT}, {RESOLVER_SOCKET_PORT} }} '
    "fib daddr type local fib saddr . iif oif missing drop"
)
#: The part of the guard that redirects queries for the resolver's address, from containers and from the host. It
#: needs no state of the cluster. Its chains run after forged queries are dropped, and before the engine's rules,
#: which take port 53 of every address for a container that publishes it.
QUERY_REDIRECT: Final = NftTable(
    names.GUARD_TABLE,
    {
        name: NftChain((f"ip daddr {RESOLVER_ADDR} {_REDIRECT}",), f"nat hook {hook} priority -104")
        for name, hook in (("queries", "prerouting"), ("own_queries", "output"))
    },
    {},
)
#: Containers of different networks share the egress bridge. Connections to them through it are accepted only for
#: ports that the cluster or the engine publishes.
THROUGH_EGRESS_BRIDGE: Final = (
    f"ct state new oifname {names.matching(names.EGRESS_BRIDGES)} ct status & dnat == 0 drop"
)
#: Drops packets from an egress bridge that pose as traffic of routed networks. A routed network accepts packets
#: from the wire by their addresses. A container of another network could forge these addresses, and its host's
#: default route may lead to a host of the routed network.
_AS_ROUTED: Final = f"iifname {names.matching(names.EGRESS_BRIDGES)} ip saddr @routed ip daddr @routed drop"
#: The engine's bridges have an MTU of 1500 whatever the host's interfaces have, and keep it while containers run.
#: A peer would send segments of that size, and many paths drop them without ICMP. The kernel takes the smaller MTU
#: of the routes to both ends, so each interface counts for its own connections, and it never raises the MSS.
_CLAMP_MSS: Final = "tcp flags & syn == syn tcp option maxseg size set rt mtu"


def guard_table(
    *,
    members: Iterable[str],
    here: Underlay,
    attached: Iterable[int],
    networks: Mapping[int, bool],
    transport: Transport,
    closed: bool,
    devices: Sequence[str] = (names.DEVICE,),
    routed: Sequence[str] = (),
) -> NftTable:
    """Returns the nftables table that isolates the cluster's overlay networks on this host, which is called the
    guard.

    - ``members`` are the data-path addresses of all hosts, and ``here`` is this host's data-path address and
      interface.
    - ``networks`` maps the VNI of each network to whether the network is internal.
    - ``attached`` has the VNIs of the networks that have a VXLAN device on this host, or are about to get one.
    - ``transport`` supplies the rules that accept tunnel packets only from ``members``.
    - ``closed`` means that the routing mesh has no nftables table, so nothing that arrives on the mesh's
      ``devices`` is forwarded.
    - ``routed`` has the subnets of the networks whose packets travel between hosts without a tunnel where
      possible.
    """
    arrives = f"iifname {names.matching(devices)}"
    probes = (f"ip saddr {names.ADDRS[device]} {_PROBES}" for device in devices)
    frames = transport.guard_rules(here, (names.VNI, *sorted(attached)), (names.VNI, *networks))
    forward_rules = [*frames.forward]
    if closed:
        forward_rules.append(f"{arrives} drop")
    forward_rules += [
        # A host forwards into a network of the cluster only what comes for a published port. The engine's own
        # rules accept any packet whose source address is in that network, which a container on the egress bridge
        # can forge. Packets from the mesh are checked in the mesh's own table.
        f'iifname != "pswb*" iifname != {names.matching(devices)} oifname "pswb*" {_NOT_FOR_PUBLISHED_PORT} drop',
        OUT_OF_NETWORKS,
        THROUGH_EGRESS_BRIDGE,
        *([_AS_ROUTED] if routed else []),
        _CLAMP_MSS,
    ]
    bridges = {f'"{bridge_name(vni)}"': internal for vni, internal in networks.items()}
    return NftTable(
        names.GUARD_TABLE,
        {
            # This chain runs before published ports are forwarded, as one of them may be port 53.
            "ask": NftChain((_FORGED_QUERIES, _NAMES_TO_RESOLVER), "nat hook prerouting priority -106"),
            **QUERY_REDIRECT.chains,
            "arrive": NftChain(
                (*frames.input, f"{arrives} jump from_mesh", TO_THE_HOST), "filter hook input priority -11"
            ),
            "from_mesh": NftChain((_REPLIES, *probes, "drop")),
            "pass": NftChain(tuple(forward_rules), "filter hook forward priority -11"),
            **frames.chains,
            "leave": _LEAVE,
            "names_only": _NAMES_ONLY,
        },
        {
            "members": NftSet("set", "type ipv4_addr", dict.fromkeys(members, "")),
            "routed": NftSet("set", "type ipv4_addr ; flags interval", dict.fromkeys(routed, "")),
            "within": NftSet("set", "type ifname . ifname", {f"{bridge} . {bridge}": "" for bridge in bridges}),
            "internal": NftSet("set", "type ifname", {name: "" for name, inside in bridges.items() if inside}),
        },
    )
