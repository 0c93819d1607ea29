"""Reconstructs the engine's iptables rules if they were removed before this daemon had seen them: the minimum that
the engine needs to work, and the rules for published ports. Pure.
"""

from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from pyswarm.overlay.enginerules.plan import (
    ENGINE_CHAIN,
    LEADS_TO,
    PORT,
    RETURN,
    TO_HOST,
    USER_CHAIN,
    EngineContainer,
    EngineHost,
    Rules,
    lost,
)
from pyswarm.overlay.firewall.iptables_text import without_quoted_text
from pyswarm.overlay.types.network import is_overlay_bridge


def missing_essentials(version: str, seen: Rules, *, bridged: bool) -> Rules:
    """Returns the essential chains and rules that ``seen`` lacks: those without which an engine of this version
    cannot create a network or publish a port.

    If only rules are missing and no chain, they count only once the engine has a bridge (``bridged``).
    """
    major_version = int(major) if (major := version.partition(".")[0]).isdigit() else 0
    isolation = {"DOCKER-ISOLATION-STAGE-1": (RETURN,), "DOCKER-ISOLATION-STAGE-2": (RETURN,)}
    chains: dict[str, tuple[str, ...]] = {"DOCKER": (), USER_CHAIN: (RETURN,)}
    if major_version < 28:
        chains |= {**isolation, "FORWARD": ("-j DOCKER-USER", "-j DOCKER-ISOLATION-STAGE-1")}
    else:
        inner = (
            "DOCKER-CT",
            "DOCKER-ISOLATION-STAGE-1" if major_version < 29 else "DOCKER-INTERNAL",
            "DOCKER-BRIDGE",
        )
        chains |= dict.fromkeys((*inner, *(["DOCKER-ISOLATION-STAGE-2"] if major_version < 29 else [])), ())
        chains |= {USER_CHAIN: (), "DOCKER-FORWARD": tuple(f"-j {name}" for name in inner)}
        chains |= {"FORWARD": ("-j DOCKER-USER", "-j DOCKER-FORWARD")}
    # Without its proxy ("userland-proxy": false) the engine redirects the host's connections to 127.0.0.0/8 as
    # well.
    unproxied = TO_HOST in seen.get("nat", {}).get("OUTPUT", ())
    output = TO_HOST if unproxied else f"! -d 127.0.0.0/8 {TO_HOST}"
    nat = {"DOCKER": (), "PREROUTING": (TO_HOST,), "OUTPUT": (output,)}
    gone = lost({"filter": chains, "nat": nat}, seen)
    lacks_chain = any(name not in seen.get(table, {}) for table in gone for name in gone[table])
    return gone if bridged or lacks_chain else {}


def port_rules(seen: Rules, host: EngineHost) -> Rules:
    """Returns DNAT and ACCEPT rules for each published port of a container that has no DNAT rule in the present
    iptables rules ``seen``. A container is left out unless it has an address on a device of the host other than a
    cluster network's bridge.

    Such a port may belong to a container that started just when Docker's rules were removed, as by a firewall
    reload. pyswarm then never saw its rules, and cannot restore them from memory.
    """
    nat = seen.get("nat", {}).get(ENGINE_CHAIN, ())
    forwarded = set()  # protocol, published port, container's address, container's port
    for rule in map(without_quoted_text, nat):
        if (destination := LEADS_TO.search(rule)) and (published := PORT.search(rule)):
            forwarded.add((*published.groups(), *destination.groups()))
    dnat, accept = [], []
    for container in host.containers:
        bridge_addrs = sorted(_bridges_of(container, host.devices))
        for port in sorted(container.ports, key=lambda port: (port.protocol, port.published, port.addr)):
            served = any(
                (port.protocol, str(port.published), addr, str(port.number)) in forwarded
                for _, addr in bridge_addrs
            )
            if not port.published or not bridge_addrs or served:
                continue
            bridge, addr = bridge_addrs[0]
            to, kind = f"-d {port.addr}/32 " if port.addr else "", f"-p {port.protocol} -m {port.protocol}"
            # With its proxy, the engine leaves packets from the bridge itself to that.
            if f"-i {bridge} -j RETURN" in nat:
                to += f"! -i {bridge} "
            dnat.append(f"{to}{kind} --dport {port.published} -j DNAT --to-destination {addr}:{port.number}")
            accept.append(f"-d {addr}/32 ! -i {bridge} -o {bridge} {kind} --dport {port.number} -j ACCEPT")
    return {"nat": {ENGINE_CHAIN: dnat}, "filter": {ENGINE_CHAIN: accept}} if dnat else {}


def with_ports(seen: Rules, ports: Rules) -> Rules:
    """Returns the chain DOCKER of each table with the new rules ``ports`` added where the engine would put them:
    after the present rules in the table nat, and before them otherwise.
    """
    order: dict[str, dict[str, list[str]]] = {}
    for table, chains in ports.items():
        present, new = list(seen.get(table, {}).get(ENGINE_CHAIN, ())), list(chains[ENGINE_CHAIN])
        order[table] = {ENGINE_CHAIN: present + new if table == "nat" else new + present}
    return order


def _bridges_of(container: EngineContainer, devices: Mapping[str, Collection[str]]) -> Iterator[tuple[str, str]]:
    """Yields each device of the host whose subnet has an address of the container, with that address. Bridges of
    cluster networks are left out, as the engine publishes nothing through them.
    """
    for device, subnets in devices.items():
        for addr in container.addrs:
            if not is_overlay_bridge(device) and any(IPv4Address(addr) in IPv4Network(s) for s in subnets):
                yield device, addr
