"""What agent and daemon call: keeps this host's part of the cluster's networks equal to the desired state in etcd.

Each part has a loop and a thread for the kernel of its own: forwarding, virtual IPs, bandwidth limits,
anti-spoofing, replication, the engine's rules, and the host's firewall.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Finding, NetworkMap, NetworkTransport, NodeReport
from pyswarm.common.types.paths import ProbedPaths
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.antispoof.plan import Sender
from pyswarm.overlay.antispoof.service import AntiSpoofing
from pyswarm.overlay.applied import AppliedState
from pyswarm.overlay.bridge import bridge_network_options, engine_range
from pyswarm.overlay.checks.hostcheck import HostCheck
from pyswarm.overlay.checks.pathcheck import PathCheck
from pyswarm.overlay.checks.selfcheck import SelfCheck
from pyswarm.overlay.datapath import overhead_bytes, overlay_mtu, peer_addrs, uses_forwarder
from pyswarm.overlay.desired import DesiredState
from pyswarm.overlay.dns.nameservers import name_servers, others_servers
from pyswarm.overlay.dns.probe import RunningContainer, failed_lookups
from pyswarm.overlay.dns.service import RESOLV_CONF, NameService
from pyswarm.overlay.enginerules.plan import EngineContainer, EnginePort
from pyswarm.overlay.enginerules.service import AskEngine, EngineRules, EngineView
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState, Synced
from pyswarm.overlay.forwarding.reconcile import Reconciler
from pyswarm.overlay.forwarding.service import Forwarding
from pyswarm.overlay.hostroutes import host_routes
from pyswarm.overlay.kernelthread import KernelThread
from pyswarm.overlay.leftovers import (
    give_back_host,
    remove_devices_of_other_transport,
    remove_leftover_bridges,
    remove_leftover_devices,
    remove_leftover_proxy,
    remove_leftover_tunnel,
    remove_saved_rules,
)
from pyswarm.overlay.linux.address import own_addrs, put_local_addr, remove_local_addr
from pyswarm.overlay.linux.listeners import tcp_listeners
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.mesh.firewall.service import HostFirewall
from pyswarm.overlay.mesh.leftover_tables import remove_leftover_tables
from pyswarm.overlay.mesh.reconcile import MeshReconciler
from pyswarm.overlay.mesh.service import MeshService
from pyswarm.overlay.metrics import OverlayMetrics
from pyswarm.overlay.nameupdates import NameUpdates
from pyswarm.overlay.netmap import network_map
from pyswarm.overlay.nftmonitor import NftMonitor
from pyswarm.overlay.order import UpdateOrder
from pyswarm.overlay.proxy.access_log import AccessLog
from pyswarm.overlay.proxy.metrics import RequestMetrics
from pyswarm.overlay.proxy.process import HaproxyProcess, proxy_runs
from pyswarm.overlay.proxy.request_log import RequestLog
from pyswarm.overlay.proxy.service import ProxyService
from pyswarm.overlay.reachability.service import Reachability
from pyswarm.overlay.repairs import Repairs
from pyswarm.overlay.replication.service import ReplicationService
from pyswarm.overlay.shaping.plan import BandwidthLimits
from pyswarm.overlay.shaping.service import ShapingService
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.transport.udp import Udp
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import (
    EGRESS_DEVICE,
    RESOLVER_ADDR,
    RESOLVER_PORT,
    LocalNetwork,
    bridge_name,
)
from pyswarm.overlay.types.proxy import PROXY_UID, ProxyRoute
from pyswarm.overlay.vips.service import VipService
from pyswarm.overlay.wireguard.relaying import Relaying, tunnel_probe
from pyswarm.overlay.wireguard.service import TunnelPaths, WireGuard

__all__ = [
    "EGRESS_DEVICE",
    "PROXY_UID",
    "RESOLVER_ADDR",
    "BandwidthLimits",
    "EngineContainer",
    "EnginePort",
    "EngineView",
    "LocalNetwork",
    "Overlay",
    "OverlayError",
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
    "remove_leftover_tunnel",
    "remove_saved_rules",
    "tcp_listeners",
    "uses_forwarder",
]  # fmt: skip

RESYNC_S = 30.0


class Overlay:
    """The data plane of this host."""

    def __init__(
        self,
        *,
        node_id: str,
        underlay_addr: str,
        clock: Clock,
        ask_engine: AskEngine,
        collectors: CollectorRegistry | None = None,
        data_path_port: int = 4789,
        mtu: int = 0,
        transport: str = "auto",
        resync_s: float = RESYNC_S,
        dns_addr: str = RESOLVER_ADDR,
        dns_port: int = RESOLVER_PORT,
        dns_holder_socket: Path | None = None,
        resolv_conf: str = RESOLV_CONF,
        upstream_dns: Sequence[str] = (),
        tunnel_paths: TunnelPaths | None = None,
        proxy_run_dir: Path | None = None,
        access_log: Path | None = None,
        on_proxy_error: Callable[[str], None] = lambda _reason: None,
        on_draining: Callable[[frozenset[str]], None],
        on_wireguard: Callable[[str, str], None] = lambda _key, _error: None,
        on_applied: Callable[[tuple[int, int], bool], None] = lambda _fence, _asked: None,
        on_failure: Callable[[str, BaseException], None] | None = None,
    ) -> None:
        self._node_id = node_id
        self._userspace = uses_forwarder(transport)
        self._transports = Transports((Udp if self._userspace else Vxlan)(data_path_port, mtu))
        self._on_wireguard = on_wireguard
        #: The tunnel of encrypted networks; None on a host that cannot have one.
        self.wireguard: WireGuard | None = None
        self._relaying: Relaying | None = None
        if tunnel_paths is not None and not self._userspace:
            encrypted = Encrypted(data_path_port, mtu)
            self.wireguard = WireGuard(
                node_id=node_id,
                underlay_addr=underlay_addr,
                transport=encrypted,
                paths=tunnel_paths,
                clock=clock,
                collectors=collectors,
                on_change=on_wireguard,
                on_namespace=self._tunnel_changed,
                on_failure=on_failure,
            )
            probe = tunnel_probe(str(self.wireguard.device.namespace), self.wireguard.device.name)
            self._relaying = Relaying(node_id, clock, probe, tunnel_paths.run_dir / "relays.json", self._relay)
            encrypted = msgspec.structs.replace(encrypted, relayed=self._relaying.relayed)
            self._transports = msgspec.structs.replace(self._transports, encrypted=encrypted)
        self._dns_addr = dns_addr
        self._clock = clock
        self._resync_s = resync_s
        self._tasks = TaskGroupOwner("overlay", on_failure)
        self._thread = KernelThread("overlay-netlink")
        self._desired = DesiredState()
        self._applied_state = AppliedState(on_applied)
        self._metrics = OverlayMetrics(collectors)
        self._repairs = Repairs(clock, self._metrics)
        self._proxy: ProxyService | None = None
        if proxy_run_dir is not None:
            self._proxy = ProxyService(
                HaproxyProcess(proxy_run_dir, clock),
                clock,
                on_applied=self._applied_state.ports_applied,
                on_error=on_proxy_error,
                on_draining=on_draining,
                on_failure=on_failure,
            )
        self._requests = RequestMetrics(collectors)
        self._request_log: RequestLog | None = None
        if proxy_run_dir is not None and access_log is not None:
            self._request_log = RequestLog(proxy_run_dir, self._requests, AccessLog(access_log), clock)
        order = UpdateOrder()
        reconciler = Reconciler(node_id, underlay_addr, self._current_transports)
        #: Networks and published ports in the kernel.
        self.forwarding = Forwarding(
            clock=clock,
            thread=self._thread,
            reconciler=reconciler,
            mesh=MeshService(MeshReconciler(node_id, underlay_addr, self._current_transports), self._thread.run),
            desired=self._desired,
            order=order,
            on_routes=self._routes_applied,
            metrics=self._metrics,
            repairs=self._repairs,
            longest_retry_s=resync_s,
            on_failure=on_failure,
        )
        self._name_service = NameService(
            clock=clock,
            collectors=collectors,
            put_addr=lambda: self._thread.run(lambda: put_local_addr(dns_addr)),
            addr=dns_addr,
            port=dns_port,
            holder_socket=dns_holder_socket,
            resolv_conf=resolv_conf,
            upstream_dns=upstream_dns,
            network_names=lambda: (network.name for network in self.forwarding.attached),
            on_failure=on_failure,
        )
        self._vips = VipService(
            collectors, self._name_service.tables_loaded, on_failure, on_repaired=self._repairs.add, clock=clock
        )
        self._shaping = ShapingService(collectors, self._repairs.add, on_failure)
        self._antispoof = AntiSpoofing(clock, self._repairs.add, on_failure)
        self._engine_rules = EngineRules(
            clock=clock,
            thread=KernelThread("overlay-engine-rules"),
            ask=ask_engine,
            on_repaired=self._engine_repaired,
            on_failure=on_failure,
        )
        self._firewall = HostFirewall(clock, on_failure)
        self._replication = ReplicationService(
            node_id=node_id,
            underlay_addr=underlay_addr,
            clock=clock,
            transport=lambda: self._transports.encrypted,
            on_change=self._firewall.resync,
            on_failure=on_failure,
        )
        self._name_updates = NameUpdates(
            desired=self._desired,
            order=order,
            applied_state=self._applied_state,
            forwarding=self.forwarding,
            vips=self._vips,
            names=self._name_service,
            on_failure=on_failure,
        )
        self._reachability = Reachability(
            node_id=node_id,
            clock=clock,
            vxlan_mtu=lambda addr: overlay_mtu(addr, mtu),
            state=lambda: self._desired.state,
            attached=lambda: self.forwarding.attached,
            routes=reconciler.routed.of,
            on_change=self._route_to,
        )
        self._paths = PathCheck(
            node_id=node_id,
            underlay_addr=underlay_addr,
            transports=self._current_transports,
            metrics=self._metrics,
            state=lambda: self._desired.state,
            attached=lambda: self.forwarding.attached,
        )
        self._hosts = HostCheck(node_id, underlay_addr, self._current_transports, lambda: self.forwarding.attached)
        self._selfcheck = SelfCheck(
            node_id=node_id,
            clock=clock,
            metrics=self._metrics,
            repairs=self._repairs,
            state=lambda: self._desired.state,
            resolver=(dns_addr, dns_port),
            hosts=self._hosts,
            paths=self._paths,
            idle=self._vips.idle_addrs,
            pids=self._vips.pids,
            check_networks=self.forwarding.check,
            check_other_parts=(
                self._vips.check,
                self._shaping.check,
                self._antispoof.check,
                self._engine_rules.check,
                self._firewall.check,
                self._reachability.check,
            ),
        )
        self._nft_monitor = NftMonitor(
            self._resync_tables, self._vips.damaged, self._engine_rules.resync, self._firewall.resync
        )

    async def start(self) -> None:
        """Starts watching, repairing and answering names. A network is touched only once it is attached."""
        with suppress(OverlayError):  # the passes report what is wrong with nftables
            await asyncio.to_thread(remove_leftover_tables)
        await asyncio.to_thread(remove_devices_of_other_transport, userspace=self._userspace)
        if self.wireguard is not None:
            await self.wireguard.start()
        elif self._userspace:
            self._on_wireguard("", "it uses the UDP forwarder, which cannot carry encrypted networks")
        if self._proxy is not None:
            self._proxy.start()
        if self._request_log is not None:
            self._tasks.spawn(self._request_log.run(), "request-log")
        self.forwarding.start()
        self._nft_monitor.start()
        self._engine_rules.start()
        self._firewall.start()
        self._replication.start()
        self._shaping.start()
        self._antispoof.start()
        self._vips.start()
        self._name_updates.start()
        await self._name_service.start()
        self._tasks.spawn(self._resync(), "resync")
        self._tasks.spawn(self._antispoof.keep_lease(), "antispoof-lease")
        self._tasks.spawn(self._reachability.run(), "reachability")
        if self._relaying is not None:
            self._tasks.spawn(self._relaying.run(), "relaying")
        self._tasks.spawn(self._selfcheck.run(), "probe")

    async def stop(self) -> None:
        """Stops watching and answering names. The data plane stays in place, so containers go on talking."""
        await self._name_service.stop()
        self._nft_monitor.stop()
        await self._tasks.stop()
        await self._name_updates.stop()
        await self._vips.stop()
        await self._shaping.stop()
        await self._antispoof.stop()
        await self._engine_rules.stop()
        await self._replication.stop()
        await self._firewall.stop()
        await self.forwarding.stop()
        if self._proxy is not None:
            await self._proxy.stop()
        if self.wireguard is not None:
            await self.wireguard.stop()

    def update(self, state: OverlayState) -> None:
        """Takes the newest desired state. The kernel follows soon after, then the answers to names."""
        self._desired.take(state)
        if self.wireguard is not None:
            self.wireguard.update(state)
        if self._relaying is not None:
            self._relaying.update(state.nodes)
        self._replication.update(state)
        asked = self._applied_state.received(state.synced)
        self._name_updates.wake()
        self.forwarding.follow(at_once=asked)

    async def move(self, underlay_addr: str) -> None:
        """Takes this host's new address: frames between hosts are sent from and accepted at it from now on."""
        self._hosts.move(underlay_addr)
        self._paths.move(underlay_addr)
        self._replication.move(underlay_addr)
        if self.wireguard is not None:
            self.wireguard.move(underlay_addr)
        await self.forwarding.move(underlay_addr)

    def rotate_key(self) -> None:
        """Replaces this host's WireGuard key."""
        if self.wireguard is not None:
            self.wireguard.rotate()

    async def attach(self, network: LocalNetwork) -> None:
        """Joins a network whose bridge the engine has made. Returns once it is set up in the kernel."""
        if network.transport is NetworkTransport.ENCRYPTED:
            if self.wireguard is None:
                raise OverlayError(f"network {network.name} is encrypted, and this host has no WireGuard tunnel")
            await self.wireguard.attach(network.network_id)
        was_attached = any(each.network_id == network.network_id for each in self.forwarding.attached)
        await self.forwarding.attach(network)
        if was_attached:
            return  # as after a restart of the engine: containers use it, so it must not be detached
        try:
            await self._reachability.admit(network)
        except OverlayError:
            await self.forwarding.detach(network.network_id)
            raise

    async def detach(self, network_id: str) -> None:
        """Leaves a network. The engine removes the bridge, before or after this."""
        await self.forwarding.detach(network_id)
        if self.wireguard is not None:
            self.wireguard.detach(network_id)

    async def prune(self, keep_network_ids: Iterable[str] = ()) -> None:
        """Removes the devices that an earlier process left behind, except those of attached networks and of
        ``keep_network_ids``."""
        await self.forwarding.prune(keep_network_ids)

    async def leave_mesh(self) -> None:
        """Removes the published ports, the proxy, the tunnel and the resolver, as this host leaves the swarm."""
        if self._proxy is not None:
            await self._proxy.leave()
        await self.forwarding.leave_mesh()
        await self._antispoof.leave()
        await self._replication.leave()
        await self._name_service.stop(for_good=True)
        await self._thread.run(lambda: remove_local_addr(self._dns_addr))
        if self.wireguard is not None:
            await self.wireguard.leave()

    def configure_proxy(self, settings: ProxySettings | None, certificates: Mapping[str, str]) -> None:
        """See `ProxyService.configure`."""
        if self._proxy is not None:
            self._proxy.configure(settings, certificates)

    def request_totals(self) -> Mapping[str, tuple[int, int]]:
        """The requests that this host's proxy has served and the errors among them, by the service's name."""
        return self._requests.totals()

    async def until_withdrawn(self) -> None:
        """Waits until the desired state has no container of this host any more, as after the node was removed."""

        def withdrawn(state: OverlayState | None) -> bool:
            return state is None or all(each.node_id != self._node_id for each in state.endpoints.values())

        await self._desired.until(withdrawn)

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
        self._name_service.set_client(
            client_id, addrs, network_ids, egress_addr=egress_addr, pid=pid, upstreams=upstreams
        )
        self._vips.set_client(client_id, addrs, network_ids, pid)
        if egress_addr:
            self.forwarding.set_egress_addr(client_id, egress_addr)

    def set_sender(self, client_id: str, sender: Sender) -> None:
        """Sets what decides which source addresses a container may use, until `forget_client`."""
        self._antispoof.set_sender(client_id, sender)

    async def let_in(self, client_id: str, egress_addr: str) -> None:
        """Routes published ports to a container. Returns once that is in effect."""
        await self.forwarding.let_in(client_id, egress_addr)

    async def restrict_ports(self, task_id: str) -> None:
        """See `Forwarding.restrict_ports`."""
        await self.forwarding.restrict_ports(task_id)

    async def forget_ended(self, addrs: Iterable[str]) -> None:
        """See `Forwarding.forget_ended`."""
        await self.forwarding.forget_ended(addrs)

    async def limit(self, client_id: str, pid: int, limits: BandwidthLimits) -> None:
        """Limits what the container with this process receives and sends, over all its interfaces together.
        Returns once that is in effect; raises OverlayError."""
        await self._shaping.limit(client_id, pid, limits)

    def forget_client(self, client_id: str) -> None:
        """Removes a container from names, virtual IPs, published ports and limits; an unknown one is ignored."""
        self._shaping.forget_client(client_id)
        self._antispoof.forget_client(client_id)
        self._name_service.forget_client(client_id)
        self._vips.forget_client(client_id)
        self.forwarding.forget_client(client_id)

    async def check(self, network_ids: Iterable[str] = ()) -> NodeReport:
        """See `SelfCheck.check`."""
        return await self._selfcheck.check(network_ids)

    def last_paths(self) -> ProbedPaths:
        """See `SelfCheck.last_paths`."""
        return msgspec.structs.replace(self._selfcheck.last_paths(), firewall_faults=self._firewall.faults)

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns who has which address on the network that ``ref`` means. Raises NotFound."""
        device = await self.forwarding.underlay_device()
        here = {network.network_id for network in self.forwarding.attached}
        return network_map(self._desired.state, ref, device, self._transports.clear.port, here)

    def _routes_applied(self, routes: tuple[ProxyRoute, ...], synced: Synced | None) -> None:
        """The leader's write counts as applied only when the proxy has followed the mesh."""
        self._requests.retain({route.service_name for route in routes})
        if self._proxy is not None:
            self._proxy.update(routes, synced)
        else:
            self._applied_state.ports_applied(synced)

    def _route_to(self, node_ids: frozenset[str]) -> None:
        self._transports = msgspec.structs.replace(self._transports, direct=node_ids)
        self.forwarding.resync()

    def _relay(self, relayed: Mapping[str, int]) -> None:
        if isinstance(encrypted := self._transports.encrypted, Encrypted):
            encrypted = msgspec.structs.replace(encrypted, relayed=relayed)
            self._transports = msgspec.structs.replace(self._transports, encrypted=encrypted)
            self._tunnel_changed()

    def _tunnel_changed(self) -> None:
        self.forwarding.resync()
        self._replication.resync()

    def _current_transports(self) -> Transports:
        return self._transports

    async def _resync(self) -> None:
        """Has everything compared regularly, as a report of the kernel can be lost."""
        while True:
            await self._clock.sleep(self._resync_s)
            for part in (self._vips, self._shaping, self._engine_rules, self._firewall):
                part.resync()
            self._resync_tables()

    def _resync_tables(self) -> None:
        self.forwarding.resync()
        self._antispoof.resync()
        self._replication.resync()

    def _engine_repaired(self, found: list[Finding]) -> None:
        """Reports the engine's rules that were put back, and starts a pass: the mesh may have a substitute for
        some of them, which has to go."""
        self._metrics.repairs.inc(len(found))
        self._repairs.add(found)
        self.forwarding.resync()
