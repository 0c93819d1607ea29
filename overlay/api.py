"""The overlay's interface for the agent and the daemon.

The overlay keeps this host's part of the cluster's networks equal to the desired state in etcd. Each call is
passed on to the parts that it concerns, which `overlay.parts` builds.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from pyswarm.common.types import NetworkMap, NetworkTransport, NodeReport
from pyswarm.common.types.network import NetworkIsolation
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.types.refusals import HostRefusals
from pyswarm.common.types.usage import RequestCounts, ServedRequests
from pyswarm.overlay.antispoof.plan import Sender
from pyswarm.overlay.dns.nameservers import name_servers, others_servers
from pyswarm.overlay.dns.probe import RunningContainer, failed_lookups
from pyswarm.overlay.dns.saved import SavedNames
from pyswarm.overlay.dns.upstream import ResolvConf
from pyswarm.overlay.enginerules.plan import EngineContainer, EnginePort
from pyswarm.overlay.enginerules.service import EngineView
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.firewall.iptables import listed_filter
from pyswarm.overlay.host.bridge import bridge_network_options, engine_range
from pyswarm.overlay.host.datapath import overhead_bytes, overlay_mtu, peer_addrs, uses_forwarder
from pyswarm.overlay.host.hostroutes import host_routes
from pyswarm.overlay.host.leftovers import (
    give_back_host,
    remove_leftover_bridges,
    remove_leftover_devices,
    remove_leftover_proxy,
    remove_leftover_relays,
    remove_leftover_tunnel,
    remove_saved_rules,
)
from pyswarm.overlay.isolation.plan import LocalIsolation, LocalMember
from pyswarm.overlay.isolation.reconcile import close_networks
from pyswarm.overlay.isolation.saved import SavedRefusals
from pyswarm.overlay.linux.address import own_addrs
from pyswarm.overlay.linux.container_sockets import AcceptQueues, accept_queues
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.rule_listings import HOST_LISTINGS
from pyswarm.overlay.linux.tcp_sockets import tcp_listeners
from pyswarm.overlay.parts import OverlayParts
from pyswarm.overlay.proxy.process import proxy_runs
from pyswarm.overlay.shaping.plan import BandwidthLimits
from pyswarm.overlay.state.netmap import network_map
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
    "HOST_LISTINGS",
    "PROXY_UID",
    "RELAY_UID",
    "RESOLVER_ADDR",
    "AcceptQueues",
    "BandwidthLimits",
    "EngineContainer",
    "EnginePort",
    "EngineView",
    "LocalIsolation",
    "LocalMember",
    "LocalNetwork",
    "Overlay",
    "OverlayError",
    "OverlayParts",
    "ResolvConf",
    "RunningContainer",
    "SavedNames",
    "SavedRefusals",
    "Sender",
    "TunnelPaths",
    "bridge_name",
    "bridge_network_options",
    "close_networks",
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
    """The data plane of this host: its cluster networks, service discovery, virtual IPs and published ports.

    Each method passes the call on to the components that it concerns, such as DNS or the HTTPS proxy. A "client"
    is a container of this host.
    """

    def __init__(self, parts: OverlayParts) -> None:
        self._parts = parts

    async def start(self) -> None:
        """Starts all components of this host's overlay networking, such as forwarding and DNS. A network's devices
        are changed only once `attach` was called for it.
        """
        await self._parts.start()

    async def stop(self) -> None:
        """Stops all components of this host's overlay networking, such as forwarding and DNS. Devices and rules
        stay in the kernel, so containers keep their connections.
        """
        await self._parts.stop()

    def update(self, state: OverlayState) -> None:
        """Passes the newest desired state from etcd to the overlay's components, and returns at once. They apply
        it to the kernel soon after, and then to the answers of DNS.
        """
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
        """Switches the overlay to this host's new data-path address, at which it exchanges containers' traffic
        with other hosts. The devices in the kernel are changed soon after this returns.
        """
        self._parts.hosts.move(underlay_addr)
        self._parts.paths.move(underlay_addr)
        self._parts.replication.move(underlay_addr)
        if self._parts.wireguard is not None:
            self._parts.wireguard.move(underlay_addr)
        await self._parts.forwarding.move(underlay_addr)

    def rotate_key(self) -> None:
        """Schedules the replacement of this host's WireGuard key. Does nothing on a host that cannot have a
        tunnel.
        """
        if self._parts.wireguard is not None:
            self._parts.wireguard.rotate()

    async def attach(self, network: LocalNetwork) -> None:
        """Connects a network, whose bridge the Docker Engine has made, to the other hosts. Returns once it is set
        up in the kernel.

        Raises OverlayError if that fails, or if the network is encrypted and this host cannot run WireGuard. A
        newly attached routed network (one whose packets travel unencapsulated) is also refused if some of its
        packets would need VXLAN and its MTU is too large for that.
        """
        if network.transport is NetworkTransport.ENCRYPTED:
            if self._parts.wireguard is None:
                raise OverlayError(f"network {network.name} is encrypted, and this host has no WireGuard tunnel")
            await self._parts.wireguard.attach(network.network_id)
        was_attached = any(
            attached.network_id == network.network_id for attached in self._parts.forwarding.attached
        )
        await self._parts.forwarding.attach(network)
        if was_attached:
            # This happens after a restart of the engine. Containers use the network, so it must not be detached.
            return
        try:
            await self._parts.reachability.admit(network)
        except OverlayError:
            await self._parts.forwarding.detach(network.network_id)
            raise

    async def detach(self, network_id: str) -> None:
        """Removes this host's VXLAN device and its FDB and neighbour entries for a network. The Docker Engine
        removes the bridge, before or after this.
        """
        await self._parts.forwarding.detach(network_id)
        if self._parts.wireguard is not None:
            self._parts.wireguard.detach(network_id)

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes the VXLAN devices that an earlier daemon left behind, except those of attached networks and of
        ``keep_network_ids``.
        """
        await self._parts.forwarding.prune(keep_network_ids)

    async def leave_mesh(self) -> None:
        """Removes the published ports, the HTTPS proxy, the relays that serve published ports over IPv6, the
        rules of anti-spoofing and isolation, the network device for DRBD replication, the DNS resolver and the
        WireGuard tunnel. Call it when this host leaves the swarm.
        """
        await self._parts.leave()

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """Gives the HTTPS proxy its settings, and the certificate (PEM) for each domain name. With None as
        settings, the proxy is stopped once the tasks that were taken out of load balancing have finished their
        requests.
        """
        if self._parts.proxy is not None:
            self._parts.proxy.configure(settings, certificates)

    def request_totals(self) -> Mapping[str, RequestCounts]:
        """Returns the counts of the requests that this host's HTTPS proxy has handled, by the name of the
        service.
        """
        return self._parts.requests.totals()

    def take_task_requests(self) -> Mapping[str, ServedRequests]:
        """Returns the requests that this host's HTTPS proxy has sent to each task since the last call."""
        return self._parts.requests.take_by_task()

    async def until_withdrawn(self) -> None:
        """Waits until the desired state lists no container of this host, as happens after the node was removed.
        Returns at once if no state has been received.
        """

        def withdrawn(state: OverlayState | None) -> bool:
            return state is None or all(
                endpoint.node_id != self._parts.node_id for endpoint in state.endpoints.values()
            )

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
        """Registers a container of this host for DNS, virtual IPs and published ports.

        The container may send DNS queries from any of ``addrs``, and can resolve the names on ``network_ids``.
        ``egress_addr`` is its address on the egress bridge, if it has one. It sends its queries from that address,
        and its published ports are reached there. ``pid`` is one of the container's processes once it runs;
        virtual IPs work from then on. ``upstreams`` are the name servers to ask for names outside the cluster; if
        it is empty, the host's are asked.
        """
        addrs, network_ids = tuple(addrs), tuple(network_ids)
        self._parts.name_service.set_client(
            client_id, addrs, network_ids, egress_addr=egress_addr, pid=pid, upstreams=upstreams
        )
        self._parts.vips.set_client(client_id, addrs, network_ids, pid)
        if egress_addr:
            self._parts.forwarding.set_egress_addr(client_id, egress_addr)

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Tells the filter against forged source addresses what is known of the container ``client_id``, such as
        its addresses and whether it has NET_ADMIN. That applies until `forget_client`.
        """
        self._parts.antispoof.set_sender(client_id, sender)

    def set_isolation(self, networks: Mapping[str, LocalIsolation]) -> None:
        """Sets all networks that the agent knows, by ID, with this host's containers on the isolated networks."""
        self._parts.isolation.set_networks(networks)

    async def require_isolation(self, network_ids: Iterable[str]) -> None:
        """Waits until this host keeps the projects apart on those of the networks that are isolated. Raises
        OverlayError if it cannot.
        """
        await self._parts.isolation.require(network_ids)

    async def confirm_isolation(self, network_id: str, settings: NetworkIsolation) -> None:
        """Waits until this host has received and applied these settings of a network. Raises OverlayError."""
        await self._parts.isolation.confirm(network_id, settings)

    async def refusals(self, network_ids: Collection[str]) -> list[HostRefusals]:
        """Returns which packets between projects this host has refused on these networks."""
        return await self._parts.isolation.refusals(network_ids)

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Routes published ports to a container at ``egress_addr``, its address on the local bridge that connects
        containers to the outside. Returns after the attempt to apply that in the kernel; a failure is only logged.
        """
        await self._parts.forwarding.let_in(client_id, egress_addr)

    async def restrict_ports(self, task_id: str) -> None:
        """Waits until the ports that a task publishes in mode ``host`` can be reached only from the client subnets
        that its service allows. Raises OverlayError if the restriction cannot be applied.
        """
        await self._parts.forwarding.restrict_ports(task_id)

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """Deletes the conntrack entries of closed TCP connections to a container's addresses.

        Call it before the container is stopped. Otherwise the Docker Engine deletes them, and may break a new
        connection from the same client port to another task.
        """
        await self._parts.forwarding.forget_ended(addrs)

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Limits the bandwidth of the container that has the process ``pid``, over all its interfaces together.
        Returns once the limits are applied, and raises OverlayError if that fails. Does nothing if the process has
        ended, or is in the host's network namespace.
        """
        await self._parts.shaping.limit(client_id, pid, limits)

    def forget_client(self, client_id: str) -> None:
        """Removes a container from DNS, virtual IPs, published ports, anti-spoofing and bandwidth limits. An
        unknown container is ignored.
        """
        self._parts.shaping.forget_client(client_id)
        self._parts.antispoof.forget_client(client_id)
        self._parts.name_service.forget_client(client_id)
        self._parts.vips.forget_client(client_id)
        self._parts.forwarding.forget_client(client_id)

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """Runs ``network check`` on this host: compares and repairs the data plane, probes other hosts and their
        containers, and returns the report. ``network_ids`` limits the findings about networks to these networks;
        empty means all.
        """
        return await self._parts.selfcheck.check(network_ids)

    async def accept_queues(self, pids: Sequence[int]) -> Mapping[int, AcceptQueues]:
        """Returns the state of the listening TCP sockets of the containers with these processes, by process ID."""
        return await asyncio.to_thread(accept_queues, pids)

    async def filter_rules(self) -> bytes:
        """Returns this host's table ``filter``, as ``iptables -S`` prints it. Raises OverlayError."""
        return (await asyncio.to_thread(listed_filter)).encode(errors="surrogateescape")

    def last_paths(self) -> ProbedPaths:
        """Returns how each other host answered this host's last pings, with this host's own network faults, such
        as a firewall that drops containers' traffic or published ports that fail over IPv6. It sends no ping.
        """
        paths = self._parts.selfcheck.last_paths()
        relays = self._parts.ipv6_relays
        host = msgspec.structs.replace(paths.host, ipv6_faults=relays.faults if relays is not None else ())
        return msgspec.structs.replace(paths, firewall_faults=self._parts.firewall.faults, host=host)

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns which container or service has which address on a network. ``ref`` is the network's ID, its name
        or a prefix of its ID.

        Raises NotFound for an unknown network, InvalidArgument for an ambiguous ``ref``, and OverlayError if the
        host's data-path interface cannot be read or the host has not received the cluster's networks yet.
        """
        device = await self._parts.forwarding.underlay_device()
        here = {network.network_id for network in self._parts.forwarding.attached}
        return network_map(self._parts.desired.state, ref, device, self._parts.transports.clear.port, here)
