"""Builds the routing mesh's nftables table for one host. Pure.

Every packet of the host passes most of these chains, frames between hosts included, and each expression and each
chain takes time. So:

- There are few chains.
- Where possible, the first rule of a chain lets unrelated packets leave it.
- A rule begins with conditions that are cheap and rarely true.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.services.host_ports import DNS_PORT, RESOLVED_ADDRS
from pyswarm.overlay.types import names
from pyswarm.overlay.types.flows import HALF_CLOSED_TIMEOUT_S
from pyswarm.overlay.types.mesh import Publication
from pyswarm.overlay.types.network import RESOLVER_ADDR
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable
from pyswarm.overlay.types.proxy import PROXY_UID

#: The size of the IPv4 and TCP headers together.
_HEADERS_BYTES = 40

_ENTERED = f"ct mark & {names.ENTRY_MARK:#x} == {names.ENTRY_MARK:#x}"
_ORIGINATED = f"ct mark & {names.ORIGIN_MARK:#x} == {names.ORIGIN_MARK:#x}"
_UNMARKED = f"ct mark & {names.ENTRY_MARK | names.ORIGIN_MARK:#x} == 0"
_NOT_ADMITTED = f"meta mark & {names.MARK_MASK:#x} != {names.ADMITTED_MARK:#x}"
_OPENING = "tcp flags & syn == syn"
_PORT = "meta l4proto . th dport"
_KEEP = 0xFFFFFFFF & ~names.MARK_MASK
#: Matches packets to this host, except to the resolver's address. Queries reach the resolver there, while a
#: service may publish port 53 on the host's other addresses.
_TO_HERE = f"ip daddr != {RESOLVER_ADDR} fib daddr type local"
#: The suffixes in the names of a port's maps of tasks. The second map is for packets from containers on the egress
#: bridge.
_TASKS, _INSIDE = "_tasks", "_tasks_inside"
#: The protocols' numbers, which nftables lists in place of their names in the keys of a map of tasks.
_PROTOCOL_NUMBERS = {"tcp": 6, "udp": 17}
#: The expression that draws a random task number. The protocol adds no information, but nftables 1.1.7 swaps the
#: bytes of a key that is a number alone.
_DRAW = "meta l4proto . numgen random mod"
#: The chain that refuses connections to ports without a ready task. It exists only while there is such a port.
_REFUSE_IDLE = NftChain(
    (f"{_PORT} @idle ct direction original {_TO_HERE} goto refuse",), "filter hook input priority -10"
)
#: The chain that checks the later packets of flows to restricted ports, which no NAT chain sees. Such a flow may
#: be of a client that was removed from the allowlist. The chain exists only while there is such a port.
_CHECK_FLOWS = NftChain(
    (f"{_ENTERED} ct direction original {_PORT} @restricted {_NOT_ADMITTED} drop",),
    "filter hook prerouting priority -130",
)
#: The conntrack timeout for half-closed TCP connections. The kernel copies all other timeouts from the host's
#: settings when it creates the object.
TIMEOUTS = NftSet("ct timeout", f"protocol tcp ; l3proto ip ; policy = {{ close_wait : {HALF_CLOSED_TIMEOUT_S} }}")
_SET_TIMEOUTS = (
    f'ct mark & {names.ENTRY_MARK | names.ORIGIN_MARK:#x} != 0 ct timeout set "timeouts"',
    # The engine translates a container's connection to the published port of another host.
    'ip saddr @inside ip daddr @members ct timeout set "timeouts"',
)


class Encryption(NamedTuple):
    """The additional input for the routing mesh's nftables table if the swarm or any of its networks is encrypted.

    ``mtu`` is the MTU of the mesh's encrypted VXLAN device. ``addrs`` are the addresses of the tasks whose traffic
    must be encrypted: the overlay address if the mesh forwards to the task, and, if the task runs on this host,
    its address on the egress bridge.
    """

    mtu: int
    addrs: Iterable[str]


def mesh_table(
    *,
    publications: Sequence[Publication],
    origins: Mapping[str, int],
    members: Iterable[str],
    inside: Iterable[str],
    targets: Iterable[tuple[str, str, int]],
    egress_addrs: Mapping[str, str],
    mtu: int,
    encryption: Encryption | None = None,
    has_timeouts: bool = False,
    restricted: Sequence[tuple[str, int]] = (),
    stub_resolvers: Iterable[str] = (),
) -> NftTable:
    """Returns the routing mesh's nftables table, which forwards connections to published ports to ready tasks, and
    sets the firewall marks by which they are routed.

    - ``publications`` are the published ports, each with its tasks.
    - ``origins`` maps each other host's MAC address in the mesh to the mark of connections from that host.
    - ``members`` are the addresses of the cluster's hosts.
    - ``inside`` has the subnets whose clients are masqueraded, as tasks would reply to them directly.
    - ``targets`` has the overlay address, protocol and port of everything on this host that may be reached through
      the mesh. ``egress_addrs`` maps these addresses to the same tasks' addresses on the egress bridge.
    - ``has_timeouts`` says whether the kernel supports conntrack timeouts for single flows.
    - ``restricted`` has the protocol and number of each port with an allowlist. Such a port is forwarded only for
      packets that the table of allowlists has marked, and for this host's own connections.
    - ``stub_resolvers`` are the loopback addresses on which the host has a name server. A published port 53 leaves
      them alone, and also the addresses of systemd-resolved, even while that program does not run.
    """
    served = [p for p in publications if p.ready]
    idle = [p for p in publications if not p.ready]
    sets = {
        "published": NftSet(
            "map",
            "type inet_proto . inet_service : verdict",
            {f"{p.protocol} . {p.published}": f"goto {_chain_name(p)}" for p in served},
        ),
        "idle": _set("type inet_proto . inet_service", (f"{p.protocol} . {p.published}" for p in idle)),
        "restricted": _set("type inet_proto . inet_service", (f"{proto} . {port}" for proto, port in restricted)),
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
    choices = _task_maps(served)
    chains = {_chain_name(p): NftChain(_to_ready_tasks(p, choices)) for p in served}
    chains |= _fixed_chains(mtu, names.DEVICES if encryption else (names.DEVICE,))
    if encryption is not None:
        sets["encrypted"] = _set("type ipv4_addr", encryption.addrs)
        for name, (first, last) in _encryption_rules(encryption.mtu).items():
            chains[name] = replace(chains[name], rules=(*first, *chains[name].rules, *last))
    if has_timeouts:
        sets["timeouts"] = TIMEOUTS
        chains["leave"] = replace(chains["leave"], rules=(*_SET_TIMEOUTS, *chains["leave"].rules))
    if restricted:
        chains["check_flows"] = _CHECK_FLOWS
    if idle:
        chains["arrive"] = _REFUSE_IDLE
    stubs = sorted({*RESOLVED_ADDRS, *stub_resolvers})
    spare = [f"ip daddr {addr} th dport {DNS_PORT} accept" for addr in stubs]
    for name in {_chain_name(p) if p.ready else "arrive" for p in publications if p.published == DNS_PORT}:
        chains[name] = replace(chains[name], rules=(*spare, *chains[name].rules))
    return NftTable(names.NFT_TABLE, chains, sets | choices)


def _set(kind: str, elements: Iterable[str]) -> NftSet:
    return NftSet("set", kind, dict.fromkeys(elements, ""))


def _chain_name(publication: Publication) -> str:
    return f"{publication.protocol}_{publication.published}"


def _task_maps(publications: Iterable[Publication]) -> dict[str, NftSet]:
    """Returns, by name, the nftables maps from which a random task is chosen for a new connection to a published
    port. That takes one lookup for any number of tasks.

    A port's first map has local tasks by their address on the egress bridge, and other tasks by their overlay
    address. A port with ready local tasks gets a second map, for packets from containers on that bridge. Such
    packets go to the overlay address of a local task too, because a bridge does not send a packet out of the port
    it came from.
    """
    found = {}
    for p in publications:
        ready = p.ready
        found[_chain_name(p) + _TASKS] = _task_map(
            p.protocol, (f"{b.egress_addr or b.addr} . {b.port}" for b in ready)
        )
        if any(b.egress_addr for b in ready):
            found[_chain_name(p) + _INSIDE] = _task_map(p.protocol, (f"{b.addr} . {b.port}" for b in ready))
    return found


def _task_map(protocol: str, targets: Iterable[str]) -> NftSet:
    """Returns an nftables map that numbers ``targets`` from 0. Each target is a task's ``address . port``."""
    numbers = {f"{_PROTOCOL_NUMBERS[protocol]} . {number}": target for number, target in enumerate(targets)}
    # The modulus here only declares the key's type. The rule that draws the number has the real count of tasks.
    kind = f"typeof {_DRAW} 2 : ip daddr . {protocol} dport"
    return NftSet("map", kind, numbers, is_choice=True)


def _to_ready_tasks(publication: Publication, choices: Mapping[str, NftSet]) -> tuple[str, ...]:
    """Returns the nftables rules that set the routing mesh's conntrack mark on a new connection to a published
    port, and forward the connection to one of the ready tasks, each with the same probability. ``choices`` has the
    nftables maps of tasks, by name.

    The packet gets the mark too, as the host's own packets are routed again right after these rules, and may have
    no other route.
    """
    protocol = f"meta l4proto {publication.protocol}"
    mark = protocol + "".join(
        f" {what} mark set {what} mark & {_KEEP:#x} | {names.ENTRY_MARK:#x}" for what in ("ct", "meta")
    )

    def to_one_of(choice: str) -> list[str]:
        # A packet may meet the rules just before they change, and the map just after, where the highest number may
        # be gone. The second rule gives such a packet the first task. (Without it, 10,000 changes under 5,000
        # connections a second had six refused.)
        count = len(choices[choice].elements)
        return [f"{protocol} dnat to {_DRAW} {numbers} map @{choice}" for numbers in (count, 1)]

    chain = _chain_name(publication)
    inside = to_one_of(chain + _INSIDE) if chain + _INSIDE in choices else []
    from_inside = [f'iifname "{bridge}" {rule}' for bridge in names.EGRESS_BRIDGES for rule in inside]
    return (mark, *from_inside, *to_one_of(chain + _TASKS))


def _clamp_mss(mtu: int) -> str:
    """Returns the nftables statement that clamps a TCP connection's MSS to fit ``mtu``. Neither end of a
    connection knows the largest packet that fits between the hosts.
    """
    return f"tcp option maxseg size set {mtu - _HEADERS_BYTES}"


def _encryption_rules(mtu: int) -> dict[str, tuple[tuple[str, ...], tuple[str, ...]]]:
    """Returns the rules that the routing mesh's nftables table additionally needs on a host with encrypted
    networks: for each affected chain, the rules to prepend and the rules to append. ``mtu`` is the MTU of the
    mesh's encrypted VXLAN device.
    """
    clear, encrypted = f'"{names.DEVICE}"', f'"{names.ENCRYPTED_DEVICE}"'
    checked = f"meta mark & {names.ENTRY_MARK | names.ORIGIN_MARK:#x} == 0"
    checked += f" meta mark set meta mark & {_KEEP:#x} | {names.CHECKED_MARK:#x}"
    from_task = f"iifname {names.matching(names.EGRESS_BRIDGES)} ip saddr @encrypted"
    return {
        "raw": ((f"iifname {clear} ip daddr @encrypted drop", f"iifname {clear} ip saddr @encrypted drop"), ()),
        "marks_in": (
            (
                # If the kernel has forgotten a connection, replies would be taken for a new one to the outside.
                f"{from_task} ct state invalid drop",
                f"{from_task} ct state new tcp flags & syn == 0 drop",
                # The mark lets these packets pass the XFRM policies of `overlay.linux.policies`.
                f"ip saddr @inside {checked}",
                f"ip daddr @inside {checked}",
            ),
            (
                f"iifname {encrypted} ct direction original ct mark set ct mark | {names.ENCRYPTED_MARK:#x}"
                " meta mark set ct mark",
                f"iifname {encrypted} {_OPENING} {_clamp_mss(mtu)}",
            ),
        ),
        "clear": (
            (),
            (
                f"oifname {encrypted} {_OPENING} {_clamp_mss(mtu)}",
                f"oifname {encrypted} meta mark set meta mark & {_KEEP & ~names.ENCRYPTED_MARK:#x}",
            ),
        ),
    }


def _fixed_chains(mtu: int, devices: Sequence[str]) -> dict[str, NftChain]:
    """Returns, by name, the chains of the routing mesh's nftables table that do not depend on which ports are
    published. ``devices`` are the mesh's VXLAN devices, and TCP connections are clamped to fit ``mtu``.
    """
    mesh = names.matching(devices)
    arrives, leaves, other = f"iifname {mesh}", f"oifname {mesh}", f"iifname != {mesh}"
    return {
        "raw": NftChain(
            (
                # The setting that makes 127.0.0.1:port work would let containers reach the host's own 127.0.0.1.
                f"ip daddr 127.0.0.0/8 iifname {names.matching((*names.EGRESS_BRIDGES, *devices))} drop",
                # A client may reach one task from one port through two hosts at once. These are two connections,
                # and the zones let the second get another source port.
                f"{arrives} ct original zone set ether saddr map @zones",
            ),
            "filter hook prerouting priority -300",
        ),
        "lead_in": NftChain(
            (
                f"{arrives} ip daddr . {_PORT} @targets dnat to ip daddr map @ways_in",
                f"{_PORT} @restricted {_NOT_ADMITTED} {other} {_TO_HERE} drop",
                f"{other} {_TO_HERE} {_PORT} vmap @published",
            ),
            "nat hook prerouting priority -105",
        ),
        "marks_in": NftChain(
            (
                f"{other} {_UNMARKED} accept",
                f"{arrives} ct direction original ct mark set ether saddr map @origins",
                f"{arrives} ct direction original ct mark & {names.ORIGIN_MARK:#x} != {names.ORIGIN_MARK:#x} drop",
                f"{arrives} meta mark set ct mark",
                f"{other} ct direction reply {_ORIGINATED} meta mark set ct mark",
                f"ct direction original {_ENTERED} meta mark set ct mark",
                f"ct direction reply {_ENTERED} {_OPENING} {_clamp_mss(mtu)}",
            ),
            # This chain runs after the DNAT, which sets the connection's mark.
            "filter hook prerouting priority -99",
        ),
        # This chain runs before the DNAT. The host's own ICMP messages about a connection, such as that a packet
        # is too large, are routed like the connection's replies.
        "mark_out": NftChain(
            (
                f"{_UNMARKED} accept",
                f"ct direction original {_ENTERED} meta mark set ct mark",
                f"ct direction reply {_ORIGINATED} meta mark set ct mark",
            ),
            "route hook output priority -150",
        ),
        "lead_out": NftChain(
            (f"{leaves} ip daddr != {names.ALL_ADDRS} goto from_proxy", f"{_TO_HERE} {_PORT} vmap @published"),
            "nat hook output priority -105",
        ),
        # Tasks trust the proxy's forwarding headers, so no other user of the host may take its route.
        "from_proxy": NftChain(
            (
                f"meta l4proto tcp meta skuid {PROXY_UID} ct mark set ct mark | {names.ENTRY_MARK:#x} accept",
                "goto refuse",
            )
        ),
        # An ICMP error for a datagram would make the next call on the sender's socket fail.
        "refuse": NftChain(("meta l4proto tcp reject with tcp reset", "drop")),
        "pass": NftChain(
            (
                f"{other} accept",
                f"ct direction reply {_ENTERED} accept",
                f"ct status dnat ct original ip daddr . {_PORT} @targets accept",
                "meta l4proto icmp ct state related accept",
                # A connection to anything else is refused, for example when its task has just ended.
                "ct direction original goto refuse",
                "drop",
            ),
            "filter hook forward priority -10",
        ),
        "leave": NftChain(
            (
                # Without masquerading, a packet could be forwarded back to the host that sent it, which would drop
                # it as forged.
                f"{leaves} ip saddr @members masquerade",
                f"{_ENTERED} ip saddr @inside masquerade",
                f"{leaves} fib saddr type local masquerade",
                # Masquerading would give a stranger the egress bridge's address, which applications trust.
                f"{_ENTERED} ct original ip daddr {names.RELAY_TARGET} snat to {names.RELAYED_SOURCE}",
                f"{_ENTERED} ip saddr 127.0.0.0/8 masquerade",
            ),
            "nat hook postrouting priority 95",
        ),
        "clear": NftChain(
            (
                f"{_OPENING} ct direction original {_ENTERED} {_clamp_mss(mtu)}",
                # The VXLAN packet would inherit the mark, and be routed into the tunnel again.
                f"{leaves} meta mark set meta mark & {_KEEP:#x}",
            ),
            "filter hook postrouting priority 300",
        ),
    }
