"""Builds the nftables table that limits which clients reach published ports (the label ``pyswarm.ports.allow``).
Pure.

- The table sees packets before their destination is translated. So the same rules cover the routing mesh, the
  Docker Engine's rules for ports in mode ``host``, and IPv6 clients, whom pyswarm's IPv6 relay and
  ``docker-proxy`` serve.
- The table drops the packets of other clients, and marks those of admitted clients. The mesh's table and the IPv6
  relay take a client of a restricted port only with that mark. So a port of the mesh is closed while this table is
  missing, whatever else the kernel has, and in whichever order the tables return.
- The table also marks all packets to a restricted port in mode ``host`` that it does not drop. XFRM policies block
  unmarked packets, so such a port is closed too while this table is missing.
- Established connections are not exempt, so a client that is removed from an allowlist is cut off.
- A port of the routing mesh that is published on ``[::]`` alone gets an allowlist that holds all of IPv6, which
  keeps IPv4 clients out.
"""

import hashlib
from collections.abc import Collection, Iterable
from ipaddress import ip_address, ip_network

from pyswarm.common.services.published_ports import merged_networks
from pyswarm.overlay.etcd.model import OverlayState, RestrictedPort
from pyswarm.overlay.types import names
from pyswarm.overlay.types.mesh import PortPolicy
from pyswarm.overlay.types.network import RESOLVER_ADDR, RESOLVER_PORT
from pyswarm.overlay.types.nftables import NftChain, NftSet, NftTable

FAMILY = "inet"
_ALL_OF_IPV6 = ("::/0",)

_NAMES = f"meta l4proto {{ tcp, udp }} th dport {RESOLVER_PORT}"
_ARRIVE = NftChain(
    (
        # An IPv4 reply needs no mark. It may be on its way to a task, and be routed by the mesh's other marks.
        "meta nfproto ipv4 ct direction reply accept",
        # After conntrack has lost a UDP flow, an IPv6 client's packets may count as replies, and need the mark.
        "meta l4proto . th dport vmap @admissions",
        "ct direction reply accept",
        'iifname "lo" accept',
        # A service may publish port 53, and its allowlist must not block queries to the resolver.
        f"ip daddr {RESOLVER_ADDR} {_NAMES} accept",
        f'iifname "pswb*" {_NAMES} accept',
        "meta l4proto . th dport vmap @ports",
    ),
    "filter hook prerouting priority -140",
)
#: Accepts packets that are not addressed to this host. A packet that the host only forwards, or that another host
#: sends to a task, has a restricted port only by chance.
_NOT_FOR_HERE = "fib daddr type != { local, broadcast, anycast, multicast } accept"
_ADMIT = f"meta mark set meta mark & {0xFFFFFFFF & ~names.MARK_MASK:#x} | {names.ADMITTED_MARK:#x}"
_HOST_PORT = "meta l4proto . th dport @host_ports"
_PASSED = f"meta mark & {names.MARK_MASK:#x} == 0 {_ADMIT}"
#: These chains mark every packet that a policy of `host_port_policies` may meet, and no packet that the host
#: forwards to another machine's port.
_MARK_HOST_PORTS = {
    "to_host_port": NftChain(
        (f"{_HOST_PORT} fib daddr type local {_PASSED}",), "filter hook prerouting priority -139"
    ),
    # The admin's rules may redirect a packet for another machine to a socket of this host.
    "to_socket": NftChain(
        (f"{_HOST_PORT} {_PASSED}", f"ct status dnat {_PASSED}"), "filter hook input priority 200"
    ),
}


def restricted_ports(state: OverlayState, node_id: str) -> frozenset[RestrictedPort]:
    """Returns the published ports that only clients in certain subnets may reach, each with this allowlist: ports
    of the routing mesh, and ports in mode ``host`` of the tasks on the node ``node_id``. A port in mode ``host``
    whose allowlist was lifted after its task was created is returned with an empty list, which restricts nothing.

    A port of the mesh that is published for IPv6 alone gets the allowlist ``::/0``. If a port has two allowlists,
    a client has to be on both.
    """
    own_node = state.nodes.get(node_id)
    if own_node is not None and own_node.restricted:
        return restricted_mesh_ports(state).union(own_node.restricted)
    return restricted_mesh_ports(state)


def restricted_mesh_ports(state: OverlayState) -> frozenset[RestrictedPort]:
    """Returns those of the `restricted_ports` that belong to the routing mesh."""
    of_mesh = []
    for service in state.services.values():
        if service.ports_allow:
            of_mesh += [
                RestrictedPort(port.protocol, port.published, service.ports_allow) for port in service.ports
            ]
        for port in service.ipv6_only_ports or ():
            of_mesh.append(RestrictedPort(port.protocol, port.published, _ALL_OF_IPV6))
    return frozenset(of_mesh)


def restricted_host_ports(ports: Iterable[RestrictedPort]) -> list[RestrictedPort]:
    """Returns those of ``ports`` that are in mode ``host`` and have an allowlist."""
    return [port for port in ports if port.task_id and port.allow]


def host_port_policies(ports: Iterable[RestrictedPort], host_addrs: Collection[str]) -> frozenset[PortPolicy]:
    """Returns the XFRM policies that close the restricted ports in mode ``host`` to unmarked packets.
    ``host_addrs`` are the host's IPv4 addresses. The policies for packets that the engine forwards name these
    addresses, as the host may forward connections to the same port of other machines.
    """
    numbers: dict[tuple[str, str], set[int]] = {}
    for port in restricted_host_ports(ports):
        numbers.setdefault((port.protocol, port.host_ip or "::"), set()).add(port.port)
    policies = set()
    for (protocol, host_ip), of_addr in numbers.items():
        is_on_all = ip_address(host_ip).is_unspecified
        local = ["0.0.0.0/0", "::/0"] if is_on_all else [host_ip]
        forwarded = host_addrs if is_on_all else local
        for block in _blocks(of_addr):
            for subnets, is_forwarded in ((local, False), (forwarded, True)):
                policies |= {PortPolicy(protocol, block, str(ip_network(s)), is_forwarded) for s in subnets}
    return frozenset(policies)


def _blocks(numbers: Iterable[int]) -> list[range]:
    """Returns the fewest ranges with exactly these port numbers that a port and a mask can express. The kernel
    compares each packet to the host with every policy, so a long range must not take a policy for each port.
    """
    blocks: list[range] = []
    for number in sorted(numbers):
        block = range(number, number + 1)
        while blocks and block.start & len(block) and blocks[-1] == range(block.start - len(block), block.start):
            block = range(blocks.pop().start, block.stop)
        blocks.append(block)
    return blocks


def allow_table(ports: Collection[RestrictedPort]) -> NftTable | None:
    """Returns the nftables table that drops clients which are not on a port's allowlist, or None if none of the
    ``ports`` has a non-empty allowlist.
    """
    rules: dict[tuple[str, int], set[str]] = {}
    sets: dict[str, NftSet] = {}
    # For each port of the mesh, the matches that an admitted client passes, by IP version.
    admissions: dict[tuple[str, int], dict[int, set[str]]] = {}
    for port in ports:
        if not port.allow:
            continue
        addr = ip_address(port.host_ip or "::")
        # Each distinct allowlist gets a set with a name of its own, as nftables refuses some changes of
        # overlapping intervals.
        digest = hashlib.sha256(",".join(port.allow).encode()).hexdigest()[:16]
        for version, family, networks in _by_family(port.allow):
            name = f"v{version}_{digest}"
            sets[name] = NftSet("set", f"type ipv{version}_addr ; flags interval", dict.fromkeys(networks, ""))
            if not port.task_id:
                matches = admissions.setdefault((port.protocol, port.port), {})
                matches.setdefault(version, set()).add(f"{family} saddr @{name}")
            if addr.is_unspecified or addr.version == version:
                destination = "" if addr.is_unspecified else f"{family} daddr {addr} "
                rules.setdefault((port.protocol, port.port), set()).add(
                    f"{destination}{family} saddr != @{name} drop"
                )
    if not rules:
        return None
    chains = {
        f"{proto}_{number}": NftChain((_NOT_FOR_HERE, *sorted(port_rules)))
        for (proto, number), port_rules in rules.items()
    }
    jumps = {f"{proto} . {number}": f"goto {proto}_{number}" for proto, number in rules}
    sets["ports"] = NftSet("map", "type inet_proto . inet_service : verdict", jumps)
    for (proto, number), matches in admissions.items():
        chains[f"admit_{proto}_{number}"] = _admitting_chain(matches.values())
    admit_jumps = {f"{proto} . {number}": f"jump admit_{proto}_{number}" for proto, number in admissions}
    sets["admissions"] = NftSet("map", "type inet_proto . inet_service : verdict", admit_jumps)
    if host_ports := sorted(f"{port.protocol} . {port.port}" for port in restricted_host_ports(ports)):
        sets["host_ports"] = NftSet("set", "type inet_proto . inet_service", dict.fromkeys(host_ports, ""))
        chains |= _MARK_HOST_PORTS
    return NftTable(names.ALLOW_TABLE, {**chains, "arrive": _ARRIVE}, sets, FAMILY)


def _admitting_chain(alternatives: Iterable[set[str]]) -> NftChain:
    """Returns the chain that marks the packets to this host which come from the host itself, or pass all matches
    of one of the ``alternatives``.
    """
    conditions = ['iifname "lo"', *(" ".join(sorted(matches)) for matches in alternatives)]
    return NftChain((_NOT_FOR_HERE, *(f"{condition} {_ADMIT}" for condition in conditions)))


def _by_family(allow: tuple[str, ...]) -> list[tuple[int, str, list[str]]]:
    """Splits an allowlist into IPv4 and IPv6. Returns, for each family, the IP version, the family's name in
    nftables, and its subnets, merged so that they do not overlap.
    """
    subnets = merged_networks(allow)
    v4 = [str(subnet) for subnet in subnets if subnet.version == 4]
    v6 = [str(subnet) for subnet in subnets if subnet.version == 6]
    return [(4, "ip", v4), (6, "ip6", v6)]
