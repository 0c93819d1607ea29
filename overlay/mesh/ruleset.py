"""The mesh's table of nftables on one host. Pure.

Every packet of the host passes most of these chains, frames between hosts included, and each expression and each
chain takes time. So there are few chains, the first rule of a chain lets unrelated packets leave it where
possible, and a rule begins with conditions that are cheap and rarely true.
"""

from collections.abc import Iterable, Mapping, Sequence

from pyswarm.overlay.mesh import names
from pyswarm.overlay.types.mesh import Publication
from pyswarm.overlay.types.network import RESOLVER_ADDR
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

#: IPv4 and TCP headers.
_HEADERS_BYTES = 40

_IN, _OUT, _NOT_IN = f'iifname "{names.DEVICE}"', f'oifname "{names.DEVICE}"', f'iifname != "{names.DEVICE}"'
_ENTERED = f"ct mark & {names.ENTRY_MARK:#x} == {names.ENTRY_MARK:#x}"
_ORIGINATED = f"ct mark & {names.ORIGIN_MARK:#x} == {names.ORIGIN_MARK:#x}"
_UNMARKED = f"ct mark & {names.ENTRY_MARK | names.ORIGIN_MARK:#x} == 0"
_FROM_INSIDE = ", ".join(f'"{name}"' for name in (*names.EGRESS_BRIDGES, names.DEVICE))
_PORT = "meta l4proto . th dport"
_KEEP = 0xFFFFFFFF & ~names.MARK_MASK
#: The resolver keeps its port 53, while a service may publish that of the host's other addresses.
_TO_HERE = f"ip daddr != {RESOLVER_ADDR} fib daddr type local"
#: Ends the name of the map for packets from containers on the egress bridge.
_INSIDE = "_inside"
#: There only while a port is without a ready task.
_REFUSE_IDLE = NftChain(
    (f"{_PORT} @idle ct direction original {_TO_HERE} goto refuse",), "filter hook input priority -10"
)


def mesh_table(
    *,
    publications: Sequence[Publication],
    origins: Mapping[str, int],
    members: Iterable[str],
    inside: Iterable[str],
    targets: Iterable[tuple[str, str, int]],
    egress_addrs: Mapping[str, str],
    mtu: int,
) -> NftTable:
    """Returns the table. ``origins``: MAC in the mesh -> mark of connections from there. ``inside``: subnets to
    whose clients tasks would reply directly. ``targets``: what may be reached through the mesh on this host
    (address, protocol, port); ``egress_addrs`` maps their addresses to those on the egress bridge."""
    served = [p for p in publications if p.ready]
    idle = [p for p in publications if not p.ready]
    sets = {
        "published": NftSet(
            "map",
            "type inet_proto . inet_service : verdict",
            {f"{p.protocol} . {p.published}": f"goto {_chain(p)}" for p in served},
        ),
        "idle": _set("type inet_proto . inet_service", (f"{p.protocol} . {p.published}" for p in idle)),
        "targets": _set(
            "type ipv4_addr . inet_proto . inet_service",
            (f"{addr} . {proto} . {to}" for addr, proto, to in targets),
        ),
        "origins": NftSet("map", "type ether_addr : mark", {mac: f"{mark:#x}" for mac, mark in origins.items()}),
        "zones": NftSet(
            "map",
            "typeof ether saddr : ct zone",
            {mac: str(mark & ~names.ORIGIN_MARK) for mac, mark in origins.items()},
        ),
        "members": _set("type ipv4_addr", members),
        "inside": _set("type ipv4_addr ; flags interval", inside),
        "ways_in": NftSet("map", "type ipv4_addr : ipv4_addr", egress_addrs),
    }
    choices = _choices(served)
    chains = {_chain(p): NftChain(_to_ready_tasks(p, choices)) for p in served} | _fixed_chains(mtu)
    if idle:
        chains["arrive"] = _REFUSE_IDLE
    return NftTable(names.NFT_TABLE, chains, sets | choices)


def _set(kind: str, elements: Iterable[str]) -> NftSet:
    return NftSet("set", kind, dict.fromkeys(elements, ""))


def _chain(publication: Publication) -> str:
    return f"{publication.protocol}_{publication.published}"


def _choices(publications: Iterable[Publication]) -> dict[str, NftSet]:
    """Returns the maps from which each new connection gets its task, for any number of tasks by one lookup.

    Packets from a container on the egress bridge have a map of their own where local tasks are ready. They go to
    the task's address on the network, because a bridge does not send a packet out of the port it came from."""
    found = {}
    for p in publications:
        ready = p.ready
        found[_chain(p)] = _choice(p.protocol, (f"{b.egress_addr or b.addr} . {b.port}" for b in ready))
        if any(b.egress_addr for b in ready):
            found[_chain(p) + _INSIDE] = _choice(p.protocol, (f"{b.addr} . {b.port}" for b in ready))
    return found


def _choice(protocol: str, targets: Iterable[str]) -> NftSet:
    numbers = {str(number): target for number, target in enumerate(targets)}
    # The rule that draws the number says how many there are.
    kind = f"typeof numgen random mod 2 : ip daddr . {protocol} dport"
    return NftSet("map", kind, numbers, is_choice=True)


def _to_ready_tasks(publication: Publication, choices: Mapping[str, NftSet]) -> tuple[str, ...]:
    """Forwards to each ready task with the same probability. The packet gets the mark too, as the host's own
    packets are routed again right after this, and may have no other route."""
    protocol = f"meta l4proto {publication.protocol}"
    mark = protocol + "".join(
        f" {what} mark set {what} mark & {_KEEP:#x} | {names.ENTRY_MARK:#x}" for what in ("ct", "meta")
    )

    def to_one_of(choice: str) -> list[str]:
        # A packet may meet the rules just before they change, and the map just after, where the highest number may
        # be gone. The second rule gives such a packet the first task. (Without it, 10,000 changes under 5,000
        # connections a second had six refused.)
        count = len(choices[choice].elements)
        return [f"{protocol} dnat to numgen random mod {numbers} map @{choice}" for numbers in (count, 1)]

    chain = _chain(publication)
    inside = to_one_of(chain + _INSIDE) if chain + _INSIDE in choices else []
    from_inside = [f'iifname "{bridge}" {rule}' for bridge in names.EGRESS_BRIDGES for rule in inside]
    return (mark, *from_inside, *to_one_of(chain))


def _fixed_chains(mtu: int) -> dict[str, NftChain]:
    # Neither end of a connection knows the largest packet that fits between the hosts.
    opening, clamp = "tcp flags & syn == syn", f"tcp option maxseg size set {mtu - _HEADERS_BYTES}"
    return {
        "raw": NftChain(
            (
                # The setting that makes 127.0.0.1:port work would let containers reach the host's own 127.0.0.1.
                f"ip daddr 127.0.0.0/8 iifname {{ {_FROM_INSIDE} }} drop",
                # A client may reach one task from one port through two hosts at once. These are two connections,
                # and the zones let the second get another source port.
                f"{_IN} ct original zone set ether saddr map @zones",
            ),
            "filter hook prerouting priority -300",
        ),
        "lead_in": NftChain(
            (
                f"{_IN} ip daddr . {_PORT} @targets dnat to ip daddr map @ways_in",
                f"{_NOT_IN} {_TO_HERE} {_PORT} vmap @published",
            ),
            "nat hook prerouting priority -105",
        ),
        "marks_in": NftChain(
            (
                f"{_NOT_IN} {_UNMARKED} accept",
                f"{_IN} ct direction original ct mark set ether saddr map @origins",
                f"{_IN} ct direction original ct mark & {names.ORIGIN_MARK:#x} != {names.ORIGIN_MARK:#x} drop",
                f"{_IN} meta mark set ct mark",
                f"{_NOT_IN} ct direction reply {_ORIGINATED} meta mark set ct mark",
                f"ct direction original {_ENTERED} meta mark set ct mark",
                f"ct direction reply {_ENTERED} {opening} {clamp}",
            ),
            # After the DNAT, which sets the connection's mark.
            "filter hook prerouting priority -99",
        ),
        # Before the DNAT. Messages of the host itself about a connection, such as that a packet is too large, are
        # routed like its replies.
        "mark_out": NftChain(
            (
                f"{_UNMARKED} accept",
                f"ct direction original {_ENTERED} meta mark set ct mark",
                f"ct direction reply {_ORIGINATED} meta mark set ct mark",
            ),
            "route hook output priority -150",
        ),
        "lead_out": NftChain((f"{_TO_HERE} {_PORT} vmap @published",), "nat hook output priority -105"),
        "refuse": NftChain(("meta l4proto tcp reject with tcp reset", "reject with icmp port-unreachable")),
        "pass": NftChain(
            (
                f"{_NOT_IN} accept",
                f"ct direction reply {_ENTERED} accept",
                f"ct status dnat ct original ip daddr . {_PORT} @targets accept",
                "meta l4proto icmp ct state related accept",
                # For example, the task has just ended.
                "ct direction original goto refuse",
                "drop",
            ),
            "filter hook forward priority -10",
        ),
        "leave": NftChain(
            (
                # If another host forwards a packet back to the host that sent it, that one would drop it as
                # forged.
                f"{_OUT} ip saddr @members masquerade",
                f"{_ENTERED} ip saddr @inside masquerade",
                f"{_OUT} fib saddr type local masquerade",
                f"{_ENTERED} ip saddr 127.0.0.0/8 masquerade",
            ),
            "nat hook postrouting priority 95",
        ),
        "clear": NftChain(
            (
                f"{opening} ct direction original {_ENTERED} {clamp}",
                # The VXLAN packet would inherit the mark, and be routed into the tunnel again.
                f"{_OUT} meta mark set meta mark & {_KEEP:#x}",
            ),
            "filter hook postrouting priority 300",
        ),
    }
