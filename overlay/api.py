"""What agent and daemon call: keeps this host's part of the cluster's networks equal to the desired state in etcd.

Each call is passed to the parts that it concerns, which `overlay.parts` builds.
"""

from collections.abc import Iterable, Mapping

import msgspec

from pyswarm.common.types import NetworkMap, NetworkTransport, NodeReport
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.usage import RequestCounts
from pyswarm.overlay.antispoof.plan import Sender
from pyswarm.overlay.bridge import bridge_network_options, engine_range
from pyswarm.overlay.datapath import overhead_bytes, overlay_mtu, peer_addrs, uses_forwarder
from pyswarm.overlay.dns.nameservers import name_servers, others_servers
from pyswarm.overlay.dns.probe import RunningContainer, failed_lookups
from pyswarm.overlay.enginerules.plan import EngineContainer, EnginePort
from pyswarm.overlay.enginerules.service import EngineView
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.hostroutes import host_routes
from pyswarm.overlay.leftovers import (
    give_back_host,
    remove_leftover_bridges,
    remove_leftover_devices,
    remove_leftover_proxy,
    remove_leftover_relays,
    remove_leftover_tunnel,
    remove_saved_rules,
)
from pyswarm.overlay.linux.address import own_addrs, remove_local_addr
from pyswarm.overlay.linux.listeners import tcp_listeners
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.netmap import network_map
from pyswarm.overlay.parts import OverlayParts
from pyswarm.overlay.proxy.process import proxy_runs
from pyswarm.overlay.shaping.plan import BandwidthLimits
from pyswarm.overlay.types.network import (
    EGRESS_DEVICE,
    RESOLVER_ADDR,
    LocalNetwork,
    bridge_name,
)
from pyswarm.overlay.types.proxy import PROXY_UID, RELAY_UID
from pyswarm.overlay.wireguard.service import TunnelPaths

__all__ = [
    "EGRESS_DEVICE",
    "PROXY_UID",
    "RELAY_UID",
    "RESOLVER_ADDR",
    "BandwidthLimits",
    "EngineContainer",
    "EnginePort",
    "EngineView",
    "LocalNetwork",
    "Overlay",
    "OverlayError",
    "OverlayParts",
    "RunningContainer",
    "Sender",
    "TunnelPaths",
    "bridge_name",
    "bridge_network_options",
    "engine_range",
    "entered",
    "failed_lookups",
    "give_back_host",
    "host_routes",
    "name_servers",
    "others_servers",
    "overhead_bytes",
    "overlay_mtu",
    "own_addrs",
    "peer_addrs",
    "proxy_runs",
    "remove_leftover_bridges",
    "remove_leftover_devices",
    "remove_leftover_proxy",
    "remove_leftover_relays",
    "remove_leftover_tunnel",
    "remove_saved_rules",
    "tcp_listeners",
    "uses_forwarder",
]  # fmt: skip


class Overlay:
    """The data plane of this host."""

    def __init__(self, parts: OverlayParts) -> None:
        self._parts = parts

    async def start(self) -> None:
        """See `OverlayParts.start`."""
        await self._parts.start()

    async def stop(self) -> None:
        """See `OverlayParts.stop`."""
        await self._parts.stop()

    def update(self, state: OverlayState) -> None:
        """Takes the newest desired state. The kernel follows soon after, then the answers to names."""
        self._parts.desired.take(state)
        if self._parts.wireguard is not None:
            self._parts.wireguard.update(state)
        if self._parts.relaying is not None:
            self._parts.relaying.update(state.nodes)
        if self._parts.ipv6_relays is not None:
            self._parts.ipv6_relays.update(state)
        self._parts.replication.update(state)
        asked = self._parts.applied_state.received(state.synced)
        self._parts.name_updates.wake()
        self._parts.forwarding.follow(at_once=asked)

    async def move(self, underlay_addr: str) -> None:
        """Takes this host's new address: frames between hosts are sent from and accepted at it from now on."""
        self._parts.hosts.move(underlay_addr)
        self._parts.paths.move(underlay_addr)
        self._parts.replication.move(underlay_addr)
        if self._parts.wireguard is not None:
            self._parts.wireguard.move(underlay_addr)
        await self._parts.forwarding.move(underlay_addr)

    def rotate_key(self) -> None:
        """Replaces this host's WireGuard key."""
        if self._parts.wireguard is not None:
            self._parts.wireguard.rotate()

    async def attach(self, network: LocalNetwork) -> None:
        """Joins a network whose bridge the engine has made. Returns once it is set up in the kernel."""
        if network.transport is NetworkTransport.ENCRYPTED:
            if self._parts.wireguard is None:
                raise OverlayError(f"network {network.name} is encrypted, and this host has no WireGuard tunnel")
            await self._parts.wireguard.attach(network.network_id)
        was_attached = any(each.network_id == network.network_id for each in self._parts.forwarding.attached)
        await self._parts.forwarding.attach(network)
        if was_attached:
            return  # as after a restart of the engine: containers use it, so it must not be detached
        try:
            await self._parts.reachability.admit(network)
        except OverlayError:
            await self._parts.forwarding.detach(network.network_id)
            raise

    async def detach(self, network_id: str) -> None:
        """Leaves a network. The engine removes the bridge, before or after this."""
        await self._parts.forwarding.detach(network_id)
        if self._parts.wireguard is not None:
            self._parts.wireguard.detach(network_id)

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes the devices that an earlier process left behind, except those of attached networks and of
        ``keep_network_ids``."""
        await self._parts.forwarding.prune(keep_network_ids)

    async def leave_mesh(self) -> None:
        """Removes the published ports, the proxy, the tunnel and the resolver, as this host leaves the swarm."""
        if self._parts.proxy is not None:
            await self._parts.proxy.leave()
        if self._parts.ipv6_relays is not None:
            await self._parts.ipv6_relays.leave()
        await self._parts.forwarding.leave_mesh()
        await self._parts.antispoof.leave()
        await self._parts.replication.leave()
        await self._parts.name_service.stop(for_good=True)
        await self._parts.thread.run(lambda: remove_local_addr(self._parts.dns_addr))
        if self._parts.wireguard is not None:
            await self._parts.wireguard.leave()

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """See `ProxyService.configure`."""
        if self._parts.proxy is not None:
            self._parts.proxy.configure(settings, certificates)

    def request_totals(self) -> Mapping[str, RequestCounts]:
        """Returns how the requests to this host's proxy have ended, by the service's name."""
        return self._parts.requests.totals()

    async def until_withdrawn(self) -> None:
        """Waits until the desired state has no container of this host any more, as after the node was removed."""

        def withdrawn(state: OverlayState | None) -> bool:
            return state is None or all(each.node_id != self._parts.node_id for each in state.endpoints.values())

        await self._parts.desired.until(withdrawn)

    def set_client(
        self,
        client_id: str,
        addrs: Iterable[str],
        network_ids: Iterable[str],
        *,
        egress_addr: str = "",
        pid: int = 0,
        upstreams: Iterable[str] = (),
    ) -> None:
        """Registers a container of this host: it asks for names from any of ``addrs``, and sees what is on these
        networks.

        Containers that can leave the host send their questions from their address on the egress bridge
        (``egress_addr``), and their published ports are reached there. ``pid`` is one of the container's processes
        once it runs; virtual IPs work from then on. ``upstreams`` are the name servers to ask for names outside
        the cluster; without any, the host's.
        """
        addrs, network_ids = tuple(addrs), tuple(network_ids)
        self._parts.name_service.set_client(
            client_id, addrs, network_ids, egress_addr=egress_addr, pid=pid, upstreams=upstreams
        )
        self._parts.vips.set_client(client_id, addrs, network_ids, pid)
        if egress_addr:
            self._parts.forwarding.set_egress_addr(client_id, egress_addr)

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Sets what decides which source addresses a container may use, until `forget_client`."""
        self._parts.antispoof.set_sender(client_id, sender)

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Routes published ports to a container. Returns once that is in effect."""
        await self._parts.forwarding.let_in(client_id, egress_addr)

    async def restrict_ports(self, task_id: str) -> None:
        """See `Forwarding.restrict_ports`."""
        await self._parts.forwarding.restrict_ports(task_id)

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """See `Forwarding.forget_ended`."""
        await self._parts.forwarding.forget_ended(addrs)

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Limits what the container with this process receives and sends, over all its interfaces together.
        Returns once that is in effect; raises OverlayError."""
        await self._parts.shaping.limit(client_id, pid, limits)

    def forget_client(self, client_id: str) -> None:
        """Removes a container from names, virtual IPs, published ports and limits; an unknown one is ignored."""
        self._parts.shaping.forget_client(client_id)
        self._parts.antispoof.forget_client(client_id)
        self._parts.name_service.forget_client(client_id)
        self._parts.vips.forget_client(client_id)
        self._parts.forwarding.forget_client(client_id)

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """See `SelfCheck.check`."""
        return await self._parts.selfcheck.check(network_ids)

    def last_paths(self) -> ProbedPaths:
        """See `SelfCheck.last_paths`."""
        paths = self._parts.selfcheck.last_paths()
        relays = self._parts.ipv6_relays
        host = msgspec.structs.replace(paths.host, ipv6_faults=relays.faults if relays is not None else ())
        return msgspec.structs.replace(paths, firewall_faults=self._parts.firewall.faults, host=host)

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns who has which address on the network that ``ref`` means. Raises NotFound."""
        device = await self._parts.forwarding.underlay_device()
        here = {network.network_id for network in self._parts.forwarding.attached}
        return network_map(self._parts.desired.state, ref, device, self._parts.transports.clear.port, here)
