"""Pings the other hosts over each transport, and measures the MTU of those paths."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.system.interfaces import policy_route_device, source_towards
from pyswarm.common.types import Finding, ProbeResult
from pyswarm.common.types.paths import HostNetwork
from pyswarm.overlay.checks.hosts import (
    TransportPaths,
    host_paths,
    mtu_findings,
    oversized,
    probe_result,
    with_sizes,
)
from pyswarm.overlay.checks.pathmtu import path_mtus
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.linux.address import own_addrs
from pyswarm.overlay.linux.arp import rival_mac
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.linux.ping import SMALL_BYTES, ping_sizes
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types.echo import Echo
from pyswarm.overlay.types.network import LocalNetwork, Underlay

TIMEOUT_S = 1.5


class HostCheck:
    """Pings the other hosts over each tunnel that carries containers' packets (VXLAN, WireGuard), measures the MTU
    of the paths, and looks for the reason why a host does not answer.

    ``attached`` returns the networks that this host is attached to.
    """

    def __init__(
        self,
        node_id: str,
        underlay_addr: str,
        transports: Callable[[], Transports],
        attached: Callable[[], Iterable[LocalNetwork]],
    ) -> None:
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._transports = transports
        self._attached = attached

    def move(self, underlay_addr: str) -> None:
        """Uses this host's new data-path address for later probes."""
        self._underlay_addr = underlay_addr

    async def probe(self, state: OverlayState) -> tuple[ProbeResult, ...]:
        """Pings each other host through each tunnel, and returns one result for each host."""
        others = [node_id for node_id in state.nodes if node_id != self._node_id]
        try:
            underlay = await asyncio.to_thread(self._underlay)
        except OverlayError as exc:
            return tuple(ProbeResult(node_id, error=str(exc)) for node_id in others)
        paths = host_paths(state, self._node_id, underlay, self._transports())
        echoes = await asyncio.gather(
            *(asyncio.to_thread(_ping_hosts, transport_paths) for transport_paths in paths)
        )
        return tuple(probe_result(node_id, zip(paths, echoes, strict=True)) for node_id in others)

    async def conflicts(self, state: OverlayState, unreachable: Collection[str]) -> HostNetwork:
        """Returns the possible causes on this host why the ``unreachable`` nodes do not answer: an address that
        two machines have, or a routing rule that diverts the packets for those nodes.
        """
        if not unreachable:
            return HostNetwork()
        try:
            own = await asyncio.to_thread(own_addrs)
        except OverlayError:
            return HostNetwork()  # the probes have reported it
        owners = tuple(sorted(node_id for node_id in unreachable if state.nodes[node_id].underlay_addr in own))
        peer_addrs = sorted(state.nodes[node_id].underlay_addr for node_id in unreachable)
        return HostNetwork(
            has_addrs_of=owners,
            rival_mac=await asyncio.to_thread(rival_mac, self._underlay_addr),
            diverting_device=await asyncio.to_thread(_diverting_device, self._underlay_addr, peer_addrs),
        )

    async def measure(
        self, state: OverlayState, reached: Sequence[ProbeResult]
    ) -> tuple[tuple[ProbeResult, ...], list[Finding]]:
        """Measures the path MTU to the hosts that answered a ping, according to the ping results ``reached``.
        Returns all of those results, with the measured sizes added, and findings (fault reports) for the paths and
        networks whose MTU does not fit.
        """
        try:
            underlay = await asyncio.to_thread(self._underlay)
        except OverlayError:
            return tuple(reached), []  # the probes have reported it
        transports = self._transports()
        paths = host_paths(state, self._node_id, underlay, transports)
        working = {(result.node_id, probe.name) for result in reached for probe in result.transports if probe.ok}
        sizes = await asyncio.gather(
            *(asyncio.to_thread(_measure_mtus, transport_paths, working) for transport_paths in paths)
        )
        measured = list(zip(paths, sizes, strict=True))
        findings = [*mtu_findings(measured, state), *oversized(self._attached(), underlay, transports)]
        return tuple(with_sizes(result, measured) for result in reached), findings

    def _underlay(self) -> Underlay:
        with netlink(Kernel) as kernel:
            return kernel.underlay(self._underlay_addr)


def _diverting_device(own_addr: str, peer_addrs: Iterable[str]) -> str:
    """Returns the device, such as a VPN's, to which a routing rule diverts the packets for other hosts, or an
    empty string.

    A swarm may run over a VPN, so a route that sends from ``own_addr`` is no diversion.
    """
    for addr in peer_addrs:
        if source_towards(addr) not in ("", own_addr):
            return policy_route_device(addr)
    return ""


def _ping_hosts(paths: TransportPaths) -> dict[str, Echo]:
    """Pings the hosts in ``paths`` through its tunnel device, with a small and a full-size packet. Returns the
    small packet's round-trip time or error by node ID, with the larger size that was answered. The result is empty
    for unencapsulated (routed) paths, which have no such device. Blocking.
    """
    if not paths.device:
        return {}  # a host is routed to only while it answers the transport's own probes
    requests = {(addr, size) for addr in paths.addrs.values() for size in (SMALL_BYTES, paths.mtu)}
    try:
        echoes = ping_sizes(requests, paths.device, TIMEOUT_S)
    except OverlayError as exc:
        return dict.fromkeys(paths.addrs, Echo(error=str(exc)))
    found = {}
    for node_id, addr in paths.addrs.items():
        size_bytes = SMALL_BYTES if echoes[addr, paths.mtu].error else paths.mtu
        found[node_id] = replace(echoes[addr, SMALL_BYTES], size_bytes=size_bytes)
    return found


def _measure_mtus(paths: TransportPaths, working: set[tuple[str, str]]) -> dict[str, int]:
    """Measures the path MTU to the hosts in ``paths``, and returns it by address. Only the hosts that answered a
    ping are measured: ``working`` has them as pairs such as ``(node ID, "vxlan")``. Blocking.
    """
    addrs = [addr for node_id, addr in paths.addrs.items() if (node_id, paths.names[node_id]) in working]
    try:
        return path_mtus(addrs, paths.device, paths.mtu)
    except OverlayError:
        return {}  # the device has just been removed, so the size stays unknown
