"""Probes the paths to WireGuard peers across NAT, and looks for a relay for each peer that does not answer
directly.

The probes also open the NAT routers at both ends for each other where the routers allow that, and keep them open.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.ping import ping
from pyswarm.overlay.types.wireguard import relayed_addr, tunnel_addr
from pyswarm.overlay.wireguard.relay import choose_relay, probed_peers, relays_among

log = get_logger("overlay")

_INTERVAL_S = 1.0
_TIMEOUT_S = 1.0

#: Returns the round-trip time in seconds of each of the tunnel addresses that answers. Raises OverlayError.
Probe = Callable[[list[str]], Awaitable[Mapping[str, float]]]


def tunnel_probe(namespace: str, device: str) -> Probe:
    """Returns an async function that pings addresses through the WireGuard device in ``namespace``, and returns
    the round-trip times of those that answer.
    """

    def round_trips_s(addrs: list[str]) -> dict[str, float]:
        with entered(namespace):
            echoes = ping({addr: addr for addr in addrs}, device, _TIMEOUT_S)
        return {addr: echo.rtt_s for addr, echo in echoes.items() if not echo.error}

    return lambda addrs: asyncio.to_thread(round_trips_s, addrs)


class Relaying:
    """Probes the WireGuard peers across NAT, and looks for a relay (a manager that forwards the packets) for each
    peer that does not answer directly.

    ``relayed`` maps the node ID of each peer for which a relay was chosen to that relay's number in the routing
    mesh, and is passed to ``on_change`` when it changes. It is saved in ``file``, so that a restarted daemon does
    not interrupt relayed traffic.
    """

    def __init__(
        self, node_id: str, clock: Clock, probe: Probe, file: Path, on_change: Callable[[Mapping[str, int]], None]
    ) -> None:
        self._node_id = node_id
        self._clock = clock
        self._probe = probe
        self._file = file
        self._on_change = on_change
        self._nodes: Mapping[str, NodeEntry] = {}
        self._has_nat = asyncio.Event()
        self._silent: set[str] = set()
        try:
            self.relayed = msgspec.json.decode(file.read_bytes(), type=dict[str, int])
        except (OSError, *UNREADABLE_DATA):
            self.relayed = {}

    def update(self, nodes: Mapping[str, NodeEntry]) -> None:
        """Stores the swarm's nodes, and starts or stops probing depending on whether any peer is across NAT. A
        mapping without this host is ignored, as it is incomplete, for example while etcd is refilled.
        """
        if self._node_id not in nodes:
            return
        self._nodes = nodes
        if self._peers():
            self._has_nat.set()
        else:
            self._has_nat.clear()
            self._set({})

    async def run(self) -> None:
        """Probes the peers at regular intervals while any of them is across NAT, until it is cancelled."""
        while True:
            await self._has_nat.wait()
            try:
                await self.probe_once()
            except OverlayError as exc:
                # The tunnel's own loop reports and repairs that.
                log.debug("cannot probe the hosts behind NAT", reason=str(exc))
            await self._clock.sleep(_INTERVAL_S)

    async def probe_once(self) -> None:
        """Pings each WireGuard peer across NAT directly, and updates the choice of relays (managers that forward
        the packets for peers that do not answer). A peer that did not answer the last time, or that uses a relay,
        is also pinged through each relay other than itself and this host.
        """
        peers, relays = self._peers(), relays_among(self._nodes.values())
        own = self._nodes[self._node_id].mesh_index if peers else 0
        detours: dict[str, dict[int, str]] = {}  # node ID -> relay's mesh index -> address through that relay
        for peer in peers:
            if peer.node_id in self._silent or peer.node_id in self.relayed:
                usable = [index for index in relays if index not in (own, peer.mesh_index)]
                detours[peer.node_id] = {index: relayed_addr(index, peer.mesh_index) for index in usable}
        direct = {peer.node_id: tunnel_addr(peer.mesh_index) for peer in peers}
        detour_addrs = [addr for addrs in detours.values() for addr in addrs.values()]
        answers = await self._probe([*direct.values(), *detour_addrs])
        self._silent = {node_id for node_id, addr in direct.items() if addr not in answers}
        relayed = {}
        for node_id in self._silent & detours.keys():
            round_trips_s = {relay: answers[addr] for relay, addr in detours[node_id].items() if addr in answers}
            if (relay := choose_relay(self.relayed.get(node_id), round_trips_s)) in relays:
                relayed[node_id] = relay
        if self._has_nat.is_set():
            self._set(relayed)

    def _peers(self) -> list[NodeEntry]:
        usable = {node.node_id: node for node in self._nodes.values() if node.wireguard_key and node.mesh_index}
        own = usable.pop(self._node_id, None)
        return probed_peers(own, usable.values()) if own is not None else []

    def _set(self, relayed: dict[str, int]) -> None:
        """Stores which manager relays the WireGuard traffic to each peer that is not reached directly, logs the
        changes, calls ``on_change`` and saves the choice in a file. Does nothing if the choice is unchanged.
        """
        if relayed == self.relayed:
            return
        names = {node.mesh_index: node.hostname for node in self._nodes.values()}
        for node in self._nodes.values():
            if (relay := relayed.get(node.node_id)) != self.relayed.get(node.node_id):
                log.info(
                    "the path to a host has changed", host=node.hostname, relay=names.get(relay or -1, "none")
                )
        self.relayed = relayed
        self._on_change(relayed)
        try:
            self._file.write_bytes(msgspec.json.encode(relayed))
        except OSError as exc:
            log.warning("cannot save the choice of relays", reason=exc.strerror)
