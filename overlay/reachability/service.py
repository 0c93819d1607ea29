"""Probes the hosts of each routed network (one whose packets travel without VXLAN where possible) regularly, so
that packets go unencapsulated only to hosts at which they arrive.
"""

import asyncio
from collections.abc import Callable, Iterable

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding, NetworkTransport
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import NodeEntry, OverlayState
from pyswarm.overlay.reachability.plan import RouteProbe
from pyswarm.overlay.reachability.probe import answering
from pyswarm.overlay.reachability.tables import NetworkRoutes
from pyswarm.overlay.types.findings import FAILED
from pyswarm.overlay.types.network import LocalNetwork

log = get_logger("overlay")

_INTERVAL_S = 2.0
_TIMEOUT_S = 1.5


class Reachability:
    """Probes the hosts of each routed network, and decides which of them get packets directly and which need
    VXLAN.

    ``routes`` returns the routing state of the network with a VNI. ``on_change`` is called with all nodes that get
    packets directly, whenever that changes for a network. ``vxlan_mtu`` returns the largest packet that VXLAN
    carries from a data-path address, and may block.
    """

    def __init__(
        self,
        *,
        node_id: str,
        clock: Clock,
        vxlan_mtu: Callable[[str], int],
        state: Callable[[], OverlayState | None],
        attached: Callable[[], Iterable[LocalNetwork]],
        routes: Callable[[int], NetworkRoutes | None],
        on_change: Callable[[frozenset[str]], None],
    ) -> None:
        self._node_id = node_id
        self._clock = clock
        self._vxlan_mtu = vxlan_mtu
        self._state = state
        self._attached = attached
        self._routes = routes
        self._on_change = on_change
        self._direct_nodes: frozenset[str] = frozenset()
        self._errors: dict[str, str] = {}

    async def run(self) -> None:
        """Tests at regular intervals which hosts of each routed network can be reached without VXLAN, until it is
        cancelled.
        """
        while True:
            await self._clock.sleep(_INTERVAL_S)
            await self._probe_all()

    async def admit(self, network: LocalNetwork) -> None:
        """Checks that this host can carry a routed network (one that avoids VXLAN where it can) that was just
        attached. Raises OverlayError if the network's MTU is too large for VXLAN, and some of its packets would
        need VXLAN.

        A network whose nftables table an earlier daemon has left is always accepted, as containers may be using
        it.
        """
        routes = self._routes(network.vni)
        if routes is None or routes.is_adopted or not await self._is_too_large_for_vxlan(network):
            return
        await self._probe_all()
        if obstacle := self._why_not_routable(network, routes):
            raise OverlayError(obstacle)

    async def check(self) -> tuple[int, list[Finding]]:
        """Tests which hosts of each routed network can be reached without VXLAN. Returns the number of those
        networks, and a finding (a fault report) for each network whose MTU is too large for VXLAN although it
        needs VXLAN: this host cannot route the network at all, or not to some host with a ready container on it.
        """
        await self._probe_all()
        networks = self._networks()
        found = []
        for network, routes in networks:
            obstacle = self._why_not_routable(network, routes)
            if obstacle and await self._is_too_large_for_vxlan(network):
                found.append(Finding("network", FAILED, obstacle, network.name, repaired=False))
        return len(networks), found

    def _networks(self) -> list[tuple[LocalNetwork, NetworkRoutes]]:
        routed = (network for network in self._attached() if network.transport is NetworkTransport.ROUTED)
        return [(network, routes) for network in routed if (routes := self._routes(network.vni)) is not None]

    def _nodes(self) -> dict[str, NodeEntry]:
        return state.nodes if (state := self._state()) is not None else {}

    async def _probe_all(self) -> None:
        networks = self._networks()
        changed = await self._probe(networks)
        errors = {network.name: routes.error for network, routes in networks if routes.error}
        for name, error in errors.items() - self._errors.items():
            log.warning("a routed network uses VXLAN for all hosts", network=name, reason=error)
        self._errors = errors
        hosts = {host for _, routes in networks for host in routes.direct}
        nodes = frozenset(node.node_id for node in self._nodes().values() if node.underlay_addr in hosts)
        if changed or nodes != self._direct_nodes:
            self._direct_nodes = nodes
            self._on_change(nodes)

    async def _probe(self, networks: list[tuple[LocalNetwork, NetworkRoutes]]) -> bool:
        """Tests once which hosts of these networks can be reached without VXLAN, and stores their addresses in
        each network's ``NetworkRoutes.direct``. Returns whether that has changed for any network.
        """
        probed = [(network, routes, probe) for network, routes in networks if (probe := routes.probe) is not None]
        if not probed:
            return False
        answers: dict[RouteProbe, frozenset[str]] = {}
        try:
            # All networks share one thread, as a host behind a router makes each round last its whole timeout.
            answers = await asyncio.to_thread(answering, [probe for _, _, probe in probed], _TIMEOUT_S)
        except OverlayError as exc:
            for _, routes, _ in probed:
                routes.error = str(exc)
        changed = False
        for network, routes, probe in probed:
            before, routes.direct = routes.direct, answers.get(probe, frozenset())
            for host in (before - routes.direct) & probe.hosts:
                log.warning(
                    "a host no longer answers routed packets; using VXLAN", network=network.name, host=host
                )
            changed |= routes.direct != before
        return changed

    async def _is_too_large_for_vxlan(self, network: LocalNetwork) -> bool:
        """Returns whether the network's MTU is too large for VXLAN, so that the network works only with direct
        routing.
        """
        own = self._nodes().get(self._node_id)
        if own is None:
            return False
        return network.mtu > await asyncio.to_thread(self._vxlan_mtu, own.underlay_addr)

    def _why_not_routable(self, network: LocalNetwork, routes: NetworkRoutes) -> str:
        """Returns an error message that says why this host cannot route all of a network's packets directly, or an
        empty string if it can. Only hosts with a ready container count, as other hosts may not have the network's
        table yet.
        """
        state = self._state()
        endpoints = state.endpoints.values() if state is not None else ()
        ready = {e.node_id for e in endpoints if e.network_id == network.network_id and e.ready} - {self._node_id}
        silent = sorted(
            node.hostname
            for node in self._nodes().values()
            if node.node_id in ready and node.underlay_addr not in routes.direct
        )
        if not silent and not routes.error:
            return ""
        reason = routes.error or f"packets with containers' addresses do not pass to and from {', '.join(silent)}"
        return (
            f"network {network.name} has an MTU of {network.mtu}, too large for VXLAN, and this host cannot route "
            f"it: {reason}; allow such packets, or create the network with the default MTU"
        )
