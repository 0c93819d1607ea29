"""Chooses the addresses and devices through which other hosts are pinged, and turns the answers into a result for
each host and into the findings (fault reports) of ``network check``. Pure.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

import msgspec

from pyswarm.common.text import abridged
from pyswarm.common.types import Finding, NetworkTransport, ProbeResult, TransportProbe
from pyswarm.common.types.paths import HostNetwork, PathKind, ProbedPaths, kind_number
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState
from pyswarm.overlay.mesh.plan import probe_addrs, probe_device
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types import names
from pyswarm.overlay.types.echo import Echo
from pyswarm.overlay.types.findings import FAILED
from pyswarm.overlay.types.network import LocalNetwork, Underlay


class TransportPaths(msgspec.Struct, frozen=True):
    """The paths to other hosts that are probed on one transport, such as VXLAN or WireGuard.

    ``addrs`` has the address to ping and ``names`` the transport's name, both by node ID. ``mtu`` is the largest
    packet of a container that the paths have to carry. An empty ``device`` means the data-path interface itself,
    where a firewall may drop ICMP without harm. ``extra_bytes`` is the transport's overhead beyond that of VXLAN,
    to which the setting ``mtu`` refers. Without networks, ``mtu`` is only what this host has room for, and
    ``is_used`` is false.
    """

    addrs: Mapping[str, str]
    names: Mapping[str, str]
    device: str
    mtu: int
    extra_bytes: int = 0
    is_used: bool = True


def host_paths(
    state: OverlayState, node_id: str, underlay: Underlay, transports: Transports
) -> list[TransportPaths]:
    """Returns the addresses, device and packet size with which the host ``node_id`` probes the other hosts. The
    list has one item for each way in which the cluster carries containers' packets: VXLAN, WireGuard or plain
    routing.
    """
    clear = transports.clear
    by_transport: dict[NetworkTransport, list[NetworkEntry]] = {}
    for network in state.networks.values():
        by_transport.setdefault(network.transport or NetworkTransport.VXLAN, []).append(network)
    routed = by_transport.get(NetworkTransport.ROUTED, [])
    addrs = {peer: addr for peer, addr in probe_addrs(state, node_id).items() if addr}
    networks = [*by_transport.get(NetworkTransport.VXLAN, []), *routed]
    mtu, described = _needed_mtu(networks, clear.mtu(underlay)), {peer: clear.describe(peer) for peer in addrs}
    found = [TransportPaths(addrs, described, names.DEVICE, mtu, is_used=bool(networks))]
    if (encrypted := transports.encrypted) is not None:
        # An encrypted swarm has no clear device, and its hosts may have no clear path.
        is_swarm_encrypted = probe_device(state, node_id) == names.ENCRYPTED_DEVICE
        networks = by_transport.get(NetworkTransport.ENCRYPTED, [])
        with_keys = {node.node_id for node in state.nodes.values() if node.wireguard_key}
        peers = {
            peer: names.mesh_addr(state.nodes[peer].mesh_index, names.ENCRYPTED_DEVICE)
            for peer in addrs
            if is_swarm_encrypted or (networks and {node_id, peer} <= with_keys)
        }
        mtu = _needed_mtu(networks, encrypted.mtu(underlay))
        extra_bytes = clear.mtu(underlay) - encrypted.mtu(underlay)
        described = {peer: encrypted.describe(peer) for peer in peers}
        if is_swarm_encrypted:
            found = []
        if peers:
            found.append(
                TransportPaths(peers, described, names.ENCRYPTED_DEVICE, mtu, extra_bytes, is_used=bool(networks))
            )
    if routed:
        transport = transports.routed
        peers = clear.peers(state.nodes.values(), node_id, underlay.addr)
        addrs = {peer: addr for peer, addr in peers.items() if transport.describe(peer) == "routed"}
        mtu = _needed_mtu(routed, transport.mtu(underlay))
        found.append(
            TransportPaths(addrs, dict.fromkeys(addrs, "routed"), "", mtu, -clear.overhead_bytes(underlay.addr))
        )
    return found


def _needed_mtu(networks: Iterable[NetworkEntry], room_bytes: int) -> int:
    """Returns the largest MTU of the networks, but at most ``room_bytes``, which is also the result without
    networks.
    """
    return min(max((network.mtu for network in networks), default=room_bytes), room_bytes)


def probe_result(node_id: str, echoes: Iterable[tuple[TransportPaths, Mapping[str, Echo]]]) -> ProbeResult:
    """Combines one host's answers to the pings over all tunnels into one result: whether it is reachable, the
    longest round-trip time, and the error if there is one.
    """
    probes, rtts_s, errors = [], [], {}
    for paths, answers in echoes:
        if node_id not in paths.addrs:
            continue
        echo = answers.get(node_id)
        if echo is not None and echo.error:
            errors[paths.names[node_id]] = echo.error
        elif echo is not None:
            rtts_s.append(echo.rtt_s)
        probe = TransportProbe(paths.names[node_id], ok=echo is None or not echo.error)
        # A network that is created later gets an MTU that suits the host with the least room.
        if echo is not None and probe.ok and echo.size_bytes and paths.is_used:
            probe = msgspec.structs.replace(probe, mtu=paths.mtu, path_mtu=echo.size_bytes)
        probes.append(probe)
    if errors and rtts_s:
        error = ", ".join(f"{error} over {name}" for name, error in errors.items())
    elif rtts_s:
        error = ""
    else:
        error = next(iter(errors.values()), "no number in the mesh yet")
    return ProbeResult(node_id, not error, round(max(rtts_s, default=0.0) * 1000, 3), error, tuple(probes))


def narrow_transports(result: ProbeResult) -> list[TransportProbe]:
    """Returns the transports on which a host that answers small packets has not answered full-size packets."""
    return [probe for probe in result.transports if probe.path_mtu < probe.mtu] if result.ok else []


def probed_paths(
    results: Iterable[ProbeResult], state: OverlayState, narrow_ids: Container[str] = ()
) -> ProbedPaths:
    """Returns the results of pinging the other hosts in the compact form that is sent to the leader: the distinct
    outcomes, and one byte for each host that selects its outcome.

    A byte's position is the host's mesh index. Hosts that have left or have no such number are omitted. The loss
    of full-size packets counts only for the nodes in ``narrow_ids``, where it has lasted.
    """
    to = bytearray(max((node.mesh_index for node in state.nodes.values()), default=0) + 1)
    kinds: dict[PathKind, int] = {}
    for result in results:
        if (node := state.nodes.get(result.node_id)) is not None and node.mesh_index:
            kind = _kind_of(result, is_narrow=result.node_id in narrow_ids)
            to[node.mesh_index] = kind_number(kinds, kind)
    return ProbedPaths(tuple(kinds), bytes(to))


def host_findings(host: HostNetwork, state: OverlayState, node_id: str) -> list[Finding]:
    """Returns findings (fault reports for ``network check``) for two causes on this host that make pings between
    hosts fail: a full conntrack table, and an address that two machines have.
    """
    texts = [f"{host.conntrack}: {host.conntrack.remedy}"] if host.conntrack.is_full else []
    if host.rival_mac:
        texts.append(f"the machine with the MAC address {host.rival_mac} has this host's address too")
    own = state.nodes[node_id].underlay_addr if node_id in state.nodes else ""
    # A node with this host's own address may be its earlier self, or behind another NAT; only the leader knows.
    owners = (node for node in map(state.nodes.get, host.has_addrs_of) if node and node.underlay_addr != own)
    texts += [f"this host has {node.underlay_addr}, the address of {node.hostname}" for node in owners]
    return [Finding("network", FAILED, text, repaired=False) for text in texts]


def with_sizes(result: ProbeResult, measured: Iterable[tuple[TransportPaths, Mapping[str, int]]]) -> ProbeResult:
    """Returns the result of pinging one host, with the measured path MTU added for each transport that works.
    ``measured`` has, for each transport, the largest packet that came back from each address.
    """
    node_id = result.node_id
    sizes = {}
    for paths, passing in measured:
        addr = paths.addrs.get(node_id, "")
        if addr in passing:
            name = paths.names[node_id]
            sizes[name] = TransportProbe(name, True, paths.mtu, passing[addr])
    probes = tuple(sizes.get(probe.name, probe) if probe.ok else probe for probe in result.transports)
    return msgspec.structs.replace(result, transports=probes)


def mtu_findings(
    measured: Sequence[tuple[TransportPaths, Mapping[str, int]]], state: OverlayState
) -> list[Finding]:
    """Returns findings (fault reports for ``network check``) for the paths to other hosts that drop full-size
    packets. Each names the hosts concerned, and the value of the daemon's setting ``mtu`` that suits all paths.
    """
    narrow: dict[tuple[str, int, int], list[str]] = {}
    settings = []
    for paths, passing in measured:
        for node_id, addr in paths.addrs.items():
            if (path_mtu := passing.get(addr, paths.mtu)) < paths.mtu:
                narrow.setdefault((paths.names[node_id], path_mtu, paths.mtu), []).append(node_id)
                settings.append(path_mtu + paths.extra_bytes)
    return [
        Finding(
            "mtu",
            FAILED,
            f"the {name} path to {_hostnames(node_ids, state)} passes packets of {path_mtu} bytes, but not of "
            f"{mtu}: raise the MTU of that path, or set mtu = {min(settings)} in the configuration of all hosts, "
            "restart pyswarmd and recreate the networks",
            repaired=False,
        )
        for (name, path_mtu, mtu), node_ids in narrow.items()
    ]


def _hostnames(node_ids: Iterable[str], state: OverlayState) -> str:
    return abridged(sorted(state.nodes[node_id].hostname for node_id in node_ids))


def oversized(networks: Iterable[LocalNetwork], underlay: Underlay, transports: Transports) -> Iterator[Finding]:
    """Yields a finding (a fault report for ``network check``) for each network whose MTU is larger than its
    transport, such as VXLAN, can carry from this host.
    """
    for network in networks:
        if network.transport is NetworkTransport.ENCRYPTED and transports.encrypted is None:
            continue  # the pass over the networks reports that
        if network.mtu > (room_bytes := transports.of(network).mtu(underlay)):
            text = (
                f"its MTU is {network.mtu}, but only {room_bytes} bytes fit between this host and others: "
                "recreate the network"
            )
            yield Finding("mtu", FAILED, text, network.name, repaired=False)


def _kind_of(result: ProbeResult, *, is_narrow: bool) -> PathKind:
    names = tuple(probe.name for probe in result.transports)
    if is_narrow and (narrow := narrow_transports(result)):
        size_bytes = narrow[0].mtu
        error = f"packets of {size_bytes} bytes get no answer, although small packets do"
        return PathKind(names, error, tuple(probe.name for probe in narrow), size_bytes)
    failing = tuple(probe.name for probe in result.transports if not probe.ok)
    return PathKind(names, result.error, failing if failing != names else ())
